//! Presence that a peer has acknowledged ahead of earlier messages.
//!
//! If the peer crashes, the earlier messages are resent. A join among them would undo the later leave, or lack its phone's
//! request to follow the room, unless those are resent too (RFC 6120 §10.1).

use std::collections::{BTreeMap, BTreeSet};

use rookery_delivery::{
    ClientStanza, PeerEnvelope, PeerMessage, SessionId, SessionToAccountMessage,
};
use rookery_stanza::{BareJid, Jid, Stanza, StanzaType};

/// Beyond this size, the oldest presence is forgotten.
const MAX_BYTES: usize = 4 << 20;

/// The presence in acknowledged peer messages, and its size, by sequence number.
#[derive(Debug, Default)]
pub(super) struct AckedPresence {
    messages: BTreeMap<u64, (PeerMessage, usize)>,
    bytes: usize,
}

/// The sender and the recipient of presence, between which its order counts.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Route {
    session: Option<SessionId>,
    from: Option<Jid>,
    to: Option<BareJid>,
}

impl AckedPresence {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add(&mut self, number: u64, message: &PeerMessage) {
        let mut bytes = 0;
        let presence = select(message, |_, stanza| {
            bytes += size_of::<ClientStanza>() + stanza.size();
            true
        });
        if let Some(presence) = presence {
            self.bytes += bytes;
            self.messages.insert(number, (presence, bytes));
        }
    }

    /// Forgets what precedes the first unacknowledged message.
    pub(super) fn trim(&mut self, first: u64) {
        while let Some(oldest) = self.messages.first_entry()
            && (*oldest.key() < first || self.bytes > MAX_BYTES)
        {
            self.bytes -= oldest.remove().1;
        }
    }

    /// Returns a window's unacknowledged messages, with the presence that has followed theirs. `None` marks an
    /// acknowledged message.
    pub(super) fn merge(
        mut self,
        window: impl Iterator<Item = (u64, Option<PeerEnvelope>)>,
    ) -> Vec<PeerEnvelope> {
        let (mut merged, mut resent) = (Vec::new(), BTreeSet::new());
        for (number, envelope) in window {
            if let Some(envelope) = envelope {
                select(&envelope.message, |session, it| {
                    resent.insert(Route::of(session, it));
                    false
                });
                merged.push(envelope);
            } else if let Some((message, _)) = self.messages.remove(&number) {
                let follows = |session, it: &Stanza| resent.contains(&Route::of(session, it));
                merged.extend(select(&message, follows).map(|it| PeerEnvelope {
                    number,
                    ..it.into()
                }));
            }
        }
        merged
    }
}

impl Route {
    fn of(session: Option<SessionId>, presence: &Stanza) -> Self {
        Self {
            session,
            from: presence.from.clone().filter(|_| session.is_none()),
            to: presence.to.as_ref().map(Jid::bare),
        }
    }
}

/// Copies a message from a session or for a service, with only the presence that `keeps` accepts.
fn select(
    message: &PeerMessage,
    mut keeps: impl FnMut(Option<SessionId>, &Stanza) -> bool,
) -> Option<PeerMessage> {
    let mut keeps =
        |session, it: &Stanza| matches!(it.kind, StanzaType::Presence(_)) && keeps(session, it);
    match message {
        PeerMessage::ForService(stanza, _) => keeps(None, stanza).then(|| message.clone()),
        PeerMessage::FromSession(session, SessionToAccountMessage::Submit(batch)) => {
            let kept = batch
                .iter()
                .filter(|it| keeps(Some(session.id), &it.stanza));
            let kept = Some(kept.cloned().collect::<Vec<_>>()).filter(|it| !it.is_empty())?;
            let batch = SessionToAccountMessage::Submit(kept);
            Some(PeerMessage::FromSession(session.clone(), batch))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use rookery_delivery::SessionKey;

    use super::*;

    fn submit(session: u64, xml: &'static str) -> PeerMessage {
        let (jid, id) = (
            Jid::parse("juliet@capulet.example/a").unwrap(),
            SessionId(session),
        );
        let stanza = Stanza::parse_trusted(xml.into()).unwrap();
        let batch = vec![ClientStanza {
            stanza,
            ingress: None,
        }];
        PeerMessage::FromSession(
            SessionKey { jid, id },
            SessionToAccountMessage::Submit(batch),
        )
    }

    fn for_service(session: u64, xml: &'static str) -> PeerMessage {
        let from = Jid::parse(&format!("juliet@capulet.example/{session}")).unwrap();
        let stanza = Stanza::parse_trusted(xml.into()).unwrap();
        PeerMessage::ForService(stanza.with_from(from), None)
    }

    #[test]
    fn presence_is_resent_behind_the_presence_that_it_follows() {
        let join = "<presence to='hall@rooms.example/a'/>";
        let leave = "<presence to='hall@rooms.example/b' type='unavailable'/>";
        let message = "<message to='hall@rooms.example'/>";
        for (earlier, session, later, is_resent) in [
            (join, 1, leave, true),
            (leave, 1, join, true),
            (
                join,
                1,
                "<presence to='hall@rooms.example' type='probe'/>",
                true,
            ),
            (
                "<presence/>",
                1,
                "<presence><show>xa</show></presence>",
                true,
            ),
            (join, 2, leave, false),
            (join, 1, "<presence to='crypt@rooms.example/a'/>", false),
            (join, 1, message, false),
            (message, 1, leave, false),
        ] {
            for send in [submit, for_service] {
                let mut acked = AckedPresence::default();
                acked.add(2, &send(session, later));
                acked.trim(1);
                let merged =
                    acked.merge([(1, Some(send(1, earlier).into())), (2, None)].into_iter());
                let expected = is_resent.then(|| (2, send(session, later)));
                let resent = merged.get(1).map(|it| (it.number, &it.message));
                assert_eq!(format!("{resent:?}"), format!("{expected:?}"), "{earlier}");
            }
        }
    }

    #[test]
    fn memory_is_bounded_and_freed() {
        let (mut acked, presence) = (AckedPresence::default(), submit(1, "<presence/>"));
        for number in 2..100_000 {
            acked.add(number, &presence);
        }
        acked.trim(1);
        assert!((MAX_BYTES / 2..=MAX_BYTES).contains(&acked.bytes));
        acked.trim(100_000);
        assert_eq!((acked.messages.len(), acked.bytes), (0, 0));
    }
}
