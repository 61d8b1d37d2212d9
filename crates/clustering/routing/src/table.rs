//! The routing table: lookups, and applying commands, which yields answers and events.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use rookery_stanza::BareJid;

use crate::batch::RouteBatchApplier;
use crate::claims::{ComponentRoutes, RoomNodeAssignment, RoomNodeAssignmentTable};
use crate::command::{
    RouteChange, RoutingCommand, RoutingCommandRefusal, RoutingCommandResult, RoutingEvent,
};
use crate::members::{ClusterMembers, MemberId, NodeProcessId};
use crate::membership;
use crate::rendezvous;
use crate::sessions::{DeadNodeSession, SHARDS, SessionRef, SessionRoute, SessionTable};

/// The routing table. One thread changes it; any thread may read it concurrently, and sees each change atomically.
#[derive(Debug)]
pub struct ClusterRoutingTable {
    pub(crate) sessions: RwLock<Arc<SessionTable>>,
    pub(crate) rooms: RwLock<Arc<RoomNodeAssignmentTable>>,
    pub(crate) members: RwLock<Arc<ClusterMembers>>,
    pub(crate) components: RwLock<Arc<ComponentRoutes>>,
    /// Index of the last applied Raft log entry.
    pub(crate) applied: AtomicU64,
    /// Held while the table is changed.
    pub(crate) writing: Mutex<()>,
    /// Member id of the local node.
    pub(crate) own: OnceLock<MemberId>,
}

impl Default for ClusterRoutingTable {
    fn default() -> Self {
        Self::new()
    }
}

// === impl ClusterRoutingTable: lookups ===

impl ClusterRoutingTable {
    /// Creates an empty routing table.
    pub fn new() -> Self {
        Self {
            sessions: RwLock::new(Arc::new(SessionTable::new())),
            rooms: RwLock::new(Arc::new(RoomNodeAssignmentTable::new())),
            members: RwLock::default(),
            components: RwLock::default(),
            applied: AtomicU64::new(0),
            writing: Mutex::default(),
            own: OnceLock::new(),
        }
    }

    /// The index of the last Raft log entry applied to the table. Any later lookup reflects at
    /// least this entry.
    pub fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// The cluster's current members.
    pub fn members(&self) -> Arc<ClusterMembers> {
        Arc::clone(&self.members.read())
    }

    /// An account's sessions in bind order. A session that waits for a resource comes after the one that holds it.
    pub fn routes(&self, account: &BareJid) -> Vec<SessionRoute> {
        let members = self.members();
        let is_alive = |route: &SessionRoute| members.is_alive(route.hosting_run());
        let read = self.sessions.read();
        read.read(account, |routes| routes.filter(is_alive).collect())
            .unwrap_or_default()
    }

    /// Keeps the accounts that have a session, on a live node or not.
    pub fn retain_online(&self, accounts: &mut Vec<&BareJid>) {
        let sessions = self.sessions.read();
        accounts.retain(|it| sessions.read(it, |_| ()).is_some());
    }

    /// The accounts of a host that have a session, on a live node or not. This scans the accounts of all hosts.
    pub fn online_accounts(&self, host: &str) -> Vec<BareJid> {
        let sessions = Arc::clone(&self.sessions.read());
        sessions.accounts_of(host)
    }

    /// The session that holds a resource, and the node process that hosts it.
    pub fn session(
        &self,
        account: &BareJid,
        resource: &str,
    ) -> Option<(SessionRef, NodeProcessId)> {
        self.first(account, |found| found == resource)
    }

    /// The node that handles an account: the node of its oldest bound session, or else the serving
    /// node that its JID hashes to. `None` when no node is alive.
    pub fn home(&self, account: &BareJid) -> Option<MemberId> {
        match self.first(account, |_| true) {
            Some((_, acting)) => self.members.read().owner(acting),
            None => self.hashed_home(account),
        }
    }

    /// The serving node that an account's JID hashes to. That node handles the account while the
    /// account has no session.
    pub fn hashed_home(&self, account: &BareJid) -> Option<MemberId> {
        rendezvous::place(account.as_str(), self.members.read().hosting())
    }

    /// Returns a fencing token for store writes if `member` owns the account. The token is the last
    /// applied Raft log index.
    ///
    /// No two members get the same token for an account, and a later owner gets a greater one.
    pub fn is_home(&self, account: &BareJid, member: MemberId) -> Option<u64> {
        let _unchanged = self.writing.lock();
        (self.home(account) == Some(member)).then(|| self.applied())
    }

    /// Sets the member id of the local node, so that the table can omit events that do not concern it.
    pub fn set_own_member(&self, member: MemberId) {
        // A node never changes its id, so a second call passes the same one.
        self.own.get_or_init(|| member);
    }

    /// The ownership record of a room.
    pub fn room(&self, room: &BareJid) -> Option<RoomNodeAssignment> {
        let members = self.members();
        self.rooms.read().get(room, &members)
    }

