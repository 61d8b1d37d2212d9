//! An account's *home* on this node: its state in memory, and the scheduling of its stanzas and store writes.

use std::collections::BTreeSet;

use rookery_accounts::{Account, AccountActorState, AccountInputBatch, EffectsAwaitingStoreWrite};
use rookery_delivery::{FlowControlPermit, InFlightCounter, NodeId, SessionId, SessionKey};
use rookery_stanza::BareJid;
use tokio::sync::watch;

/// The state that a loaded account needs only in a cluster. Not allocated on a single node.
#[derive(Debug, Default)]
pub(super) struct AccountClusterState {
    /// The fencing token (epoch) of a newer owner that has taken over the account's message log; 0
    /// if none was seen.
    pub(super) fenced_by: u64,
    /// The session registrations that the account waits for after it has moved to this node; `None`
    /// once all its sessions have registered.
    pub(super) pending_registrations: Option<AwaitedSessionRegistrations>,
    /// Counts the in-flight stanzas that the account's sessions on this node have sent.
    pub(super) sent: InFlightCounter,
    /// Whether session state has changed and must be sent to the sessions' nodes.
    pub(super) is_changed: bool,
    /// The flow-control permits of the inputs that changed session state. Holding them delays their acknowledgement
    /// until that state has been sent to the sessions' nodes.
    pub(super) changed: Vec<FlowControlPermit>,
}

/// The session registrations that an account waits for after it has moved to this node.
#[derive(Debug)]
pub(super) struct AwaitedSessionRegistrations {
    /// The nodes that have yet to register their sessions of the account.
    pub(super) nodes: BTreeSet<NodeId>,
    /// The sessions that the routing table listed at the start, with their nodes.
    pub(super) expected: Vec<(SessionKey, NodeId)>,
    /// The sessions that have registered, or have ended.
    pub(super) registered: BTreeSet<SessionId>,
    /// When the account began to wait for its sessions to register, in unix milliseconds.
    pub(super) since: u64,
}

/// An account that this node owns and has in memory.
#[derive(Debug)]
pub(super) struct LoadedAccount {
    pub(super) home: AccountActorState,
    /// Since when the account has been idle, in unix milliseconds.
    pub(super) idle_since: u64,
    /// When a cluster node took the account over. It may have done so before it has handled the failover.
    pub(super) opened_at: Option<std::time::Instant>,
    /// Whether the account is on the list that the periodic sweep for idle accounts checks.
    pub(super) watched: bool,
    /// Tracks the pending writes of clients' delivery confirmations, each of which holds a
    /// receiver. A read of undelivered messages waits until all receivers are dropped, so that no
    /// confirmed message is delivered again.
    confirming: Option<watch::Sender<()>>,
    /// Whether a task is waiting for the pending writes of delivery confirmations, and will then
    /// resume the account's input queue.
    pub(super) awaits_confirmations: bool,
    shared: Option<Box<AccountClusterState>>,
}

impl LoadedAccount {
    pub(super) fn new(jid: BareJid, ingress: u64) -> Self {
        Self {
            home: AccountActorState::new(Account::new(jid, ingress)),
            idle_since: 0,
            opened_at: None,
            watched: false,
            confirming: None,
            awaits_confirmations: false,
            shared: None,
        }
    }

    /// Begins a batch of stanzas and events, unless running store jobs must finish first. The batch
    /// accepts none while the account waits for its sessions to register after a move.
    pub(super) fn begin(&mut self, steps: EffectsAwaitingStoreWrite) -> Option<AccountInputBatch> {
        let is_gathering = self.awaits_registrations();
        self.home.scheduler.begin(steps, is_gathering)
    }

    /// The account's cluster state, created on first use.
    pub(super) fn shared(&mut self) -> &mut AccountClusterState {
        self.shared.get_or_insert_default()
    }

    /// Whether the account has moved to another node, and so must be closed on this one.
    pub(super) fn is_leaving(&self) -> bool {
        self.home.scheduler.is_leaving
    }

    /// Whether the account may handle more stanzas and events while its store jobs are still
    /// running.
    pub(super) fn admits_concurrent_inputs(&self) -> bool {
        self.may_begin() && self.home.scheduler.admits_concurrent_inputs()
    }

    /// Whether the account may handle inputs: it is neither moving to another node nor waiting for
    /// its sessions to register.
    pub(super) fn may_begin(&self) -> bool {
        !self.is_leaving() && !self.awaits_registrations()
    }

    /// Whether the account has moved here and waits for other nodes to register its sessions.
    pub(super) fn awaits_registrations(&self) -> bool {
        let shared = self.shared.as_ref();
        shared.is_some_and(|shared| shared.pending_registrations.is_some())
    }

    /// Whether the account is in memory and must be loaded again, but waits for nothing else.
    pub(super) fn only_lacks_reload(&self) -> bool {
        let scheduler = &self.home.scheduler;
        let is_stale = scheduler.is_stale && !scheduler.is_fenced && self.home.account.is_loaded();
        is_stale && self.may_begin() && self.is_done()
    }

    /// Whether all sessions of the account are known.
    pub(super) fn knows_sessions(&self) -> bool {
        self.may_begin() && !self.home.scheduler.is_opening()
    }

    /// Whether session state must be sent to the sessions' nodes.
    pub(super) fn has_changed(&self) -> bool {
        self.shared.as_ref().is_some_and(|shared| shared.is_changed)
    }

    /// Whether the account can be unloaded: it has no session, no queued input and no pending store work.
    pub(super) fn is_idle(&self) -> bool {
        self.is_done()
            && !self.home.account.has_unpersisted_confirmations()
            && self.home.account.is_idle()
    }

    /// Whether the account has no pending store work, and so can move to another node.
    pub(super) fn may_leave(&self) -> bool {
        !self.home.scheduler.is_busy() && !self.is_persisting_confirmations()
    }

    /// Whether the account has no queued stanza or event, and no pending store work.
    pub(super) fn is_done(&self) -> bool {
        !self.home.scheduler.is_busy()
            && self.home.queue.is_empty()
            && !self.is_persisting_confirmations()
    }

    /// The channel whose receivers stand for pending writes of delivery confirmations; created on
    /// first use. Reads of undelivered messages wait until it has no receiver.
    pub(super) fn confirming(&mut self) -> &watch::Sender<()> {
        self.confirming.get_or_insert_default()
    }

    /// Whether a write of delivery confirmations is pending.
    pub(super) fn is_persisting_confirmations(&self) -> bool {
        let confirming = self.confirming.as_ref();
        confirming.is_some_and(|it| !it.is_closed())
    }

    /// Marks the account as idle, and frees spare memory.
    pub(super) fn mark_idle(&mut self, now: u64) {
        self.idle_since = now;
        self.home.queue.shrink();
        self.confirming.take_if(|it| it.is_closed());
    }
}
