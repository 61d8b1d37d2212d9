//! Accepts and serves the connections of the HTTP listener, with or without TLS.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use actix_http::error::DispatchError;
use actix_http::{HttpService, Protocol};
use actix_service::{Service, ServiceFactory, fn_factory, fn_service, map_config};
use actix_web::body::BoxBody;
use actix_web::dev::{AppConfig, ServiceRequest, ServiceResponse};
use actix_web::http::{ConnectionType, StatusCode};
use actix_web::middleware::{Next, from_fn};
use actix_web::rt::net::TcpStream;
use actix_web::{App, web};
use bytes::BytesMut;
use rookery_tls::TlsSession;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::activity::{HttpConnectionActivity, IDLE_TIMEOUT};
use super::metrics::HttpRejectionReason;
use super::{HttpHandlerContext, handshake, plain};

/// How long the TLS handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout for receiving the headers of a connection's first request, and for closing a connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Connection data that marks a request as received over HTTPS.
pub(super) struct ReceivedOverHttps;

/// A client's connection.
pub(super) struct HttpConnection {
    socket: HttpSocket,
    activity: Rc<HttpConnectionActivity>,
    /// Whether the last write found the socket full. Reading pauses meanwhile: actix would otherwise buffer the
    /// responses to any number of pipelined requests.
    is_write_blocked: bool,
}

enum HttpSocket {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

/// The input of actix's HTTP service: connection, protocol and peer address.
type AcceptedHttpConnection = (HttpConnection, Protocol, Option<SocketAddr>);

/// Builds the per-thread service that handles a listener's connections.
pub(super) fn service(
    clients: &web::Data<HttpHandlerContext>,
    tls: Option<TlsAcceptor>,
) -> impl ServiceFactory<TcpStream, Config = (), Response = (), Error = DispatchError, InitError = ()>
+ use<> {
    let (routes, upgrades) = (clients.clone(), clients.clone());
    let app = App::new()
        .app_data(clients.clone())
        .configure(move |config| routes.routes(config))
        .wrap(from_fn(admit_request));
    let http = HttpService::build()
        .client_request_timeout(REQUEST_TIMEOUT)
        .keep_alive(IDLE_TIMEOUT)
        .client_disconnect_timeout(DISCONNECT_TIMEOUT)
        .on_connect_ext(|connection: &HttpConnection, data| {
            data.insert(Rc::clone(&connection.activity));
            if matches!(connection.socket, HttpSocket::Tls(_)) {
                data.insert(ReceivedOverHttps);
            }
        })
        .upgrade(fn_service(move |(request, framed)| {
            handshake::upgrade(upgrades.clone(), request, framed)
        }))
        .finish(map_config(app, |()| AppConfig::default()));
    let clients = clients.clone();
    let http = Rc::new(http);
    fn_factory(move || {
        let (http, clients, tls) = (http.new_service(()), clients.clone(), tls.clone());
        async move {
            let http = Rc::new(http.await?);
            Ok(fn_service(move |socket| {
                serve(clients.clone(), Rc::clone(&http), socket, tls.clone())
            }))
        }
    })
}

/// Serves one HTTP connection, if the connection limits allow it. Otherwise closes it without an error response,
/// because sending one could require a TLS handshake.
async fn serve(
    clients: web::Data<HttpHandlerContext>,
    http: Rc<impl Service<AcceptedHttpConnection, Response = (), Error = DispatchError>>,
    socket: TcpStream,
    tls: Option<TlsAcceptor>,
) -> Result<(), DispatchError> {
    let peer = socket.peer_addr()?;
    let Some(_permit) = clients.admission.connection() else {
        tracing::warn!(
            "HTTP connection refused: the listener is at its connection limit; raise the open file limit to allow more connections"
        );
        return Ok(());
    };
    let is_proxy = clients.is_proxy(peer.ip());
    let permit = (!is_proxy).then(|| clients.admit_address(peer.ip()));
    let activity = match permit {
        Some(None) => return Ok(()),
        permit => HttpConnectionActivity::new(permit.flatten()),
    };
    let connection = HttpConnection {
        socket: HttpSocket::accept(socket, tls).await?,
        activity: Rc::clone(&activity),
        is_write_blocked: false,
    };
    let result = tokio::select! {
        result = http.call((connection, Protocol::Http1, Some(peer))) => result,
        () = activity.timed_out() => Err(DispatchError::SlowRequestTimeout),
    };
    match &result {
        Err(DispatchError::Parse(_)) => clients
            .admission
            .count_rejection(HttpRejectionReason::Malformed),
        Err(DispatchError::SlowRequestTimeout) => clients
            .admission
            .count_rejection(HttpRejectionReason::Timeout),
        _ => {}
    }
    result.inspect_err(|error| tracing::debug!(%peer, %error, "HTTP connection failed"))
}

/// Middleware around every handler. Applies per-address limits to proxied requests, whose client is known only from
/// their headers.
async fn admit_request(
    clients: web::Data<HttpHandlerContext>,
    request: ServiceRequest,
    next: Next<BoxBody>,
) -> Result<ServiceResponse, actix_web::Error> {
    let activity = HttpConnectionActivity::of(request.request());
    if activity.is_proxy {
        activity.set_permit(None);
        let client = clients.origin(request.head(), false).client;
        if !clients.is_proxy(client) {
            let Some(permit) = clients.admit_address(client) else {
                let text = "too many requests from this address";
                let mut response = plain(StatusCode::TOO_MANY_REQUESTS, text);
                let head = response.head_mut();
                head.set_connection_type(ConnectionType::Close);
                return Ok(request.into_response(response));
            };
            activity.set_permit(Some(permit));
        }
    }
    activity.handle(next.call(request)).await
}

// === impl HttpSocket ===

impl HttpSocket {
    /// Performs the TLS handshake, if `tls` is set.
    async fn accept(socket: TcpStream, tls: Option<TlsAcceptor>) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        let Some(acceptor) = tls else {
            return Ok(Self::Plain(socket));
        };
        let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(socket)).await?;
        Ok(Self::Tls(Box::new(accepted?)))
    }
}

