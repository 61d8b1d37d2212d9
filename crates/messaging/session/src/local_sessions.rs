//! Gives the cluster access to this node's sessions, to send them to other nodes and to restore those that arrive.

use std::sync::Arc;
use std::time::Duration;

use actix::{AsyncContext, Context};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_delivery::{
    LocalSessions, MovedOrRestoredSession, NodeId, SessionDeliverySink, SessionKey,
    SessionMoveError, SessionMoveReason, SessionQueueByteLimit,
};
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord;
use tokio::sync::oneshot;

use crate::actor::{MAILBOX_CAPACITY, SessionActor, SessionConnectionState};
use crate::catch_up::CatchUp;
use crate::client_state::InactiveClientFilter;
use crate::context::SessionContext;
use crate::detached::DetachedSessionState;
use crate::link::ConnectionId;
use crate::port::SessionDeliveryHandle;
use crate::saved::SavedSession;
use crate::state::Session;
use crate::stream_management::{DetachedSessionEndReason, ResumeRequester, ResumptionId};
use crate::transfer::MoveSessionRequest;

/// Time for a client to resume a session that has just moved to this node. Only after that does the client count as
/// disconnected, which can trigger push notifications.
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

    fn hand_over(
        &self,
        account: &BareJid,
        stream: &str,
        to: NodeId,
        why: SessionMoveReason,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>> {
        let asker = ResumeRequester {
            account: Some(account),
            bound: false,
        };
        let id = ResumptionId::new(stream);
        let found = self.0.resumable.find(asker, &id);
        if let SessionMoveReason::Offered(_) = why {
            self.0.resumable.renew(&id);
        }
        let (answer, answered) = oneshot::channel();
        let sent = match found {
            // `try_send` succeeds even if the session's mailbox is full: `session` is a new clone
            // of the address, to which actix gives one extra slot.
            Ok(Some(session)) => session
                .try_send(MoveSessionRequest { to, why, answer })
                .map_err(|_| SessionMoveError::Unknown),
            Ok(None) => Err(SessionMoveError::Unknown),
            Err(failed) => Err(failed
                .handled
                .map_or(SessionMoveError::Unknown, SessionMoveError::Expired)),
        };
        async move {
            sent?;
            answered.await.unwrap_or(Err(SessionMoveError::Unknown))
        }
        .boxed()
    }

    fn restore(&self, session: &SessionKey, written: &[u8]) -> Option<MovedOrRestoredSession> {
        match SavedSession::from_record(written) {
            Ok(saved) if saved.key == *session => Some(MovedOrRestoredSession {
                state: saved.state.clone(),
                unconfirmed: saved.unconfirmed_rows(),
                port: SessionActor::restore(saved, &self.0),
            }),
            Ok(_) => {
                tracing::error!(
                    jid = %session.jid,
                    "cannot restore a session on this node: its saved state belongs to a different session; the client must log in again"
                );
                None
            }
            Err(error) => {
                tracing::error!(jid = %session.jid, %error, "cannot restore a session on this node: its saved state cannot be decoded; the client must log in again");
                None
            }
        }
    }
}

// === impl SessionActor ===

impl SessionActor {
    /// Restores a session from another node on this worker thread, as a detached session.
    fn restore(
        mut saved: SavedSession,
        shared: &Arc<SessionContext>,
    ) -> Arc<dyn SessionDeliverySink> {
        let queued = shared.metrics.shared.queued.clone();
        let budget = Arc::new(SessionQueueByteLimit::new(
            shared.config.get().max_outgoing_bytes,
            queued,
        ));
        let mut ctx = Context::<Self>::new();
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
        let metrics = Arc::clone(&shared.metrics);
        let port = SessionDeliveryHandle::new(ctx.address(), Arc::clone(&budget), metrics);
        let port: Arc<dyn SessionDeliverySink> = Arc::new(port);
        let mut session = Session::new(saved.key.id);
        session.bind(saved.key.jid.clone());
        let mut actor = Self {
            session,
            shared: Arc::clone(shared),
            budget,
            connection_id: ConnectionId::default(),
            attachment: SessionConnectionState::Detached,
            is_connection_closed: true,
            managed: None,
            gate: InactiveClientFilter::default(),
            catch_up: None,
            undelivered: Vec::new(),
            returned_count: 0,
            retried_confirmations: 0,
            in_flight: None,
            occupant_positions: None,
            unchecked: None,
            app_requests: None,
            paced: None,
            is_logout_reported: false,
            positions: std::mem::take(&mut saved.positions),
            requests: std::mem::take(&mut saved.requests),
            recent_messages: saved.recent_messages.take(),
            registration: None,
        };
        actor.register(Arc::downgrade(&port));
        actor.restore_state(saved, &mut ctx);
        ctx.run(actor);
        port
    }

    fn restore_state(&mut self, saved: SavedSession, ctx: &mut Context<Self>) {
        let shared = Arc::clone(&self.shared);
        let SavedSession {
            key,
            management,
            inactive,
            deferred,
            is_away,
            ends_on_arrival: is_over,
            state: _,
            positions: _,
            requests: _,
            queries,
            recent_messages: _,
        } = saved;
        let core = management.with_limits(shared.config.get().limits());
        if let Some(waiting) = inactive {
            self.gate =
                InactiveClientFilter::restore_closed(waiting, &shared.config.get().client_state);
        }
        if !deferred.is_empty() {
            self.catch_up = Some(Box::new(CatchUp::new(deferred, &shared.metrics.behind)));
        }
        self.restore_queries(queries);
        let (count, bytes) = core.unacknowledged_size();
        let bytes = bytes + self.gate.bytes() + self.deferred_bytes();
        self.budget.try_reserve(bytes);
        self.budget.set_detached(true);
        shared.stream_management.unacknowledged_changed(0, count);
        let (Some(id), Some(expires)) = (core.id().cloned(), core.expires()) else {
            return; // Unreachable: decoding rejects a session that cannot be resumed.
        };
        self.install_stream_management(core, key.jid.bare(), ctx);
        let bytes = bytes + self.waiting_bytes();
        let place = shared.resumable.detach(key.jid.bare(), id.clone(), bytes);
        let (Ok((place, displaced)), Some(managed)) = (place, &mut self.managed) else {
            shared.stream_management.detach_refused.increment();
            return self.end_detached(DetachedSessionEndReason::Full, ctx);
        };
        let left = expires.saturating_sub(shared.clock.unix_millis());
        let expiry = ctx.run_later(Duration::from_millis(left), Self::on_resume_timeout);
        managed.detached = Some(DetachedSessionState::new(place, expiry, is_away));
        Self::evict(displaced);
        tracing::debug!(session = key.id.0, jid = %key.jid, "session arrived from another node");
        if is_over {
            return self.end_detached(DetachedSessionEndReason::Closed, ctx);
        }
        if !is_away {
            ctx.run_later(RESUME_GRACE_PERIOD, Self::report_detached);
        }
        shared.resumable.arrived(&id, &ctx.address());
    }
}
