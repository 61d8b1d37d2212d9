//! Random command sequences, applied to the table and to a plain list of routes.

use proptest::collection::vec;
use proptest::prelude::*;
use rookery_delivery::SessionId;

use super::TestCluster;
use crate::snapshot::{RoutingTableSnapshot, SnapshotDecoder};
use crate::{
    BindConflictAction, ClusterRoutingTable, MemberId, NodeProcessId, RouteChange,
    RouteChangeOutcome, RoutedSessionKey, RoutingCommand, RoutingCommandRefusal,
    RoutingCommandResult, SessionRef, SessionRoute,
};

const ACCOUNTS: [&str; 4] = [
    "juliet@a.example",
    "romeo@a.example",
    "juliet@b.example",
    "a.example",
];
const RESOURCES: [&str; 3] = ["balcony", "orchard", ""];

/// The reference model that the routing table is compared with: a plain list of all sessions, in bind order.
#[derive(Clone, Debug, Default)]
struct Model {
    routes: Vec<(usize, SessionRoute)>,
    alive: Vec<u32>,
}

/// The node process, account, resource and session that a change refers to.
#[derive(Clone, Copy, Debug)]
struct RouteChangeTarget {
    by: u32,
    account: usize,
    resource: usize,
    session: u64,
}

#[derive(Clone, Debug)]
enum RoutingTestStep {
    Bind(RouteChangeTarget, BindConflictAction),
    Unbind(RouteChangeTarget),
    Presence(RouteChangeTarget, Option<i8>),
    Move(RouteChangeTarget, u32),
    Down(u32),
    Sweep,
    Snapshot,
}

impl RouteChangeTarget {
    fn named(self) -> RoutedSessionKey {
        let Self {
            account,
            resource,
            session,
            ..
        } = self;
        RoutedSessionKey {
            account: ACCOUNTS[account].parse().unwrap(),
            resource: RESOURCES[resource].into(),
            session: SessionId(session),
        }
    }

    fn place(self) -> SessionRef {
        SessionRef {
            run: NodeProcessId(self.by),
            session: SessionId(self.session),
        }
    }
}

impl Model {
    fn is_alive(&self, run: NodeProcessId) -> bool {
        self.alive.contains(&run.0)
    }

    fn of(&self, account: usize) -> Vec<SessionRoute> {
        let routes = self.routes.iter().filter(|(of, _)| *of == account);
        let live = routes.filter(|(_, route)| self.is_alive(route.hosting_run()));
        live.map(|(_, route)| route.clone()).collect()
    }

    fn bind(
        &mut self,
        target: RouteChangeTarget,
        conflict: BindConflictAction,
    ) -> RouteChangeOutcome {
        let (resource, place) = (RESOURCES[target.resource], target.place());
        let same: Vec<SessionRef> = self
            .of(target.account)
            .into_iter()
            .filter(|route| &*route.resource == resource)
            .map(|route| route.session_ref)
            .collect();
        let owner = same.first().copied();
        let outcome = match (owner, same.contains(&place), conflict) {
            (None, _, _) => RouteChangeOutcome::Done,
            (Some(owner), true, _) if owner == place => return RouteChangeOutcome::Done,
            (Some(owner), true, _) => return RouteChangeOutcome::Pending(owner),
            (Some(owner), false, BindConflictAction::Yield) => {
                return RouteChangeOutcome::Conflict(owner);
            }
            (Some(owner), false, BindConflictAction::Displace) => {
                RouteChangeOutcome::Pending(owner)
            }
        };
        let alive = self.alive.clone();
        self.routes.retain(|(of, route)| {
            *of != target.account
                || &*route.resource != resource
                || Some(route.session_ref) == owner
                || !alive.contains(&route.hosting_run().0)
        });
        let route = SessionRoute {
            resource: resource.into(),
            session_ref: place,
            priority: None,
            moved_to: None,
        };
        self.routes.push((target.account, route));
        outcome
    }

