//! The addresses of a domain's servers, in order of preference, as the DNS lookups finish.
//!
//! All lookups run concurrently, so one that gets no answer delays the others only briefly (RFC 8305 §3).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{Instant, timeout_at};

use crate::resolver::{ConnectTarget, ServerLookupError};

/// How long to wait for the DNS lookup of a higher-priority SRV target before connecting to an
/// address that is already known.
pub(crate) const PREFERRED_LOOKUP_WAIT: Duration = Duration::from_secs(1);
/// How long to wait for the DNS lookups of SRV targets of equal or lower priority before connecting
/// to an address that is already known.
const SPARE_LOOKUP_WAIT: Duration = Duration::from_millis(100);

/// Maximum number of addresses that are tried for one remote domain.
const MAX_TARGETS: usize = 16;

/// The priority of an address lookup: by the position of its SRV record, then IPv6 before IPv4.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnectTargetPriority {
    pub(crate) record: usize,
    pub(crate) is_ipv4: bool,
}

type AddressLookupResult = Result<Vec<ConnectTarget>, ServerLookupError>;

/// Addresses to try, and the lookups that may yield more.
#[derive(Default)]
pub(crate) struct ConnectTargetQueue<'a> {
    pub(crate) ready: Vec<ConnectTarget>,
    lookups: FuturesUnordered<BoxFuture<'a, (ConnectTargetPriority, AddressLookupResult)>>,
    pending: BTreeSet<ConnectTargetPriority>,
    yielded: usize,
}

impl<'a> ConnectTargetQueue<'a> {
    /// Adds a DNS lookup of a server's addresses. The lookup must return an error rather than an
    /// empty list.
    pub(crate) fn add(
        &mut self,
        rank: ConnectTargetPriority,
        lookup: impl Future<Output = AddressLookupResult> + Send + 'a,
    ) {
        self.pending.insert(rank);
        (self.lookups).push(lookup.map(move |found| (rank, found)).boxed());
    }

    /// Whether no address is left to try, now or later.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.ready.is_empty() && self.pending.is_empty()
    }

    /// Waits for further addresses and appends them to `ready`.
    ///
    /// # Errors
    /// When no remaining lookup yields an address. A DNS failure takes precedence over a negative
    /// answer, because the failure may be temporary.
    pub(crate) async fn refill(&mut self) -> Result<(), ServerLookupError> {
        let mut found: BTreeMap<ConnectTargetPriority, Vec<ConnectTarget>> = BTreeMap::new();
        let (mut failure, mut first_found_at) = (ServerLookupError::NoServer, None);
        loop {
            let next = match found.keys().next() {
                None => self.lookups.next().await,
                Some(best) => {
                    let since = *first_found_at.get_or_insert_with(Instant::now);
                    let deadline = since + self.wait_after(*best);
                    let next = timeout_at(deadline, self.lookups.next()).await;
                    next.ok().flatten()
                }
            };
            let Some((rank, result)) = next else { break };
            self.pending.remove(&rank);
            match result {
                Ok(targets) => drop(found.insert(rank, targets)),
                Err(error) if weight(&error) > weight(&failure) => failure = error,
                Err(_) => {}
            }
        }
        let room = MAX_TARGETS - self.yielded;
        let targets: Vec<_> = found.into_values().flatten().take(room).collect();
        if targets.is_empty() {
            return Err(failure);
        }
        self.yielded += targets.len();
        self.ready.extend(targets);
        Ok(())
    }

    fn wait_after(&self, best: ConnectTargetPriority) -> Duration {
        match self.pending.first() {
            Some(pending) if pending.record < best.record => PREFERRED_LOOKUP_WAIT,
            _ => SPARE_LOOKUP_WAIT,
        }
    }
}

/// Ranks lookup failures. If all lookups fail, the failure with the greatest weight is reported.
fn weight(failure: &ServerLookupError) -> u8 {
    match failure {
        ServerLookupError::NoServer => 0,
        ServerLookupError::NoAddress(_) => 1,
        ServerLookupError::Private(_) => 2,
        ServerLookupError::Dns(_) => 3,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hickory_resolver::net::NetError;
    use tokio::time::sleep;

    use super::*;

    /// Creates one lookup per SRV record, with these delays in milliseconds. Each target's port is its record's index.
    fn targets(delays: &[u64]) -> ConnectTargetQueue<'static> {
        let mut targets = ConnectTargetQueue::default();
        for (port, &delay) in (0_u16..).zip(delays) {
            let rank = ConnectTargetPriority {
                record: port.into(),
                is_ipv4: true,
            };
            targets.add(rank, async move {
                sleep(Duration::from_millis(delay)).await;
                Ok(vec![ConnectTarget {
                    address: ([127, 0, 0, 1], port).into(),
                    is_direct: false,
                    host: None,
                    tlsa_records: Arc::default(),
                }])
            });
        }
        targets
    }

    async fn next_ports(targets: &mut ConnectTargetQueue<'_>) -> Vec<u16> {
        targets.refill().await.unwrap();
        let ready = targets.ready.drain(..);
        ready.map(|target| target.address.port()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn slow_spare_lookups_neither_delay_the_first_target_nor_get_lost() {
        let (mut targets, start) = (targets(&[10, 8000, 20]), Instant::now());
        assert_eq!(next_ports(&mut targets).await, [0, 2]);
        assert!(start.elapsed() < 2 * SPARE_LOOKUP_WAIT && !targets.is_exhausted());
        assert_eq!(next_ports(&mut targets).await, [1]);
        assert!(targets.is_exhausted());
    }

    #[tokio::test(start_paused = true)]
    async fn a_preferred_target_is_awaited_for_a_second() {
        assert_eq!(next_ports(&mut targets(&[500, 10])).await, [0, 1]);
        assert_eq!(next_ports(&mut targets(&[8000, 10])).await, [1]);
    }

    #[tokio::test]
    async fn a_dns_failure_outweighs_a_negative_answer() {
        let mut targets = ConnectTargetQueue::default();
        let rank = |is_ipv4| ConnectTargetPriority { record: 0, is_ipv4 };
        targets.add(rank(true), async {
            Err(ServerLookupError::Dns(NetError::Timeout))
        });
        targets.add(rank(false), async {
            Err(ServerLookupError::NoAddress(String::new()))
        });
        assert!(matches!(
            targets.refill().await,
            Err(ServerLookupError::Dns(_))
        ));
    }
}
