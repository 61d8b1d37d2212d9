//! Decides when this node moves its surplus sessions.
//!
//! It works in *passes*. A pass moves only sessions that were here before it began, so none of them twice. A load
//! balancer may send a client anywhere, so a pass has several rounds, each for the surplus that is left.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_cluster::is_uneven;
use rookery_routing::NodeProcessId;
use rookery_telemetry::label;
use tokio::time::Instant;

/// Each pass is followed by a pause this many times as long as the last one, until the members change.
const PAUSE_FACTOR: u32 = 4;
const MAX_PAUSE: Duration = Duration::from_secs(3600);
/// The pause after clients have not reached the emptier nodes.
const GIVE_UP_PAUSE: Duration = Duration::from_secs(24 * 3600);
/// A pass is judged once a random load balancer would have sent this many of its clients to the emptier nodes, and at
/// least a fiftieth of a node's sessions.
const MIN_EVIDENCE: u64 = 6;

label! {
    /// The state of automatic rebalancing on a node.
    pub(crate) enum Activity("state") {
        Off = "off",
        Balanced = "balanced",
        Waiting = "waiting",
        Moving = "moving",
        Unhealthy = "unhealthy",
        Upgrading = "upgrading",
        Overloaded = "overloaded",
        NoneMovable = "none_movable",
        ClientsReturn = "clients_return",
    }
}

/// The sessions of each serving node.
#[derive(Clone, Debug)]
pub(super) struct Load {
    pub(super) own: NodeProcessId,
    pub(super) sessions: BTreeMap<NodeProcessId, u64>,
}

/// The state of the cluster, and of this node's moves.
#[derive(Clone, Debug)]
pub(super) struct Observation {
    pub(super) load: Load,
    /// Why no session may move now.
    pub(super) obstacle: Option<Activity>,
    /// Whether the last round is unfinished.
    pub(super) is_moving: bool,
    /// The moves that this process has tried.
    pub(super) tried: u64,
}

/// A request to move the surplus.
#[derive(Clone, Copy, Debug)]
pub(super) struct Round {
    /// Younger sessions stay.
    pub(super) age: Duration,
    /// Sessions per second.
    pub(super) rate: u32,
}

#[derive(Debug, Default)]
pub(super) struct Policy {
    nodes: Vec<NodeProcessId>,
    /// Since when the load has been uneven without an obstacle.
    calm_since: Option<Instant>,
    pass: Option<Pass>,
    passes: u32,
    /// Until when no pass begins, and why.
    pause: Option<(Instant, Activity)>,
    /// The arrivals that were expected in vain in the latest passes.
    missed: u64,
    /// The nodes that had no session when it gave up. A load balancer may take minutes to add a node.
    unreached: Vec<NodeProcessId>,
}

#[derive(Debug)]
struct Pass {
    /// Sessions that came later stay.
    cut_off: Instant,
    load: Load,
    tried_before: u64,
    tried_before_round: Option<u64>,
}

impl Load {
    fn mean(&self) -> u64 {
        self.sessions.values().sum::<u64>() / self.sessions.len().max(1) as u64
    }

    /// One session more or less is no reason to disconnect anybody.
    fn is_uneven(&self) -> bool {
        let (mean, counts) = (self.mean(), self.sessions.values().copied());
        counts.clone().any(|it| it.abs_diff(mean) > 1) && is_uneven(counts)
    }

    /// A node with few sessions may be a small one. One with 100 moves 5 a second, and one with 40,000 moves 100.
    fn rate(&self) -> u32 {
        let own = self.sessions.get(&self.own).copied().unwrap_or_default();
        u32::try_from(own.isqrt() / 2).unwrap_or(u32::MAX).max(2)
    }

    pub(super) fn has_surplus(&self) -> bool {
        self.is_uneven() && self.sessions.get(&self.own) > Some(&self.mean())
    }
}

