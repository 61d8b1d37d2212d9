//! Message carbons (XEP-0280 §7, §8): copies of sent and received messages for the account's other clients.
//!
//! A carbon is sent together with its message. It may be lost, because the client can find the message in the
//! archive.

use rookery_archive::copied::CopiedMessages;
use rookery_archive::{Copies, Side, Treatment};
use rookery_delivery::{Custody, Delivery, SessionId};
use rookery_stanza::payload::carbon::{Carbon, Direction};
use rookery_stanza::{Kind, Stanza, ns};

use super::effect::Effects;
use super::session::Session;
use super::{Account, Context};

/// How many messages sent as carbons are remembered, so that errors about them are copied too (XEP-0280 §6.1).
pub(super) const MAX_COPIED_MESSAGES: usize = 64;

impl Account {
    /// Whether a client has enabled carbons.
    pub(super) fn wants_copies(&self) -> bool {
        self.sessions
            .iter()
            .any(|session| session.follows(ns::CARBONS))
    }

    /// Whether any session other than `sender` has enabled carbons.
    pub(super) fn has_other_readers(&self, sender: SessionId) -> bool {
        let mut others = self.sessions.iter().filter(|it| it.key.id != sender);
        others.any(|session| session.follows(ns::CARBONS))
    }

    /// Sends carbons of a received message, except to its own recipients and to sessions that a filter hides it from.
    pub(super) fn copy_received(
        &mut self,
        (message, custody): (&Stanza, Custody),
        treatment: Treatment,
        to: &[SessionId],
        cx: &Context<'_>,
        out: &mut Effects,
    ) {
        if treatment.copies == Copies::No || !self.wants_copies() {
            return;
        }
        let mut without = self.hidden_from(message, cx);
        if without.is_empty() {
            return self.copy((message, custody), treatment, Side::Recipient, to, out);
        }
        without.extend_from_slice(to);
        self.copy(
            (message, custody),
            treatment,
            Side::Recipient,
            &without,
            out,
        );
    }

    /// Sends a carbon to each client that enabled carbons, except the sender and the sessions in `but`.
    pub(super) fn copy(
        &mut self,
        (message, custody): (&Stanza, Custody),
        treatment: Treatment,
        side: Side,
        but: &[SessionId],
        out: &mut Effects,
    ) {
        let wants = |session: &Session| {
            session.follows(ns::CARBONS)
                && !but.contains(&session.key.id)
                && message.from.as_ref() != Some(&session.key.jid)
        };
        if treatment.copies == Copies::No || !self.sessions.iter().any(wants) {
            return;
        }
        let copied = self
            .copied
            .get_or_insert_with(|| Box::new(CopiedMessages::new(MAX_COPIED_MESSAGES)));
        let Kind::Message(kind) = message.kind else {
            return;
        };
        if !copied.copies(message, treatment, side) {
            return;
        }
        let direction = match side {
            Side::Sender => Direction::Sent,
            Side::Recipient => Direction::Received,
        };
        let copy = Carbon::new(direction, message).into_message(&self.jid, kind);
        for session in self.sessions.iter_mut().filter(|session| wants(session)) {
            let stanza = copy.clone().with_to(session.key.jid.clone());
            session.give(
                Delivery {
                    custody,
                    ..as_copy(stanza)
                },
                out,
            );
        }
    }
}

/// Wraps a stanza as a delivery that may be lost.
pub(super) fn as_copy(stanza: Stanza) -> Delivery {
    Delivery {
        stanza,
        custody: Custody::Copy(None),
        since: None,
    }
}
