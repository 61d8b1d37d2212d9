//! The port of one session.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use rookery_accounts::Unconfirmed;
use rookery_delivery::{BindRefused, BoundResource, Delivery, Permit, SessionPort};
use rookery_stanza::{Jid, RowId};
use tokio::sync::{Semaphore, oneshot};

use crate::metrics::SessionState;
use crate::shard::remote::FarSession;

/// A bound session.
pub(in crate::shard) struct Port {
    pub(in crate::shard) port: Arc<dyn SessionPort>,
    pub(in crate::shard) jid: Jid,
    /// Where it lives, if that is another node.
    pub(in crate::shard) far: Option<Arc<FarSession>>,
    /// As it is counted.
    pub(in crate::shard) state: SessionState,
    /// What it is handed at the end of the message.
    pub(in crate::shard) outgoing: Vec<Delivery>,
    /// Permits of the requests in `outgoing`, and of its other unstored stanzas if it is on another node or moves.
    pub(in crate::shard) permits: Vec<Permit>,
    /// It goes to another node, and is handed nothing until it goes on.
    pub(in crate::shard) is_suspended: bool,
    /// What it has asked its home for, if it lives here.
    pub(in crate::shard) suspension: Suspension,
    /// What is known of it here, if it lives here and its home is elsewhere.
    pub(in crate::shard) known: Option<Box<Known>>,
    /// Whose turn it is to send it results, when it ever asked for some.
    pub(in crate::shard) results: Option<Arc<Semaphore>>,
}

/// A session's requests to be suspended. It may give up a move and begin another before the home has answered the first.
#[derive(Debug, Default)]
pub(in crate::shard) struct Suspension {
    pub(in crate::shard) unanswered: usize,
    /// It has not said since that it stays.
    pub(in crate::shard) is_wanted: bool,
}

/// What is known of a session here whose home is elsewhere: its node says so to the next home.
#[derive(Debug, Default)]
pub(in crate::shard) struct Known {
    /// What its home has said of it.
    pub(in crate::shard) state: Bytes,
    /// Rows that it was handed, and that its client has not confirmed.
    pub(in crate::shard) unconfirmed: Unconfirmed,
    /// The last ones that it has confirmed: its home may fall or leave before the log has noted that.
    pub(in crate::shard) confirmed: VecDeque<RowId>,
}

/// A session that waits for its resource.
pub(in crate::shard) struct Binding {
    pub(in crate::shard) port: Arc<dyn SessionPort>,
    pub(in crate::shard) answer: Answer,
    /// What its account has handed it before it hears that it has its resource: what other clients were sent, and
    /// became durable while it bound.
    pub(in crate::shard) early: Vec<Delivery>,
    /// What its home has said of it, if that is elsewhere.
    pub(in crate::shard) state: Bytes,
}

/// Who waits for the answer to a request to bind.
pub(in crate::shard) enum Answer {
    /// A session of this node.
    Here(oneshot::Sender<Result<BoundResource, BindRefused>>),
    /// A session that lives on another node.
    There(Arc<FarSession>),
}

// === impl Binding ===

impl Binding {
    /// Of a session that lives on another node.
    pub(in crate::shard) fn there(far: Arc<FarSession>) -> Self {
        Self {
            port: far.clone(),
            answer: Answer::There(far),
            early: Vec::new(),
            state: Bytes::new(),
        }
    }
}

// === impl Port ===

impl Port {
    /// Of a session that lives here.
    pub(in crate::shard) fn here(
        port: Arc<dyn SessionPort>,
        jid: Jid,
        state: SessionState,
    ) -> Self {
        Self {
            port,
            jid,
            far: None,
            state,
            outgoing: Vec::new(),
            permits: Vec::new(),
            is_suspended: false,
            suspension: Suspension::default(),
            known: None,
            results: None,
        }
    }

    /// Of a session that lives on another node.
    pub(in crate::shard) fn there(far: Arc<FarSession>, jid: Jid) -> Self {
        Self {
            far: Some(far.clone()),
            ..Self::here(far, jid, SessionState::Active)
        }
    }

    /// The home of a session that lives here has suspended it. Only the answer to the latest request lets it leave: after an earlier
    /// one the home hands over more.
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
        self.far.is_none()
    }
}

impl fmt::Debug for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Port")
            .field("jid", &self.jid)
            .finish_non_exhaustive()
    }
}
