//! A voter's record of lease renewals: when each node process last renewed, and which processes the voter refuses.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rookery_routing::NodeProcessId;

use super::timeout::FailureTimeout;
use super::{RPC_TIMEOUT, UNREACHABLE_AFTER};

/// A node whose renewals this voter refuses counts as dead this long after its lease has expired.
const MARGIN_AFTER_REFUSAL: Duration = Duration::from_millis(500);

/// A node whose port refuses connections is considered dead once it has not renewed its lease for
/// this long (three renewal intervals).
const DEAD_AFTER_EXIT: Duration = Duration::from_millis(1500);

/// If a voter sees no lease request for this long, not even its own, it assumes that its own process was frozen.
const FREEZE_THRESHOLD: Duration = Duration::from_secs(2);

/// The lease renewals that a voter has seen. All times are measured since the machine's boot.
#[derive(Debug)]
pub(crate) struct LeaseRenewalTracker {
    /// When this process started, or last resumed after being frozen.
    running_since: Duration,
    /// When this voter last saw a lease request.
    last_request: Duration,
    /// When each node process first appeared in this node's routing table.
    first_seen: BTreeMap<NodeProcessId, Duration>,
    last_renewals: BTreeMap<NodeProcessId, GrantedLeaseRenewal>,
    refused: BTreeSet<NodeProcessId>,
}

/// The last lease renewal granted to a node process.
#[derive(Debug)]
struct GrantedLeaseRenewal {
    at: Duration,
    /// Since when the node has renewed without a pause.
    steady_since: Duration,
    timeout: FailureTimeout,
    /// The peers that the renewing node reported as unreachable.
    unreachable: BTreeSet<NodeProcessId>,
}

// === impl LeaseRenewalTracker ===

impl LeaseRenewalTracker {
    /// Creates an empty record.
    pub(crate) fn new(now: Duration) -> Self {
        Self {
            running_since: now,
            last_request: now,
            first_seen: BTreeMap::new(),
            last_renewals: BTreeMap::new(),
            refused: BTreeSet::new(),
        }
    }

    /// Records when each live node process first appeared, so that a new one gets time to request its first lease.
    pub(crate) fn track_runs(&mut self, runs: impl Iterator<Item = NodeProcessId>, now: Duration) {
        for run in runs {
            self.first_seen.entry(run).or_insert(now);
        }
    }

    /// Records a renewal request, and returns whether it is granted.
    pub(crate) fn renew(
        &mut self,
        run: NodeProcessId,
        timeout: FailureTimeout,
        unreachable: BTreeSet<NodeProcessId>,
        now: Duration,
    ) -> bool {
        self.detect_freeze(now);
        if self.refused.contains(&run) {
            return false;
        }
        let at = now;
        let previous = self.last_renewals.get(&run);
        let previous = previous.filter(|it| now.saturating_sub(it.at) <= RPC_TIMEOUT);
        let steady_since = previous.map_or(now, |it| it.steady_since);
        self.last_renewals.insert(
            run,
            GrantedLeaseRenewal {
                at,
                steady_since,
                timeout,
                unreachable,
            },
        );
        true
    }

    /// Whether a node's lease renewal is so overdue that its port should be probed to see if the process has exited.
    pub(crate) fn is_suspect(&mut self, run: NodeProcessId, now: Duration) -> bool {
        self.detect_freeze(now);
        self.silence(run, now) >= DEAD_AFTER_EXIT
    }

    /// Whether a node process is dead. `refused` means that its port refuses connections.
    pub(crate) fn is_dead(&mut self, run: NodeProcessId, refused: bool, now: Duration) -> bool {
        self.detect_freeze(now);
        let timeout = self
            .last_renewals
            .get(&run)
            .map_or(FailureTimeout::MAX, |it| it.timeout);
        let enough = match (refused, self.refused.contains(&run)) {
            (true, _) => DEAD_AFTER_EXIT,
            (false, true) => timeout.lease() + MARGIN_AFTER_REFUSAL,
            (false, false) => timeout.duration(),
        };
        self.silence(run, now) >= enough
    }

    /// Refuses all further lease renewals of a node process.
    pub(crate) fn refuse_renewals(&mut self, run: NodeProcessId) {
        self.refused.insert(run);
    }

    /// Whether a node process has ever renewed its lease with this voter.
    pub(crate) fn has_renewed(&self, run: NodeProcessId) -> bool {
        self.last_renewals.contains_key(&run)
    }

    /// The unreachable peers that each node has recently reported.
    pub(crate) fn reports(
        &self,
        now: Duration,
    ) -> impl Iterator<Item = (NodeProcessId, &BTreeSet<NodeProcessId>)> {
        let recent = self.last_renewals.iter();
        let recent =
            recent.filter(move |(_, heard)| now.saturating_sub(heard.at) < DEAD_AFTER_EXIT);
        recent.map(|(run, heard)| (*run, &heard.unreachable))
    }

