//! Executes the actions that the stream negotiation requests, such as writing bytes or starting TLS.

use actix::ActorContext;
use rookery_delivery::StanzaAndByteCount;
use rookery_delivery::{Sender, Usage};
use rookery_session::{ClientInputBatch, IndexedNonzaOrRejectedStanza, NonzaOrRejectedStanza};
use rookery_stanza::{InvalidStanza, Stanza, StreamCondition, StreamError};
use rookery_stream::{StreamEffect, StreamEndReason, StreamInput};
use rookery_telemetry::TraceSpan;
use rookery_tls::TlsHandshakeResult;

use super::{C2sConnection, ConnectionActorContext, ConnectionPhase};
use crate::metrics::ConnectionCloseReason;

/// A batch of stanzas and other elements from the client, to pass to its session in stream order.
#[derive(Default)]
struct SessionInputBatch {
    stanzas: Vec<Stanza>,
    other_inputs: Vec<IndexedNonzaOrRejectedStanza>,
}

impl SessionInputBatch {
    /// Adds a stanza to the batch. The first call reserves room for `expected` stanzas.
    fn push_stanza(&mut self, stanza: Stanza, expected: usize) {
        if self.stanzas.is_empty() {
            self.stanzas.reserve_exact(expected);
        }
        self.stanzas.push(stanza);
    }

    fn push_other_input(&mut self, what: NonzaOrRejectedStanza) {
        let behind = self.stanzas.len();
        self.other_inputs.push(IndexedNonzaOrRejectedStanza {
            stanzas_before: behind,
            input: what,
        });
    }
}

impl C2sConnection {
    /// Executes the stream negotiation's actions in order. Input for the session is sent as one batch.
    pub(super) fn execute_effects(
        &mut self,
        effects: Vec<StreamEffect>,
        ctx: &mut ConnectionActorContext,
    ) {
        let mut batch = SessionInputBatch::default();
        // Estimate the number of stanzas, for preallocation: most of `effects` are received
        // stanzas.
        let stanzas = effects.len();
        for effect in effects {
            match effect {
                StreamEffect::Stanza(stanza) => batch.push_stanza(stanza, stanzas),
                StreamEffect::Nonza(element) => {
                    batch.push_other_input(NonzaOrRejectedStanza::Nonza(element));
                }
                StreamEffect::Send(bytes) => self.outgoing.push_raw(bytes),
                StreamEffect::StanzaFault(fault) => {
                    batch.push_other_input(self.invalid_stanza_reply(&fault));
                }
                StreamEffect::StartTls => self.start_tls(ctx),
                StreamEffect::FindOffer(account) => self.find_offer(account, ctx),
                StreamEffect::Sasl(request) => self.sasl(request, ctx),
                StreamEffect::BeforeLogin(request) => self.before_login(request, ctx),
                StreamEffect::Authenticated(account) => self.authenticated(&account, ctx),
                StreamEffect::Bind(wish) => self.bind(wish, ctx),
                StreamEffect::Resume(request) => self.resume(&request, ctx),
                StreamEffect::Closing(ending) => {
                    self.submit(std::mem::take(&mut batch), ctx);
                    self.context.metrics.stream_errors.count(&ending);
                    self.log_refused_login(&ending);
                    if ending == StreamEndReason::NoTls && self.phase == ConnectionPhase::Open {
                        self.count_handshake(TlsHandshakeResult::Timeout);
                    }
                    let reason = reason(&ending);
                    if let (ConnectionCloseReason::Timeout, Some(login)) = (reason, &self.login) {
                        self.context.authenticator.timed_out(login);
                    }
                    self.mark_closing(reason);
                    if self.phase != ConnectionPhase::Closing(ConnectionCloseReason::Shutdown) {
                        self.detach_session();
                    }
                }
                StreamEffect::Disconnect => self.disconnect(),
            }
        }
        self.submit(batch, ctx);
    }

