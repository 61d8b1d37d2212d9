//! How long stanzas wait for the store and for other nodes.

use std::time::{Duration, Instant};

/// The shortest timeout of a store job, which may have several operations.
const MIN_STORE_TIMEOUT: Duration = Duration::from_secs(15);

/// Time for the stanzas that an outage has held up to be processed. With [`MIN_STORE_TIMEOUT`], it also covers the
/// time until a frozen node is declared dead.
const CATCH_UP_TIME: Duration = Duration::from_secs(15);

/// The timeouts after which a stanza bounces. They all follow the time for which the store may be away.
#[derive(Clone, Copy, Debug)]
pub struct HomeTimeouts {
    /// The timeout of one store job.
    pub store: Duration,
    /// How long a stanza may wait in the queue or outbox of its home.
    pub queue: Duration,
}

impl HomeTimeouts {
    /// The timeouts that outlast a store outage of this length.
    pub fn new(outage: Duration) -> Self {
        let store = outage.max(MIN_STORE_TIMEOUT);
        Self {
            store,
            queue: store + CATCH_UP_TIME,
        }
    }

    /// The time before which a queued stanza must have arrived to be overdue `now`.
    ///
    /// The queue timeout covers one fault, so it restarts at a failover: the next home may have to wait for the store
    /// or for another frozen node. The total wait is at most twice the timeout, even if nodes keep failing.
    pub fn queue_cutoff(&self, now: Instant, last_failover: Option<Instant>) -> Option<Instant> {
        let cutoff = now.checked_sub(self.queue)?;
        if last_failover.is_some_and(|at| at >= cutoff) {
            return cutoff.checked_sub(self.queue);
        }
        Some(cutoff)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_restarts_the_queue_timeout_up_to_twice_its_length() {
        let timeouts = HomeTimeouts::new(Duration::from_secs(60));
        let arrival = tokio::time::Instant::now().into_std();
        let at = |seconds| arrival + Duration::from_secs(seconds);
        for (failover, deadline) in [(None, 75), (Some(16), 91), (Some(140), 150)] {
            let is_overdue = |now| Some(arrival) < timeouts.queue_cutoff(at(now), failover.map(at));
            assert!(!is_overdue(deadline), "{failover:?}");
            assert!(is_overdue(deadline + 1), "{failover:?}");
        }
    }
}
