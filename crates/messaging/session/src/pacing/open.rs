//! The requests of a client whose answers have not arrived, and the part of its queue that they reserve.

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use rookery_stanza::{Jid, Stanza, StanzaType};
use tokio::time::Instant;

/// After this time without an answer, a request delays only the requests to the same responder.
const OVERDUE_AFTER: Duration = Duration::from_millis(500);

/// A responder that has answered nothing for this long is silent. It gets the other requests too, at the risk that it
/// answers them all at once.
const SILENT_AFTER: Duration = Duration::from_secs(8);

/// The same while an urgent stanza waits.
const URGENT_SILENT_AFTER: Duration = Duration::from_secs(2);

/// When an unanswered request is forgotten.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The responder of an app's own requests. It counts as overdue from the start, so it delays no other request.
pub(super) const BACKEND: u64 = 0;

/// What a request expects.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExpectedAnswer {
    /// See [`exchange_key`].
    pub(super) key: u64,
    /// Hash of the full JID if a client answers, otherwise of the domain.
    pub(super) responder: u64,
    /// Whether this server answers. It is never silent: it is late only while the store is away or the client reads a page.
    pub(super) is_local: bool,
    /// The largest likely size of the answer.
    pub(super) bytes: usize,
}

/// Unanswered requests, oldest first.
#[derive(Debug, Default)]
pub(super) struct OpenRequests(VecDeque<OpenRequest>);

#[derive(Debug)]
struct OpenRequest {
    answer: ExpectedAnswer,
    sent: Instant,
    /// The later of `sent` and the responder's last answer.
    quiet_since: Instant,
}

/// The expected bytes of the open requests, by age.
#[derive(Debug, Default)]
pub(super) struct Reservations {
    pub(super) recent: usize,
    /// By responder.
    overdue: HashMap<u64, OverdueBytes>,
}

/// The expected bytes of one responder's overdue answers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OverdueBytes {
    pub(super) all: usize,
    /// The part that may never come.
    pub(super) silent: usize,
}

pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Identifies a request and its answer: an IQ by its id, and a join by its room. `peer` is the other party.
pub(super) fn exchange_key(stanza: &Stanza, peer: Option<&Jid>) -> u64 {
    match stanza.kind {
        StanzaType::Iq(_) => hash((true, stanza.id.as_deref())),
        _ => hash((false, peer.map(Jid::bare_str))),
    }
}

impl OpenRequests {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, answer: ExpectedAnswer, now: Instant) {
        self.0.push_back(OpenRequest {
            answer,
            sent: now,
            quiet_since: now,
        });
    }

    /// Closes the request that a stanza for the client answers, if any. A room's first presence answers a join.
    pub(super) fn close(&mut self, stanza: &Stanza, now: Instant) {
        if stanza.is_request() || matches!(stanza.kind, StanzaType::Message(_)) {
            return;
        }
        let key = exchange_key(stanza, stanza.from.as_ref());
        let at = self.0.iter().position(|it| it.answer.key == key);
        if let Some(closed) = at.and_then(|at| self.0.remove(at)) {
            let is_same = |it: &&mut OpenRequest| it.answer.responder == closed.answer.responder;
            self.0
                .iter_mut()
                .filter(is_same)
                .for_each(|it| it.quiet_since = now);
        }
    }

    /// Forgets the requests that have timed out, and sums up the others.
    pub(super) fn reservations(&mut self, is_urgent: bool, now: Instant) -> Reservations {
        self.0.retain(|it| now - it.sent < TIMEOUT);
        let silent_after = if is_urgent {
            URGENT_SILENT_AFTER
        } else {
            SILENT_AFTER
        };
        let mut sums = Reservations::default();
        for OpenRequest {
            answer,
            sent,
            quiet_since,
        } in &self.0
        {
            if now - *sent < OVERDUE_AFTER {
                sums.add_new(*answer);
                continue;
            }
            let overdue = sums.overdue.entry(answer.responder).or_default();
            overdue.all += answer.bytes;
            if now - *quiet_since >= silent_after && !answer.is_local {
                overdue.silent += answer.bytes;
            }
        }
        sums
    }
}

impl Reservations {
    pub(super) fn add_new(&mut self, answer: ExpectedAnswer) {
        match answer.responder {
            BACKEND => self.overdue.entry(BACKEND).or_default().all += answer.bytes,
            _ => self.recent += answer.bytes,
        }
    }

    pub(super) fn overdue(&self, responder: u64) -> OverdueBytes {
        self.overdue.get(&responder).copied().unwrap_or_default()
    }
}
