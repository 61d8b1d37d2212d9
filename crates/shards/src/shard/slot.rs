//! The home of an account on this node.

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_accounts::{Account, Home, PendingSteps, Turn};
use rookery_delivery::{InFlight, NodeId, Permit, SessionId};
use rookery_stanza::BareJid;
use tokio::sync::RwLock;

/// What a home has to do with other nodes. There is none of it where there is one node.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// The epoch of a later home that has opened the log; 0 if none was seen.
    pub(super) fenced_by: u64,
    /// Until all sessions of the account have registered.
    pub(super) gathering: Option<Gathering>,
    /// What the sessions that live here have sent.
    pub(super) sent: InFlight,
    /// What is known of sessions has changed, and their nodes are to know.
    pub(super) is_changed: bool,
    /// Of whoever has changed it.
    pub(super) changed: Vec<Permit>,
}

/// What a home that begins still waits for.
#[derive(Debug)]
pub(super) struct Gathering {
    /// The nodes that have yet to register the sessions that live there.
    pub(super) nodes: BTreeSet<NodeId>,
    /// The sessions that have registered, or have ended.
    pub(super) known: BTreeSet<SessionId>,
    /// When it began, in unix milliseconds.
    pub(super) since: u64,
}

/// The home of an account on this node.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) home: Home,
    /// Since when it has done nothing, in unix milliseconds.
    pub(super) idle_since: u64,
    /// It is looked at when those are let go that are idle.
    pub(super) watched: bool,
    /// Shared by confirmations that the log has not answered yet. Who reads what is owed waits for them, so
    /// that nothing is handed over again that was confirmed.
    confirming: Option<Arc<RwLock<()>>>,
    shared: Option<Box<Shared>>,
}

impl Slot {
    pub(super) fn new(jid: BareJid, ingress: u64) -> Self {
        Self {
            home: Home::new(Account::new(jid, ingress)),
            idle_since: 0,
            watched: false,
            confirming: None,
            shared: None,
        }
    }

    /// Begins to handle what waits, as far as the store and other nodes allow.
    pub(super) fn begin(&mut self, steps: PendingSteps) -> Option<Turn> {
        let is_gathering = self.is_gathering();
        self.home.scheduler.begin(steps, is_gathering)
    }

    /// What it has to do with other nodes.
    pub(super) fn shared(&mut self) -> &mut Shared {
        self.shared.get_or_insert_default()
    }

    /// Whether the home is on another node now.
    pub(super) fn is_leaving(&self) -> bool {
        self.home.scheduler.is_leaving
    }

    /// Whether something may be handled while the store works.
    pub(super) fn takes_more(&self) -> bool {
        self.may_begin() && self.home.scheduler.takes_more()
    }

    /// Whether something may be handled, as far as other nodes are concerned.
    pub(super) fn may_begin(&self) -> bool {
        !self.is_leaving() && !self.is_gathering()
    }

    /// Whether it waits until the nodes of its sessions have registered these.
    pub(super) fn is_gathering(&self) -> bool {
        let shared = self.shared.as_ref();
        shared.is_some_and(|shared| shared.gathering.is_some())
    }

    /// Whether its inputs wait for sessions to register or to move.
    pub(super) fn waits_for_nodes(&self) -> bool {
        self.is_gathering() || self.home.account.has_suspended()
    }

    /// Whether all sessions of the account are known.
    pub(super) fn knows_sessions(&self) -> bool {
        self.may_begin() && !self.home.scheduler.is_opening()
    }

    /// Whether nodes of sessions are to be told what is known of these.
    pub(super) fn has_changed(&self) -> bool {
        self.shared.as_ref().is_some_and(|shared| shared.is_changed)
    }

    /// Whether it can be let go: no session, nothing waits, the store does nothing for it.
    pub(super) fn is_idle(&self) -> bool {
        self.is_done() && !self.home.account.has_unnoted() && self.home.account.is_idle()
    }

    /// Whether it may be let go since another node is the home: the store does nothing for it.
    pub(super) fn may_leave(&self) -> bool {
        !self.home.scheduler.is_busy() && !self.confirms()
    }

    /// Whether nothing waits, and the store does nothing for it.
    pub(super) fn is_done(&self) -> bool {
        !self.home.scheduler.is_busy() && self.home.waiting.is_empty() && !self.confirms()
    }

    /// What confirmations share, and who reads what is owed waits for.
    pub(super) fn confirming(&mut self) -> Arc<RwLock<()>> {
        Arc::clone(self.confirming.get_or_insert_default())
    }

    /// Whether a confirmation has not been answered.
    pub(super) fn confirms(&self) -> bool {
        let confirming = self.confirming.as_ref();
        confirming.is_some_and(|lock| lock.try_write().is_err())
    }

    /// It has nothing to do, and gives memory back that it needed while it had.
    pub(super) fn rest(&mut self, now: u64) {
        self.idle_since = now;
        self.home.waiting.shrink();
        // Whoever had it is done.
        self.confirming.take_if(|lock| Arc::strong_count(lock) == 1);
    }
}
