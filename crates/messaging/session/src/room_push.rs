//! Recognises sessions that rely on push notifications for a room on another server. They stay resumable for longer,
//! because such a room sends nothing to a session that has ended.

use rookery_stanza::{IqType, Stanza, StanzaType};

const PUSH: &str = "urn:xmpp:push:0";

/// Tracks whether a client has both enabled push notifications and joined a room on another server.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RoomPushTracker {
    has_enabled_push: bool,
    has_joined_room: bool,
}

// === impl RoomPushTracker ===

impl RoomPushTracker {
    /// Inspects a stanza from the client. Returns true if the session now relies on push notifications for a room.
    pub(crate) fn observe(&mut self, stanza: &Stanza, is_local: impl Fn(&str) -> bool) -> bool {
        match stanza.kind {
            StanzaType::Iq(IqType::Set) if stanza.has("enable", PUSH) => {
                self.has_enabled_push = true;
            }
            _ if crate::pacing::is_join(stanza)
                && !stanza.to.as_ref().is_some_and(|to| is_local(to.domain())) =>
            {
                self.has_joined_room = true;
            }
            _ => return false,
        }
        self.has_enabled_push && self.has_joined_room
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::PresenceType;
    use rookery_xml::Element;

    use super::*;

    #[test]
    fn room_push_needs_both_enable_and_join_in_any_order() {
        let enable = Stanza::iq(IqType::Set, "e").with_payload(Element::new("enable", PUSH));
        let presence = Stanza::presence(PresenceType::Available);
        let join = presence
            .clone()
            .with_payload(Element::new("x", crate::pacing::MUC));
        for (first, second) in [(&enable, &join), (&join, &enable)] {
            let mut requests = RoomPushTracker::default();
            let observed =
                [first, &presence, first, second].map(|it| requests.observe(it, |_| false));
            assert_eq!(observed, [false, false, false, true]);
        }
        let local = join.with_to(
            "room@rooms.example/a"
                .parse::<rookery_stanza::Jid>()
                .unwrap(),
        );
        let mut requests = RoomPushTracker::default();
        assert_eq!(
            [&enable, &local].map(|it| requests.observe(it, |_| true)),
            [false; 2]
        );
    }
}
