//! TLS handshake and SASL steps of a connection: connects the stream to the authenticator.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use actix::fut::wrap_future;
use actix::{ActorFutureExt, AsyncContext};
use futures_util::FutureExt;
use rookery_auth::{LoginOrigin, LoginReply, LoginRequest, LoginStepResult, SaslLogin};
use rookery_delivery::ExceededLimit;
use rookery_extension::IqMethod;
use rookery_stanza::{
    BareJid, Condition, IqType, StanzaError, StanzaType, StreamCondition, StreamError,
};
use rookery_stream::{
    SaslReply, SaslRequest, StreamEndReason, StreamInput, StreamLimitKind, UnauthenticatedIq,
};
use rookery_tls::{TlsHandshakeResult, TlsSession};
use rookery_xml::Element;

use super::actor::ClientConnectionActor;
use super::{C2sConnection, ConnectionActorContext};
use crate::metrics::{ClientListenerKind, ConnectionCloseReason};
use crate::security::{HTTPS, LoginSecurityLabels};
use crate::tls_details::EstablishedTls;
use crate::transport::ClientTransportError;

impl C2sConnection {
    /// Checks whether the last read completed or failed the TLS handshake, and records the result.
    pub(super) fn handshake(
        &mut self,
        error: Option<&ClientTransportError>,
        ctx: &mut ConnectionActorContext,
    ) {
        if let Some(error) = error {
            let result = match error {
                ClientTransportError::Tls(error) => error.handshake_result(),
                ClientTransportError::Socket(_) => TlsHandshakeResult::Other,
            };
            return self.count_handshake(result);
        }
        if self.transport.is_handshaking() {
            return;
        }
        let Some(tls) = self.transport.tls() else {
            return;
        };
        let info = tls.info();
        let result = if info.resumed {
            TlsHandshakeResult::Resumed
        } else {
            TlsHandshakeResult::Ok
        };
        self.count_handshake(result);
        self.context
            .metrics
            .handshake_seconds
            .of(self.info.listener)
            .observe(self.info.accepted.elapsed());
        tracing::debug!(
            peer = %self.info.peer,
            version = info.version,
            cipher = info.cipher,
            "TLS established"
        );
        let established = EstablishedTls::from_session(tls, info);
        if let Some(pending_login) = &mut self.pending_login {
            pending_login.tls = Some(established.for_login);
        }
        self.watch_certificate(ctx);
        self.handle_input(StreamInput::TlsEstablished(established.for_stream), ctx);
    }

    /// Ends the stream when the client's certificate is no longer trusted (RFC 6120 §13.7.2.3).
    pub(super) fn watch_certificate(&self, ctx: &mut ConnectionActorContext) {
        let tls = self.transport.tls();
        let Some(refusal) = tls.and_then(|it| self.context.starttls.refusal_of(it)) else {
            return;
        };
        ctx.spawn(wrap_future(refusal).map(|error, act: &mut ClientConnectionActor, ctx| {
            let Some(connection) = &mut act.connection else {
                return;
            };
            tracing::info!(peer = %connection.info.peer, %error, "a client was disconnected: its certificate is no longer trusted");
            connection.mark_closing(ConnectionCloseReason::Policy);
            connection.handle_input(StreamInput::Shutdown(StreamCondition::Reset.into()), ctx);
        }));
    }

    pub(super) fn count_handshake(&self, result: TlsHandshakeResult) {
        let handshakes = &self.context.metrics.handshakes;
        handshakes.of(self.info.listener, result).increment();
        let monitor = &self.context.metrics.certificate;
        if result == TlsHandshakeResult::Ok {
            monitor.succeeded();
        } else if matches!(
            result,
            TlsHandshakeResult::Certificate | TlsHandshakeResult::ClientAlert
        ) {
            monitor.failed_for(
                rookery_delivery::client_network(self.info.peer.ip()),
                "they do not trust its CA, or want another name",
            );
            tracing::info!(
                peer = %self.info.peer,
                "a client aborted the TLS handshake; usually it does not trust the certificate's CA, or wants another name"
            );
        }
    }