    /// Whether a node has run without a pause for long enough to report every peer that it cannot reach.
    pub(crate) fn is_report_complete(&self, run: NodeProcessId) -> bool {
        let last = self.last_renewals.get(&run);
        last.is_some_and(|it| it.at.saturating_sub(it.steady_since) >= UNREACHABLE_AFTER)
    }

    /// Discards the records of node processes that have ended.
    pub(crate) fn retain(&mut self, is_over: impl Fn(NodeProcessId) -> bool) {
        self.first_seen.retain(|run, _| !is_over(*run));
        self.last_renewals.retain(|run, _| !is_over(*run));
        self.refused.retain(|run| !is_over(*run));
    }

    /// Detects that this process was frozen, so that it does not blame its peers for the renewals that it missed.
    fn detect_freeze(&mut self, now: Duration) {
        if now.saturating_sub(self.last_request) >= FREEZE_THRESHOLD {
            self.running_since = now;
        }
        self.last_request = now;
    }

    /// Time since a node last renewed its lease. Capped at this voter's uptime, because a voter
    /// forgets all renewals when it restarts.
    fn silence(&self, run: NodeProcessId, now: Duration) -> Duration {
        let first = || self.first_seen.get(&run).copied().unwrap_or(now);
        let last = self
            .last_renewals
            .get(&run)
            .map_or_else(first, |heard| heard.at);
        now.saturating_sub(last.max(self.running_since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUN: NodeProcessId = NodeProcessId(7);
    const OWN: NodeProcessId = NodeProcessId(1);

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(1000 + seconds)
    }

    /// Builds a voter's renewal records as of second `until`. The voter has renewed its own lease every second; the
    /// peer `RUN` has renewed only once, at second 10.
    fn witness(until: u64) -> LeaseRenewalTracker {
        let mut witness = LeaseRenewalTracker::new(at(0));
        for second in 1..=until {
            assert!(witness.renew(OWN, FailureTimeout::MAX, BTreeSet::new(), at(second)));
            if second == 10 {
                assert!(witness.renew(RUN, FailureTimeout::MAX, BTreeSet::new(), at(10)));
            }
        }
        witness
    }

    #[test]
    fn a_silent_run_is_dead_well_after_its_lease_expires() {
        assert!(!witness(24).is_dead(RUN, false, at(24)));
        assert!(witness(25).is_dead(RUN, false, at(25)));
    }

    #[test]
    fn a_run_is_dead_between_its_lease_and_its_timeout_whatever_the_voters_setting() {
        let all = || (0..20).map(FailureTimeout::from_seconds);
        for (stated, own) in all().flat_map(|stated| all().map(move |own| (stated, own))) {
            for is_refused in [false, true] {
                let mut witness = LeaseRenewalTracker::new(at(0));
                witness.renew(RUN, stated, BTreeSet::new(), at(0));
                if is_refused {
                    witness.refuse_renewals(RUN);
                }
                let mut silences = (0..200).map(|it| Duration::from_millis(100 * it));
                let dead_after = silences.find(|silence| {
                    witness.renew(OWN, own, BTreeSet::new(), at(0) + *silence);
                    witness.is_dead(RUN, false, at(0) + *silence)
                });
                assert!(dead_after > Some(stated.lease()) && dead_after <= Some(stated.duration()));
            }
            assert!(
                stated.lease() <= Duration::from_secs(10),
                "older voters assume this"
            );
        }
    }

    #[test]
    fn a_new_run_has_time_to_request_a_lease() {
        let new = NodeProcessId(8);
        let mut witness = witness(100);
        assert!(!witness.is_suspect(new, at(100)), "the run is unknown");
        witness.track_runs([new].into_iter(), at(100));
        witness.track_runs([new].into_iter(), at(101));
        assert!(!witness.is_suspect(new, at(101)));
        assert!(witness.is_suspect(new, at(102)));
        assert!(!witness.is_dead(new, false, at(102)));
    }

    #[test]
    fn a_run_is_dead_sooner_if_its_port_refuses_connections() {
        assert!(
            !witness(11).is_dead(RUN, true, at(11)),
            "it has just renewed"
        );
        assert!(witness(12).is_dead(RUN, true, at(12)));
    }

    #[test]
    fn an_evicted_run_gets_no_renewal_and_is_dead_after_its_lease() {
        let given_up = |until| {
            let mut witness = witness(until);
            witness.refuse_renewals(RUN);
            assert!(!witness.renew(RUN, FailureTimeout::MAX, BTreeSet::new(), at(until)));
            witness.is_dead(RUN, false, at(until))
        };
        assert!(!given_up(20));
        assert!(given_up(21));
    }

    #[test]
    fn a_voter_counts_silence_from_its_own_start_or_last_pause() {
        let mut witness = witness(9);
        witness.track_runs([RUN].into_iter(), at(0));
        assert!(!witness.is_dead(RUN, false, at(9)));
        assert!(
            !witness.is_dead(RUN, false, at(100)),
            "the voter was paused"
        );
        for second in 101..115 {
            assert!(!witness.is_dead(RUN, false, at(second)));
        }
        assert!(witness.is_dead(RUN, false, at(115)));
    }
}
