//! The bounded event queue, its batches and the retry schedule. Does no I/O.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

pub(crate) const FIRST_RETRY_DELAY: Duration = Duration::from_millis(200);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Serialised events in order. An event that is taken counts towards the size until it is released.
#[derive(Debug, Default)]
pub(crate) struct EventQueue {
    waiting: VecDeque<Box<[u8]>>,
    deferred: BinaryHeap<Reverse<DeferredEvent>>,
    pub(crate) events: usize,
    pub(crate) bytes: usize,
}

/// An event that a working service has refused. It is retried alone, so that later events do not wait for it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DeferredEvent {
    pub(crate) due: Instant,
    pub(crate) since: Instant,
    pub(crate) retries: u32,
    pub(crate) event: Box<[u8]>,
}

impl EventQueue {
    /// Adds an event if it fits, if necessary in place of deferred ones. Returns the number of dropped events.
    pub(crate) fn push(&mut self, event: Box<[u8]>, max_events: usize, max_bytes: usize) -> u64 {
        let mut dropped = 0;
        while self.events >= max_events || self.bytes + event.len() > max_bytes {
            dropped += 1;
            if event.len() <= max_bytes
                && let Some(deferred) = self.take_deferred()
            {
                self.release(&[deferred.event]);
            } else {
                return dropped;
            }
        }
        self.events += 1;
        self.bytes += event.len();
        self.waiting.push_back(event);
        dropped
    }

    /// The number of events that wait for their first attempt.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn take_batch(&mut self, max_events: usize, max_bytes: usize) -> Vec<Box<[u8]>> {
        let count = batch_len(&self.waiting, max_events, max_bytes);
        let batch = self.waiting.drain(..count).collect();
        if self.waiting.is_empty() {
            self.waiting.shrink_to(max_events);
        }
        batch
    }

    /// Returns a batch to the front of the queue.
    pub(crate) fn put_back(&mut self, batch: Vec<Box<[u8]>>) {
        for event in batch.into_iter().rev() {
            self.waiting.push_front(event);
        }
    }

    /// Returns an event to the front of the queue in another form.
    pub(crate) fn replace(&mut self, old: &[u8], new: Box<[u8]>) {
        self.bytes = self.bytes - old.len() + new.len();
        self.waiting.push_front(new);
    }

    pub(crate) fn defer(&mut self, event: DeferredEvent) {
        self.deferred.push(Reverse(event));
    }

    /// When the next deferred event is due.
    pub(crate) fn next_retry(&self) -> Option<Instant> {
        self.deferred.peek().map(|it| it.0.due)
    }

    pub(crate) fn take_deferred(&mut self) -> Option<DeferredEvent> {
        self.deferred.pop().map(|it| it.0)
    }

    /// Frees the space of a batch that was delivered or dropped.
    pub(crate) fn release(&mut self, batch: &[Box<[u8]>]) {
        self.events -= batch.len();
        self.bytes -= batch_bytes(batch);
    }
}

pub(crate) fn batch_bytes(batch: &[Box<[u8]>]) -> usize {
    batch.iter().map(|it| it.len()).sum()
}

/// How many of the first items go into one request. The first always does.
pub(crate) fn batch_len(
    items: impl IntoIterator<Item = impl AsRef<[u8]>>,
    max_items: usize,
    max_bytes: usize,
) -> usize {
    let mut bytes = 0;
    let items = items.into_iter().take(max_items).enumerate();
    let fitting = items.take_while(|(index, item)| {
        bytes += item.as_ref().len() + 1;
        *index == 0 || bytes <= max_bytes
    });
    fitting.count()
}

/// The delay before a retry: exponential, and up to half shorter at random, so that nodes do not retry together.
/// `requested` is the service's `Retry-After`.
pub(crate) fn retry_delay(earlier_retries: u32, requested: Duration, random: u64) -> Duration {
    let delay = FIRST_RETRY_DELAY.saturating_mul(2_u32.saturating_pow(earlier_retries));
    let percent = 50 + u32::try_from(random % 51).unwrap_or_default();
    (delay.min(MAX_RETRY_DELAY) * percent / 100).max(requested.min(MAX_RETRY_DELAY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_and_batches_are_bounded_by_count_and_bytes() {
        let mut queue = EventQueue::default();
        let fits = [20, 11, 1, 1, 1, 1].map(|size| queue.push(vec![0; size].into(), 4, 30) == 0);
        assert_eq!(fits, [true, false, true, true, true, false]);
        let batches = [(); 4].map(|()| queue.take_batch(2, 10));
        assert_eq!(batches.each_ref().map(Vec::len), [1, 2, 1, 0]);
        assert_eq!(queue.push([0].into(), 4, 30), 1, "batches in flight count");
        queue.release(&batches.concat());
        assert_eq!((queue.events, queue.bytes), (0, 0));
    }

    #[test]
    fn a_deferred_event_gives_way_to_a_new_one() {
        let (mut queue, now) = (EventQueue::default(), Instant::now());
        queue.push([1].into(), 1, 9);
        let event = queue.take_batch(1, 9).remove(0);
        queue.defer(DeferredEvent {
            due: now,
            since: now,
            retries: 0,
            event,
        });
        assert_eq!(queue.push([2].into(), 1, 9), 1);
        assert_eq!(queue.take_batch(9, 9).concat(), [2]);
        assert_eq!((queue.events, queue.next_retry()), (1, None));
    }

    #[test]
    fn retry_delay_doubles_up_to_a_limit() {
        let delay = |retries, requested, random| {
            retry_delay(retries, Duration::from_secs(requested), random).as_millis()
        };
        assert_eq!(
            [0, 1, 2, u32::MAX].map(|it| delay(it, 0, 50)),
            [200, 400, 800, 30_000]
        );
        assert_eq!(
            [0, 5, u64::MAX].map(|it| delay(0, it, 0)),
            [100, 5000, 30_000]
        );
    }
}
