//! What befalls nodes.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::time::{Instant, sleep_until};

use super::World;
use crate::hazard::Hazard;
use crate::node::{Node, State, Stopped};

/// So long a node acts that nobody hears.
const LEASE: Duration = Duration::from_secs(10);

/// After so long the others give it up.
const GIVEN_UP: Duration = Duration::from_secs(15);

/// How often the world looks whether a node has stopped or opened.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The outcome of an orderly stop, once there is one.
pub(super) type Stop = Rc<RefCell<Option<Stopped>>>;

/// Something that will happen to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// It is as before.
    Recovers,
    /// It has no lease any more, and acts no more.
    Ends,
    /// The others give it up.
    IsGivenUp,
    /// Its process is started again.
    Starts,
    /// It begins to stop in order.
    Stops,
    /// Its process ends, if it has stopped.
    Exits,
    /// It serves, if it has restored its sessions.
    Serves,
}

impl World {
    /// Something goes wrong with a node.
    pub(super) fn node_fault(&mut self) {
        let node = self.random.below(self.nodes.len());
        // One thing after the other.
        if !self.planned.is_empty() {
            return;
        }
        if self.cluster.is_none() {
            return self.crash(node);
        }
        match self.random.below(10) {
            0..=1 => {
                self.history.met(Hazard::NodeReplacedAtOnce);
                self.crash(node);
            }
            2..=4 => {
                self.history.met(Hazard::NodeGivenUp);
                self.lose(node);
                let after = Duration::from_millis(2000 + self.random.below(3000) as u64);
                self.replace(node, after);
            }
            5..=7 => {
                let is_frozen = self.random.happens(500);
                let (state, hazard) = if is_frozen {
                    (State::IsFrozen, Hazard::NodeFrozen)
                } else {
                    (State::IsCutOff, Hazard::NodeCutOff)
                };
                self.history.met(hazard);
                self.history
                    .promises()
                    .note(|| format!("node {node}: {state:?}"));
                self.nodes[node].life.set(state);
                if self.random.happens(500) {
                    let after = Duration::from_millis(self.random.below(9000) as u64);
                    self.plan(after, node, Event::Recovers);
                } else {
                    self.give_up_later(node);
                }
            }
            _ => self.drain(node),
        }
    }

    fn replace(&mut self, node: usize, after: Duration) {
        self.plan(after, node, Event::IsGivenUp);
        let after = after + Duration::from_millis(self.random.below(20_000) as u64);
        self.plan(after, node, Event::Starts);
    }

    /// A silent node loses its lease, is declared dead and is replaced.
    pub(super) fn give_up_later(&mut self, node: usize) {
        self.plan(LEASE, node, Event::Ends);
        self.replace(node, GIVEN_UP);
    }

    /// Drains one node, or restarts all of them.
    pub(super) fn orderly_stop(&mut self) {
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
        self.history.met(Hazard::NodeDrained);
        self.plan(Duration::ZERO, node, Event::Stops);
    }

    /// Restarts all nodes, which begin to stop at about the same time.
    pub(crate) fn restart_all(&mut self) {
        self.restart(|world| world.random.below(30) as u64);
    }

    /// The same at exactly the same time.
    pub(crate) fn restart_all_after(&mut self, millis: u64) {
        self.restart(|_| millis);
    }

    fn restart(&mut self, delay: impl Fn(&mut Self) -> u64) {
        self.history.met(Hazard::AllNodesRestarted);
        self.is_restarting = true;
        for node in 0..self.nodes.len() {
            let after = Duration::from_millis(delay(self));
            self.plan(after, node, Event::Stops);
        }
    }

    fn stop(&mut self, index: usize) {
        let (node, stop) = (Rc::clone(&self.nodes[index]), Stop::default());
        node.is_open.set(false);
        self.close_unbound_at(index);
        self.cluster.as_ref().inspect(|it| it.serve(index, false));
        self.move_component_from(index);
        self.stops.insert(index, Rc::clone(&stop));
        #[expect(clippy::disallowed_methods, reason = "it ends with the run")]
        actix_rt::spawn(async move { stop.replace(Some(node.stop().await)) });
        self.plan(POLL_INTERVAL, index, Event::Exits);
    }