    /// Builds the error reply to an invalid stanza. The reply goes through the session, because
    /// XEP-0198 must count both the invalid stanza and the reply.
    fn invalid_stanza_reply(&self, fault: &InvalidStanza) -> NonzaOrRejectedStanza {
        // Drop the `from` that the client claimed, so that the error goes back to the client (RFC 6120 §8.1.1.1).
        let mut stanza = fault.stanza.clone();
        stanza.from = None;
        let reply = stanza.error_reply(&fault.error);
        if reply.is_some() {
            self.context
                .count_error_reply(fault.stanza.kind, fault.error.condition);
        }
        NonzaOrRejectedStanza::Fault(reply.map(Box::new))
    }

    /// Starts TLS after passing the queued plaintext to the transport.
    fn start_tls(&mut self, ctx: &mut ConnectionActorContext) {
        self.send_chunk();
        let (acceptor, host) = (&self.context.starttls, self.negotiation.host());
        if let Err(error) = self.transport.start_tls(acceptor, host) {
            tracing::error!(peer = %self.info.peer, %error, "client connection dropped: cannot create a TLS session");
            self.mark_closing(ConnectionCloseReason::Internal);
            ctx.stop();
        }
    }

    fn submit(&mut self, batch: SessionInputBatch, ctx: &mut ConnectionActorContext) {
        let SessionInputBatch {
            stanzas,
            other_inputs: asides,
        } = batch;
        if stanzas.is_empty() && asides.is_empty() {
            return;
        }
        let Some(attached) = &self.attached else {
            return;
        };
        let usage = Usage::of(&stanzas);
        let load = StanzaAndByteCount {
            stanzas: stanzas.len() + asides.len(),
            bytes: usize::try_from(usage.bytes).unwrap_or(usize::MAX),
        };
        if let Some(account) = self.negotiation.account().filter(|_| usage.stanzas > 0) {
            let sender = Sender::Client(account.clone(), Some(self.info.peer.ip()));
            self.context.traffic().record(sender, usage);
        }
        let permit = attached.credit.take(load, self.last_read.into_std());
        let span = self.begin_route_span(stanzas.len());
        let from_client = ClientInputBatch {
            connection_id: attached.connection_id,
            stanzas,
            other_inputs: asides,
            permit: permit.traced(span),
        };
        if attached.session.try_send(from_client).is_err() {
            // The session actor has panicked, so the client must reconnect. A full mailbox cannot
            // be the cause: the limit on a client's stanzas in flight is far below its capacity.
            tracing::error!(peer = %self.info.peer, "client disconnected: its session stopped unexpectedly");
            self.mark_closing(ConnectionCloseReason::Internal);
            let error = StreamError::new(StreamCondition::InternalServerError);
            self.handle_input(StreamInput::Shutdown(error), ctx);
        }
    }

    /// Starts the trace span for routing a batch of stanzas; `None` if the batch is not traced. The
    /// span ends once every stanza is delivered, stored or bounced.
    fn begin_route_span(&self, stanzas: usize) -> Option<TraceSpan> {
        if stanzas == 0 {
            return None;
        }
        let tracer = &self.context.session_metrics.shared.tracer;
        let span = tracer.begin("xmpp.route")?;
        if let Some(account) = self.negotiation.account() {
            span.set_account(account.as_str());
        }
        Some(span.with("rookery.stanzas", stanzas))
    }

    fn disconnect(&mut self) {
        let reason = self.phase.reason().unwrap_or(ConnectionCloseReason::Client);
        self.phase = ConnectionPhase::Disconnecting(reason);
    }
}

fn reason(ending: &StreamEndReason) -> ConnectionCloseReason {
    match ending {
        StreamEndReason::ByPeer | StreamEndReason::PeerError(_) => ConnectionCloseReason::Client,
        StreamEndReason::Error(error) if error.condition == StreamCondition::ConnectionTimeout => {
            ConnectionCloseReason::Timeout
        }
        StreamEndReason::Error(_) | StreamEndReason::Exceeded(..) => {
            ConnectionCloseReason::StreamError
        }
        StreamEndReason::Requested => ConnectionCloseReason::Shutdown,
        StreamEndReason::StartTlsRefused | StreamEndReason::NoTls => ConnectionCloseReason::Tls,
    }
}
