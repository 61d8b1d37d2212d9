//! Classifies the destination of a stanza by its address alone (RFC 6120 §10.4, §10.5).

use std::sync::Arc;

use rookery_extension::{Host, Hosts};
use rookery_stanza::Jid;

/// Whether an address belongs to a local account, a host, a component or a remote server.
#[derive(Clone, Debug)]
pub enum Destination {
    /// A local account: `localpart@domainpart`, with or without a resourcepart (RFC 6120 §10.5.3, §10.5.4).
    Account,
    /// A host of this server: `domainpart`, with or without a resourcepart (RFC 6120 §10.5.1, §10.5.2).
    Host(Arc<Host>),
    /// A domain that a service of this server handles, such as a component (XEP-0114; RFC 6120 §10.5).
    Component,
    /// A domain of another server (RFC 6120 §10.4).
    Remote,
}

/// Classifies the address `to` as a local account, a host, a component or a remote server.
pub fn decide(to: &Jid, hosts: &Hosts) -> Destination {
    match hosts.get(to.domain()) {
        None if hosts.is_component(to.domain()) => Destination::Component,
        None => Destination::Remote,
        Some(_) if to.local().is_some() => Destination::Account,
        Some(host) => Destination::Host(Arc::clone(host)),
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::BareJid;

    use super::*;

    fn hosts() -> Hosts {
        let jid = BareJid::parse("example.com").unwrap();
        Hosts::new([Host::new(jid)]).with_components(["irc.example.com".to_owned()])
    }

    #[test]
    fn destinations_are_classified_by_rfc6120_s10_4_and_s10_5() {
        let hosts = hosts();
        let decided = |jid: &str| decide(&Jid::parse(jid).unwrap(), &hosts);
        assert!(matches!(
            decided("juliet@example.com"),
            Destination::Account
        ));
        assert!(matches!(
            decided("juliet@example.com/balcony"),
            Destination::Account
        ));
        assert!(matches!(decided("example.com"), Destination::Host(_)));
        assert!(matches!(
            decided("example.com/announce"),
            Destination::Host(_)
        ));
        assert!(matches!(decided("irc.example.com"), Destination::Component));
        assert!(matches!(
            decided("romeo@irc.example.com/orchard"),
            Destination::Component
        ));
        assert!(matches!(decided("romeo@example.net"), Destination::Remote));
        assert!(matches!(decided("chat.example.com"), Destination::Remote));
    }
}