    fn find(&self, target: RouteChangeTarget) -> Option<usize> {
        let by = NodeProcessId(target.by);
        self.routes.iter().position(|(of, route)| {
            *of == target.account
                && &*route.resource == RESOURCES[target.resource]
                && route.session_ref.session.0 == target.session
                && (route.session_ref.run == by || route.moved_to == Some(by))
                && self.is_alive(route.hosting_run())
        })
    }

    fn alter(
        &mut self,
        target: RouteChangeTarget,
        alter: impl FnOnce(&mut SessionRoute),
    ) -> RouteChangeOutcome {
        match self.find(target) {
            Some(at) => {
                alter(&mut self.routes[at].1);
                RouteChangeOutcome::Done
            }
            None => RouteChangeOutcome::Unknown,
        }
    }

    fn move_session(
        &mut self,
        target: RouteChangeTarget,
        destination: NodeProcessId,
    ) -> RouteChangeOutcome {
        self.alter(target, |route| {
            if route.hosting_run() == NodeProcessId(target.by) {
                route.moved_to = Some(destination);
            }
        })
    }

    /// Applies a change to the model, and returns its outcome.
    fn change(
        &mut self,
        step: &RoutingTestStep,
    ) -> Option<(RouteChangeTarget, RouteChange, RouteChangeOutcome)> {
        match *step {
            RoutingTestStep::Bind(target, conflict) => {
                let change = RouteChange::Bind(target.named(), conflict);
                Some((target, change, self.bind(target, conflict)))
            }
            RoutingTestStep::Unbind(target) => {
                let found = self.find(target).map(|at| self.routes.remove(at));
                let outcome =
                    found.map_or(RouteChangeOutcome::Unknown, |_| RouteChangeOutcome::Done);
                Some((target, RouteChange::Unbind(target.named()), outcome))
            }
            RoutingTestStep::Presence(target, priority) => {
                let change = RouteChange::Presence(target.named(), priority);
                let outcome = self.alter(target, |route| route.priority = priority);
                Some((target, change, outcome))
            }
            RoutingTestStep::Move(target, destination) => {
                let destination = NodeProcessId(destination);
                let change = RouteChange::MoveSession(target.named(), destination);
                let outcome = if self.is_alive(destination) {
                    self.move_session(target, destination)
                } else {
                    RouteChangeOutcome::Unknown
                };
                Some((target, change, outcome))
            }
            RoutingTestStep::Down(_) | RoutingTestStep::Sweep | RoutingTestStep::Snapshot => None,
        }
    }

    fn forget_dead(&mut self) {
        let alive = self.alive.clone();
        self.routes
            .retain(|(_, route)| alive.contains(&route.hosting_run().0));
    }
}

fn step() -> impl Strategy<Value = RoutingTestStep> {
    let target = || {
        let parts = (1..=3u32, 0..ACCOUNTS.len(), 0..RESOURCES.len(), 1..=4u64);
        parts.prop_map(|(by, account, resource, session)| RouteChangeTarget {
            by,
            account,
            resource,
            session,
        })
    };
    let conflict = prop_oneof![
        Just(BindConflictAction::Displace),
        Just(BindConflictAction::Yield)
    ];
    prop_oneof![
        8 => (target(), conflict).prop_map(|(target, conflict)| RoutingTestStep::Bind(target, conflict)),
        6 => target().prop_map(RoutingTestStep::Unbind),
        3 => (target(), any::<Option<i8>>()).prop_map(|(target, priority)| RoutingTestStep::Presence(target, priority)),
        2 => (target(), 1..=3u32).prop_map(|(target, destination)| RoutingTestStep::Move(target, destination)),
        1 => (1..=3u32).prop_map(RoutingTestStep::Down),
        1 => Just(RoutingTestStep::Sweep),
        1 => Just(RoutingTestStep::Snapshot),
    ]
}

