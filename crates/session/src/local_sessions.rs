//! Gives the cluster access to this node's sessions, to move them out and in.

use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Addr, AsyncContext, Context};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_delivery::{
    Budget, LocalSessions, MoveError, MoveReason, NodeId, ReceivedSession, SessionKey, SessionPort,
};
use rookery_stanza::BareJid;
use rookery_storage::record::Record;
use tokio::sync::oneshot;

use crate::actor::{Attachment, MAILBOX_CAPACITY, SessionActor};
use crate::client_state::Gate;
use crate::context::SessionContext;
use crate::detached::Detached;
use crate::link::ConnectionId;
use crate::port::Port;
use crate::saved::SavedSession;
use crate::state::Session;
use crate::stream_management::{DetachedEnd, Requester, SmId};
use crate::transfer::Leave;

/// Time for a client to resume a session that has just moved to this node. Only after that is the home notified that
/// the session is detached.
const RESUME_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// All sessions of a node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct NodeSessions(Arc<SessionContext>);

// === impl NodeSessions ===

impl NodeSessions {
    /// Creates a handle to the sessions that share this context.
    pub fn new(shared: Arc<SessionContext>) -> Self {
        Self(shared)
    }
}

impl LocalSessions for NodeSessions {
    fn streams(&self, age: Duration) -> Vec<(BareJid, Box<str>)> {
        self.0.resumable.all(age)
    }

    fn give(
        &self,
        account: &BareJid,
        stream: &str,
        to: NodeId,
        why: MoveReason,
    ) -> BoxFuture<'static, Result<(), MoveError>> {
        let asker = Requester {
            account: Some(account),
            bound: false,
        };
        let found = self.0.resumable.find(asker, &SmId::new(stream));
        let (answer, answered) = oneshot::channel();
        let sent = match found {
            // A fresh clone of an address always has a place in the mailbox (actix grants each sender one).
            Ok(Some(session)) => session
                .try_send(Leave { to, why, answer })
                .map_err(|_| MoveError::Unknown),
            Ok(None) => Err(MoveError::Unknown),
            Err(failed) => Err(failed.handled.map_or(MoveError::Unknown, MoveError::Over)),
        };
        async move {
            sent?;
            answered.await.unwrap_or(Err(MoveError::Unknown))
        }
        .boxed()
    }

    fn take(&self, session: &SessionKey, written: &[u8]) -> Option<ReceivedSession> {
        match SavedSession::from_record(written) {
            Ok(saved) if saved.key == *session => Some(ReceivedSession {
                state: saved.state.clone(),
                unconfirmed: saved.rows(),
                port: SessionActor::revive(saved, &self.0),
            }),
            Ok(_) => {
                tracing::error!(
                    jid = %session.jid,
                    "incoming session dropped: its saved state belongs to a different session"
                );
                None
            }
            Err(error) => {
                tracing::error!(jid = %session.jid, %error, "incoming session dropped: cannot decode its saved state");
                None
            }
        }
    }
}

// === impl SessionActor ===

impl SessionActor {
    /// Restores a session from another node on this worker thread, as a detached session.
    fn revive(mut saved: SavedSession, shared: &Arc<SessionContext>) -> Arc<dyn SessionPort> {
        let queued = shared.metrics.shared.queued.clone();
        let budget = Arc::new(Budget::new(shared.config.get().max_outgoing_bytes, queued));
        let for_port = Arc::clone(&budget);
        let session: Addr<Self> = Self::create(|ctx| {
            ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
            let mut session = Session::new(saved.key.id);
            session.bind(saved.key.jid.clone());
            let mut actor = Self {
                session,
                shared: Arc::clone(shared),
                budget,
                link: ConnectionId::default(),
                attachment: Attachment::Detached,
                is_connection_closed: true,
                managed: None,
                gate: Gate::default(),
                late: Vec::new(),
                retried_confirmations: 0,
                unsettled: None,
                positions: std::mem::take(&mut saved.positions),
                requests: std::mem::take(&mut saved.requests),
                repeats: saved.repeats.take(),
            };
            actor.restore_state(saved, ctx);
            actor
        });
        Arc::new(Port::new(session, for_port, Arc::clone(&shared.metrics)))
    }

    fn restore_state(&mut self, saved: SavedSession, ctx: &mut Context<Self>) {
        let shared = Arc::clone(&self.shared);
        let SavedSession {
            key,
            management,
            inactive,
            is_away,
            is_over,
            state: _,
            positions: _,
            requests: _,
            repeats: _,
        } = saved;
        let core = management.with_limits(shared.config.get().limits());
        if let Some(waiting) = inactive {
            self.gate = Gate::shut(waiting, &shared.config.get().client_state);
        }
        let (count, bytes) = core.waiting();
        let bytes = bytes + self.gate.bytes();
        self.budget.take(bytes);
        self.budget.set_away(true);
        shared.stream_management.waiting_changed(0, count);
        let (Some(id), Some(expires)) = (core.id().cloned(), core.expires()) else {
            return; // Unreachable: decoding rejects a session that cannot be resumed.
        };
        self.manage(core, key.jid.bare(), ctx);
        let place = shared.resumable.detach(key.jid.bare(), id.clone(), bytes);
        let (Ok((place, displaced)), Some(managed)) = (place, &mut self.managed) else {
            shared.stream_management.no_place.increment();
            return self.detached_ends(DetachedEnd::Full, ctx);
        };
        let left = expires.saturating_sub(shared.clock.unix_millis());
        let expiry = ctx.run_later(Duration::from_millis(left), Self::expired);
        managed.detached = Some(Detached::new(place, expiry, is_away));
        Self::displace(displaced);
        tracing::debug!(session = key.id.0, jid = %key.jid, "session arrived from another node");
        if is_over {
            return self.detached_ends(DetachedEnd::Closed, ctx);
        }
        if !is_away {
            ctx.run_later(RESUME_GRACE_PERIOD, Self::report_detached);
        }
        shared.resumable.arrived(&id, &ctx.address());
    }
}