impl Pass {
    /// How many sessions the emptier nodes have gained, and would have gained with a random load balancer.
    fn gain(&self, seen: &Observation) -> (u64, u64) {
        let (before, mean) = (self.load.mean(), seen.load.mean());
        let (mut lacked, mut lack, mut emptier) = (0, 0, 0);
        for (node, had) in self.load.sessions.iter().filter(|it| *it.1 < before) {
            let has = seen.load.sessions.get(node).copied().unwrap_or_default();
            lacked += before - had;
            lack += mean.saturating_sub(has);
            emptier += 1;
        }
        let tried = seen.tried - self.tried_before;
        let nodes = self.load.sessions.len() as u64;
        (lacked.saturating_sub(lack), tried * emptier / nodes)
    }
}

impl Policy {
    /// Whether the next step ignores obstacles.
    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.pause.is_some_and(|(until, _)| now < until)
    }

    /// Leaves the sessions to an operator who has started or stopped rebalancing.
    pub(super) fn yield_to_operator(&mut self, now: Instant) {
        (self.pass, self.pause) = (None, Some((now + MAX_PAUSE, Activity::Waiting)));
    }

    /// Returns the activity, and a round if one must begin. Other activities than
    /// [`Activity::Moving`] end a round.
    pub(super) fn step(
        &mut self,
        seen: &Observation,
        wait: Duration,
        now: Instant,
    ) -> (Activity, Option<Round>) {
        self.notice_new_nodes(&seen.load);
        if !seen.load.is_uneven() {
            (self.calm_since, self.missed) = (None, 0);
            self.pause.take_if(|it| it.1 == Activity::ClientsReturn);
            if self.pass.is_some() {
                self.end_pass(Activity::Waiting, wait, now);
            }
            return (Activity::Balanced, None);
        }
        if let Some((_, why)) = self.pause.filter(|_| self.is_paused(now)) {
            return (why, None);
        }
        if let Some(obstacle) = seen.obstacle {
            self.calm_since = None;
            return (obstacle, None);
        }
        let calm_since = *self.calm_since.get_or_insert(now);
        if now < calm_since + wait {
            return (Activity::Waiting, None);
        }
        let pass = self.pass.get_or_insert_with(|| Pass {
            cut_off: calm_since,
            load: seen.load.clone(),
            tried_before: seen.tried,
            tried_before_round: None,
        });
        if !seen.load.has_surplus() {
            pass.tried_before_round = None;
            return (Activity::Balanced, None);
        }
        let (gained, expected) = pass.gain(seen);
        let missed = if gained * 4 < expected {
            self.missed + expected
        } else {
            0
        };
        if missed >= MIN_EVIDENCE.max(seen.load.mean() / 50) {
            let empty = seen.load.sessions.iter().filter(|it| *it.1 == 0);
            self.unreached = empty.map(|it| *it.0).collect();
            return (self.end_pass(Activity::ClientsReturn, wait, now), None);
        }
        if seen.is_moving {
            return (Activity::Moving, None);
        }
        if pass.tried_before_round.replace(seen.tried) == Some(seen.tried) {
            self.missed = missed;
            return (self.end_pass(Activity::NoneMovable, wait, now), None);
        }
        let (age, rate) = (now - pass.cut_off, seen.load.rate());
        (Activity::Moving, Some(Round { age, rate }))
    }

    /// Starts afresh when the nodes change, and tries again when the load balancer reaches one for the first time.
    fn notice_new_nodes(&mut self, load: &Load) {
        if !self.nodes.iter().eq(load.sessions.keys()) {
            *self = Self {
                nodes: load.sessions.keys().copied().collect(),
                ..Self::default()
            };
        }
        if self
            .unreached
            .iter()
            .any(|it| load.sessions.get(it) > Some(&0))
        {
            (self.unreached, self.missed) = (Vec::new(), 0);
            self.pause.take_if(|it| it.1 == Activity::ClientsReturn);
        }
    }

    fn end_pass(&mut self, why: Activity, wait: Duration, now: Instant) -> Activity {
        self.passes += 1;
        let pause = match why {
            Activity::ClientsReturn => GIVE_UP_PAUSE,
            _ => MAX_PAUSE.min(wait.saturating_mul(PAUSE_FACTOR.saturating_pow(self.passes))),
        };
        (self.pass, self.calm_since, self.pause) = (None, None, Some((now + pause, why)));
        why
    }
}
