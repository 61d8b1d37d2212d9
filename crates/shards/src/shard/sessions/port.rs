//! The port of one session.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use rookery_accounts::UnconfirmedRows;
use rookery_delivery::{BindRefused, BoundResource, Delivery, Permit, SessionPort};
use rookery_stanza::{Jid, RowId};
use tokio::sync::{Semaphore, oneshot};

use crate::metrics::SessionState;
use crate::shard::remote::RemoteSession;

/// A shard's handle and delivery state for a bound session.
pub(in crate::shard) struct Port {
    pub(in crate::shard) port: Arc<dyn SessionPort>,
    pub(in crate::shard) jid: Jid,
    /// Its handle, if it is on another node.
    pub(in crate::shard) remote_port: Option<Arc<RemoteSession>>,
    /// Its state in the metrics.
    pub(in crate::shard) state: SessionState,
    /// The batch that it gets after the current actor message.
    pub(in crate::shard) outgoing: Vec<Delivery>,
    /// Permits of the requests in `outgoing`, and of its other unstored stanzas if it is on another node or moves.
    pub(in crate::shard) permits: Vec<Permit>,
    /// It is moving to another node, and gets no deliveries until it continues.
    pub(in crate::shard) is_suspended: bool,
    /// Its suspension requests, if it is local.
    pub(in crate::shard) suspension: Suspension,
    /// Its cached state, if it is local and its home is remote.
    pub(in crate::shard) known: Option<Box<CachedHomeState>>,
    /// Serialises its queries with results. Created on first use.
    pub(in crate::shard) results: Option<Arc<Semaphore>>,
}

/// A session's requests to be suspended. It may give up a move and begin another before the home has answered the
/// first.
#[derive(Debug, Default)]
pub(in crate::shard) struct Suspension {
    pub(in crate::shard) unanswered: usize,
    /// It has not cancelled the latest request.
    pub(in crate::shard) is_wanted: bool,
}

/// The state of a local session whose home is remote, cached for registration with the next home.
#[derive(Debug, Default)]
pub(in crate::shard) struct CachedHomeState {
    /// The state that its home last sent.
    pub(in crate::shard) state: Bytes,
    /// Delivered rows that its client has not confirmed.
    pub(in crate::shard) unconfirmed: UnconfirmedRows,
    /// Recently confirmed rows. The home may crash or move before it has persisted them.
    pub(in crate::shard) confirmed: VecDeque<RowId>,
}

/// A session that waits for its resource.
pub(in crate::shard) struct BindingSession {
    pub(in crate::shard) port: Arc<dyn SessionPort>,
    pub(in crate::shard) answer: BindReply,
    /// Deliveries that precede the bind result: messages to other clients that became durable during the bind.
    pub(in crate::shard) early: Vec<Delivery>,
    /// The state that its home last sent, if the home is remote.
    pub(in crate::shard) state: Bytes,
}

/// The recipient of a bind result.
pub(in crate::shard) enum BindReply {
    /// A session of this node.
    Here(oneshot::Sender<Result<BoundResource, BindRefused>>),
    /// A session that lives on another node.
    There(Arc<RemoteSession>),
}

// === impl BindingSession ===

impl BindingSession {
    /// A pending bind of a session on another node.
    pub(in crate::shard) fn there(remote_port: Arc<RemoteSession>) -> Self {
        Self {
            port: remote_port.clone(),
            answer: BindReply::There(remote_port),
            early: Vec::new(),
            state: Bytes::new(),
        }
    }
}

// === impl Port ===

impl Port {
    /// The port of a local session.
    pub(in crate::shard) fn here(
        port: Arc<dyn SessionPort>,
        jid: Jid,
        state: SessionState,
    ) -> Self {
        Self {
            port,
            jid,
            remote_port: None,
            state,
            outgoing: Vec::new(),
            permits: Vec::new(),
            is_suspended: false,
            suspension: Suspension::default(),
            known: None,
            results: None,
        }
    }

    /// The port of a session on another node.
    pub(in crate::shard) fn there(remote_port: Arc<RemoteSession>, jid: Jid) -> Self {
        Self {
            remote_port: Some(remote_port.clone()),
            ..Self::here(remote_port, jid, SessionState::Active)
        }
    }

    /// Handles the home's confirmation of a suspension. Only the answer to the latest request lets the session leave,
    /// because deliveries continue after an earlier one.
    pub(in crate::shard) fn suspended(&mut self, state: Bytes) {
        let suspension = &mut self.suspension;
        suspension.unanswered = suspension.unanswered.saturating_sub(1);
        if suspension.is_wanted && suspension.unanswered == 0 {
            self.is_suspended = true;
            self.port.suspended(state);
        }
    }

    /// Whether it lives here.
    pub(in crate::shard) fn is_here(&self) -> bool {
        self.remote_port.is_none()
    }
}

impl fmt::Debug for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Port")
            .field("jid", &self.jid)
            .finish_non_exhaustive()
    }
}
