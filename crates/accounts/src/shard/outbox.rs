//! What leaves a shard: one batch for each session and each other shard, when a message has been handled.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use rookery_delivery::{Delivery, Limit, Permit, Refusal, Routed, SessionId, SessionPort, Stanzas};
use rookery_stanza::{Condition, Jid, Kind};
use tokio::sync::Semaphore;

use super::message::Hop;
use super::remote::{FarSession, Known};
use super::{HomeShard, Todo};
use crate::account::Input;
use crate::metrics::{Lost, Mailbox, Outcome, Queue, SessionState};

/// Parcels that wait for a shard whose mailbox is full.
pub(super) const WAITING_PARCELS: usize = 65_536;

/// Parcels that there is room for in a batch at once.
const BATCH: usize = 8;

/// A bound session.
pub(super) struct Port {
    pub(super) port: Arc<dyn SessionPort>,
    pub(super) jid: Jid,
    /// Where it lives, if that is another node.
    pub(super) far: Option<Arc<FarSession>>,
    /// As it is counted.
    pub(super) state: SessionState,
    /// What it is handed at the end of the message.
    pub(super) outgoing: Vec<Delivery>,
    /// Of those who sent what nobody else has of it, if it lives on another node.
    pub(super) permits: Vec<Permit>,
    /// It goes to another node, and is handed nothing until it goes on.
    pub(super) is_suspended: bool,
    /// What it has asked its home for, if it lives here.
    pub(super) suspension: Suspension,
    /// What is known of it here, if it lives here and its home is elsewhere.
    pub(super) known: Option<Box<Known>>,
    /// Whose turn it is to send it results, when it ever asked for some.
    pub(super) results: Option<Arc<Semaphore>>,
}

/// A session's requests to be suspended. It may give up a move and begin another before the home has answered the first.
#[derive(Debug, Default)]
pub(super) struct Suspension {
    pub(super) unanswered: usize,
    /// It has not said since that it stays.
    pub(super) is_wanted: bool,
}

/// What leaves at the end of the message.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// Sessions that have something to be handed.
    pub(super) touched: Vec<SessionId>,
    /// For each shard.
    hops: Vec<Vec<Routed>>,
    /// Something waits for a shard whose mailbox was full.
    pub(super) is_waiting: bool,
    /// It will be tried again.
    pub(super) has_timer: bool,
}

// === impl Port ===

impl Port {
    /// Of a session that lives here.
    pub(super) fn here(port: Arc<dyn SessionPort>, jid: Jid, state: SessionState) -> Self {
        Self {
            port,
            jid,
            far: None,
            state,
            outgoing: Vec::new(),
            permits: Vec::new(),
            is_suspended: false,
            suspension: Suspension::default(),
            known: None,
            results: None,
        }
    }

    /// Of a session that lives on another node.
    pub(super) fn there(far: Arc<FarSession>, jid: Jid) -> Self {
        Self {
            far: Some(far.clone()),
            ..Self::here(far, jid, SessionState::Active)
        }
    }

    /// The home of a session that lives here has suspended it. Only the answer to the latest request lets it leave: after an earlier
    /// one the home hands over more.
    pub(super) fn suspended(&mut self, state: Bytes) {
        let suspension = &mut self.suspension;
        suspension.unanswered = suspension.unanswered.saturating_sub(1);
        if suspension.is_wanted && suspension.unanswered == 0 {
            self.is_suspended = true;
            self.port.suspended(state);
        }
    }

    /// Whether it lives here.
    pub(super) fn is_here(&self) -> bool {
        self.far.is_none()
    }
}

// === impl Outbox ===

impl Outbox {
    /// How many messages wait for other shards.
    pub(super) fn messages(&self) -> i64 {
        self.hops.iter().flatten().map(Routed::messages).sum()
    }

    /// Adds a parcel for another shard.
    pub(super) fn add(&mut self, shard: usize, routed: Routed) {
        if self.hops.len() <= shard {
            self.hops.resize_with(shard + 1, Vec::new);
        }
        if let Some(hop) = self.hops.get_mut(shard) {
            if hop.is_empty() {
                hop.reserve(BATCH);
            }
            hop.push(routed);
        }
    }
}

impl HomeShard {
    /// Hands every session its batch. A session that does not take it gets nothing more.
    pub(super) fn hand_over(&mut self) {
        let mut touched = std::mem::take(&mut self.outbox.touched);
        for session in touched.drain(..) {
            self.hand_over_to(session);
        }
        self.outbox.touched = touched;
    }