    /// Logs a stream that ends before login, for a cause that most clients do not show.
    pub(super) fn log_refused_login(&self, ending: &StreamEndReason) {
        if matches!(
            ending,
            StreamEndReason::Exceeded(StreamLimitKind::SaslRetries, _)
        ) {
            tracing::info!(
                peer = %self.info.peer,
                host = self.negotiation.host(),
                "a client was disconnected after too many authentication attempts; `rookery session failed-logins` lists the causes"
            );
        }
        if let (
            StreamEndReason::Exceeded(
                StreamLimitKind::StanzaBytes | StreamLimitKind::BytesBeforeAuth,
                _,
            ),
            Some(host),
            None,
        ) = (ending, self.negotiation.host(), self.negotiation.account())
        {
            self.context
                .authenticator
                .note_too_large(host, self.info.peer.ip());
            tracing::info!(
                peer = %self.info.peer,
                host,
                "a client was disconnected for too large a login; a large token needs a higher stream.max_stanza_bytes_before_auth"
            );
        }
        if matches!(ending, StreamEndReason::Error(it) if it.condition == StreamCondition::HostUnknown)
        {
            tracing::info!(
                peer = %self.info.peer,
                "a client asked for a domain that is not served; the part of its address after @ must be the name of a [[host]]"
            );
        }
    }

    /// Begins the login with the mechanisms of this account. Reading pauses until the store has answered.
    pub(super) fn find_offer(&self, account: BareJid, ctx: &mut ConnectionActorContext) {
        let (authenticator, login) = (self.context.authenticator.clone(), self.begin_login());
        let found = async move { authenticator.offer_for(login, &account).await };
        let announce = |login: SaslLogin, act: &mut ClientConnectionActor, ctx: &mut _| {
            if let Some(connection) = &mut act.connection {
                let offer = connection.context.service.serialize(login.offer(), true);
                connection.login = Some(login);
                connection.handle_input(StreamInput::Offer(Arc::new(offer)), ctx);
            }
        };
        ctx.spawn(wrap_future(Box::pin(found)).map(announce));
    }

    /// Passes a SASL request to the authenticator. Reading pauses until it replies.
    pub(super) fn sasl(&mut self, request: SaslRequest, ctx: &mut ConnectionActorContext) {
        let begins = matches!(request, SaslRequest::Start { .. });
        if begins && self.context.admission.is_short_of_memory() {
            self.context
                .session_metrics
                .shared
                .count_exceeded(ExceededLimit::Memory);
            self.mark_closing(ConnectionCloseReason::Policy);
            let error = StreamError::new(StreamCondition::ResourceConstraint)
                .with_text("the server is short of memory; try again later");
            return self.handle_input(StreamInput::Shutdown(error), ctx);
        }
        let login = self.login.take().unwrap_or_else(|| self.begin_login());
        if begins && self.info.login_span().is_none() {
            let tracer = &self.context.session_metrics.shared.tracer;
            self.info.login.get_or_insert_default().span = tracer.begin("xmpp.login");
        }
        let request = match request {
            SaslRequest::Start {
                mechanism,
                initial,
                sasl2_options: wishes,
            } => LoginRequest::Start {
                mechanism,
                initial,
                wishes,
            },
            SaslRequest::Response(response) => LoginRequest::Response(response),
            SaslRequest::Abort => LoginRequest::Abort,
            SaslRequest::Next(task) => LoginRequest::Next(task),
            SaslRequest::TaskData(payload) => LoginRequest::TaskData(payload),
        };
        let reply_wanted = !matches!(request, LoginRequest::Abort);
        match self.context.authenticator.step(login, request) {
            LoginStepResult::Done(login, reply) if reply_wanted => {
                self.on_login_reply(login, reply, ctx);
            }
            LoginStepResult::Done(login, _) => self.login = Some(login),
            LoginStepResult::Pending(step) => {
                let span = self.info.login_span();
                let span = span.map(|span| span.child("auth.step"));
                let replied = |(login, reply): (SaslLogin, LoginReply),
                               act: &mut ClientConnectionActor,
                               ctx: &mut ConnectionActorContext| {
                    drop(span);
                    let Some(connection) = &mut act.connection else {
                        return;
                    };
                    connection.on_login_reply(login, reply, ctx);
                };
                ctx.spawn(wrap_future(step).map(replied));
            }
        }
    }

