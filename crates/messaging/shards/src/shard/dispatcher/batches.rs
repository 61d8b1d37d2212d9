//! Batches the stanzas for accounts on other worker threads. Each thread's actor (shard) gets one batch after every
//! actor message.

use std::sync::Arc;

use rookery_delivery::{ExceededLimit, FlowControlPermit, RoutedPayload, RoutedStanzas};
use rookery_stanza::{Condition, StanzaType};

use super::StanzaDispatcher;
use crate::metrics::{FullQueueLabel, MessageLossReason, QueueKindLabel, RoutingOutcome};
use crate::shard::deferred_work::DeferredShardWork;
use crate::shard::message::ShardStanzaBatch;

/// Maximum stanzas buffered for the accounts of another worker thread while that thread's mailbox is full.
const MAX_BUFFERED_STANZAS: usize = 65_536;

/// The initial capacity of a batch.
const INITIAL_BATCH_CAPACITY: usize = 8;

impl StanzaDispatcher {
    /// The number of `<message/>` stanzas that wait in batches for other shards.
    pub(in crate::shard) fn messages(&self) -> i64 {
        self.batches
            .iter()
            .flatten()
            .map(RoutedStanzas::messages)
            .sum()
    }

    /// Queues stanzas for the shard with the index `home`. They count against their sender's flow-control limit,
    /// through a clone of `permit`, until they are processed.
    pub(super) fn enqueue(
        &mut self,
        content: RoutedPayload,
        home: usize,
        permit: Option<&FlowControlPermit>,
    ) {
        let routed = RoutedStanzas {
            content,
            permit: permit.cloned(),
        };
        if home == self.tasks.index {
            self.follow_ups
                .push_back(DeferredShardWork::Receive(routed));
        } else {
            self.add(home, routed);
        }
    }

    /// Adds a routed stanza to the batch for another shard.
    fn add(&mut self, shard: usize, routed: RoutedStanzas) {
        if self.batches.len() <= shard {
            self.batches.resize_with(shard + 1, Vec::new);
        }
        if let Some(hop) = self.batches.get_mut(shard) {
            if hop.is_empty() {
                hop.reserve(INITIAL_BATCH_CAPACITY);
            }
            hop.push(routed);
        }
    }

    /// Sends every other shard its batch of stanzas. If a mailbox is full, stanzas that allow an error reply bounce,
    /// and the rest is buffered.
    pub(in crate::shard) fn send_batches(&mut self) {
        let shards = Arc::clone(&self.tasks.shards);
        self.is_waiting = false;
        for (index, shard) in shards.all().iter().enumerate() {
            let Some(hop) = self.batches.get_mut(index) else {
                break;
            };
            if hop.is_empty() {
                continue;
            }
            let waiting = self.metrics.waiting.of(QueueKindLabel::Shard);
            waiting.add(1);
            let hop = ShardStanzaBatch(std::mem::take(hop));
            let messages = hop.messages();
            self.metrics.in_flight.add(messages);
            if let Err(error) = shard.try_send(hop) {
                waiting.add(-1);
                self.metrics.in_flight.add(-messages);
                self.metrics.rejected.of(FullQueueLabel::Shard).increment();
                self.batch_refused(index, error.into_inner().0);
            }
        }
    }

    fn batch_refused(&mut self, index: usize, routed: Vec<RoutedStanzas>) {
        self.is_waiting = true;
        let limit = self.env.config.get().cross_thread_bytes;
        let (mut waiting, mut bytes) = (Vec::new(), 0_usize);
        for routed in routed {
            match routed.content {
                RoutedPayload::One(stanza, _) if stanza.kind.gets_error_reply() => {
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
        if let Some(hop) = self.batches.get_mut(index) {
            // Bouncing stanzas above may have added error replies to this worker thread's batch.
            // Keep them behind the older, buffered stanzas.
            waiting.append(hop);
            *hop = waiting;
        }
    }

    /// Counts stanzas that are dropped because the buffer is full.
    pub(in crate::shard) fn count_dropped(&self, content: &RoutedPayload) {
        self.metrics
            .shared
            .count_exceeded(ExceededLimit::CrossThreadBytes);
        match content {
            RoutedPayload::One(stanza, _) => match stanza.kind {
                StanzaType::Message(_) => self.metrics.count_lost(MessageLossReason::Overflow),
                kind => self.metrics.settle(kind, RoutingOutcome::Dropped),
            },
            RoutedPayload::Many(stanza, _) => {
                self.metrics.settle(stanza.kind, RoutingOutcome::Dropped);
            }
            RoutedPayload::Probe(..) => {}
        }
    }
}
