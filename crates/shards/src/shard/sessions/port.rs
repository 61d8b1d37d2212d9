//! A shard's entry for one session: its handle, pending deliveries and cached state.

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
    /// The handle of the session, if the session is on another node.
    pub(in crate::shard) remote_port: Option<Arc<RemoteSession>>,
    /// The state under which the metrics count the session.
    pub(in crate::shard) state: SessionState,
    /// The deliveries that the session gets after the current actor message.
    pub(in crate::shard) outgoing: Vec<Delivery>,
    /// The senders' credit for the IQ requests in `outgoing`. For a remote or moving session, also that for the other
    /// unstored stanzas.
    pub(in crate::shard) permits: Vec<Permit>,
    /// Whether the session is moving to another node, and so gets no deliveries until it resumes.
    pub(in crate::shard) is_suspended: bool,
    /// The session's requests to be suspended, if the session is local.
    pub(in crate::shard) suspension: Suspension,
    /// The session's cached state, if the session is local and its home is remote.
    pub(in crate::shard) known: Option<Box<CachedHomeState>>,
    /// Lets only one of the session's queries stream its results at a time. Created on first use.
    pub(in crate::shard) results: Option<Arc<Semaphore>>,
}

/// A session's requests to be suspended for a move. There can be several, because a session may cancel a move and
/// begin another before the home has answered.
#[derive(Debug, Default)]
pub(in crate::shard) struct Suspension {
    pub(in crate::shard) unanswered: usize,
    /// Whether the session has not cancelled its latest suspension request.
    pub(in crate::shard) is_wanted: bool,
}

/// The state of a local session whose home is remote, cached for registration with the next home.
#[derive(Debug, Default)]
pub(in crate::shard) struct CachedHomeState {
    /// The serialised session state that the home last sent.
    pub(in crate::shard) state: Bytes,
    /// Stored messages that were delivered to the session and that its client has not confirmed.
    pub(in crate::shard) unconfirmed: UnconfirmedRows,
    /// Recently confirmed messages, kept because the home may crash or move before it has persisted the confirmations.
    pub(in crate::shard) confirmed: VecDeque<RowId>,
}

/// A session that waits for its resource.
pub(in crate::shard) struct BindingSession {
    pub(in crate::shard) port: Arc<dyn SessionPort>,
    pub(in crate::shard) answer: BindReply,
    /// Deliveries that precede the bind result: messages to other clients that became durable during the bind.
    pub(in crate::shard) early: Vec<Delivery>,
    /// The serialised session state that the home last sent, if the home is remote.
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

    /// Whether the session is on this node.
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
