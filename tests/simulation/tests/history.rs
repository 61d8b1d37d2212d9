//! What the parts of one history share: chance, the mistake that the server makes, and what was promised and has happened.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rookery_stanza::BareJid;
use tokio::time::sleep;

use crate::hazard::{Hazard, Hazards};
use crate::mistake::Mistake;
use crate::promises::Promises;
use crate::random::Random;
use crate::setup::Setup;

/// One history.
#[derive(Debug)]
pub(crate) struct History {
    seed: u64,
    pub(crate) setup: Setup,
    mistake: Option<Mistake>,
    /// The store and the log fail now and then.
    is_failing: AtomicBool,
    chances: Mutex<BTreeMap<(&'static str, BareJid), Random>>,
    node_chances: Mutex<BTreeMap<(&'static str, usize), Random>>,
    promises: Mutex<Promises>,
    pub(crate) link_down_until: Mutex<Option<tokio::time::Instant>>,
    hazards: Mutex<Hazards>,
}

// === impl History ===

impl History {
    pub(crate) fn new(seed: u64, setup: Setup, mistake: Option<Mistake>) -> Arc<Self> {
        Arc::new(Self {
            seed,
            setup,
            mistake,
            is_failing: AtomicBool::new(false),
            chances: Mutex::default(),
            node_chances: Mutex::default(),
            promises: Mutex::default(),
            link_down_until: Mutex::default(),
            hazards: Mutex::default(),
        })
    }

    /// Whether the server makes this mistake.
    pub(crate) fn has(&self, mistake: Mistake) -> bool {
        self.mistake == Some(mistake)
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    pub(crate) fn set_failing(&self, is_failing: bool) {
        self.promises().has_failed = true;
        self.is_failing.store(is_failing, Ordering::Relaxed);
    }

    pub(crate) fn stop_failing(&self) {
        self.is_failing.store(false, Ordering::Relaxed);
    }

    /// Has chance decide something about an account. What it decides for one account does not depend on others: what
    /// happens to several at one moment happens in any order.
    pub(crate) fn chance<T>(
        &self,
        what: &'static str,
        account: &BareJid,
        decide: impl FnOnce(&mut Random) -> T,
    ) -> T {
        let mut chances = self.chances.lock();
        let chance = chances.entry((what, account.clone()));
        decide(chance.or_insert_with(|| Random::of(self.seed, what, account.as_str())))
    }

    /// Has chance decide something about a node.
    pub(crate) fn node_chance<T>(
        &self,
        what: &'static str,
        node: usize,
        decide: impl FnOnce(&mut Random) -> T,
    ) -> T {
        let mut chances = self.node_chances.lock();
        let chance = chances.entry((what, node));
        decide(chance.or_insert_with(|| Random::of(self.seed, what, &node.to_string())))
    }

    /// What a node does among others takes its time.
    pub(crate) async fn pause(&self, what: &'static str, node: usize) {
        let millis = self.node_chance(what, node, |chance| match chance.below(24) {
            0..=7 => 0,
            8 => chance.below(50),
            _ => chance.below(8),
        });
        if millis > 0 {
            sleep(Duration::from_millis(millis as u64)).await;
        }
    }

    /// Resolves a name, which takes up to `slowest` milliseconds in a world with slow DNS.
    pub(crate) async fn resolve(&self, node: usize, slowest: usize) {
        if self.setup.has_slow_dns {
            self.met(Hazard::SlowNameResolution);
            let millis = self.node_chance("dns", node, |chance| chance.below(slowest));
            sleep(Duration::from_millis(millis as u64)).await;
        }
    }

    pub(crate) fn promises(&self) -> MutexGuard<'_, Promises> {
        self.promises.lock()
    }

    pub(crate) fn met(&self, hazard: Hazard) {
        self.hazards.lock().met(hazard);
    }

    pub(crate) fn met_all(&self, hazards: Vec<Hazard>) {
        for hazard in hazards {
            self.met(hazard);
        }
    }

    pub(crate) fn hazards(&self) -> Hazards {
        self.hazards.lock().clone()
    }
}
