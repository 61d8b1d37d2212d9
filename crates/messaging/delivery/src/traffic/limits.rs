//! The rate limits that an operator has set for single senders. All connections of a sender on one node share its limit.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use rookery_lifecycle::{RefillRate, TokenBucket};
use rookery_telemetry::{Counter, Gauge, MetricRegistry};

use super::client_network;

/// The limit of one sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SenderLimit {
    /// An account's JID, a host, a remote domain, or the [network](client_network) of clients.
    pub sender: String,
    /// 0 blocks the sender.
    pub stanzas_per_second: u32,
    /// In Unix milliseconds.
    pub until: Option<u64>,
    /// The administrator who has set it.
    pub by: String,
    /// Whether a host's own administrator may not change it.
    pub is_from_provider: bool,
}

/// The limits in force.
#[derive(Debug)]
pub struct SenderLimits {
    /// Keeps readers away from the lock.
    has_any: AtomicBool,
    tables: RwLock<LimitTables>,
    count: Gauge,
    pauses: Counter,
}

#[derive(Debug, Default)]
struct LimitTables {
    by_name: BTreeMap<String, Arc<ActiveLimit>>,
    by_network: BTreeMap<IpAddr, Arc<ActiveLimit>>,
}

#[derive(Debug)]
struct ActiveLimit {
    limit: SenderLimit,
    bucket: Mutex<Option<TokenBucket>>,
    pauses: Counter,
}

/// The limits that apply to one connection; at least one.
#[derive(Debug)]
pub struct SenderRates(Vec<Arc<ActiveLimit>>);

impl SenderLimits {
    pub(super) fn new(registry: &MetricRegistry) -> Self {
        Self {
            has_any: AtomicBool::new(false),
            tables: RwLock::default(),
            count: registry.gauge(
                "sender_limits",
                "Senders that an operator has limited or blocked.",
            ),
            pauses: registry.counter(
                "sender_limit_pauses_total",
                "Times that reading paused at a limit of `rookery sender limit`.",
            ),
        }
    }

    /// Replaces the limits.
    pub fn set(&self, limits: impl IntoIterator<Item = SenderLimit>) {
        self.replace(&mut self.tables.write(), limits);
    }

    fn replace(&self, tables: &mut LimitTables, limits: impl IntoIterator<Item = SenderLimit>) {
        let mut before = std::mem::take(tables).by_name;
        for limit in limits {
            let known = before.remove(&limit.sender).filter(|it| it.limit == limit);
            let active = known.unwrap_or_else(|| {
                Arc::new(ActiveLimit {
                    limit,
                    bucket: Mutex::default(),
                    pauses: self.pauses.clone(),
                })
            });
            let sender = active.limit.sender.clone();
            tables
                .by_network
                .extend(sender.parse().ok().map(|it| (it, Arc::clone(&active))));
            tables.by_name.insert(sender, active);
        }
        self.count
            .set(i64::try_from(tables.by_name.len()).unwrap_or(i64::MAX));
        self.has_any
            .store(!tables.by_name.is_empty(), Ordering::Relaxed);
    }

    pub(super) fn remove_expired(&self, now: u64) {
        let mut tables = self.tables.write();
        let all = || tables.by_name.values().map(|it| &it.limit);
        if all().any(|it| it.has_expired(now)) {
            let kept: Vec<_> = all().filter(|it| !it.has_expired(now)).cloned().collect();
            self.replace(&mut tables, kept);
        }
    }

    /// Whether no sender has a limit.
    #[inline]
    pub fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Relaxed)
    }

    /// The limits of a sender with these names and this client address.
    pub fn of(&self, names: &[&str], address: Option<IpAddr>) -> Option<SenderRates> {
        if self.is_empty() {
            return None;
        }
        let tables = self.tables.read();
        let named = names.iter().filter_map(|it| tables.by_name.get(*it));
        let of_address = address.and_then(|it| tables.by_network.get(&client_network(it)));
        let all: Vec<_> = named.chain(of_address).cloned().collect();
        (!all.is_empty()).then_some(SenderRates(all))
    }
}

impl SenderLimit {
    /// Whether the limit has ended at this time, in Unix milliseconds.
    pub fn has_expired(&self, now: u64) -> bool {
        self.until.is_some_and(|it| it <= now)
    }
}

impl SenderRates {
    fn lowest(&self) -> u32 {
        self.0
            .iter()
            .map(|it| it.limit.stanzas_per_second)
            .min()
            .unwrap_or(u32::MAX)
    }

    /// Whether the sender may send nothing.
    pub fn is_blocked(&self) -> bool {
        self.lowest() == 0
    }

    /// The number of stanzas to read at a time. It is small, because the others under the same limit wait for them.
    pub fn turn_size(&self) -> usize {
        (self.lowest() as usize / 10).max(1)
    }

    /// Counts stanzas, and returns how long reading must pause.
    pub fn spend(&self, stanzas: usize, now: Instant) -> Option<Duration> {
        let pause = |it: &Arc<ActiveLimit>| {
            let per_second = it.limit.stanzas_per_second;
            let rate = RefillRate::new(per_second, per_second).filter(|_| stanzas > 0)?;
            let mut bucket = it.bucket.lock();
            let bucket = bucket.get_or_insert_with(|| TokenBucket::new(rate, now.into()));
            bucket
                .spend(rate, stanzas, now.into())
                .inspect(|_| it.pauses.increment())
        };
        self.0.iter().filter_map(pause).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn senders_share_a_limit_until_it_expires() {
        let limit = |sender: &str, stanzas_per_second, until| SenderLimit {
            sender: sender.to_owned(),
            stanzas_per_second,
            until,
            by: String::new(),
            is_from_provider: true,
        };
        let all = [
            limit("a.example", 100, None),
            limit("2001:db8::", 0, Some(5)),
        ];
        let limits = SenderLimits::new(&MetricRegistry::new());
        limits.set(all.clone());
        let now = rookery_lifecycle::Clock::system().now().into_std();
        let spend = |account, stanzas| {
            limits
                .of(&[account, "a.example"], None)
                .unwrap()
                .spend(stanzas, now)
        };
        assert_eq!(spend("one@a.example", 100), None);
        limits.set(all);
        assert_eq!(spend("two@a.example", 200).map(|it| it.as_secs()), Some(2));
        let of_address = || limits.of(&["b.example"], "2001:db8::7".parse().ok());
        assert!(of_address().unwrap().is_blocked());
        limits.remove_expired(5);
        assert!(of_address().is_none() && !limits.is_empty());
    }
}