    fn exit(&mut self, node: usize) {
        let late_step = self.stops[&node].borrow().as_ref().map(|it| it.late_step);
        let Some(late_step) = late_step else {
            return self.plan(POLL_INTERVAL, node, Event::Exits);
        };
        if let Some(step) = late_step {
            let mut promises = self.history.promises();
            let stopped = self.stops[&node].borrow();
            if stopped.as_ref().is_some_and(|it| !it.saved.is_empty()) {
                promises.saved_late();
            }
            if !promises.has_failed && !self.history.setup.has_slow_dns {
                promises.break_with(|| format!("node {node} stops too slowly: {step}"));
            }
        }
        self.end_process(node, late_step.is_some());
        self.give_up(node);
        if !self.is_restarting {
            let after = Duration::from_millis(self.random.below(20_000) as u64);
            self.plan(after, node, Event::Starts);
        } else if self.nodes.iter().all(|it| it.life.is_over()) {
            self.is_restarting = false;
            self.history.promises().stopped_fully();
            for node in 0..self.nodes.len() {
                let after = Duration::from_millis(self.random.below(3000) as u64);
                self.plan(after, node, Event::Starts);
            }
        }
    }

    fn give_up(&self, node: usize) {
        if let (Some(cluster), Some(joined)) = (&self.cluster, &self.nodes[node].joined) {
            cluster.give_up(node, joined);
        }
    }

    /// The component connects to another node, if it was connected to this one or to none.
    fn move_component_from(&mut self, node: usize) {
        if self.history.setup.has_services && self.component.is_none_or(|it| it == node) {
            let nodes = self.open_nodes();
            self.component = (!nodes.is_empty()).then(|| self.random.pick(&nodes));
            self.connected += 1;
            if let Some(node) = self.component {
                self.nodes.iter().for_each(|it| it.disconnect_component());
                self.nodes[node].connect_component(self.connected);
            }
        }
    }

    pub(super) fn plan(&mut self, after: Duration, node: usize, event: Event) {
        self.planned.push((Instant::now() + after, node, event));
    }

    /// Waits, while what was planned happens at its time.
    pub(super) async fn sleep(&mut self, time: Duration) {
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
            self.happens(node, event);
        }
        sleep_until(until).await;
    }

    /// Whatever was planned has happened.
    pub(super) async fn until_as_planned(&mut self) {
        while let Some((at, ..)) = self.planned.iter().max_by_key(|(at, ..)| *at) {
            let left = *at - Instant::now();
            self.sleep(left).await;
        }
    }

    fn happens(&mut self, node: usize, event: Event) {
        if !matches!(event, Event::Exits | Event::Serves) {
            let mut promises = self.history.promises();
            promises.note(|| format!("node {node}: {event:?}"));
        }
        match event {
            Event::Recovers => self.nodes[node].life.set(State::Runs),
            Event::Ends => self.lose(node),
            Event::IsGivenUp => self.give_up(node),
            Event::Starts => self.start(node),
            Event::Stops => self.stop(node),
            Event::Exits => self.exit(node),
            Event::Serves => self.serve(node),
        }
    }

    /// The process is killed, and with it the power is lost where it is alone. It starts again.
    pub(crate) fn crash(&mut self, node: usize) {
        self.lose(node);
        self.start(node);
    }

    fn lose(&mut self, node: usize) {
        self.history.met(Hazard::Crash);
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
        let mut promises = self.history.promises();
        promises.note(|| format!("node {node} ends, crash: {is_crash}"));
        let hazards = if is_crash {
            promises.crashed((node, is_alone), disk)
        } else {
            promises.exited((node, is_alone), disk)
        };
        self.history.met_all(hazards);
    }

    pub(super) fn start(&mut self, index: usize) {
        let shards = 1 + self.random.below(2);
        let cluster = self.cluster.as_deref();
        let node = Node::start(&self.history, &self.stores, (index, shards), cluster);
        match self.nodes.get_mut(index) {
            Some(former) => *former = Rc::clone(&node),
            None => self.nodes.push(Rc::clone(&node)),
        }
        let stopped = self.stops.remove(&index).and_then(|it| it.take());
        let saved = stopped.map(|it| it.saved).unwrap_or_default();
        if saved.is_empty() {
            node.restore(saved).now_or_never().unwrap();
        } else {
            self.history.met(Hazard::SessionRestored);
            #[expect(clippy::disallowed_methods, reason = "it ends with the run")]
            actix_rt::spawn(async move { node.restore(saved).await });
        }
        self.serve(index);
    }

    fn serve(&mut self, node: usize) {
        if !self.nodes[node].is_open.get() {
            return self.plan(POLL_INTERVAL, node, Event::Serves);
        }
        self.cluster.as_ref().inspect(|it| it.serve(node, true));
        self.move_component_from(node);
    }
}
