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
use rookery_routing::ClusterRoutingTable;
use rookery_telemetry::{MetricRegistry, Tracer};
use rookery_wire::RpcCallerIdentity;
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};

use crate::addresses::PeerAddressResolver;
use crate::config::ClusterConfig;
use crate::identity::{ClusterSecret, NodeIdentity};
use crate::last_contact::LastRaftContact;
use crate::member::{MAX_CONCURRENT_PROPOSALS, RaftMember};
use crate::metrics::ClusterMetrics;
use crate::peers::PeerChannels;
use crate::raft::appends::AppendEntriesLimiter;
use crate::raft::log::RaftLog;
use crate::raft::machine::{AppliedRaftEntry, RoutingStateMachine};
use crate::raft::{self, LogId, NodeAddress, Raft, RaftEntry, StorageError, Vote};

/// An in-process Raft group for tests, with the members 1, 2 and 3. Member 1 is the leader.
pub(super) struct Group {
    pub(super) members: Vec<RaftMember>,
    /// Scope of the tasks that handle the members' requests.
    pub(super) scope: TaskScope,
    _disks: Vec<MemberResources>,
}

/// The temporary directory and event receiver that must stay alive while a test member runs.
pub(super) type MemberResources = (TempDir, mpsc::Receiver<AppliedRaftEntry>);

/// An in-process network.
#[derive(Clone, Default)]
struct InProcessRaftNetwork(Arc<Mutex<BTreeMap<u64, (Raft, AppendEntriesLimiter)>>>);

/// An in-process client for one member.
struct InProcessRaftClient {
    network: InProcessRaftNetwork,
    member: u64,
}

/// A Raft log that simulates a slow disk by delaying each fsync.
struct SlowSyncRaftLog {
    log: RaftLog,
    sync: Duration,
}

/// Creates a member's state machine.
pub(super) fn machine() -> (MemberResources, RoutingStateMachine) {
    let disk = tempfile::tempdir().unwrap();
    let (applied, events) = mpsc::channel(16);
    let metrics = ClusterMetrics::of(&MetricRegistry::new());
    let machine = RoutingStateMachine::open(
        Arc::new(ClusterRoutingTable::new()),
        disk.path(),
        applied,
        &metrics,
    );
    ((disk, events), machine.unwrap())
}

// === impl Group ===

impl Group {
    /// Bootstraps a group whose members have these sync latencies.
    pub(super) async fn bootstrap(syncs: [Duration; 3]) -> Self {
        let (network, mut members, mut disks) =
            (InProcessRaftNetwork::default(), Vec::new(), Vec::new());
        let scope = TaskScope::new("group", Handle::current(), 1024);
        for (id, sync) in (1..).zip(syncs) {
            let (disk, machine) = machine();
            let log = SlowSyncRaftLog::open(disk.0.path(), sync);
            let config = Arc::new(raft::config(ClusterConfig::default().heartbeat()));
            let raft = Raft::new(id, config, network.clone(), log, machine).await;
            let raft = raft.unwrap();
            let appends = AppendEntriesLimiter::new(scope.clone());
            network.0.lock().insert(id, (raft.clone(), appends));
            members.push(member(id, raft));
            disks.push(disk);
        }
        let all = (1..=3).map(|id| (id, NodeAddress::default())).collect();
        let all: BTreeMap<u64, NodeAddress> = all;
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

fn member(id: u64, raft: Raft) -> RaftMember {
    let registry = MetricRegistry::new();
    let identity = NodeIdentity {
        cluster: "verona".to_owned(),
        admission: 0,
        member: id,
        founder: false,
        left: false,
        secret: ClusterSecret([0; 32]),
    };
    let caller = RpcCallerIdentity {
        cluster: identity.cluster.clone(),
        member: id,
        run_id: 0,
        address: String::new(),
    };
    RaftMember {
        raft,
        peers: PeerChannels::new(caller, PeerAddressResolver::for_tests(), &registry),
        identity,
        table: Arc::new(ClusterRoutingTable::new()),
        metrics: ClusterMetrics::of(&registry),
        clock: Clock::system(),
        last_contact: Arc::<LastRaftContact>::default(),
        rebalancing: Arc::default(),
        leases: crate::lease::ClusterLeaseState::new(rookery_lifecycle::boot_time()),
        tracer: Tracer::default(),
        readiness: Mutex::default(),
        proposal_slots: Semaphore::new(MAX_CONCURRENT_PROPOSALS.into()),
    }
}

// === impl InProcessRaftNetwork ===

impl RaftNetworkFactory<raft::RaftTypeConfig> for InProcessRaftNetwork {
    type Network = InProcessRaftClient;

    async fn new_client(&mut self, member: u64, _: &NodeAddress) -> InProcessRaftClient {
        let network = self.clone();
        InProcessRaftClient { network, member }
    }
}

type RpcFailure = RPCError<u64, NodeAddress, RaftError<u64>>;

impl InProcessRaftClient {
    fn find(&self) -> (Raft, AppendEntriesLimiter) {
        self.network.0.lock()[&self.member].clone()
    }
}

impl RaftNetwork<raft::RaftTypeConfig> for InProcessRaftClient {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<raft::RaftTypeConfig>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RpcFailure> {
        let (raft, appends) = self.find();
        let answer = appends.append_entries(&raft, rpc).await;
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
        _: Snapshot<raft::RaftTypeConfig>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<raft::RaftTypeConfig, Fatal<u64>>> {
        let why = AnyError::error("no member needs a snapshot in these tests");
        Err(StreamingError::Unreachable(Unreachable::new(&why)))
    }
}

// === impl SlowSyncRaftLog ===

impl SlowSyncRaftLog {
    fn open(directory: &Path, sync: Duration) -> Self {
        let log = RaftLog::open(directory, &ClusterMetrics::of(&MetricRegistry::new()));
        let log = log.unwrap();
        Self { log, sync }
    }
}

/// Simulates a slow disk: sleeps for `time`, then awaits `work`. A blocking task runs during `work`, which stops
/// tokio's paused clock from auto-advancing during the real I/O.
async fn sync<T>(time: Duration, work: impl Future<Output = T>) -> T {
    tokio::time::sleep(time).await;
    let (done, working) = std::sync::mpsc::channel::<()>();
    let holding = tokio::task::spawn_blocking(move || working.recv().is_ok());
    let result = work.await;
    drop(done);
    holding.await.unwrap();
    result
}

impl RaftLogReader<raft::RaftTypeConfig> for SlowSyncRaftLog {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<RaftEntry>, StorageError> {
        self.log.try_get_log_entries(range).await
    }
}

impl RaftLogStorage<raft::RaftTypeConfig> for SlowSyncRaftLog {
    type LogReader = RaftLog;

    async fn get_log_state(&mut self) -> Result<LogState<raft::RaftTypeConfig>, StorageError> {
        self.log.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> RaftLog {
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
        flushed: LogFlushed<raft::RaftTypeConfig>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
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
