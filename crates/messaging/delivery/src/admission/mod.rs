//! Admission: a node reads only as many stanzas as it and the store can finish. The rest waits in the senders' sockets.
//!
//! - `budget`: the work in flight, and its limit
//! - `fair_queue`: the order in which waiting senders get their turns
//! - `share`: one sender's handle
//!
//! A sender none of whose stanzas has settled for a second is *stuck*. It gets only the room that the others leave, so
//! that a stalled recipient cannot use up the budget.

mod budget;
mod fair_queue;
mod metrics;
mod share;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_telemetry::MetricRegistry;

pub(crate) use budget::Charge;
use budget::{STALL_TICKS, WorkBudget};
use fair_queue::{FairQueue, ShareKey};
pub use metrics::SenderKind;
use metrics::{AdmissionMetrics, WaitReason, WorkAge};
pub(crate) use share::AdmissionShare;
use share::{Turn, TurnSlot};

use crate::credit::{SenderCredit, StanzaAndByteCount};

/// After this many ticks without a waiting sender, the queue forgets who has used how much.
const FORGET_TICKS: u64 = 100;

/// A node's budget of stanzas in flight, which its senders share fairly. Cheap to clone.
#[derive(Clone, Debug)]
pub struct StanzaAdmission(Arc<SharedAdmission>);

#[derive(Debug)]
struct SharedAdmission {
    state: Mutex<AdmissionState>,
    /// Copies of the state, so that a sender needs no lock to find that it may be read.
    is_open: AtomicBool,
    is_open_to_stuck: AtomicBool,
    ticks: AtomicU64,
    hasher: RandomState,
    metrics: AdmissionMetrics,
}

#[derive(Debug, Default)]
struct AdmissionState {
    budget: WorkBudget,
    queue: FairQueue<Waiter>,
    /// The stuck senders that wait, by order of arrival.
    stuck: BTreeMap<u64, Waiter>,
    /// The number of waiters in `queue`.
    queued: usize,
    arrivals: u64,
    last_wait_tick: u64,
}

#[derive(Debug)]
struct Waiter {
    slot: Arc<TurnSlot>,
    kind: SenderKind,
    /// The work to reserve for the sender's turn.
    expected_cost: usize,
    since_tick: u64,
}

// === impl StanzaAdmission ===

impl StanzaAdmission {
    /// How often [`tick`](Self::tick) must be called.
    pub const TICK: Duration = Duration::from_millis(100);

    /// Returns the admission of the node that `registry` belongs to. It has no limit until its first tick.
    pub fn of(registry: &MetricRegistry) -> Self {
        registry.shared(|registry| {
            Self(Arc::new(SharedAdmission {
                state: Mutex::default(),
                is_open: AtomicBool::new(true),
                is_open_to_stuck: AtomicBool::new(true),
                ticks: AtomicU64::new(0),
                hasher: RandomState::new(),
                metrics: AdmissionMetrics::register(registry),
            }))
        })
    }

    /// Creates the credit of a sender, which has its own `limit` and also draws on this budget.
    ///
    /// Each pair of `kind` and `host` gets an equal share, and within it each `account`.
    pub fn credit(
        &self,
        kind: SenderKind,
        (host, account): (&str, impl std::hash::Hash),
        limit: StanzaAndByteCount,
    ) -> Arc<SenderCredit> {
        let key = ShareKey {
            host: self.0.hasher.hash_one((kind as u8, host)),
            account: self.0.hasher.hash_one(account),
        };
        SenderCredit::with_share(limit, AdmissionShare::new(self.clone(), kind, key))
    }