    /// Hands a session its batch, if there is one.
    pub(super) fn hand_over_to(&mut self, session: SessionId) {
        let port = self.ports.get_mut(&session);
        let has_some = |port: &&mut Port| !port.outgoing.is_empty() && !port.is_suspended;
        let Some(port) = port.filter(has_some) else {
            return;
        };
        let batch = std::mem::take(&mut port.outgoing);
        let permits = std::mem::take(&mut port.permits);
        let handed = match &port.far {
            Some(far) => far.hand_over(batch, permits),
            None => port.port.deliver(batch),
        };
        let Err(refused) = handed else {
            self.watch_crowd(session);
            return;
        };
        if refused.why == Refusal::Busy {
            self.metrics.rejected.of(Queue::Session).increment();
        }
        let account = port.jid.bare();
        if refused.why == Refusal::Gone && self.lives_elsewhere(&account, session) {
            return self.send_again(&account, refused.batch);
        }
        let input = Input::Refused {
            session,
            why: refused.why,
            batch: refused.batch,
        };
        self.todo.push_back(Todo::Input(account, input));
    }

    /// A session that lives here asks to be suspended, or says that it stays.
    pub(super) fn wants_suspension(&mut self, session: SessionId, is_wanted: bool) {
        if let Some(Port { suspension, .. }) = self.ports.get_mut(&session) {
            suspension.unanswered += usize::from(is_wanted);
            suspension.is_wanted = is_wanted;
        }
    }

    /// A session is handed what it gets from now on.
    pub(super) fn resume_port(&mut self, session: SessionId) {
        if let Some(port) = self.ports.get_mut(&session) {
            port.is_suspended = false;
            self.outbox.touched.push(session);
        }
    }

    /// Sends every other shard its batch. When a mailbox is full, what can be answered with an error goes
    /// back to its sender, and the rest waits.
    pub(super) fn send_hops(&mut self) {
        let shards = Arc::clone(&self.shards);
        self.outbox.is_waiting = false;
        for (index, shard) in shards.all().iter().enumerate() {
            let Some(hop) = self.outbox.hops.get_mut(index) else {
                break;
            };
            if hop.is_empty() {
                continue;
            }
            let waiting = self.metrics.waiting.of(Mailbox::Shard);
            waiting.add(1);
            let hop = Hop(std::mem::take(hop));
            let messages = hop.messages();
            self.metrics.in_flight.add(messages);
            if let Err(error) = shard.try_send(hop) {
                waiting.add(-1);
                self.metrics.in_flight.add(-messages);
                self.metrics.rejected.of(Queue::Shard).increment();
                self.hop_refused(index, error.into_inner().0);
            }
        }
    }

    fn hop_refused(&mut self, index: usize, routed: Vec<Routed>) {
        self.outbox.is_waiting = true;
        let limit = self.rules.config.get().waiting_parcel_bytes;
        let (mut waiting, mut bytes) = (Vec::new(), 0_usize);
        for routed in routed {
            match routed.content {
                Stanzas::One(stanza, _) if stanza.kind.is_answerable() => {
                    let error = Condition::ResourceConstraint.into();
                    self.bounce(&stanza, &error, routed.permit.as_ref());
                }
                _ if waiting.len() < WAITING_PARCELS && bytes < limit => {
                    bytes = bytes.saturating_add(routed.content.size());
                    waiting.push(routed);
                }
                content => self.drop_parcel(&content),
            }
        }
        if let Some(hop) = self.outbox.hops.get_mut(index) {
            // What was bounced to the same shard a moment ago comes after what waited.
            waiting.append(hop);
            *hop = waiting;
        }
    }

    /// What waits for another shard is beyond its limit.
    pub(super) fn drop_parcel(&self, content: &Stanzas) {
        self.metrics.shared.exceeded(Limit::Parcels);
        match content {
            Stanzas::One(stanza, _) => match stanza.kind {
                Kind::Message(_) => self.metrics.lose(Lost::Overflow),
                kind => self.metrics.settle(kind, Outcome::Dropped),
            },
            Stanzas::Many(stanza, _) => self.metrics.settle(stanza.kind, Outcome::Dropped),
            Stanzas::Probe(..) => {}
        }
    }
}

impl fmt::Debug for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Port")
            .field("jid", &self.jid)
            .finish_non_exhaustive()
    }
}
