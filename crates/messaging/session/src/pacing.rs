//! Paces the room joins of a client or a remote server by what it has read.
//!
//! A join is small, and its answer is large: the occupants and the history. A client that joins all its rooms at once
//! would otherwise overflow its own queue.

use std::time::Duration;

use rookery_delivery::{FlowControlPermit, InFlightCounter};
use rookery_stanza::{PresenceType, Stanza, StanzaType};
use tokio::time::Instant;

pub(crate) const MUC: &str = "http://jabber.org/protocol/muc";

/// Maximum joins of one session in flight.
const MAX_JOINS: usize = 4;

/// How long further joins wait for a room that does not answer.
const ROOM_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a join waits for a client that does not read.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);

/// How often waiting joins are looked at again.
pub const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Decides how many of a sender's joins may proceed.
#[derive(Debug)]
pub struct JoinPacer {
    in_flight: InFlightCounter,
    /// The joins so far. The first few never wait.
    total: usize,
    last_at: Instant,
}

/// Whether a stanza asks to join a room (XEP-0045 §7.2.1).
pub fn is_join(stanza: &Stanza) -> bool {
    stanza.kind == StanzaType::Presence(PresenceType::Available) && stanza.has("x", MUC)
}

impl JoinPacer {
    /// Creates a pacer without joins.
    pub fn new(now: Instant) -> Self {
        Self {
            in_flight: InFlightCounter::default(),
            total: 0,
            last_at: now,
        }
    }

    /// The joins whose answers are not delivered yet. All are forgotten a second after the last.
    pub fn in_flight(&mut self, now: Instant) -> usize {
        if now - self.last_at >= ROOM_TIMEOUT && !self.in_flight.is_drained() {
            self.in_flight = InFlightCounter::default();
        }
        self.in_flight.count()
    }

    /// Counts one join until the returned permit is dropped.
    pub fn count(&mut self, permit: FlowControlPermit, now: Instant) -> FlowControlPermit {
        (self.total, self.last_at) = (self.total + 1, now);
        permit.counted_on(&self.in_flight)
    }

    /// Removes and returns the stanzas from the first join that must wait. The returned permit is for the others.
    /// `is_behind` says whether much is queued for the client.
    pub(crate) fn split(
        &mut self,
        stanzas: &mut Vec<Stanza>,
        mut permit: FlowControlPermit,
        is_behind: bool,
        now: Instant,
    ) -> (FlowControlPermit, Vec<Stanza>) {
        let waited = now - self.last_at;
        let must_read = is_behind && self.total >= MAX_JOINS && waited < CLIENT_TIMEOUT;
        for at in 0..stanzas.len() {
            if !stanzas.get(at).is_some_and(is_join) {
                continue;
            }
            if must_read || self.in_flight(now) >= MAX_JOINS {
                return (permit, stanzas.split_off(at));
            }
            permit = self.count(permit, now);
        }
        (permit, Vec::new())
    }
}
