//! The bounded event queue, its batches and the retry schedule. Does no I/O.

use std::collections::VecDeque;
use std::time::Duration;

use crate::config::WebhooksConfig;

pub(crate) const FIRST_RETRY_DELAY: Duration = Duration::from_millis(200);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Serialised events in order. A batch counts towards the limits until it is released.
#[derive(Debug, Default)]
pub(crate) struct EventQueue {
    waiting: VecDeque<Box<[u8]>>,
    pub(crate) events: usize,
    pub(crate) bytes: usize,
}

impl EventQueue {
    /// Adds an event. Returns `false` if it does not fit.
    pub(crate) fn push(&mut self, event: Box<[u8]>, config: &WebhooksConfig) -> bool {
        let fits =
            self.events < config.queue_events && self.bytes + event.len() <= config.queue_bytes;
        if fits {
            self.events += 1;
            self.bytes += event.len();
            self.waiting.push_back(event);
        }
        fits
    }

    pub(crate) fn take_batch(&mut self, config: &WebhooksConfig) -> Vec<Box<[u8]>> {
        let count = batch_len(&self.waiting, config);
        let batch = self.waiting.drain(..count).collect();
        if self.waiting.is_empty() {
            self.waiting.shrink_to(config.batch_events);
        }
        batch
    }

    /// Frees the space of a batch that was delivered or dropped.
    pub(crate) fn release(&mut self, batch: &[Box<[u8]>]) {
        self.events -= batch.len();
        self.bytes -= batch.iter().map(|it| it.len()).sum::<usize>();
    }
}

/// How many of the first items go into one request. The first always does.
pub(crate) fn batch_len(
    items: impl IntoIterator<Item = impl AsRef<[u8]>>,
    config: &WebhooksConfig,
) -> usize {
    let mut bytes = 0;
    let items = items.into_iter().take(config.batch_events).enumerate();
    let fitting = items.take_while(|(index, item)| {
        bytes += item.as_ref().len() + 1;
        *index == 0 || bytes <= config.batch_bytes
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
        let config = WebhooksConfig {
            queue_events: 4,
            queue_bytes: 30,
            batch_events: 2,
            batch_bytes: 10,
            ..WebhooksConfig::default()
        };
        let mut queue = EventQueue::default();
        let fits = [20, 11, 1, 1, 1, 1].map(|size| queue.push(vec![0; size].into(), &config));
        assert_eq!(fits, [true, false, true, true, true, false]);
        let batches = [(); 4].map(|()| queue.take_batch(&config));
        assert_eq!(batches.each_ref().map(Vec::len), [1, 2, 1, 0]);
        assert!(!queue.push([0].into(), &config), "batches in flight count");
        queue.release(&batches.concat());
        assert_eq!((queue.events, queue.bytes), (0, 0));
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
