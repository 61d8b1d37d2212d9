//! Executes the actions that the stream negotiation requests, such as writing bytes or starting TLS.

use actix::ActorContext;
use rookery_delivery::Load;
use rookery_session::{ClientInput, FromClient, PositionedInput};
use rookery_stanza::{Stanza, StanzaFault, StreamCondition, StreamError};
use rookery_stream::{Effect, Ending, Input};
use rookery_telemetry::Span;
use rookery_tls::HandshakeResult;

use super::{Connection, Ctx, Phase};
use crate::metrics::CloseReason;

/// Stanzas and other elements for the session, in stream order.
#[derive(Default)]
struct SessionBatch {
    stanzas: Vec<Stanza>,
    asides: Vec<PositionedInput>,
}

impl SessionBatch {
    /// Adds a stanza. `expected` estimates the size of the batch.
    fn stanza(&mut self, stanza: Stanza, expected: usize) {
        if self.stanzas.is_empty() {
            self.stanzas.reserve_exact(expected);
        }
        self.stanzas.push(stanza);
    }

    fn aside(&mut self, what: ClientInput) {
        let behind = self.stanzas.len();
        self.asides.push(PositionedInput { behind, what });
    }
}

impl Connection {
    /// Executes the stream negotiation's actions in order. Input for the session is sent as one batch.
    pub(super) fn execute_effects(&mut self, effects: Vec<Effect>, ctx: &mut Ctx) {
        let mut batch = SessionBatch::default();
        // Usually every effect carries one stanza, so their number estimates the size of the batch.
        let stanzas = effects.len();
        for effect in effects {
            match effect {
                Effect::Stanza(stanza) => batch.stanza(stanza, stanzas),
                Effect::Nonza(element) => batch.aside(ClientInput::Nonza(element)),
                Effect::Send(bytes) => self.outgoing.push_raw(bytes),
                Effect::StanzaFault(fault) => batch.aside(self.refused(&fault)),
                Effect::StartTls => self.start_tls(ctx),
                Effect::Sasl(request) => self.sasl(request, ctx),
                Effect::BeforeLogin(request) => self.before_login(request, ctx),
                Effect::Authenticated(account) => self.authenticated(&account, ctx),
                Effect::Bind(wish) => self.bind(wish, ctx),
                Effect::Resume(request) => self.resume(&request, ctx),
                Effect::Closing(ending) => {
                    self.submit(std::mem::take(&mut batch), ctx);
                    self.context.metrics.stream_errors.count(&ending);
                    if ending == Ending::NoTls && self.phase == Phase::Open {
                        self.count_handshake(HandshakeResult::Timeout);
                    }
                    let reason = reason(&ending);
                    if let (CloseReason::Timeout, Some(login)) = (reason, &self.login) {
                        self.context.authenticator.timed_out(login);
                    }
                    self.closing(reason);
                    if self.phase != Phase::Closing(CloseReason::Shutdown) {
                        self.detach_session();
                    }
                }
                Effect::Disconnect => self.disconnect(),
            }
        }
        self.submit(batch, ctx);
    }

    /// Builds the error reply to an invalid stanza. The session sends it, because stream management must count both
    /// the stanza and the reply.
    fn refused(&self, fault: &StanzaFault) -> ClientInput {
        // Reply to the client itself, whatever `from` it claimed (RFC 6120 §8.1.1.1).
        let mut stanza = fault.stanza.clone();
        stanza.from = None;
        let reply = stanza.error_reply(&fault.error);
        if reply.is_some() {
            self.context
                .answered(fault.stanza.kind, fault.error.condition);
        }
        ClientInput::Fault(reply.map(Box::new))
    }

    /// Starts TLS after passing the queued plaintext to the transport.
    fn start_tls(&mut self, ctx: &mut Ctx) {
        self.send_chunk();
        let (acceptor, host) = (&self.context.starttls, self.negotiation.host());
        if let Err(error) = self.transport.secure(acceptor, host) {
            tracing::error!(peer = %self.info.peer, %error, "client connection dropped: cannot create a TLS session");
            self.closing(CloseReason::Internal);
            ctx.stop();
        }
    }

    fn submit(&mut self, batch: SessionBatch, ctx: &mut Ctx) {
        let SessionBatch { stanzas, asides } = batch;
        if stanzas.is_empty() && asides.is_empty() {
            return;
        }
        let Some(attached) = &self.attached else {
            return;
        };
        let load = Load {
            stanzas: stanzas.len() + asides.len(),
            bytes: stanzas.iter().map(Stanza::size).sum(),
        };
        let permit = attached.credit.take(load, self.read.into_std());
        let span = self.begin_route(stanzas.len());
        let from_client = FromClient {
            link: attached.link,
            stanzas,
            asides,
            permit: permit.traced(span),
        };
        if attached.session.try_send(from_client).is_err() {
            // The limit on in-flight stanzas keeps the session's mailbox far below its capacity, so this fails only if
            // the session has panicked. The client has to reconnect.
            tracing::error!(peer = %self.info.peer, "closing the stream: the session actor has stopped");
            self.closing(CloseReason::Internal);
            let error = StreamError::new(StreamCondition::InternalServerError);
            self.handle_input(Input::Shutdown(error), ctx);
        }
    }

    /// Starts a trace span for a batch of stanzas, if it is traced. The span ends when they are all delivered, stored
    /// or bounced.
    fn begin_route(&self, stanzas: usize) -> Option<Span> {
        if stanzas == 0 {
            return None;
        }
        let tracer = &self.context.session_metrics.shared.tracer;
        let span = tracer.begin("xmpp.route")?;
        if let Some(account) = self.negotiation.account() {
            span.of_account(account.as_str());
        }
        Some(span.with("rookery.stanzas", stanzas))
    }

    fn disconnect(&mut self) {
        let reason = self.phase.reason().unwrap_or(CloseReason::Client);
        self.phase = Phase::Disconnecting(reason);
    }
}

fn reason(ending: &Ending) -> CloseReason {
    match ending {
        Ending::ByPeer | Ending::PeerError(_) => CloseReason::Client,
        Ending::Error(error) if error.condition == StreamCondition::ConnectionTimeout => {
            CloseReason::Timeout
        }
        Ending::Error(_) | Ending::Exceeded(..) => CloseReason::StreamError,
        Ending::Requested => CloseReason::Shutdown,
        Ending::StartTlsRefused | Ending::NoTls => CloseReason::Tls,
    }
}
