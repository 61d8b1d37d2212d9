//! Node faults and lifecycle: crashes, freezes, partitions, drains and restarts.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::time::{Instant, sleep_until};

use super::Simulator;
use crate::hazard::Hazard;
use crate::node::{Node, ProcessState, ShutdownOutcome};

/// How often the simulator checks whether a failed node has lost its lease, or has been declared dead.
const FAILOVER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A node that has failed must be declared dead within this time, even if another fails meanwhile.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// How often the simulator checks whether a node has finished its shutdown or its startup.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Receives the outcome of a graceful shutdown.
pub(super) type ShutdownSlot = Rc<RefCell<Option<ShutdownOutcome>>>;

/// A scheduled change of a node's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScheduledNodeEvent {
    Freezes,
    /// The freeze or partition ends.
    Recovers,
    /// The node has been dead or cut off since then. Its process exits once its lease has expired, and is replaced once
    /// it has been declared dead.
    FailsOver(Instant),
    /// A new process starts.
    Starts,
    /// A graceful shutdown begins.
    Stops,
    /// The process exits, once its shutdown has finished.
    Exits,
    /// The node starts to serve, once it has restored its sessions.
    Serves,
}

impl Simulator {
    /// Injects a random fault into a random node.
    pub(super) fn node_fault(&mut self) {
        let node = self.random.below(self.nodes.len());
        if !self.may_fail(node) {
            return;
        }
        if self.cluster.is_none() {
            return self.crash(node);
        }
        if !self.planned.is_empty() {
            self.context.record(Hazard::FaultsOverlapped);
        }
        if self.context.setup.has_overlapping_faults && self.random.happens(200) {
            return self.starve(node);
        }
        match self.random.below(10) {
            0..=1 => {
                self.context.record(Hazard::NodeReplacedAtOnce);
                self.crash(node);
            }
            2..=4 => {
                self.context.record(Hazard::NodeDeclaredDead);
                self.lose(node);
                self.await_failover(node);
            }
            5..=7 => {
                let is_frozen = self.random.happens(500);
                let (state, hazard) = if is_frozen {
                    (ProcessState::Frozen, Hazard::NodeFrozen)
                } else {
                    (ProcessState::Partitioned, Hazard::NodePartitioned)
                };
                self.context.record(hazard);
                self.context
                    .checker()
                    .log_event(|| format!("node {node}: {state:?}"));
                self.nodes[node].process.set(state);
                if self.random.happens(500) {
                    let after = Duration::from_millis(self.random.below(9000) as u64);
                    self.plan(after, node, ScheduledNodeEvent::Recovers);
                } else {
                    self.await_failover(node);
                }
            }
            _ if self.planned.is_empty() => self.drain(node),
            _ => {}
        }
    }

    /// Whether no node is failing or stopping, or, if faults may overlap, just one other of three is failing.
    fn may_fail(&self, node: usize) -> bool {
        let Some((_, other, _)) = self.planned.first() else {
            return true;
        };
        let is_stop =
            |event| matches!(event, ScheduledNodeEvent::Stops | ScheduledNodeEvent::Exits);
        self.context.setup.has_overlapping_faults
            && self.nodes.len() == 3
            && *other != node
            && (self.planned.iter()).all(|(_, it, event)| it == other && !is_stop(*event))
    }

    /// Lets a node run for only 50 milliseconds in every two seconds, for up to 40 seconds.
    fn starve(&mut self, node: usize) {
        self.context.record(Hazard::NodeStarved);
        let periods = u32::try_from(self.random.below(20)).unwrap();
        self.starve_for(node, periods);
    }

    pub(crate) fn starve_for(&mut self, node: usize, periods: u32) {
        for period in 0..=periods {
            let start = period * Duration::from_secs(2);
            self.plan(start, node, ScheduledNodeEvent::Freezes);
            let end = start + Duration::from_millis(1950);
            self.plan(end, node, ScheduledNodeEvent::Recovers);
        }
    }

    /// Watches a node that is dead or stays unreachable.
    pub(super) fn await_failover(&mut self, node: usize) {
        let event = ScheduledNodeEvent::FailsOver(Instant::now());
        self.plan(FAILOVER_POLL_INTERVAL, node, event);
    }

