//! Batches the stanzas for other shards, and sends each shard one batch after every actor message.

use std::sync::Arc;

use rookery_delivery::{Limit, Permit, Routed, Stanzas};
use rookery_stanza::{Condition, Kind};

use super::Dispatcher;
use crate::metrics::{Lost, Mailbox, Outcome, Queue};
use crate::shard::message::Hop;
use crate::shard::todo::FollowUp;

/// Maximum stanzas buffered for a shard whose mailbox is full.
const MAX_BUFFERED_STANZAS: usize = 65_536;

/// The initial capacity of a batch.
const INITIAL_BATCH_CAPACITY: usize = 8;

impl Dispatcher {
    /// The number of `<message/>` stanzas that wait in batches for other shards.
    pub(in crate::shard) fn messages(&self) -> i64 {
        self.hops.iter().flatten().map(Routed::messages).sum()
    }

    /// Queues stanzas for the shard with the index `home`. They hold the sender's credit through a clone of `permit`.
    pub(super) fn enqueue(&mut self, content: Stanzas, home: usize, permit: Option<&Permit>) {
        let routed = Routed {
            content,
            permit: permit.cloned(),
        };
        if home == self.tasks.index {
            self.todo.push_back(FollowUp::Receive(routed));
        } else {
            self.add(home, routed);
        }
    }

    /// Adds a routed stanza to the batch for another shard.
    fn add(&mut self, shard: usize, routed: Routed) {
        if self.hops.len() <= shard {
            self.hops.resize_with(shard + 1, Vec::new);
        }
        if let Some(hop) = self.hops.get_mut(shard) {
            if hop.is_empty() {
                hop.reserve(INITIAL_BATCH_CAPACITY);
            }
            hop.push(routed);
        }
    }

    /// Sends every other shard its batch. If a mailbox is full, answerable stanzas bounce and the rest is buffered.
    pub(in crate::shard) fn send_hops(&mut self) {
        let shards = Arc::clone(&self.tasks.shards);
        self.is_waiting = false;
        for (index, shard) in shards.all().iter().enumerate() {
            let Some(hop) = self.hops.get_mut(index) else {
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
        self.is_waiting = true;
        let limit = self.rules.config.get().waiting_parcel_bytes;
        let (mut waiting, mut bytes) = (Vec::new(), 0_usize);
        for routed in routed {
            match routed.content {
                Stanzas::One(stanza, _) if stanza.kind.is_answerable() => {
                    let error = Condition::ResourceConstraint.into();
                    self.bounce(&stanza, &error, routed.permit.as_ref());
                }
                _ if waiting.len() < MAX_BUFFERED_STANZAS && bytes < limit => {
                    bytes = bytes.saturating_add(routed.content.size());
                    waiting.push(routed);
                }
                content => self.count_dropped(&content),
            }
        }
        if let Some(hop) = self.hops.get_mut(index) {
            // Bounces that were just queued for the same shard go after the buffered stanzas.
            waiting.append(hop);
            *hop = waiting;
        }
    }

    /// Counts stanzas that are dropped because the buffer is full.
    pub(in crate::shard) fn count_dropped(&self, content: &Stanzas) {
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
