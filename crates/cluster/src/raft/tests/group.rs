//! A Raft group of three members on one thread, with configurable disk latency.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::{LogFlushed, LogState, RaftLogStorage, RaftLogStorageExt};
use openraft::{AnyError, OptionalSend, RaftLogReader, Snapshot};
use parking_lot::Mutex;
use rookery_lifecycle::{Clock, TaskScope};
use rookery_routing::Table;
use rookery_telemetry::{Registry, Tracer};
use rookery_wire::Caller;
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};

use crate::addresses::Resolver;
use crate::config::Config;
use crate::identity::{Identity, Secret};
use crate::last_contact::LastContact;
use crate::member::{MAX_CONCURRENT_PROPOSALS, Member};
use crate::metrics::Metrics;
use crate::peers::Peers;
use crate::raft::appends::AppendLimiter;
use crate::raft::log::Log;
use crate::raft::machine::{AppliedEntry, Machine};
use crate::raft::{self, Address, Entry, LogId, Raft, StorageError, Vote};

/// Members 1, 2 and 3. Member 1 is the leader.
pub(super) struct Group {
    pub(super) members: Vec<Member>,
    /// Scope of the tasks that handle the members' requests.
    pub(super) scope: TaskScope,
    _disks: Vec<MemberResources>,
}

/// Resources that must outlive a member.
pub(super) type MemberResources = (TempDir, mpsc::Receiver<AppliedEntry>);

/// An in-process network.
#[derive(Clone, Default)]
struct LocalNetwork(Arc<Mutex<BTreeMap<u64, (Raft, AppendLimiter)>>>);

/// An in-process client for one member.
struct LocalClient {
    network: LocalNetwork,
    member: u64,
}

/// A log with delayed syncs.
struct SlowLog {
    log: Log,
    sync: Duration,
}

/// Creates a member's state machine.
pub(super) fn machine() -> (MemberResources, Machine) {
    let disk = tempfile::tempdir().unwrap();
    let (applied, events) = mpsc::channel(16);
    let metrics = Metrics::of(&Registry::new());
    let machine = Machine::open(Arc::new(Table::new()), disk.path(), applied, &metrics);
    ((disk, events), machine.unwrap())
}

// === impl Group ===

impl Group {
    /// Bootstraps a group whose members have these sync latencies.
    pub(super) async fn bootstrap(syncs: [Duration; 3]) -> Self {
        let (network, mut members, mut disks) = (LocalNetwork::default(), Vec::new(), Vec::new());
        let scope = TaskScope::new("group", Handle::current(), 1024);
        for (id, sync) in (1..).zip(syncs) {
            let (disk, machine) = machine();
            let log = SlowLog::open(disk.0.path(), sync);
            let config = Arc::new(raft::config(Config::default().heartbeat()));
            let raft = Raft::new(id, config, network.clone(), log, machine).await;
            let raft = raft.unwrap();
            let appends = AppendLimiter::new(scope.clone());
            network.0.lock().insert(id, (raft.clone(), appends));
            members.push(member(id, raft));
            disks.push(disk);
        }
        let all = (1..=3).map(|id| (id, Address::default())).collect();
        let all: BTreeMap<u64, Address> = all;
        members[0].raft.initialize(all).await.unwrap();
        for member in &members {
            let mut metrics = member.raft.metrics();
            let led = metrics.wait_for(|now| now.current_leader == Some(1));
            led.await.unwrap();
        }
        Self {
            members,
            scope,
            _disks: disks,
        }
    }
}

fn member(id: u64, raft: Raft) -> Member {
    let registry = Registry::new();
    let identity = Identity {
        cluster: "verona".to_owned(),
        admission: 0,
        member: id,
        founder: false,
        left: false,
        secret: Secret([0; 32]),
    };
    let caller = Caller {
        cluster: identity.cluster.clone(),
        member: id,
        run_id: 0,
        address: String::new(),
    };
    Member {
        raft,
        peers: Peers::new(caller, Resolver::for_tests(), &registry),
        identity,
        table: Arc::new(Table::new()),
        metrics: Metrics::of(&registry),
        clock: Clock::system(),
        pause: crate::leader_transfer::ProposalPause::default(),
        unresponsive: Arc::<LastContact>::default(),
        rebalancing: Arc::default(),
        leases: crate::lease::Leases::default(),
        tracer: Tracer::default(),
        readiness: Mutex::default(),
        turns: Semaphore::new(MAX_CONCURRENT_PROPOSALS),
    }
}

// === impl LocalNetwork ===

impl RaftNetworkFactory<raft::Group> for LocalNetwork {
    type Network = LocalClient;

    async fn new_client(&mut self, member: u64, _: &Address) -> LocalClient {
        let network = self.clone();
        LocalClient { network, member }
    }
}

type RpcFailure = RPCError<u64, Address, RaftError<u64>>;

impl LocalClient {
    fn find(&self) -> (Raft, AppendLimiter) {
        self.network.0.lock()[&self.member].clone()
    }
}

impl RaftNetwork<raft::Group> for LocalClient {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<raft::Group>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RpcFailure> {
        let (raft, appends) = self.find();
        let answer = appends.take(&raft, rpc).await;
        answer.map_err(|status| RPCError::Network(NetworkError::new(&status)))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        _: RPCOption,
    ) -> Result<VoteResponse<u64>, RpcFailure> {
        let (raft, _) = self.find();
        let answer = raft.vote(rpc).await;
        answer.map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }

    async fn full_snapshot(
        &mut self,
        _: Vote,
        _: Snapshot<raft::Group>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<raft::Group, Fatal<u64>>> {
        let why = AnyError::error("no member needs a snapshot in these tests");
        Err(StreamingError::Unreachable(Unreachable::new(&why)))
    }
}

// === impl SlowLog ===

impl SlowLog {
    fn open(directory: &Path, sync: Duration) -> Self {
        let log = Log::open(directory, &Metrics::of(&Registry::new()));
        let log = log.unwrap();
        Self { log, sync }
    }
}

/// Simulates a slow disk. It also holds the paused test clock, which would otherwise skip ahead when idle.
async fn sync<T>(time: Duration, work: impl Future<Output = T>) -> T {
    tokio::time::sleep(time).await;
    let (done, working) = std::sync::mpsc::channel::<()>();
    let holding = tokio::task::spawn_blocking(move || working.recv().is_ok());
    let result = work.await;
    drop(done);
    holding.await.unwrap();
    result
}

impl RaftLogReader<raft::Group> for SlowLog {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, StorageError> {
        self.log.try_get_log_entries(range).await
    }
}

impl RaftLogStorage<raft::Group> for SlowLog {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> Result<LogState<raft::Group>, StorageError> {
        self.log.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> Log {
        self.log.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        sync(self.sync, self.log.save_vote(vote)).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        self.log.read_vote().await
    }

    async fn append<I>(
        &mut self,
        entries: I,
        flushed: LogFlushed<raft::Group>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        sync(self.sync, self.log.blocking_append(entries)).await?;
        flushed.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, from: LogId) -> Result<(), StorageError> {
        sync(self.sync, self.log.truncate(from)).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), StorageError> {
        sync(self.sync, self.log.purge(upto)).await
    }
}
