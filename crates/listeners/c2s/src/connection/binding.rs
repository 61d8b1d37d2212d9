//! Resource binding, and the session that it attaches to the connection (RFC 6120 §7).

use std::sync::Arc;

use actix::{Addr, AsyncContext};
use rookery_delivery::{
    BindParams, BindRefused, ConnectionDetails, SenderCredit, SenderKind, SessionCloseReason,
    SessionDelivery, SessionId, SessionQueueByteLimit, StanzaAndByteCount,
};
use rookery_session::{
    ConnectionClosed, ConnectionId, ResumedSessionGuard, SessionActor, SessionBindRequest,
    SessionBindSuccess,
};
use rookery_stanza::{BareJid, Condition, IqType, Jid, StanzaError, StanzaType};
use rookery_stream::{BindOptions, StreamInput};
use rookery_telemetry::{MetricLabel as _, span};

use super::{C2sConnection, ConnectionActorContext};
use crate::context::ClientConnectionContext;
use crate::outgoing::ClientOutputItem;
use crate::security::SessionGaugeGuard;

/// The session that is attached to a connection.
#[derive(Debug)]
pub(super) struct AttachedSession {
    pub(super) session: Addr<SessionActor>,
    /// The id by which the session tells this connection from its earlier and later ones. Each
    /// stream resumption attaches a new connection to the same session.
    pub(super) connection_id: ConnectionId,
    pub(super) budget: Arc<SessionQueueByteLimit>,
    pub(super) credit: Arc<SenderCredit>,
    /// Whether the client has been sent its bound resource.
    pub(super) bound: bool,
    /// Counts the bound session in the gauge of sessions by TLS version, SASL mechanism and channel binding.
    pub(super) security_gauge: Option<SessionGaugeGuard>,
    /// Whether the session has been sent `ConnectionClosed` for this connection.
    pub(super) is_close_reported: bool,
    /// Output from the session that cannot be sent, because the resource is not bound yet or the
    /// stream has ended.
    pub(super) held: Vec<ClientOutputItem>,
}

// === impl AttachedSession ===

impl AttachedSession {
    /// Creates the connection's state for a newly attached session, with no stanzas in flight.
    fn new(
        session: Addr<SessionActor>,
        link: ConnectionId,
        budget: Arc<SessionQueueByteLimit>,
        account: &BareJid,
        context: &ClientConnectionContext,
    ) -> Self {
        let limits = context.sessions.config.get();
        let limit = StanzaAndByteCount {
            stanzas: limits.max_in_flight_stanzas,
            bytes: limits.max_in_flight_bytes,
        };
        let (admission, sender) = (
            &context.session_metrics.shared.admission,
            (account.domain(), account.as_str()),
        );
        budget.set_reading_paused(false);
        Self {
            session,
            connection_id: link,
            budget,
            credit: admission.credit(SenderKind::Client, sender, limit),
            bound: false,
            security_gauge: None,
            is_close_reported: false,
            held: Vec::new(),
        }
    }

    /// Attaches a session that the client has resumed on this connection (XEP-0198 §5).
    pub(super) fn resumed(
        claim: ResumedSessionGuard,
        budget: Arc<SessionQueueByteLimit>,
        account: &BareJid,
        context: &ClientConnectionContext,
    ) -> Option<Self> {
        let (session, link) = claim.take()?;
        Some(Self::new(session, link, budget, account, context))
    }

    /// Notifies the session that the connection has closed, and hands back the stanzas that were not sent to the
    /// client.
    ///
    /// `finished` means that the XMPP stream has ended too, so the session cannot be resumed.
    pub(super) fn return_undelivered(
        &mut self,
        mut undelivered: Vec<SessionDelivery>,
        finished: bool,
    ) {
        self.is_close_reported = true;
        self.credit.end_turn();
        undelivered.extend(self.held.drain(..).filter_map(ClientOutputItem::delivery));
        // `try_send` below fails only if the session has panicked. It succeeds even if the
        // session's mailbox is full, because actix gives each clone of an address one extra slot.
        let closed = ConnectionClosed {
            connection_id: self.connection_id,
            undelivered,
            finished,
            credit: Some(Arc::clone(&self.credit)),
        };
        if self.session.clone().try_send(closed).is_err() {
            tracing::error!(
                "a client's session stopped unexpectedly; the stanzas that its closed connection had not yet sent are dropped"
            );
        }
    }
}

// === impl C2sConnection ===