/// Applies the step to the table and the model, and compares their outcomes.
fn take(cluster: &mut TestCluster, model: &mut Model, step: &RoutingTestStep) {
    match *step {
        RoutingTestStep::Down(run) => {
            model.alive.retain(|alive| *alive != run);
            cluster.apply(RoutingCommand::Down(NodeProcessId(run)));
        }
        RoutingTestStep::Sweep => {
            let before = model.routes.len();
            model.forget_dead();
            let swept = (0..ClusterRoutingTable::PARTS).map(|part| cluster.table.sweep(part).len());
            assert_eq!(swept.sum::<usize>(), before - model.routes.len());
        }
        RoutingTestStep::Snapshot => {
            model.forget_dead();
            let restoring = frames(&cluster.table.snapshot());
            cluster.table.install(restoring).unwrap();
        }
        RoutingTestStep::Bind(target, _)
        | RoutingTestStep::Unbind(target)
        | RoutingTestStep::Presence(target, _)
        | RoutingTestStep::Move(target, _)
            if !model.is_alive(NodeProcessId(target.by)) =>
        {
            let by = NodeProcessId(target.by);
            let changes = Vec::new();
            let answer = cluster.apply(RoutingCommand::Batch { by, changes });
            assert_eq!(
                answer,
                RoutingCommandResult::Refused(RoutingCommandRefusal::NoRun)
            );
        }
        _ => {
            let (target, change, outcome) = model.change(step).unwrap();
            assert_eq!(cluster.change(target.by, change), outcome);
        }
    }
}

fn frames(snapshot: &RoutingTableSnapshot) -> SnapshotDecoder {
    let mut restoring = SnapshotDecoder::new();
    for frame in snapshot.frames() {
        restoring.frame(&frame).unwrap();
    }
    restoring
}

fn check(cluster: &TestCluster, model: &Model) {
    for (index, name) in ACCOUNTS.iter().enumerate() {
        let account = name.parse().unwrap();
        let routes = model.of(index);
        assert_eq!(cluster.table.routes(&account), routes, "{name}");
        for resource in RESOURCES {
            let owner = routes.iter().find(|route| &*route.resource == resource);
            let owner = owner.map(|route| (route.session_ref, route.hosting_run()));
            assert_eq!(cluster.table.session(&account, resource), owner);
        }
        if let Some(oldest) = routes.first() {
            let member = MemberId(u64::from(oldest.hosting_run().0 - 1) * 3 + 1);
            assert_eq!(cluster.table.home(&account), Some(member));
        }
    }
}

proptest! {
    #[test]
    fn the_table_matches_a_plain_list_of_routes(steps in vec(step(), 1..120)) {
        let mut cluster = TestCluster::of(3);
        let mut model = Model { alive: vec![1, 2, 3], ..Model::default() };
        for step in steps {
            take(&mut cluster, &mut model, &step);
            check(&cluster, &model);
        }
    }

    #[test]
    fn a_snapshot_is_unaffected_by_later_changes(
        before in vec(step(), 1..60),
        after in vec(step(), 1..60),
    ) {
        let mut cluster = TestCluster::of(3);
        let mut model = Model { alive: vec![1, 2, 3], ..Model::default() };
        for step in before {
            take(&mut cluster, &mut model, &step);
        }
        let snapshot = cluster.table.snapshot();
        let (frozen, applied) = (model.clone(), cluster.table.applied());
        for step in after {
            take(&mut cluster, &mut model, &step);
        }
        let restored = TestCluster::default();
        restored.table.install(frames(&snapshot)).unwrap();
        prop_assert_eq!(restored.table.applied(), applied);
        check(&restored, &frozen);
    }

    #[test]
    fn the_same_log_makes_the_same_table(steps in vec(step(), 1..60)) {
        let mut cluster = TestCluster::of(3);
        let mut model = Model { alive: vec![1, 2, 3], ..Model::default() };
        for step in steps {
            if !matches!(step, RoutingTestStep::Snapshot | RoutingTestStep::Sweep) {
                take(&mut cluster, &mut model, &step);
            }
        }
        let mut again = TestCluster::default();
        for command in cluster.log {
            let bytes = command.encode();
            again.apply(RoutingCommand::decode(&bytes).unwrap());
        }
        check(&again, &model);
    }
}
