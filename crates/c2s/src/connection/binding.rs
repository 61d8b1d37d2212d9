//! Resource binding, and the session that it attaches to the connection (RFC 6120 §7).

use std::sync::Arc;

use actix::{Addr, AsyncContext};
use rookery_delivery::{BindParams, BindRefused, Budget, Close, Credit, Delivery, Load, SessionId};
use rookery_session::{
    BindParameters, Bound, ConnectionClosed, ConnectionId, SessionActor, SessionClaim,
};
use rookery_stanza::{Condition, IqType, Kind, StanzaError};
use rookery_stream::{BindOptions, Input};
use rookery_telemetry::span;

use super::{Connection, Ctx};
use crate::context::ConnectionContext;
use crate::outgoing::OutputItem;
use crate::security::SessionGauge;

/// The session that is attached to a connection.
#[derive(Debug)]
pub(super) struct AttachedSession {
    pub(super) session: Addr<SessionActor>,
    /// Identifies this connection among the session's successive connections.
    pub(super) link: ConnectionId,
    pub(super) budget: Arc<Budget>,
    pub(super) credit: Arc<Credit>,
    /// Whether the client has been sent its bound resource.
    pub(super) bound: bool,
    /// Counts the session in the security metrics once it is bound.
    pub(super) counted: Option<SessionGauge>,
    /// Whether the session was notified that this connection sends nothing more to the client.
    pub(super) over: bool,
    /// Output held back before the resource is bound or after the stream has ended.
    pub(super) held: Vec<OutputItem>,
}

// === impl AttachedSession ===

impl AttachedSession {
    /// Attaches `session` to this connection, with a new allowance of in-flight stanzas.
    fn new(
        session: Addr<SessionActor>,
        link: ConnectionId,
        budget: Arc<Budget>,
        context: &ConnectionContext,
    ) -> Self {
        let limits = context.sessions.config.get();
        Self {
            session,
            link,
            budget,
            credit: Credit::new(Load {
                stanzas: limits.max_in_flight_stanzas,
                bytes: limits.max_in_flight_bytes,
            }),
            bound: false,
            counted: None,
            over: false,
            held: Vec::new(),
        }
    }

    /// Attaches a session that the client has resumed on this connection (XEP-0198 §5).
    pub(super) fn resumed(
        claim: SessionClaim,
        budget: Arc<Budget>,
        context: &ConnectionContext,
    ) -> Option<Self> {
        let (session, link) = claim.take()?;
        Some(Self::new(session, link, budget, context))
    }

    /// Notifies the session that the connection has closed, and returns the undelivered stanzas to it. `finished`
    /// means that the stream has ended too, not only the connection.
    pub(super) fn give_back(&mut self, mut undelivered: Vec<Delivery>, finished: bool) {
        self.over = true;
        undelivered.extend(self.held.drain(..).filter_map(OutputItem::delivery));
        // actix reserves a mailbox slot for each sender, so a fresh clone of the address can always send. This fails
        // only if the session has panicked.
        let closed = ConnectionClosed {
            link: self.link,
            undelivered,
            finished,
            credit: Some(Arc::clone(&self.credit)),
        };
        if self.session.clone().try_send(closed).is_err() {
            tracing::error!("cannot return undelivered stanzas: the session actor has stopped");
        }
    }
}

// === impl Connection ===

impl Connection {
    /// Starts a session, which asks the account's home to bind it. Reading pauses until the home replies.
    pub(super) fn bind(&mut self, wish: BindOptions, ctx: &mut Ctx) {
        let Some(account) = self.negotiation.account().cloned() else {
            return;
        };
        let Some(session) = random() else {
            return self.refuse_bind(Condition::InternalServerError.into(), ctx);
        };
        let budget = Arc::new(Budget::new(
            self.context.sessions.config.get().max_outgoing_bytes,
            self.context.session_metrics.shared.queued.clone(),
        ));
        let (now, age) = (
            self.context.clock.unix_millis(),
            self.info.accepted.elapsed(),
        );
        let age = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        let wanted = BindParameters {
            account,
            resource: wish.resource,
            terms: BindParams {
                connected: Some(now.saturating_sub(age)),
                client: wish.client,
                carbons: wish.bind2.as_ref().is_some_and(|bind2| bind2.carbons),
                archive: wish.bind2.is_some(),
            },
            enable: wish.bind2.and_then(|bind2| bind2.enable),
        };
        let (connection, sessions) = (
            ctx.address().recipient(),
            Arc::clone(&self.context.sessions),
        );
        let session = span::under(self.info.login_span.as_ref(), || {
            SessionActor::launch(session, wanted, connection, Arc::clone(&budget), sessions)
        });
        let link = ConnectionId::default();
        self.attached = Some(AttachedSession::new(session, link, budget, &self.context));
    }

    /// Handles the home's reply to the bind request.
    pub(super) fn bound(&mut self, answer: Result<Box<Bound>, BindRefused>, ctx: &mut Ctx) {
        match answer {
            Ok(bound) => {
                let Bound { jid, outcomes } = *bound;
                let stream = self.negotiation.stream_id();
                tracing::debug!(stream, %jid, peer = %self.info.peer, "session bound");
                let login = self.context.metrics.login_seconds.of(self.info.profile);
                login.observe(self.info.accepted.elapsed());
                self.handle_input(Input::Bound { jid, outcomes }, ctx);
                self.release();
                if self.context.drain.is_draining() {
                    // The home may have announced the node's shutdown before this session was bound, so end it here.
                    self.shut_down(Close::SystemShutdown, ctx);
                }
            }
            Err(BindRefused(error)) => {
                self.attached = None;
                self.refuse_bind(error, ctx);
            }
        }
    }

    fn refuse_bind(&mut self, error: StanzaError, ctx: &mut Ctx) {
        self.context
            .answered(Kind::Iq(IqType::Set), error.condition);
        self.handle_input(Input::BindRefused(error), ctx);
    }

    /// Marks the session as bound and queues the output that was held back.
    pub(super) fn release(&mut self) {
        let Some(attached) = &mut self.attached else {
            return;
        };
        attached.bound = true;
        self.info.login_span = None;
        if let Some(login) = self.info.authenticated.take() {
            login.has_session();
        }
        attached.counted = self
            .info
            .secured
            .map(|how| self.context.metrics.sessions.count(how));
        self.outgoing.push(std::mem::take(&mut attached.held));
    }
}

/// Generates a unique, unpredictable session id.
fn random() -> Option<SessionId> {
    getrandom::u64().ok().map(SessionId)
}