impl C2sConnection {
    /// Starts a session, which asks the account's actor to bind its resource. Reading pauses until that actor replies.
    pub(super) fn bind(&mut self, wish: BindOptions, ctx: &mut ConnectionActorContext) {
        let Some(account) = self.negotiation.account().cloned() else {
            return;
        };
        let Some(session) = random_session_id() else {
            return self.refuse_bind(Condition::InternalServerError.into(), ctx);
        };
        let budget = Arc::new(SessionQueueByteLimit::new(
            self.context.sessions.config.get().max_outgoing_bytes,
            self.context.session_metrics.shared.queued.clone(),
        ));
        let (now, age) = (
            self.context.clock.unix_millis(),
            self.info.accepted.elapsed(),
        );
        let age = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        let reports_login = self.context.sessions.registry.hooks().wants_events();
        let wanted = SessionBindRequest {
            account: account.clone(),
            resource: wish.resource,
            options: BindParams {
                connected_at: Some(now.saturating_sub(age)),
                credential_version: Some(
                    self.info
                        .login
                        .as_ref()
                        .map_or(0, |it| it.credential_version),
                ),
                client: wish.client,
                carbons: wish.bind2.as_ref().is_some_and(|bind2| bind2.carbons),
                archive: wish.bind2.is_some(),
            },
            enable: wish.bind2.and_then(|bind2| bind2.enable),
            connection: reports_login.then(|| Box::new(self.details())),
        };
        let (connection, sessions) = (
            ctx.address().recipient(),
            Arc::clone(&self.context.sessions),
        );
        let session = span::in_span(self.info.login_span(), || {
            SessionActor::launch(session, wanted, connection, Arc::clone(&budget), sessions)
        });
        let link = ConnectionId::default();
        self.attached = Some(AttachedSession::new(
            session,
            link,
            budget,
            &account,
            &self.context,
        ));
    }

    /// Handles the result of resource binding: reports the bound JID or the error to the client.
    pub(super) fn on_bind_result(
        &mut self,
        answer: Result<Box<SessionBindSuccess>, BindRefused>,
        ctx: &mut ConnectionActorContext,
    ) {
        let host = self.negotiation.host().unwrap_or_default();
        match answer {
            // The client authenticated before its host was suspended.
            Ok(_) if self.context.authenticator.is_suspended(host) => {
                self.shut_down(SessionCloseReason::Administrator, ctx);
            }
            Ok(bound) => {
                let SessionBindSuccess { jid, outcomes } = *bound;
                let stream = self.negotiation.stream_id();
                tracing::debug!(stream, %jid, peer = %self.info.peer, "session bound");
                let login = self.context.metrics.login_seconds.of(self.info.profile);
                login.observe(self.info.accepted.elapsed());
                self.handle_input(
                    StreamInput::Bound {
                        jid: jid.clone(),
                        outcomes,
                    },
                    ctx,
                );
                self.mark_session_bound(jid);
                if self.context.drain.is_draining() {
                    // The node is shutting down, and may have sent its close request to all sessions before this one
                    // existed. So close this session here.
                    self.shut_down(SessionCloseReason::SystemShutdown, ctx);
                }
            }
            Err(BindRefused(error)) => {
                self.attached = None;
                self.refuse_bind(error, ctx);
            }
        }
    }

    fn refuse_bind(&mut self, error: StanzaError, ctx: &mut ConnectionActorContext) {
        self.context
            .count_error_reply(StanzaType::Iq(IqType::Set), error.condition);
        self.handle_input(StreamInput::BindRefused(error), ctx);
    }

    fn details(&self) -> ConnectionDetails {
        ConnectionDetails {
            peer: self.info.peer,
            listener: self.info.listener.value(),
            software: self.info.login.as_ref().and_then(|it| it.software.clone()),
            since: self.context.clock.unix_millis(),
        }
    }

    /// Marks the session as bound and queues the output that was held back.
    pub(super) fn mark_session_bound(&mut self, jid: Jid) {
        let connection = self.details();
        let Some(attached) = &mut self.attached else {
            return;
        };
        attached.bound = true;
        let login = self.info.login.take();
        self.context
            .sessions
            .registry
            .set_connection(&jid, connection);
        if let Some(login) = login.and_then(|it| it.authenticated) {
            login.record_success();
        }
        attached.security_gauge = self
            .info
            .login_security
            .map(|how| self.context.metrics.sessions.count(how));
        self.outgoing.push(std::mem::take(&mut attached.held));
    }
}

/// Generates a unique, unpredictable session id.
fn random_session_id() -> Option<SessionId> {
    getrandom::u64().ok().map(SessionId)
}
