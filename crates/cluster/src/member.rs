//! A member of the group: what it proposes, and what it puts into the log while it leads.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::ServerState;
use openraft::error::{ClientWriteError, RaftError};
use parking_lot::Mutex;
use rookery_delivery::NodeId;
use rookery_lifecycle::Clock;
use rookery_routing::entry::EntryError;
use rookery_routing::{Answer, Command, MemberId, RunId, Table};
use rookery_telemetry::Tracer;
use rookery_wire::raft as wire;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

use crate::forwarding::TableView;
use crate::identity::Identity;
use crate::lease::Leases;
use crate::metrics::{Metrics, Proposed};
use crate::peers::Peers;
use crate::proposals::AgreedLog;
use crate::raft::{self, Address, Raft};
use crate::succession::Pause;
use crate::unresponsive::Unresponsive;
use crate::view::rebalancing::Rebalancing;

/// How long a proposal is tried again while nobody leads: longer than an election takes.
const PATIENCE: Duration = Duration::from_secs(30);

/// How long the library may take to commit an entry. Then it is proposed once more.
const LONG: Duration = Duration::from_secs(10);

/// How long it waits before it tries again.
const PAUSE: Duration = Duration::from_millis(50);

/// For so many milliseconds a leader leads on without a word from a majority: an election takes as long.
const LEASE: u64 = 3_000;

/// As many proposals are with the library at once while this node leads. It has the disk sync one after the other, and says
/// nothing to the others before all of them are done: they would take it for dead when many nodes have something to propose.
pub(crate) const TURNS: usize = 4;

/// This node among the others.
pub(crate) struct Member {
    pub(crate) raft: Raft,
    pub(crate) peers: Peers,
    pub(crate) identity: Identity,
    pub(crate) table: Arc<Table>,
    pub(crate) metrics: Metrics,
    pub(crate) clock: Clock,
    pub(crate) pause: Pause,
    pub(crate) turns: Semaphore,
    pub(crate) unresponsive: Arc<Unresponsive>,
    pub(crate) leases: Leases,
    pub(crate) rebalancing: Arc<Rebalancing>,
    pub(crate) tracer: Tracer,
    pub(crate) readiness: Mutex<Readiness>,
}

/// This node's readiness, as reported by its server.
#[derive(Clone, Debug, Default)]
pub(crate) struct Readiness {
    pub(crate) closed_gates: Vec<String>,
    pub(crate) is_stopping: bool,
}

/// Why a command did not get into the log, or is not known to have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Nobody led for too long, or the leader could not be reached. It may have got into the log all the same;
    /// proposing it again does no harm.
    #[error("the cluster has no leader that can be reached")]
    NoLeader,
    /// The log has stopped on this node.
    #[error("the log of the cluster has stopped: {0}")]
    Stopped(String),
    /// The leader's answer makes no sense.
    #[error("the leader's answer cannot be read: {0}")]
    Answer(#[from] EntryError),
}

/// Why the log of this node took no command.
#[derive(Debug)]
pub(crate) enum NotLed {
    /// Somebody else leads, or nobody does.
    Elsewhere,
    /// The log has stopped.
    Stopped(String),
}

// === impl Member ===

impl Member {
    /// Who leads, as far as this node knows, and where that is.
    pub(crate) fn leader(&self) -> Option<(u64, String)> {
        let metrics = self.raft.metrics().borrow().clone();
        let leader = metrics.current_leader?;
        let group = metrics.membership_config.membership();
        let Address(address) = group.get_node(&leader)?;
        Some((leader, self.peers.address(leader, address)))
    }

    /// Whether somebody leads who has a majority, as far as this node knows. Who only listens never elects anybody, and
    /// believes in the last leader for ever: that one has to have said something.
    pub(crate) fn is_led(&self) -> bool {
        let metrics = self.raft.metrics().borrow().clone();
        let is_confirmed = match metrics.state {
            ServerState::Leader => metrics.millis_since_quorum_ack.is_some_and(|it| it < LEASE),
            ServerState::Learner => self.unresponsive.of_leader() < Duration::from_millis(LEASE),
            _ => true,
        };
        metrics.current_leader.is_some() && is_confirmed
    }