    /// A component's streams on live nodes, in the order in which they connected.
    pub fn component(&self, domain: &str) -> Vec<SessionRef> {
        let members = self.members();
        let streams = self.components.read();
        let alive = |place: &&SessionRef| members.is_alive(place.run);
        streams
            .get(domain)
            .map(|places| places.iter().filter(alive).copied().collect())
            .unwrap_or_default()
    }

    /// The number of sessions on each node, by process id, including nodes that have died. This
    /// scans every session.
    pub fn session_counts(&self) -> BTreeMap<NodeProcessId, u64> {
        let sessions = Arc::clone(&self.sessions.read());
        sessions.count()
    }

    /// Like [`Self::session_counts`], for exactly the nodes that serve.
    pub fn serving_session_counts(&self) -> BTreeMap<NodeProcessId, u64> {
        let (counts, members) = (self.session_counts(), self.members());
        let serving = members.serving().filter_map(|id| members.run(id));
        serving
            .map(|run| (run, counts.get(&run).copied().unwrap_or_default()))
            .collect()
    }

    /// How many accounts have sessions.
    pub fn accounts(&self) -> usize {
        self.sessions.read().accounts()
    }

    /// Bytes of memory that the sessions take.
    pub fn session_bytes(&self) -> usize {
        self.sessions.read().bytes()
    }

    /// Number of partitions of the session table. [`sweep`](Self::sweep) cleans up one at a time.
    pub const PARTS: usize = SHARDS;

    fn first(
        &self,
        account: &BareJid,
        wanted: impl Fn(&str) -> bool,
    ) -> Option<(SessionRef, NodeProcessId)> {
        let members = self.members.read();
        let read = self.sessions.read();
        read.read(account, |mut routes| {
            std::iter::from_fn(|| routes.next_route())
                .filter(|(resource, _)| wanted(resource))
                .map(|(_, route)| (route.session_ref, route.hosting_run()))
                .find(|(_, acting)| members.is_alive(*acting))
        })?
    }
}

// === impl ClusterRoutingTable: applying Raft log entries and removing dead nodes' entries ===

impl ClusterRoutingTable {
    /// Whether a change of an account's sessions has moved the account to another node, in a way that concerns this
    /// node: it handled the account before, or it hosts one of the account's sessions.
    ///
    /// `before` is the node process that hosted the account's oldest session before the change.
    pub(crate) fn home_move_affects_this_node(
        &self,
        account: &BareJid,
        before: Option<NodeProcessId>,
        routes: &[SessionRoute],
        members: &ClusterMembers,
    ) -> bool {
        let after = routes.first().map(SessionRoute::hosting_run);
        let Some(own) = self.own.get().filter(|_| before != after) else {
            return false;
        };
        let home = |run: Option<NodeProcessId>| match run {
            Some(run) => members.owner(run),
            None => rendezvous::place(account.as_str(), members.hosting()),
        };
        let (from, to) = (home(before), home(after));
        let is_here = |route: &SessionRoute| members.owner(route.hosting_run()) == Some(*own);
        // If the account had no sessions before this change, no existing session needs to learn of
        // the move.
        let has_sessions = || before.is_some() && routes.iter().any(is_here);
        from != to && (from == Some(*own) || has_sessions())
    }

    /// Applies the log entry at `index`, and appends the resulting events to `events`.
    pub fn apply(
        &self,
        index: u64,
        command: RoutingCommand,
        events: &mut Vec<RoutingEvent>,
    ) -> RoutingCommandResult {
        let _writing = self.writing.lock();
        let mut members = self.members();
        let answer = match command {
            RoutingCommand::Batch { by, changes } => self.batch(index, by, changes, events),
            other => {
                let known = Arc::make_mut(&mut members);
                let answer = membership::apply(known, index, other, events);
                *self.members.write() = members;
                answer
            }
        };
        self.applied.store(index, Ordering::Release);
        answer
    }

    /// Removes and returns the sessions of dead nodes in partition `part`, which must be less than
    /// [`PARTS`](Self::PARTS). Lookups already ignore these sessions.
    pub fn sweep(&self, part: usize) -> Vec<DeadNodeSession> {
        let _writing = self.writing.lock();
        let members = self.members();
        self.sessions.read().sweep(part, &members)
    }

    /// Removes and returns the rooms whose owning node process has ended.
    pub fn sweep_rooms(&self) -> Vec<(BareJid, RoomNodeAssignment)> {
        let _writing = self.writing.lock();
        let members = self.members();
        self.rooms.read().sweep(&members)
    }

    fn batch(
        &self,
        index: u64,
        by: NodeProcessId,
        changes: Vec<RouteChange>,
        events: &mut Vec<RoutingEvent>,
    ) -> RoutingCommandResult {
        let members = self.members();
        if !members.is_alive(by) {
            return RoutingCommandResult::Refused(RoutingCommandRefusal::NoRun);
        }
        let mut applying = RouteBatchApplier::new(self, &members, index, by, events);
        let changed = changes.into_iter().map(|change| applying.change(change));
        RoutingCommandResult::Changed(changed.collect())
    }
}
