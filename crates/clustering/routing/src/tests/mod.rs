//! Tests of the table: a reference model, rules and formats.

mod formats;
mod model;
mod rules;
mod skipped;

use std::sync::Arc;

use rookery_delivery::SessionId;
use rookery_stanza::BareJid;

use crate::{
    BindConflictAction, ClusterRoutingTable, MemberId, NodeProcessId, ProtocolVersionRange,
    RouteChange, RouteChangeOutcome, RoutedSessionKey, RoutingCommand, RoutingCommandResult,
    RoutingEvent,
};

const VERSIONS: ProtocolVersionRange = ProtocolVersionRange { min: 1, max: 2 };

/// A routing table with the commands applied to it and the resulting events.
#[derive(Debug, Default)]
struct TestCluster {
    table: ClusterRoutingTable,
    log: Vec<RoutingCommand>,
    events: Vec<RoutingEvent>,
}

impl TestCluster {
    /// Creates a cluster of `nodes` members, each with one registered process.
    fn of(nodes: u64) -> Self {
        let mut cluster = Self::default();
        for node in 0..nodes {
            cluster.start(node);
        }
        cluster.events.clear();
        cluster
    }

    /// Admits and registers a node, and marks it as serving.
    fn start(&mut self, admission: u64) -> (MemberId, NodeProcessId) {
        let address: Arc<str> = format!("node-{admission}:7000").into();
        let admit = RoutingCommand::Admit {
            admission,
            address: Arc::clone(&address),
            versions: VERSIONS,
        };
        let RoutingCommandResult::Admitted(member) = self.apply(admit) else {
            panic!("not admitted");
        };
        let nonce = self.log.len() as u64;
        let register = RoutingCommand::Register {
            member,
            nonce,
            address,
            versions: VERSIONS,
        };
        let RoutingCommandResult::Registered(run) = self.apply(register) else {
            panic!("not registered");
        };
        self.apply(RoutingCommand::Serve(member));
        (member, run)
    }

    fn apply(&mut self, command: RoutingCommand) -> RoutingCommandResult {
        self.log.push(command.clone());
        let index = self.log.len() as u64;
        self.table.apply(index, command, &mut self.events)
    }

    /// Applies one change proposed by the node process `by`.
    fn change(&mut self, by: u32, change: RouteChange) -> RouteChangeOutcome {
        let by = NodeProcessId(by);
        match self.apply(RoutingCommand::Batch {
            by,
            changes: vec![change],
        }) {
            RoutingCommandResult::Changed(mut outcomes) => outcomes.remove(0),
            other => panic!("{other:?}"),
        }
    }

    fn bind(&mut self, by: u32, jid: &str, session: u64) -> RouteChangeOutcome {
        self.change(by, bind(jid, session, BindConflictAction::Displace))
    }

    fn unbind(&mut self, by: u32, jid: &str, session: u64) -> RouteChangeOutcome {
        self.change(by, RouteChange::Unbind(named(jid, session)))
    }

    fn events(&mut self) -> Vec<RoutingEvent> {
        std::mem::take(&mut self.events)
    }

    /// The ids of the node process and the session that hold the resource of `jid`.
    fn owner(&self, jid: &str) -> Option<(u32, u64)> {
        let (account, resource) = parts(jid);
        let (place, acting) = self.table.session(&account, &resource)?;
        Some((acting.0, place.session.0))
    }
}

fn bind(jid: &str, session: u64, conflict: BindConflictAction) -> RouteChange {
    RouteChange::Bind(named(jid, session), conflict)
}

fn named(jid: &str, session: u64) -> RoutedSessionKey {
    let (account, resource) = parts(jid);
    RoutedSessionKey {
        account,
        resource,
        session: SessionId(session),
    }
}

fn parts(jid: &str) -> (BareJid, Box<str>) {
    let (account, resource) = jid.split_once('/').unwrap_or((jid, ""));
    (account.parse().unwrap(), resource.into())
}
