//! State shared by all parts of a simulation run: random generators, the injected bug (mutant), the checker, and the
//! counts of faults and races.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rookery_stanza::BareJid;
use tokio::time::{Instant, sleep, sleep_until};

use crate::checker::Checker;
use crate::hazard::{Hazard, HazardCounts};
use crate::mutant::Mutant;
use crate::random::Random;
use crate::setup::SimulationSetup;

/// Shared state of one run.
#[derive(Debug)]
pub(crate) struct RunContext {
    seed: u64,
    pub(crate) setup: SimulationSetup,
    mutant: Option<Mutant>,
    /// Whether the store and the log currently fail at random.
    is_failing: AtomicBool,
    rngs: Mutex<BTreeMap<(&'static str, BareJid), Random>>,
    node_rngs: Mutex<BTreeMap<(&'static str, usize), Random>>,
    checker: Mutex<Checker>,
    /// When the latest store outage ends.
    outage_end: Mutex<Option<Instant>>,
    /// When the latest outage of the push service ends.
    pub(crate) push_away_until: Mutex<Option<Instant>>,
    pub(crate) link_down_until: Mutex<Option<Instant>>,
    /// Until when each node handles no routing events.
    pub(crate) events_stalled_until: Mutex<BTreeMap<usize, Instant>>,
    /// Until when each node applies no log entries.
    pub(crate) table_stalled_until: Mutex<BTreeMap<usize, Instant>>,
    /// Until when each node's batches do not reach its peers.
    pub(crate) forwarding_stalled_until: Mutex<BTreeMap<usize, Instant>>,
    hazards: Mutex<HazardCounts>,
}

// === impl RunContext ===

impl RunContext {
    pub(crate) fn new(seed: u64, setup: SimulationSetup, mutant: Option<Mutant>) -> Arc<Self> {
        Arc::new(Self {
            seed,
            setup,
            mutant,
            is_failing: AtomicBool::new(false),
            rngs: Mutex::default(),
            node_rngs: Mutex::default(),
            checker: Mutex::default(),
            outage_end: Mutex::default(),
            push_away_until: Mutex::default(),
            link_down_until: Mutex::default(),
            events_stalled_until: Mutex::default(),
            table_stalled_until: Mutex::default(),
            forwarding_stalled_until: Mutex::default(),
            hazards: Mutex::default(),
        })
    }

    /// Whether this deliberate bug (mutant) is injected in the current simulation run.
    pub(crate) fn has(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    pub(crate) fn set_failing(&self, is_failing: bool) {
        self.is_failing.store(is_failing, Ordering::Relaxed);
    }

    pub(crate) fn stop_failing(&self) {
        self.is_failing.store(false, Ordering::Relaxed);
        *self.push_away_until.lock() = None;
    }

    pub(crate) fn is_push_service_away(&self) -> bool {
        *self.push_away_until.lock() > Some(Instant::now())
    }

    /// Makes all store operations wait for this time, unless the server may still be catching up on the last outage.
    pub(crate) fn begin_outage(&self, length: Duration) {
        let (now, mut end) = (Instant::now(), self.outage_end.lock());
        if end.is_none_or(|end| end + Duration::from_secs(20) < now) {
            *end = Some(now + length);
            self.record(Hazard::StoreOutage);
            self.checker().store_is_away(length);
        }
    }

    /// The time until the store is back.
    pub(crate) fn outage_left(&self) -> Duration {
        let end = *self.outage_end.lock();
        end.map_or(Duration::ZERO, |end| end - Instant::now())
    }

    /// Calls `decide` with a random generator that is specific to this account and to the purpose `what`.
    ///
    /// Each account has its own generators, because simultaneous events of several accounts run in any order.
    pub(crate) fn with_rng<T>(
        &self,
        what: &'static str,
        account: &BareJid,
        decide: impl FnOnce(&mut Random) -> T,
    ) -> T {
        let mut rngs = self.rngs.lock();
        let rng = rngs.entry((what, account.clone()));
        decide(rng.or_insert_with(|| Random::of(self.seed, what, account.as_str())))
    }

    /// Calls `decide` with a random generator that is specific to this node and to the purpose `what`.
    pub(crate) fn with_node_rng<T>(
        &self,
        what: &'static str,
        node: usize,
        decide: impl FnOnce(&mut Random) -> T,
    ) -> T {
        let mut rngs = self.node_rngs.lock();
        let rng = rngs.entry((what, node));
        decide(rng.or_insert_with(|| Random::of(self.seed, what, &node.to_string())))
    }

    /// Sleeps for a random latency of a cluster operation.
    pub(crate) async fn pause(&self, what: &'static str, node: usize) {
        let millis = self.with_node_rng(what, node, |rng| match rng.below(24) {
            0..=7 => 0,
            8 => rng.below(50),
            _ => rng.below(8),
        });
        if millis > 0 {
            sleep(Duration::from_millis(millis as u64)).await;
        }
    }

    /// Simulates a busy node, whose routing events lag far behind its routing table.
    pub(crate) async fn stall_events(&self, node: usize) {
        let scripted = self.events_stalled_until.lock().remove(&node);
        let random = self.with_node_rng("stall", node, |rng| {
            rng.happens(20)
                .then(|| Instant::now() + Duration::from_millis(rng.below(800) as u64))
        });
        if let Some(until) = scripted.or(random) {
            sleep_until(until).await;
        }
    }

    /// Simulates name resolution, which takes up to `slowest` milliseconds if the setup has slow DNS.
    pub(crate) async fn resolve(&self, node: usize, slowest: usize) {
        if self.setup.has_slow_dns {
            self.record(Hazard::SlowNameResolution);
            let millis = self.with_node_rng("dns", node, |rng| rng.below(slowest));
            sleep(Duration::from_millis(millis as u64)).await;
        }
    }

    pub(crate) fn checker(&self) -> MutexGuard<'_, Checker> {
        self.checker.lock()
    }

    pub(crate) fn record(&self, hazard: Hazard) {
        self.hazards.lock().record(hazard);
    }

    pub(crate) fn record_all(&self, hazards: Vec<Hazard>) {
        for hazard in hazards {
            self.record(hazard);
        }
    }

    pub(crate) fn hazards(&self) -> HazardCounts {
        self.hazards.lock().clone()
    }
}
