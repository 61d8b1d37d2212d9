//! Classifies the destination of a stanza by its address alone (RFC 6120 §10.4, §10.5).

use std::sync::Arc;

use rookery_extension::{VirtualHost, VirtualHosts};
use rookery_stanza::Jid;

/// Whether an address belongs to a local account, a host, a component or a remote server.
#[derive(Clone, Debug)]
pub enum StanzaDestination {
    /// A local account: `localpart@domainpart`, with or without a resourcepart (RFC 6120 §10.5.3, §10.5.4).
    Account,
    /// A host of this server: `domainpart`, with or without a resourcepart (RFC 6120 §10.5.1, §10.5.2).
    Host(Arc<VirtualHost>),
    /// A domain that a service of this server handles, such as a component (XEP-0114; RFC 6120 §10.5).
    Component,
    /// A domain of another server (RFC 6120 §10.4).
    Remote,
}

/// Classifies the address `to` as a local account, a host, a component or a remote server.
pub fn destination_of(to: &Jid, hosts: &VirtualHosts) -> StanzaDestination {
    match hosts.get(to.domain()) {
        None if hosts.is_external(to.domain()) => StanzaDestination::Component,
        None => StanzaDestination::Remote,
        Some(_) if to.local().is_some() => StanzaDestination::Account,
        Some(host) => StanzaDestination::Host(Arc::clone(host)),
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::BareJid;

    use super::*;

    fn hosts() -> VirtualHosts {
        let jid = BareJid::parse("example.com").unwrap();
        VirtualHosts::new([VirtualHost::new(jid)]).with_components(["irc.example.com".to_owned()])
    }

    #[test]
    fn destinations_are_classified_by_rfc6120_s10_4_and_s10_5() {
        let hosts = hosts();
        let decided = |jid: &str| destination_of(&Jid::parse(jid).unwrap(), &hosts);
        assert!(matches!(
            decided("juliet@example.com"),
            StanzaDestination::Account
        ));
        assert!(matches!(
            decided("juliet@example.com/balcony"),
            StanzaDestination::Account
        ));
        assert!(matches!(decided("example.com"), StanzaDestination::Host(_)));
        assert!(matches!(
            decided("example.com/announce"),
            StanzaDestination::Host(_)
        ));
        assert!(matches!(
            decided("irc.example.com"),
            StanzaDestination::Component
        ));
        assert!(matches!(
            decided("romeo@irc.example.com/orchard"),
            StanzaDestination::Component
        ));
        assert!(matches!(
            decided("romeo@example.net"),
            StanzaDestination::Remote
        ));
        assert!(matches!(
            decided("chat.example.com"),
            StanzaDestination::Remote
        ));
    }
}
