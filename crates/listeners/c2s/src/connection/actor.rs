//! The actix actor that owns a connection.

use std::sync::Arc;

use actix::{Actor, AsyncContext, Context, Handler};
use rookery_session::SessionToConnectionMessage;
use rookery_stream::{
    StartTlsPolicy, StreamInput, StreamNegotiation, StreamTlsDetails, StreamTlsMode,
};

use super::io_loop::ClientSocketIoLoop;
use super::{
    AcceptedConnection, C2sConnection, ClientConnectionInfo, ConnectionPhase, OpenConnectionGuard,
    PendingLogin,
};
use crate::context::ClientConnectionContext;
use crate::metrics::{ClientListenerKind, ConnectionCloseReason};
use crate::outgoing::{ClientOutputItem, ClientOutputQueue};
use crate::throttle::ReadThrottle;

/// Capacity of a connection actor's mailbox, which receives the messages from its session.
const MAILBOX_CAPACITY: usize = 4096;

/// Actor that owns a client connection until it closes or migrates to another worker thread.
#[derive(Debug)]
pub(super) struct ClientConnectionActor {
    pub(super) connection: Option<Box<C2sConnection>>,
}

/// Starts a client connection on the current worker thread, whose index is `arbiter`.
pub(crate) fn accept(
    accepted: AcceptedConnection,
    context: Arc<ClientConnectionContext>,
    arbiter: usize,
) {
    let AcceptedConnection {
        listener,
        transport,
        is_https,
        peer,
        permit,
    } = accepted;
    let accepted = context.clock.now();
    let mut transport = match transport.attach() {
        Ok(transport) => transport,
        Err(error) => {
            return tracing::warn!(%peer, %error, "client connection dropped: cannot register the socket for I/O");
        }
    };
    let security = match listener {
        ClientListenerKind::C2s => StreamTlsMode::StartTls(context.policy),
        ClientListenerKind::C2sTls => StreamTlsMode::DirectTls,
        ClientListenerKind::Websocket | ClientListenerKind::Bosh if is_https => {
            StreamTlsMode::DirectTls
        }
        // RFC 7395 §3.9, XEP-0206: TLS belongs to the HTTP layer, so STARTTLS is not offered.
        ClientListenerKind::Websocket | ClientListenerKind::Bosh => {
            StreamTlsMode::StartTls(StartTlsPolicy::Off)
        }
    };
    if listener == ClientListenerKind::C2sTls
        && let Err(error) = transport.start_tls(&context.direct, None)
    {
        return tracing::error!(%peer, %error, "client connection dropped: cannot create a TLS session");
    }
    let (config, service) = (context.stream.snapshot(), Arc::clone(&context.service));
    let now = accepted.into_std();
    let mut negotiation = StreamNegotiation::new(config, service, security, now);
    let mut pending_login = PendingLogin::default();
    if is_https {
        let established = StreamInput::TlsEstablished(StreamTlsDetails::default());
        negotiation.handle(established, now, &mut Vec::new());
        pending_login.tls = Some(rookery_auth::TlsAuthDetails::default());
    }
    let counted = OpenConnectionGuard::new(Arc::clone(&context), listener);
    let connection = C2sConnection {
        context,
        arbiter,
        info: ClientConnectionInfo::new(counted, peer, permit, accepted),
        transport,
        negotiation,
        pending_login: Some(Box::new(pending_login)),
        login: None,
        attached: None,
        outgoing: ClientOutputQueue::default(),
        phase: ConnectionPhase::Open,
        is_migrating: false,
        watches_for_close: false,
        throttle: ReadThrottle::default(),
        last_read: accepted,
        waker: None,
    };
    ClientConnectionActor::launch(connection);
}

// === impl ClientConnectionActor ===

impl ClientConnectionActor {
    /// Starts the connection's actor on the current worker thread.
    pub(super) fn launch(connection: C2sConnection) {
        Self {
            connection: Some(Box::new(connection)),
        }
        .start();
    }
}

impl Actor for ClientConnectionActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
        if let Some(connection) = &mut self.connection {
            let context = &connection.context;
            ctx.spawn(ClientSocketIoLoop::new(
                context.drain.clone(),
                &context.lease,
            ));
            connection.watch_certificate(ctx);
            connection.process_buffered_input(ctx);
        }
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        if let Some(connection) = self.connection.take() {
            connection.on_stopped();
        }
    }
}

impl Handler<SessionToConnectionMessage> for ClientConnectionActor {
    type Result = ();

    fn handle(&mut self, message: SessionToConnectionMessage, ctx: &mut Self::Context) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        match message {
            SessionToConnectionMessage::Bound(answer) => connection.on_bind_result(answer, ctx),
            SessionToConnectionMessage::Resumed(answer) => connection.on_resume_result(answer, ctx),
            SessionToConnectionMessage::Deliver(batch) => {
                connection.deliver(batch, ClientOutputItem::Delivery);
            }
            SessionToConnectionMessage::DeliverRetained(batch) => {
                connection.deliver(batch, |one| ClientOutputItem::Retained(one.stanza));
            }
            SessionToConnectionMessage::Reply(bytes) => connection.reply(bytes),
            SessionToConnectionMessage::Close(close) => connection.shut_down(close, ctx),
            SessionToConnectionMessage::Fail(error) => connection.fail(*error, ctx),
            SessionToConnectionMessage::Abandon => {
                connection.abandon(ConnectionCloseReason::Timeout);
            }
        }
    }
}
