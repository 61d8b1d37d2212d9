//! The actix actor that owns a connection.

use std::sync::Arc;

use actix::{Actor, AsyncContext, Context, Handler};
use rookery_session::ToConnection;
use rookery_stream::{Input, Negotiation, Security, StartTls, TlsFacts};

use super::pump::Pump;
use super::{AcceptedConnection, Connection, ConnectionGauge, ConnectionInfo, PendingLogin, Phase};
use crate::context::ConnectionContext;
use crate::metrics::{CloseReason, Listener};
use crate::outgoing::{OutputItem, OutputQueue};
use crate::throttle::ReadThrottle;

/// Maximum number of session messages queued for a connection.
const MAILBOX_CAPACITY: usize = 4096;

/// Actor that owns a client connection until it closes or migrates to another worker thread.
#[derive(Debug)]
pub(super) struct ConnectionActor {
    pub(super) connection: Option<Box<Connection>>,
}

/// Starts a client connection on the current worker thread, whose index is `arbiter`.
pub(crate) fn accept(
    accepted: AcceptedConnection,
    context: Arc<ConnectionContext>,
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
        Listener::C2s => Security::StartTls(context.policy),
        Listener::C2sTls => Security::DirectTls,
        Listener::Websocket | Listener::Bosh if is_https => Security::DirectTls,
        // RFC 7395 §3.9, XEP-0206: TLS belongs to the HTTP layer, so STARTTLS is not offered.
        Listener::Websocket | Listener::Bosh => Security::StartTls(StartTls::Off),
    };
    if listener == Listener::C2sTls
        && let Err(error) = transport.secure(&context.direct, None)
    {
        return tracing::error!(%peer, %error, "client connection dropped: cannot create a TLS session");
    }
    let (config, service) = (context.stream.keep(), Arc::clone(&context.service));
    let now = accepted.into_std();
    let mut negotiation = Negotiation::new(config, service, security, now);
    let mut pending_login = PendingLogin::default();
    if is_https {
        let established = Input::TlsEstablished(TlsFacts::default());
        negotiation.handle(established, now, &mut Vec::new());
        pending_login.tls = Some(rookery_auth::TlsFacts::default());
    }
    let counted = ConnectionGauge::new(Arc::clone(&context), listener);
    let connection = Connection {
        context,
        arbiter,
        info: ConnectionInfo::new(counted, peer, permit, accepted),
        transport,
        negotiation,
        pending_login: Some(Box::new(pending_login)),
        login: None,
        attached: None,
        outgoing: OutputQueue::default(),
        phase: Phase::Open,
        is_migrating: false,
        throttle: ReadThrottle::default(),
        read: accepted,
        waker: None,
    };
    ConnectionActor::launch(connection);
}

// === impl ConnectionActor ===

impl ConnectionActor {
    /// Starts the connection's actor on the current worker thread.
    pub(super) fn launch(connection: Connection) {
        Self {
            connection: Some(Box::new(connection)),
        }
        .start();
    }
}

impl Actor for ConnectionActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
        if let Some(connection) = &mut self.connection {
            let context = &connection.context;
            ctx.spawn(Pump::new(context.drain.clone(), &context.lease));
            connection.arrived(ctx);
        }
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        if let Some(connection) = self.connection.take() {
            connection.ended();
        }
    }
}

impl Handler<ToConnection> for ConnectionActor {
    type Result = ();

    fn handle(&mut self, message: ToConnection, ctx: &mut Self::Context) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        match message {
            ToConnection::Bound(answer) => connection.bound(answer, ctx),
            ToConnection::Resumed(answer) => connection.resumed(answer, ctx),
            ToConnection::Deliver(batch) => connection.deliver(batch, OutputItem::Delivery),
            ToConnection::Kept(batch) => {
                connection.deliver(batch, |one| OutputItem::Kept(one.stanza));
            }
            ToConnection::Reply(bytes) => connection.reply(bytes),
            ToConnection::Close(close) => connection.shut_down(close, ctx),
            ToConnection::Fail(error) => connection.fail(*error, ctx),
            ToConnection::Abandon => connection.abandon(CloseReason::Timeout),
        }
    }
}