    /// Ages the work in flight, and sets the limit so that a stanza is in flight for about `delay` under overload. A
    /// `delay` of zero lifts the limit. `elapsed` is the time since the last call.
    pub fn tick(&self, elapsed: Duration, workers: usize, delay: Duration) {
        self.update(|state| {
            state.budget.tick(elapsed, workers, delay);
            let ticks = state.budget.ticks();
            self.0.ticks.store(ticks, Ordering::Relaxed);
            if !state.queue.is_empty() {
                state.last_wait_tick = ticks;
            }
            if ticks == state.last_wait_tick + FORGET_TICKS {
                state.queue = FairQueue::default();
            } else if ticks.is_multiple_of(STALL_TICKS as u64) {
                state.queue.prune();
            }
            self.measure(state);
        });
    }

    /// Whether a sender has waited for room within the last ten seconds.
    pub fn was_overloaded(&self) -> bool {
        let last = self.0.state.lock().last_wait_tick;
        last > 0 && self.ticks() < last + FORGET_TICKS
    }

    fn ticks(&self) -> u64 {
        self.0.ticks.load(Ordering::Relaxed)
    }

    /// Changes the state, and then gives turns to waiting senders for as long as there is room.
    fn update<T>(&self, change: impl FnOnce(&mut AdmissionState) -> T) -> T {
        let state = &mut *self.0.state.lock();
        let result = change(state);
        while let Some(waiter) = state.next_waiter() {
            let reserved = state.budget.add(waiter.expected_cost);
            let ticks = u32::try_from(state.budget.ticks() - waiter.since_tick);
            let waited = Self::TICK.saturating_mul(ticks.unwrap_or(u32::MAX));
            self.0.metrics.waits.of(waiter.kind).observe(waited);
            waiter.slot.set(Turn::Granted(reserved));
        }
        // A waiter remains only if there is no room for it, so newcomers cannot overtake it.
        let publish = |flag: &AtomicBool, value| {
            if flag.load(Ordering::Relaxed) != value {
                flag.store(value, Ordering::Relaxed);
            }
        };
        publish(&self.0.is_open, state.budget.has_room());
        publish(&self.0.is_open_to_stuck, state.budget.has_spare_room());
        result
    }

    fn measure(&self, state: &AdmissionState) {
        let (metrics, budget) = (&self.0.metrics, &state.budget);
        let signed = |count: usize| i64::try_from(count).unwrap_or_default();
        metrics.limit.set(signed(budget.limit));
        for (age, work) in [
            (WorkAge::Recent, budget.recent),
            (WorkAge::Stalled, budget.stalled),
        ] {
            metrics.in_flight.of(age).set(signed(work));
        }
        for (reason, senders) in [
            (WaitReason::Capacity, state.queued),
            (WaitReason::Stalled, state.stuck.len()),
        ] {
            metrics.waiting.of(reason).set(signed(senders));
        }
    }
}

// === impl AdmissionState ===

impl AdmissionState {
    fn next_waiter(&mut self) -> Option<Waiter> {
        if self.queued > 0 && self.budget.has_room() {
            self.queued -= 1;
            return self.queue.pop();
        }
        let has_room = self.budget.has_spare_room();
        let first = has_room.then(|| self.stuck.pop_first())??;
        Some(first.1)
    }

    fn enqueue(&mut self, key: ShareKey, waiter: Waiter, is_stuck: bool) -> Turn {
        self.arrivals += 1;
        if is_stuck {
            self.stuck.insert(self.arrivals, waiter);
            return Turn::Stuck(self.arrivals);
        }
        self.queued += 1;
        self.last_wait_tick = self.budget.ticks();
        Turn::Queued(self.queue.push(key, self.arrivals, waiter))
    }

    /// Gives up a sender's turn, or its place in a queue.
    fn withdraw(&mut self, key: ShareKey, turn: Turn) {
        match turn {
            Turn::None => {}
            Turn::Queued(place) => {
                self.queued -= usize::from(self.queue.remove(key.host, place).is_some());
            }
            Turn::Stuck(arrival) => drop(self.stuck.remove(&arrival)),
            Turn::Granted(reserved) => self.budget.cancel(reserved),
        }
    }
}