    /// Who votes: two sets while one replaces the other.
    pub(crate) fn voters(&self) -> Vec<BTreeSet<u64>> {
        let metrics = self.raft.metrics().borrow().clone();
        let group = metrics.membership_config.membership();
        group.get_joint_config().clone()
    }

    /// Whether this node votes.
    pub(crate) fn votes(&self) -> bool {
        let own = &self.identity.member;
        self.voters().iter().any(|set| set.contains(own))
    }

    /// Puts a command into the log, wherever that is led, and answers when it has changed the table of this node.
    pub(crate) async fn propose(&self, command: &Command) -> Result<Answer, ProposeError> {
        let done = Metrics::time(&self.metrics.durations.proposing);
        let proposed = async {
            let (index, answer) = self.try_long(command).await?;
            self.applied(index).await?;
            Ok(answer)
        };
        let proposed = proposed.await;
        let result = match &proposed {
            Ok(_) => Proposed::Ok,
            Err(ProposeError::NoLeader) => Proposed::NoLeader,
            Err(_) => Proposed::Error,
        };
        self.metrics.proposals.of(result).increment();
        done();
        proposed
    }

    /// Puts a command into the log, wherever that is led: its index, and what it was answered.
    async fn try_long(&self, command: &Command) -> Result<(u64, Answer), ProposeError> {
        let bytes = Bytes::from(command.encode());
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(done) = self.try_once(&bytes).await? {
                return Ok(done);
            }
            if Instant::now() > deadline {
                return Err(ProposeError::NoLeader);
            }
            tokio::time::sleep(PAUSE).await;
            self.metrics.retries.increment();
        }
    }

    /// Puts a command into the log while this node leads: its index, and what it was answered.
    pub(crate) async fn lead(&self, command: Bytes) -> Result<(u64, Answer), NotLed> {
        let turn = self.turns.acquire().await;
        let _turn = turn.map_err(|closed| NotLed::Stopped(closed.to_string()))?;
        if self.pause.is_on() {
            return Err(NotLed::Elsewhere);
        }
        // Nobody is answered whose entry was cut off with a former leader, and stood for by the table that it got instead.
        let written = timeout(LONG, self.raft.client_write(raft::Command(command))).await;
        let Ok(written) = written else {
            return Err(NotLed::Elsewhere);
        };
        match written {
            Ok(written) => {
                let answer = written.data.unwrap_or(Answer::Done);
                Ok((written.log_id.index, answer))
            }
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
                Err(NotLed::Elsewhere)
            }
            Err(error) => Err(NotLed::Stopped(error.to_string())),
        }
    }

    /// Removes a member that does not run, or not for long.
    pub(crate) async fn remove(&self, member: MemberId) -> Result<Answer, ProposeError> {
        let run = self.table.members().run(member);
        if let Some(run) = run {
            self.propose(&Command::Down(run)).await?;
        }
        let remove = Command::Remove(member);
        if member.0 == self.identity.member {
            // Whoever is forgotten hears no more of the log.
            return Ok(self.try_long(&remove).await?.1);
        }
        self.propose(&remove).await
    }

    /// Whether the log of this node has stopped for good. After a panic only its silence says so.
    pub(crate) fn has_stopped(&self) -> bool {
        let metrics = self.raft.metrics();
        metrics.has_changed().is_err() || metrics.borrow().running_state.is_err()
    }

    /// How far this node is, and whether this member was removed; nothing once its log has stopped.
    pub(crate) fn status(&self, about: u64) -> Option<wire::StatusResponse> {
        if self.has_stopped() {
            return None;
        }
        let applied = self.table.applied();
        let members = self.table.members();
        // Whoever was admitted by an entry that this table has, and is not in it. The founder was the first in it.
        let admitted = (1..=applied).contains(&about) && !members.is_empty();
        let removed = admitted && members.get(MemberId(about)).is_none();
        let metrics = self.raft.metrics().borrow().clone();
        // Not every entry is one for the table.
        let applied = metrics
            .last_applied
            .map_or(applied, |id| applied.max(id.index));
        // Nobody asks to be admitted before the founder is in the table, who is the first there.
        let leads = self.is_led() && !members.is_empty();
        let leader = self.leader().filter(|_| leads);
        let (leader, leader_address) = leader.unwrap_or_default();
        let readiness = self.readiness.lock().clone();
        Some(wire::StatusResponse {
            cluster: self.identity.cluster.clone(),
            member: self.identity.member,
            leader,
            leader_address,
            last: metrics.last_log_index.unwrap_or_default(),
            applied,
            address: self.peers.own_address().to_owned(),
            removed,
            unix_millis: self.clock.unix_millis(),
            version: rookery_wire::VERSION,
            leaving: self.rebalancing.left(),
            closed_gates: readiness.closed_gates,
            stopping: readiness.is_stopping,
        })
    }

    /// Puts a command into the log if that is led where this node believes: its index, and what it was answered.
    pub(crate) async fn try_once(
        &self,
        command: &Bytes,
    ) -> Result<Option<(u64, Answer)>, ProposeError> {
        let Some((leader, address)) = self.leader() else {
            return Ok(None);
        };
        if leader == self.identity.member {
            return match self.lead(command.clone()).await {
                Ok(done) => Ok(Some(done)),
                Err(NotLed::Elsewhere) => Ok(None),
                Err(NotLed::Stopped(error)) => Err(ProposeError::Stopped(error)),
            };
        }
        self.try_at(leader, &address, command).await
    }

    /// The same where somebody else is said to lead.
    pub(crate) async fn try_at(
        &self,
        leader: u64,
        address: &str,
        command: &Bytes,
    ) -> Result<Option<(u64, Answer)>, ProposeError> {
        match self.peers.propose(leader, address, command.clone()).await {
            Ok((index, answer)) => Ok(Some((index, Answer::decode(&answer)?))),
            Err(status) => {
                tracing::debug!(%status, leader, "a proposal did not get through");
                Ok(None)
            }
        }
    }

    /// Waits until the table of this node has the entry.
    pub(crate) async fn applied(&self, index: u64) -> Result<(), ProposeError> {
        let mut metrics = self.raft.data_metrics();
        let waited = metrics.wait_for(|now| now.last_applied.is_some_and(|id| id.index >= index));
        match waited.await {
            Ok(_) => Ok(()),
            Err(error) => Err(ProposeError::Stopped(error.to_string())),
        }
    }
}

impl AgreedLog for Member {
    fn propose<'a>(&'a self, command: &'a Command) -> BoxFuture<'a, Result<Answer, ProposeError>> {
        Box::pin(self.propose(command))
    }
}

impl TableView for Member {
    fn applied(&self) -> u64 {
        self.table.applied()
    }

    fn reaches(&self, index: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.table.applied() < index && self.applied(index).await.is_err() {
                // It never will: the node is being stopped.
                std::future::pending::<()>().await;
            }
        })
    }

    fn address(&self, node: NodeId) -> Option<Arc<str>> {
        let members = self.table.members();
        let run = RunId(u32::try_from(node.0).ok()?);
        let member = members.get(members.owner(run)?)?;
        Some(Arc::clone(&member.address))
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let identity = &self.identity;
        f.debug_struct("Member")
            .field("identity", identity)
            .finish_non_exhaustive()
    }
}

impl From<NotLed> for Status {
    fn from(not: NotLed) -> Self {
        match not {
            NotLed::Elsewhere => Self::new(Code::FailedPrecondition, "this node does not lead"),
            NotLed::Stopped(error) => Self::unavailable(error),
        }
    }
}