    fn check_failover(&mut self, index: usize, since: Instant) {
        let node = Rc::clone(&self.nodes[index]);
        let joined = node.joined.as_ref().unwrap();
        if !joined.holds_lease() && !node.process.is_dead() {
            self.lose(index);
        }
        if since.elapsed() > FAILOVER_TIMEOUT {
            (self.context.checker()).violate(|| format!("node {index} is never declared dead"));
        } else if !joined.is_declared_dead() {
            let event = ScheduledNodeEvent::FailsOver(since);
            return self.plan(FAILOVER_POLL_INTERVAL, index, event);
        }
        self.context.checker().faults.fail_over(index);
        let after = Duration::from_millis(self.random.below(20_000) as u64);
        self.plan(after, index, ScheduledNodeEvent::Starts);
    }

    /// Drains one node, or restarts all of them.
    pub(super) fn graceful_stop(&mut self) {
        if !self.planned.is_empty() {
            return;
        }
        let node = self.random.below(self.nodes.len());
        if self.cluster.is_some() && self.random.happens(800) {
            self.drain(node);
        } else {
            self.restart_all();
        }
    }

    pub(crate) fn drain(&mut self, node: usize) {
        self.context.record(Hazard::NodeDrained);
        self.plan(Duration::ZERO, node, ScheduledNodeEvent::Stops);
    }

    /// Restarts all nodes, which begin to stop at about the same time.
    pub(crate) fn restart_all(&mut self) {
        self.restart(|sim| sim.random.below(30) as u64);
    }

    /// Restarts all nodes. They all begin to stop after exactly `millis` milliseconds.
    pub(crate) fn restart_all_after(&mut self, millis: u64) {
        self.restart(|_| millis);
    }

    fn restart(&mut self, delay: impl Fn(&mut Self) -> u64) {
        self.context.record(Hazard::AllNodesRestarted);
        self.is_restarting = true;
        for node in 0..self.nodes.len() {
            let after = Duration::from_millis(delay(self));
            self.plan(after, node, ScheduledNodeEvent::Stops);
        }
    }

    fn stop(&mut self, index: usize) {
        let (node, stop) = (Rc::clone(&self.nodes[index]), ShutdownSlot::default());
        node.is_open.set(false);
        self.close_unbound_at(index);
        self.cluster.as_ref().inspect(|it| it.serve(index, false));
        self.move_component_from(index);
        self.stops.insert(index, Rc::clone(&stop));
        #[expect(clippy::disallowed_methods, reason = "it ends with the run")]
        actix_rt::spawn(async move { stop.replace(Some(node.stop().await)) });
        self.plan(POLL_INTERVAL, index, ScheduledNodeEvent::Exits);
    }

    fn exit(&mut self, node: usize) {
        let late_step = self.stops[&node].borrow().as_ref().map(|it| it.late_step);
        let Some(late_step) = late_step else {
            return self.plan(POLL_INTERVAL, node, ScheduledNodeEvent::Exits);
        };
        if let Some(step) = late_step {
            let mut checker = self.context.checker();
            let stopped = self.stops[&node].borrow();
            if stopped.as_ref().is_some_and(|it| it.saved_sessions > 0) {
                checker.saved_late();
            }
            let began = stopped.as_ref().map(|it| it.began);
            if !self.context.setup.has_slow_dns && !checker.faults.excuse_slow_stop(began) {
                checker.violate(|| format!("node {node} stops too slowly: {step}"));
            }
        }
        self.end_process(node, late_step.is_some());
        if let (Some(cluster), Some(joined)) = (&self.cluster, &self.nodes[node].joined) {
            cluster.leave(joined);
        }
        self.context.checker().faults.fail_over(node);
        if !self.is_restarting {
            let after = Duration::from_millis(self.random.below(20_000) as u64);
            self.plan(after, node, ScheduledNodeEvent::Starts);
        } else if self.nodes.iter().all(|it| it.process.is_dead()) {
            self.is_restarting = false;
            self.context.checker().stopped_fully();
            for node in 0..self.nodes.len() {
                let after = Duration::from_millis(self.random.below(3000) as u64);
                self.plan(after, node, ScheduledNodeEvent::Starts);
            }
        }
    }

    /// Connects the external component to a random running node, if it is disconnected or was connected to `node`.
    fn move_component_from(&mut self, node: usize) {
        if self.context.setup.has_services && self.component.is_none_or(|it| it == node) {
            let nodes = self.open_nodes();
            self.component = (!nodes.is_empty()).then(|| self.random.pick(&nodes));
            self.connected += 1;
            if let Some(node) = self.component {
                self.nodes.iter().for_each(|it| it.disconnect_component());
                self.nodes[node].connect_component(self.connected);
            }
        }
    }

