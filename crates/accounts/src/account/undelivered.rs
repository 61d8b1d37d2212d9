//! Reroutes the stanzas that an ending session returns undelivered.

use rookery_delivery::{Custody, Delivery};
use rookery_stanza::payload::delay::Delay;
use rookery_stanza::{Jid, Kind, MessageType, RowId, Stanza, ns};

use super::effect::{Effect, Step};
use super::session::{Session, refuse_request};
use super::{Account, Context};
use crate::labels::Outcome;

impl Account {
    /// Reroutes all returned deliveries, in order.
    pub(super) fn all_returned(
        &mut self,
        returned: Vec<Delivery>,
        ended: Option<&Session>,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        // Skip a stored message that the client of another session has confirmed in the meantime.
        let is_owed = |row: &RowId| ended.is_none_or(|it| it.unconfirmed.contains(*row));
        let row = |delivery: &Delivery| {
            let row = delivery.custody.row().filter(is_owed)?;
            Some((delivery.stanza.clone(), Some(row)))
        };
        let rows: Vec<_> = returned.iter().filter_map(row).collect();
        for delivery in returned {
            self.returned(delivery, ended, cx, step);
        }
        if let Some(ended) = ended {
            self.owed.allow_renotify(ended);
        }
        self.wait(&rows, cx, step);
    }

    /// Reroutes one delivery. A message is handled as new (RFC 6121 §8.5), with a delay stamp; a request bounces; the
    /// rest is dropped.
    fn returned(
        &mut self,
        delivery: Delivery,
        ended: Option<&Session>,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        let stanza = delivery.stanza;
        match delivery.custody {
            Custody::Session => {}
            // The message is still in the message log, and will be read from there again.
            Custody::Log(row) => {
                self.not_confirmed(row);
                return self.returned_before(row);
            }
            Custody::Copy(_) | Custody::RepeatedCopy(_) => return,
        }
        match stanza.kind {
            Kind::Message(kind) => {
                step.now().push(Effect::Accepted);
                self.message_returned(stanza, kind, ended, cx, step);
            }
            Kind::Iq(kind) if kind.is_request() => refuse_request(stanza, step.now()),
            Kind::Iq(_) | Kind::Presence(_) => step.now().ignore(&stanza),
        }
    }

    fn message_returned(
        &mut self,
        mut stanza: Stanza,
        kind: MessageType,
        ended: Option<&Session>,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        let to_bare = stanza.to.as_ref().is_some_and(Jid::is_bare);
        if to_bare && ended.is_some_and(|ended| self.sessions.cover(ended)) {
            return step.now().settled(stanza.kind, Outcome::Local);
        }
        if to_bare && kind == MessageType::Headline {
            return step.now().ignore(&stanza);
        }
        // A later session with the same JID is not the occupant. It gets the room's history when it joins, and an
        // error would remove it from the room.
        let has_successor = || {
            stanza
                .to
                .as_ref()
                .is_some_and(|to| self.sessions.at(to).is_some())
        };
        if kind == MessageType::Groupchat && has_successor() {
            return step.now().ignore(&stanza);
        }
        self.note_delay(&mut stanza, cx.now);
        self.message(stanza, kind, None, cx, step);
    }

    /// Adds this server's delay stamp for `received`, in unix milliseconds, unless the message has one.
    pub(super) fn note_delay(&self, message: &mut Stanza, received: u64) {
        let is_ours = |delay: &Delay| {
            let from = delay.from.as_ref();
            from.is_some_and(|from| from.as_str() == self.jid.domain())
        };
        let is_noted = message.has(Delay::NAME, ns::DELAY)
            && message
                .children()
                .is_ok_and(|all| all.iter().filter_map(Delay::parse).any(|it| is_ours(&it)));
        if !is_noted {
            message.append(self.delay(received).to_element());
        }
    }

    /// This server's delay stamp for `received`, in unix milliseconds.
    pub(super) fn delay(&self, received: u64) -> Delay {
        let received = i64::try_from(received).unwrap_or(i64::MAX);
        match Jid::from_parts(None, self.jid.domain(), None) {
            Ok(host) => Delay::new(host, received),
            Err(_) => Delay {
                from: None,
                stamp: received,
                reason: None,
            },
        }
    }
}
