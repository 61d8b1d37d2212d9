//! The part of a session that does no I/O: it holds the bound JID and sets the `from` of the client's stanzas.

use rookery_delivery::{SessionId, SessionKey};
use rookery_stanza::{Jid, PresenceType, Stanza, StanzaType};

/// A session's id and, once a resource is bound, its full JID.
#[derive(Debug)]
pub struct Session {
    id: SessionId,
    /// The full JID that is bound.
    bound: Option<Jid>,
}

/// A client's stanza whose `from` the server has set, so that it is ready for routing.
#[derive(Debug)]
pub struct StanzaWithVerifiedFrom {
    /// The stanza, with the session's JID as `from`.
    pub stanza: Stanza,
    /// Whether the client had put another account's JID in `from`.
    pub spoofed: bool,
}

// === impl Session ===

impl Session {
    /// A session that has yet to be bound.
    pub fn new(id: SessionId) -> Self {
        Self { id, bound: None }
    }

    /// Records that the full JID `jid` is now bound to this session.
    pub fn bind(&mut self, jid: Jid) {
        self.bound = Some(jid);
    }

    /// The session id.
    pub fn id(&self) -> SessionId {
        self.id
    }

    /// The session's full JID and id; `None` until a resource is bound.
    pub fn key(&self) -> Option<SessionKey> {
        Some(SessionKey {
            jid: self.bound.clone()?,
            id: self.id,
        })
    }

    /// Sets the `from` of a client's stanza to the session's JID (RFC 6120 §8.1.2.1). Returns `None` before the session
    /// is bound.
    pub fn stamp(&self, mut stanza: Stanza) -> Option<StanzaWithVerifiedFrom> {
        let bound = self.bound.as_ref()?;
        let spoofed = stanza
            .from
            .as_ref()
            .is_some_and(|from| from.bare_str() != bound.bare_str());
        stanza.from = Some(sender(bound, stanza.kind));
        Some(StanzaWithVerifiedFrom { stanza, spoofed })
    }
}

/// The `from` for a client's stanza: the bare JID for subscription stanzas, otherwise the full JID (RFC 6120 §8.1.2.1,
/// RFC 6121 §3).
fn sender(bound: &Jid, kind: StanzaType) -> Jid {
    match kind {
        StanzaType::Presence(
            PresenceType::Subscribe
            | PresenceType::Subscribed
            | PresenceType::Unsubscribe
            | PresenceType::Unsubscribed,
        ) => bound.bare().into(),
        StanzaType::Message(_) | StanzaType::Presence(_) | StanzaType::Iq(_) => bound.clone(),
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::MessageType;

    use super::*;

    fn session() -> Session {
        let mut session = Session::new(SessionId(1));
        session.bind("juliet@example.com/balcony".parse().unwrap());
        session
    }

    #[test]
    fn server_stamps_the_full_jid_s8_1_2_1() {
        let message = Stanza::message(MessageType::Chat);
        let outbound = session().stamp(message).unwrap();
        assert_eq!(
            outbound.stanza.from.unwrap().as_str(),
            "juliet@example.com/balcony"
        );
        assert!(!outbound.spoofed);
    }

    #[test]
    fn server_overrides_a_spoofed_sender_s8_1_2_1() {
        let mut message = Stanza::message(MessageType::Chat);
        message.from = Some("romeo@example.net/orchard".parse().unwrap());
        let outbound = session().stamp(message).unwrap();
        assert_eq!(
            outbound.stanza.from.unwrap().as_str(),
            "juliet@example.com/balcony"
        );
        assert!(outbound.spoofed);
    }

    #[test]
    fn server_stamps_the_bare_jid_on_subscriptions_s8_1_2_1() {
        let presence = Stanza::presence(PresenceType::Subscribe);
        let outbound = session().stamp(presence).unwrap();
        assert_eq!(outbound.stanza.from.unwrap().as_str(), "juliet@example.com");
    }

    #[test]
    fn nothing_is_stamped_before_a_resource_is_bound() {
        let session = Session::new(SessionId(1));
        assert!(session.stamp(Stanza::message(MessageType::Chat)).is_none());
    }
}
