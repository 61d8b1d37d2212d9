//! Clients' presence that a peer has acknowledged ahead of earlier messages.
//!
//! If the peer crashes, the earlier messages are resent. A join among them would undo the later leave, unless that is
//! resent too (RFC 6120 §10.1).

use std::collections::{BTreeMap, BTreeSet};

use rookery_delivery::{
    ClientStanza, PeerEnvelope, PeerMessage, SessionKey, SessionToAccountMessage,
};
use rookery_stanza::{Jid, StanzaType};

/// Beyond this size, the oldest presence is forgotten.
const MAX_BYTES: usize = 4 << 20;

/// The presence in acknowledged peer messages, by sequence number.
#[derive(Debug, Default)]
pub(super) struct AckedPresence {
    batches: BTreeMap<u64, (SessionKey, Vec<ClientStanza>)>,
    bytes: usize,
}

impl AckedPresence {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add(&mut self, number: u64, message: &PeerMessage) {
        if let PeerMessage::FromSession(session, SessionToAccountMessage::Submit(batch)) = message
            && batch.iter().any(is_presence)
        {
            let presence: Vec<_> = batch.iter().filter(|it| is_presence(it)).cloned().collect();
            self.bytes += size(&presence);
            self.batches.insert(number, (session.clone(), presence));
        }
    }

    /// Forgets what precedes the first unacknowledged message.
    pub(super) fn trim(&mut self, first: u64) {
        while let Some(oldest) = self.batches.first_entry()
            && (*oldest.key() < first || self.bytes > MAX_BYTES)
        {
            self.bytes -= size(&oldest.remove().1);
        }
    }

    /// Returns a window's unacknowledged messages, with the presence that has replaced theirs. `None` marks an
    /// acknowledged message.
    pub(super) fn merge(
        mut self,
        window: impl Iterator<Item = (u64, Option<PeerEnvelope>)>,
    ) -> Vec<PeerEnvelope> {
        let recipient = |it: &ClientStanza| it.stanza.to.as_ref().map(Jid::bare);
        let (mut merged, mut resent) = (Vec::new(), BTreeSet::new());
        for (number, envelope) in window {
            if let Some(envelope) = envelope {
                if let PeerMessage::FromSession(session, SessionToAccountMessage::Submit(batch)) =
                    &envelope.message
                {
                    let presence = batch.iter().filter(|it| is_presence(it));
                    resent.extend(presence.map(|it| (session.id, recipient(it))));
                }
                merged.push(envelope);
            } else if let Some((session, mut batch)) = self.batches.remove(&number) {
                batch.retain(|it| resent.contains(&(session.id, recipient(it))));
                if !batch.is_empty() {
                    let batch = SessionToAccountMessage::Submit(batch);
                    merged.push(PeerEnvelope {
                        number,
                        ..PeerMessage::FromSession(session, batch).into()
                    });
                }
            }
        }
        merged
    }
}

fn is_presence(sent: &ClientStanza) -> bool {
    matches!(sent.stanza.kind, StanzaType::Presence(_))
}

fn size(batch: &[ClientStanza]) -> usize {
    batch
        .iter()
        .map(|it| size_of::<ClientStanza>() + it.stanza.size())
        .sum()
}

#[cfg(test)]
mod tests {
    use rookery_delivery::SessionId;
    use rookery_stanza::Stanza;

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

    #[test]
    fn presence_is_resent_behind_the_presence_that_it_replaces() {
        let join = "<presence to='hall@rooms.example/a'/>";
        let leave = "<presence to='hall@rooms.example/b' type='unavailable'/>";
        let message = "<message to='hall@rooms.example'/>";
        for (earlier, session, later, is_resent) in [
            (join, 1, leave, true),
            (leave, 1, join, true),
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
            let mut acked = AckedPresence::default();
            acked.add(2, &submit(session, later));
            acked.trim(1);
            let merged = acked.merge([(1, Some(submit(1, earlier).into())), (2, None)].into_iter());
            let expected = is_resent.then(|| (2, submit(session, later)));
            let resent = merged.get(1).map(|it| (it.number, &it.message));
            assert_eq!(format!("{resent:?}"), format!("{expected:?}"), "{earlier}");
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
        assert_eq!((acked.batches.len(), acked.bytes), (0, 0));
    }
}