// === impl HttpConnection ===

impl HttpConnection {
    /// Extracts the socket and TLS session for an upgrade. Appends already decrypted data to `received`.
    pub(super) fn into_parts(
        self,
        received: &mut BytesMut,
    ) -> io::Result<(std::net::TcpStream, Option<TlsSession>)> {
        Ok(match self.socket {
            HttpSocket::Plain(socket) => (socket.into_std()?, None),
            HttpSocket::Tls(stream) => {
                let (socket, session) = stream.into_inner();
                let session = TlsSession::from_established(session, received);
                (socket.into_std()?, Some(session))
            }
        })
    }
}

impl AsyncRead for HttpConnection {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.is_write_blocked {
            // Pause reading while the socket is full. `poll_write` wakes this task once it can
            // write again.
            return Poll::Pending;
        }
        let room = buffer.remaining();
        ready!(match &mut this.socket {
            HttpSocket::Plain(socket) => Pin::new(socket).poll_read(cx, buffer),
            HttpSocket::Tls(stream) => Pin::new(stream).poll_read(cx, buffer),
        })?;
        if room > 0 && buffer.remaining() == room {
            this.activity.closed.cancel();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for HttpConnection {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = match &mut this.socket {
            HttpSocket::Plain(socket) => Pin::new(socket).poll_write(cx, bytes),
            HttpSocket::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
        };
        if written.is_ready() {
            this.activity.record_progress();
            if this.is_write_blocked {
                cx.waker().wake_by_ref();
            }
        }
        this.is_write_blocked = written.is_pending();
        written
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().socket {
            HttpSocket::Plain(socket) => Pin::new(socket).poll_flush(cx),
            HttpSocket::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().socket {
            HttpSocket::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            HttpSocket::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