    /// Handles an IQ request from an unauthenticated client. Reading pauses until it is answered.
    pub(super) fn before_login(
        &mut self,
        request: UnauthenticatedIq,
        ctx: &mut ConnectionActorContext,
    ) {
        let UnauthenticatedIq { is_set, payload } = request;
        let method = if is_set { IqMethod::Set } else { IqMethod::Get };
        let (service, secure) = (&self.context.service, self.negotiation.tls().is_some());
        let hosts = service.hosts.get();
        let host = hosts.get(self.negotiation.host().unwrap_or_default());
        let handled = host.and_then(|host| {
            let features = &service.features;
            let handler = features.pre_login_handler(payload.namespace(), host, secure)?;
            Some(handler.handle(method, payload.clone(), host, self.info.peer))
        });
        let Some(answer) = handled else {
            let error = Condition::ServiceUnavailable.into();
            return self.on_pre_auth_reply(method, Err(error), ctx);
        };
        let contained = AssertUnwindSafe(answer).catch_unwind();
        let answered = move |answer: std::thread::Result<_>,
                             act: &mut ClientConnectionActor,
                             ctx: &mut ConnectionActorContext| {
            let failed = |_| Err(Condition::InternalServerError.into());
            if let Some(connection) = &mut act.connection {
                connection.on_pre_auth_reply(method, answer.unwrap_or_else(failed), ctx);
            }
        };
        ctx.spawn(wrap_future(contained).map(answered));
    }

    fn on_pre_auth_reply(
        &mut self,
        method: IqMethod,
        answer: Result<Option<Element>, StanzaError>,
        ctx: &mut ConnectionActorContext,
    ) {
        if let Err(error) = &answer {
            let kind = match method {
                IqMethod::Get => IqType::Get,
                IqMethod::Set => IqType::Set,
            };
            self.context
                .count_error_reply(StanzaType::Iq(kind), error.condition);
        }
        self.handle_input(StreamInput::PreAuthReply(answer), ctx);
    }

    fn begin_login(&self) -> SaslLogin {
        let host = self.negotiation.host().unwrap_or_default();
        let tls = self.pending_login.as_ref().and_then(|one| one.tls.clone());
        let origin = LoginOrigin {
            address: self.info.peer.ip(),
            transport: match self.info.listener {
                ClientListenerKind::C2s => rookery_auth::LoginTransport::Tcp,
                ClientListenerKind::C2sTls => rookery_auth::LoginTransport::Tls,
                ClientListenerKind::Websocket => rookery_auth::LoginTransport::Websocket,
                ClientListenerKind::Bosh => rookery_auth::LoginTransport::Bosh,
            },
        };
        self.context.authenticator.begin(host, tls, origin)
    }

    fn count_host_login(&self, reply: &LoginReply) {
        let is_success = matches!(reply, LoginReply::Success(_));
        if let Some(host) = self.negotiation.host()
            && (is_success || matches!(reply, LoginReply::Failure { .. }))
        {
            self.context
                .traffic()
                .record_login(host, self.info.peer.ip(), is_success);
        }
    }

    fn on_login_reply(
        &mut self,
        login: SaslLogin,
        reply: LoginReply,
        ctx: &mut ConnectionActorContext,
    ) {
        self.count_host_login(&reply);
        let reply = match reply {
            LoginReply::Challenge(challenge) => {
                self.login = Some(login);
                SaslReply::Challenge(challenge)
            }
            LoginReply::Continue { data, task } => {
                self.login = Some(login);
                SaslReply::Continue { data, task }
            }
            LoginReply::TaskData(payload) => {
                self.login = Some(login);
                SaslReply::TaskData(payload)
            }
            LoginReply::Success(success) => {
                self.info.profile = login.profile();
                let authenticator = &self.context.authenticator;
                let authenticated = authenticator.authenticated(&login, success.mechanism);
                let telemetry = self.info.login.get_or_insert_default();
                telemetry.authenticated = Some(authenticated);
                telemetry.software = login.software().map(Box::from);
                telemetry.credential_version = login.credential_version(success.grants.client);
                self.info.permit.authenticated();
                if let Some(span) = self.info.login_span() {
                    span.set_account(success.account.as_str());
                }
                let version = self.transport.tls().map(TlsSession::version);
                let version = version.or(self.negotiation.tls().map(|_| HTTPS));
                self.info.login_security = Some(LoginSecurityLabels::new(version, &success));
                SaslReply::Success {
                    data: success.data,
                    jid: success.account,
                    grants: success.grants,
                }
            }
            LoginReply::Failure {
                condition,
                text,
                close,
                is_incompatible,
            } => {
                self.login = Some(login);
                if close {
                    self.mark_closing(ConnectionCloseReason::StreamError);
                }
                SaslReply::Failure {
                    condition,
                    text,
                    fatal: close,
                    is_incompatible,
                }
            }
        };
        self.handle_input(StreamInput::Sasl(reply), ctx);
    }
}
