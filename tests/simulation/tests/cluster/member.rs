//! A run of a node: its table, which lags behind the log, and what it adds there.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rookery_cluster::{AppliedEntry, ProposeError, ReplicatedLog, TableView};
use rookery_delivery::NodeId;
use rookery_lifecycle::TaskScope;
use rookery_routing::{Answer, Command, MemberId, RunId, Table};
use tokio::sync::mpsc;

use super::agreed::{Agreed, Count, VERSIONS, address};
use crate::hazard::Hazard;
use crate::history::History;
use crate::node::Life;

/// A run of a node.
#[derive(Debug)]
pub(super) struct Member {
    history: Arc<History>,
    life: Arc<Life>,
    agreed: Arc<Agreed>,
    node: usize,
    pub(super) run: RunId,
    pub(super) table: Arc<Table>,
    applied: Count,
}

// === impl Member ===

impl Member {
    /// A run registers, and knows what was agreed on before.
    pub(super) fn register(
        history: &Arc<History>,
        agreed: &Arc<Agreed>,
        life: &Arc<Life>,
        (node, id): (usize, MemberId),
    ) -> Arc<Self> {
        let (length, answer) = agreed.add(Command::Register {
            member: id,
            nonce: agreed.all().len() as u64,
            address: address(node),
            versions: VERSIONS,
        });
        let Answer::Registered(run) = answer else {
            panic!("{answer:?}");
        };
        let (table, applied) = (Table::new(), Count::default());
        for (index, command) in (1..).zip(agreed.all()) {
            table.apply(index, command, &mut Vec::new());
        }
        applied.set(length);
        Arc::new(Self {
            history: Arc::clone(history),
            life: Arc::clone(life),
            agreed: Arc::clone(agreed),
            node,
            run,
            table: Arc::new(table),
            applied,
        })
    }

    /// Starts to follow the log. The node handles the events of an entry some time after its table has the entry.
    pub(super) fn start(self: &Arc<Self>, scope: &TaskScope) -> mpsc::Receiver<AppliedEntry> {
        let (applied, mut unhandled) = mpsc::channel(4096);
        let (delayed, events) = mpsc::channel(4096);
        let member = Arc::clone(self);
        let delay = async move {
            while let Some(applied) = unhandled.recv().await {
                member.history.pause("events", member.node).await;
                delayed.send(applied).await.unwrap();
            }
        };
        scope.spawn("events", delay).unwrap();
        let follow = Arc::clone(self).follow(applied);
        scope.spawn("table", follow).unwrap();
        events
    }

    /// Applies what is agreed on, sooner or later.
    #[expect(clippy::infinite_loop, reason = "it ends with the history")]
    async fn follow(self: Arc<Self>, applied: mpsc::Sender<AppliedEntry>) {
        loop {
            let index = self.applied.get() + 1;
            let command = self.agreed.entry(index).await;
            self.history.pause("log", self.node).await;
            self.life.is_reached().await;
            let mut events = Vec::new();
            self.table.apply(index as u64, command, &mut events);
            if !events.is_empty() {
                let index = index as u64;
                applied.send(AppliedEntry { index, events }).await.unwrap();
            }
            self.applied.set(index);
        }
    }
}

impl ReplicatedLog for Member {
    fn propose<'a>(&'a self, command: &'a Command) -> BoxFuture<'a, Result<Answer, ProposeError>> {
        async move {
            self.history.pause("proposal", self.node).await;
            self.life.is_reached().await;
            let (mut index, mut answer) = self.agreed.add(command.clone());
            let once_in_ten = |what| {
                let chance = |chance: &mut crate::random::Random| chance.happens(100);
                self.history.node_chance(what, self.node, chance)
            };
            if once_in_ten("lost answer") {
                // The answer is lost, and it is proposed once more.
                self.history.met(Hazard::ProposedTwice);
                self.history.pause("proposal", self.node).await;
                self.life.is_reached().await;
                (index, answer) = self.agreed.add(command.clone());
            }
            self.applied.reaches(index).await;
            Ok(answer)
        }
        .boxed()
    }
}

impl TableView for Member {
    fn applied(&self) -> u64 {
        self.table.applied()
    }

    fn reaches(&self, index: u64) -> BoxFuture<'_, ()> {
        let index = usize::try_from(index).unwrap();
        self.applied.reaches(index).boxed()
    }

    fn address(&self, node: NodeId) -> Option<Arc<str>> {
        let members = self.table.members();
        let run = RunId(u32::try_from(node.0).unwrap());
        let member = members.get(members.owner(run)?)?;
        Some(Arc::clone(&member.address))
    }
}
