//! What the actor that runs an account keeps for each of its sessions: a handle, pending deliveries and cached state.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use rookery_accounts::ClientUnackedMessageIds;
use rookery_delivery::{
    BindRefused, BoundResource, FlowControlPermit, SessionDelivery, SessionDeliverySink,
};
use rookery_stanza::{Jid, StoredMessageId};
use tokio::sync::{Semaphore, oneshot};

use crate::metrics::SessionStateLabel;
use crate::shard::remote::RemoteSession;

/// A shard's handle and delivery state for a bound session.
pub(in crate::shard) struct SessionDeliveryState {
    pub(in crate::shard) port: Arc<dyn SessionDeliverySink>,
    pub(in crate::shard) jid: Jid,
    /// The handle of the session, if the session is on another node.
    pub(in crate::shard) remote_port: Option<Arc<RemoteSession>>,
    /// Whether the metrics currently count the session as active, inactive or detached.
    pub(in crate::shard) state: SessionStateLabel,
    /// The deliveries that the session gets after the current actor message.
    pub(in crate::shard) outgoing: Vec<SessionDelivery>,
    /// Flow-control permits that are held until `outgoing` is sent: those of IQ requests and, if
    /// the session is remote or moving, those of all stanzas that are not in the message log.
    pub(in crate::shard) permits: Vec<FlowControlPermit>,
    /// Whether the session is moving to another node, and so gets no deliveries until it resumes.
    pub(in crate::shard) is_suspended: bool,
    /// A local session's requests to pause deliveries, so that it can move to another node.
    pub(in crate::shard) suspension: DeliveryPauseRequests,
    /// The session's cached state, if the session is on this node and its account is on another.
    pub(in crate::shard) cached_state: Option<Box<CachedSessionRegistration>>,
    /// Lets only one of the session's queries stream its results at a time. Created on first use.
    pub(in crate::shard) results: Option<Arc<Semaphore>>,
}

/// A session's requests to pause deliveries while it moves to another node. There can be several,
/// because it may cancel a move and begin another before its account has answered.
#[derive(Debug, Default)]
pub(in crate::shard) struct DeliveryPauseRequests {
    pub(in crate::shard) unanswered: usize,
    /// Whether the session still wants deliveries paused, that is, has not cancelled its latest move.
    pub(in crate::shard) is_requested: bool,
}

/// The state of a local session whose account is on another node. It is cached so that the session
/// can register with the next node that takes over the account.
#[derive(Debug, Default)]
pub(in crate::shard) struct CachedSessionRegistration {
    /// The serialised session state, as last sent by the node that owns the account.
    pub(in crate::shard) state: Bytes,
    /// Stored messages that were delivered to the session and that its client has not confirmed.
    pub(in crate::shard) unconfirmed: ClientUnackedMessageIds,
    /// Recently confirmed messages. They are kept because the account's node may crash, or the
    /// account may move, before the confirmations are persisted.
    pub(in crate::shard) confirmed: VecDeque<StoredMessageId>,
}

/// A session that waits for its resource.
pub(in crate::shard) struct BindingSession {
    pub(in crate::shard) port: Arc<dyn SessionDeliverySink>,
    pub(in crate::shard) answer: BindReply,
    /// Stanzas for the session that arrived before its bind result. This happens when the store
    /// write of a message to the account's other clients finishes while this session is binding.
    pub(in crate::shard) early: Vec<SessionDelivery>,
    /// The serialised session state, as last sent by the account if that is on another node.
    pub(in crate::shard) state: Bytes,
}

/// The recipient of a bind result.
pub(in crate::shard) enum BindReply {
    /// A session of this node.
    Local(oneshot::Sender<Result<BoundResource, BindRefused>>),
    /// A session that lives on another node.
    Remote(Arc<RemoteSession>),
}

// === impl BindingSession ===

impl BindingSession {
    /// Creates the entry for a session that is on another node and waits for its resource. Both its
    /// stanzas and the bind result are sent to that node, through `remote_port`.
    pub(in crate::shard) fn remote(remote_port: Arc<RemoteSession>) -> Self {
        Self {
            port: remote_port.clone(),
            answer: BindReply::Remote(remote_port),
            early: Vec::new(),
            state: Bytes::new(),
        }
    }
}

// === impl SessionDeliveryState ===

impl SessionDeliveryState {
    /// Creates the entry for a session on this node.
    pub(in crate::shard) fn local(
        port: Arc<dyn SessionDeliverySink>,
        jid: Jid,
        state: SessionStateLabel,
    ) -> Self {
        Self {
            port,
            jid,
            remote_port: None,
            state,
            outgoing: Vec::new(),
            permits: Vec::new(),
            is_suspended: false,
            suspension: DeliveryPauseRequests::default(),
            cached_state: None,
            results: None,
        }
    }

    /// Creates the entry for a session on another node.
    pub(in crate::shard) fn remote(remote_port: Arc<RemoteSession>, jid: Jid) -> Self {
        Self {
            remote_port: Some(remote_port.clone()),
            ..Self::local(remote_port, jid, SessionStateLabel::Active)
        }
    }

    /// Handles the account's confirmation that deliveries to this session are paused, so that it
    /// can move to another node.
    ///
    /// The session is told only when its latest pause request is confirmed. Earlier requests belong
    /// to cancelled moves, after which deliveries resume.
    pub(in crate::shard) fn suspended(&mut self, state: Bytes) {
        let suspension = &mut self.suspension;
        suspension.unanswered = suspension.unanswered.saturating_sub(1);
        if suspension.is_requested && suspension.unanswered == 0 {
            self.is_suspended = true;
            self.port.suspended(state);
        }
    }

    /// Whether the session is on this node.
    pub(in crate::shard) fn is_local(&self) -> bool {
        self.remote_port.is_none()
    }
}

impl fmt::Debug for SessionDeliveryState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionDeliveryState")
            .field("jid", &self.jid)
            .finish_non_exhaustive()
    }
}
