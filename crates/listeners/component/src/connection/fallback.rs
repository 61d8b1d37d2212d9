//! Keeps privileged messages (XEP-0356) working while the account's home is a node of 0.1.0.
//!
//! Such a home bounces the wrapper with `service-unavailable`, and echoes a payload of up to 4 KiB. The message is then
//! routed directly, as 0.1.0 does. A newer home's refusal echoes nothing, and a secret mark rules out forged bounces.

use rookery_extension::{VirtualHosts, unwrap_privileged};
use rookery_stanza::{Condition, MessageType, Stanza, StanzaError, StanzaType, ns};
use rookery_xml::Element;

const MARK: &str = "checked";
const MARK_NS: &str = "urn:rookery:privilege";

/// A connection's secret, which marks the wrappers that it has sent to a home. The component never sees it.
#[derive(Clone)]
pub(super) struct WrapperMark(pub(super) String);

impl WrapperMark {
    pub(super) fn add_to(&self, wrapper: &mut Stanza) {
        wrapper.append(Element::new(MARK, MARK_NS).with_attribute("secret", self.0.clone()));
    }

    /// Serialises a stanza for the component. For an old home's bounce, returns the message to route instead.
    pub(super) fn write_or_recover(
        &self,
        stanza: &Stanza,
        hosts: &VirtualHosts,
        buffer: &mut Vec<u8>,
    ) -> Option<Stanza> {
        if !stanza.is_error() || !stanza.has(MARK, MARK_NS) {
            stanza.write(buffer);
            return None;
        }
        let message = self.recover(stanza, hosts);
        if message.is_none() {
            let mut error = stanza.clone();
            error.retain(|it| it.is("error", ns::CLIENT));
            error.write(buffer);
        }
        message
    }

    fn recover(&self, bounce: &Stanza, hosts: &VirtualHosts) -> Option<Stanza> {
        let mark = bounce.child(MARK, MARK_NS).ok()??;
        let error = StanzaError::parse(&bounce.child("error", ns::CLIENT).ok()??);
        if mark.attribute("secret")? != self.0 || error.condition != Condition::ServiceUnavailable {
            return None;
        }
        let mut wrapper = bounce.clone();
        std::mem::swap(&mut wrapper.from, &mut wrapper.to);
        wrapper.kind = StanzaType::Message(MessageType::Groupchat);
        unwrap_privileged(&wrapper, hosts)?.ok()
    }
}

impl std::fmt::Debug for WrapperMark {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("WrapperMark").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use rookery_extension::{ComponentPrivileges, VirtualHost, address_to_home, wrap_privileged};
    use rookery_stanza::Jid;

    use super::*;

    #[test]
    fn only_an_old_homes_bounce_is_recovered_and_the_secret_is_never_written() {
        let jid = |text| Jid::parse(text).unwrap();
        let mut host = VirtualHost::new(jid("host").bare());
        let privileges = ComponentPrivileges {
            sends_messages: true,
            ..ComponentPrivileges::default()
        };
        host.privileged.insert("gateway".into(), privileges);
        let hosts = VirtualHosts::new([host]);
        let chat = |from| Stanza::message(MessageType::Chat).with_from(jid(from));
        let message = chat("a@host").with_to(jid("b@host"));
        for (secret, condition, is_recovered) in [
            ("real", Condition::ServiceUnavailable, true),
            ("real", Condition::InternalServerError, false),
            ("forged", Condition::ServiceUnavailable, false),
        ] {
            let mut wrapper = chat("gateway").with_payload(wrap_privileged(&message));
            address_to_home(&mut wrapper, &message);
            WrapperMark(secret.into()).add_to(&mut wrapper);
            let bounce = wrapper.error_reply(&condition.into()).unwrap();
            let mut written = Vec::new();
            let recovered =
                WrapperMark("real".into()).write_or_recover(&bounce, &hosts, &mut written);
            assert_eq!(
                recovered.and_then(|it| it.to),
                is_recovered.then(|| jid("b@host"))
            );
            assert_eq!(written.is_empty(), is_recovered);
            assert!(!String::from_utf8_lossy(&written).contains(secret));
        }
    }
}