    pub(super) fn plan(&mut self, after: Duration, node: usize, event: ScheduledNodeEvent) {
        self.planned.push((Instant::now() + after, node, event));
    }

    /// Sleeps, and executes the scheduled events that fall due meanwhile.
    pub(super) async fn sleep(&mut self, time: Duration) {
        self.report_delays(time);
        let until = Instant::now() + time;
        loop {
            let planned = self.planned.iter().enumerate();
            let next = planned.min_by_key(|(_, (at, ..))| *at);
            let Some((place, at)) = next.map(|(place, (at, ..))| (place, *at)) else {
                break;
            };
            if at > until {
                break;
            }
            sleep_until(at).await;
            let (_, node, event) = self.planned.remove(place);
            self.handle_event(node, event);
        }
        sleep_until(until).await;
    }

    /// Sleeps until all scheduled events have been executed.
    pub(super) async fn finish_planned_events(&mut self) {
        while let Some((at, ..)) = self.planned.iter().max_by_key(|(at, ..)| *at) {
            let left = *at - Instant::now();
            self.sleep(left).await;
        }
    }

    fn handle_event(&mut self, node: usize, event: ScheduledNodeEvent) {
        if !matches!(
            event,
            ScheduledNodeEvent::Exits
                | ScheduledNodeEvent::Serves
                | ScheduledNodeEvent::FailsOver(_)
        ) {
            let mut checker = self.context.checker();
            checker.log_event(|| format!("node {node}: {event:?}"));
        }
        match event {
            ScheduledNodeEvent::Freezes => self.nodes[node].process.set(ProcessState::Frozen),
            ScheduledNodeEvent::Recovers => self.nodes[node].process.set(ProcessState::Running),
            ScheduledNodeEvent::FailsOver(since) => self.check_failover(node, since),
            ScheduledNodeEvent::Starts => self.start(node),
            ScheduledNodeEvent::Stops => self.stop(node),
            ScheduledNodeEvent::Exits => self.exit(node),
            ScheduledNodeEvent::Serves => self.serve(node),
        }
    }

    /// Kills and restarts a node. On a single node, the disk also loses power.
    pub(crate) fn crash(&mut self, node: usize) {
        self.lose(node);
        self.start(node);
    }

    fn lose(&mut self, node: usize) {
        self.context.record(Hazard::Crash);
        self.end_process(node, true);
    }

    fn end_process(&mut self, node: usize, is_crash: bool) {
        self.nodes[node].kill();
        self.forget_all_at(node);
        self.move_component_from(node);
        let (is_alone, disk) = (self.cluster.is_none(), &self.stores.disk);
        if is_alone && is_crash {
            disk.lose_power();
        }
        let mut checker = self.context.checker();
        checker.log_event(|| format!("node {node} ends, crash: {is_crash}"));
        let hazards = if is_crash {
            checker.crashed((node, is_alone), disk)
        } else {
            checker.exited((node, is_alone), disk)
        };
        self.context.record_all(hazards);
    }

    pub(crate) fn start(&mut self, index: usize) {
        self.context.checker().faults.fail_over(index);
        let shards = 1 + self.random.below(2);
        let cluster = self.cluster.as_deref();
        let node = Node::start(&self.context, &self.stores, (index, shards), cluster);
        match self.nodes.get_mut(index) {
            Some(former) => *former = Rc::clone(&node),
            None => self.nodes.push(Rc::clone(&node)),
        }
        let stopped = self.stops.remove(&index).and_then(|it| it.take());
        let saved = stopped.map(|it| it.saved).unwrap_or_default();
        if saved.is_empty() {
            node.restore(saved).now_or_never().unwrap();
        } else {
            self.context.record(Hazard::SessionRestored);
            #[expect(clippy::disallowed_methods, reason = "it ends with the run")]
            actix_rt::spawn(async move { node.restore(saved).await });
        }
        self.serve(index);
    }

    fn serve(&mut self, node: usize) {
        if !self.nodes[node].is_open.get() {
            return self.plan(POLL_INTERVAL, node, ScheduledNodeEvent::Serves);
        }
        self.cluster.as_ref().inspect(|it| it.serve(node, true));
        self.move_component_from(node);
    }
}
