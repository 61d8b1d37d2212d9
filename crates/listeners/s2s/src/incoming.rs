//! The s2s listener: accepts connections, applies the limits and negotiates TLS.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rookery_lifecycle::proxy::{self, ProxyHeaderOutcome};
use rookery_lifecycle::{TaskSpawnError, handle_accept};
use rookery_stanza::StreamCondition;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout_at};

use crate::admission::InboundConnectionGuard;
use crate::connection::S2sConnection;
use crate::context::S2sContext;
use crate::failure_log;
use crate::metrics::{S2sConnectOutcome, S2sDirection};
use crate::read_buffer::{AdaptiveReadBuffer, wait_for_end};
use crate::socket::BufferedTlsSocket;
use crate::stream::{S2sStream, S2sStreamEffect};

/// Accepts connections until the node drains.
pub(crate) async fn accept_loop(listener: TcpListener, is_direct: bool, context: Arc<S2sContext>) {
    let mut drain = context.drain.clone();
    let mut pending = FuturesUnordered::new();
    let refuse = |reason| {
        context
            .metrics
            .attempts
            .of(S2sDirection::In, reason)
            .increment();
    };
    loop {
        let outcome = tokio::select! {
            outcome = listener.accept() => outcome,
            Some(ProxyHeaderOutcome { proxy, outcome }) = pending.next() => {
                match outcome {
                    Ok((socket, peer)) => admit(&context, socket, peer, is_direct),
                    Err(error) => {
                        tracing::warn!(%proxy, %error, "s2s connection from a trusted proxy refused: it sent no valid PROXY header");
                        refuse(S2sConnectOutcome::ProxyHeader);
                    }
                }
                continue;
            }
            () = drain.draining() => return,
        };
        let Some((socket, peer)) = handle_accept(outcome, "s2s").await else {
            continue;
        };
        let proxies = &context.settings.get().proxy_protocol;
        if !proxies.trusts(peer) {
            admit(&context, socket, peer, is_direct);
        } else if pending.len() < proxy::MAX_PENDING {
            pending.push(proxy::accept(socket, peer, proxies.header));
        } else {
            refuse(S2sConnectOutcome::Limit);
        }
    }
}

/// Starts to serve a connection from `peer`, unless a limit refuses it.
fn admit(context: &Arc<S2sContext>, socket: TcpStream, peer: SocketAddr, is_direct: bool) {
    let Some(place) = context.admission.admit(peer) else {
        tracing::info!(%peer, "s2s connection refused by a connection limit; see the limits in [federation]");
        return;
    };
    let for_connection = Arc::clone(context);
    let serving = async move {
        let outcome = serve(&for_connection, socket, is_direct, place).await;
        let attempts = &for_connection.metrics.attempts;
        attempts.of(S2sDirection::In, outcome).increment();
    };
    if let Err(TaskSpawnError::Full) = context.scope.spawn("s2s-in", serving) {
        let attempts = &context.metrics.attempts;
        attempts
            .of(S2sDirection::In, S2sConnectOutcome::Limit)
            .increment();
    }
}

/// Serves one connection until it ends, and returns the outcome for the metrics.
async fn serve(
    context: &Arc<S2sContext>,
    mut socket: TcpStream,
    is_direct: bool,
    place: InboundConnectionGuard,
) -> S2sConnectOutcome {
    let mut random = [0; 16];
    if getrandom::fill(&mut random).is_err() || socket.set_nodelay(true).is_err() {
        return S2sConnectOutcome::Refused;
    }
    let secret = URL_SAFE_NO_PAD.encode(random);
    let config = context.connector.stream.snapshot();
    let deadline = Instant::now() + Duration::from_secs(config.negotiation_timeout_seconds);
    let mut stream = S2sStream::new(config, context.connector.policy.clone(), secret);
    let peer = place.peer();
    let log = |stream: &S2sStream, cause: &str| failure_log::log(Some(peer), stream.peer(), cause);
    if !is_direct {
        match timeout_at(deadline, run_until_starttls(&mut socket, &mut stream, &log)).await {
            Ok(true) => {}
            Ok(false) => {
                if stream.is_abandoned() {
                    log(&stream, "the peer disconnected without starting TLS");
                }
                return S2sConnectOutcome::Tls;
            }
            Err(_) => {
                let mut last = Vec::new();
                stream.fail(&StreamCondition::ConnectionTimeout.into(), &mut last);
                apply_effects(&mut socket, &stream, last, &log).await;
                return S2sConnectOutcome::Timeout;
            }
        }
    }
    let handshake = context
        .connector
        .tls
        .accept(socket, stream.local(), is_direct);
    let (socket, identity) = match timeout_at(deadline, handshake).await {
        Ok(Ok(secured)) => secured,
        // Do not log a connection that closes before TLS begins: the health checks of load balancers do that.
        Ok(Err(error)) if is_direct && error.kind() == ErrorKind::UnexpectedEof => {
            return S2sConnectOutcome::Tls;
        }
        Ok(Err(error)) => {
            log(&stream, &format!("TLS handshake failed: {error}"));
            return S2sConnectOutcome::Tls;
        }
        Err(_) => {
            log(&stream, "TLS handshake timed out");
            return S2sConnectOutcome::Timeout;
        }
    };
    let proof = identity.clone();
    stream.secured(Box::new(move |domain| proof.verify_domain(domain).is_ok()));
    let connection = S2sConnection::accepted(
        context,
        BufferedTlsSocket::new(socket, context.connector.tls.watch(&identity)),
        stream,
        place,
        identity,
    );
    connection.run().await
}

/// Callback that logs why an inbound stream failed.
type LogStreamFailureFn<'a> = &'a (dyn Fn(&S2sStream, &str) + Sync);

/// Runs the plaintext stream until the peer starts TLS; false if it never does.
async fn run_until_starttls(
    socket: &mut TcpStream,
    stream: &mut S2sStream,
    log: LogStreamFailureFn<'_>,
) -> bool {
    let mut reading = AdaptiveReadBuffer::default();
    loop {
        let received = match reading.next(socket).await {
            Ok(received) if !received.is_empty() => received,
            _ => return false,
        };
        let mut effects = Vec::new();
        stream.receive(&received, &mut effects);
        if let Some(begins) = apply_effects(socket, stream, effects, log).await {
            return begins;
        }
    }
}

/// Performs the I/O that a stream requests before TLS. Returns `Some(true)` to start TLS,
/// `Some(false)` to end the connection, and `None` to keep reading.
async fn apply_effects(
    socket: &mut TcpStream,
    stream: &S2sStream,
    effects: Vec<S2sStreamEffect>,
    log: LogStreamFailureFn<'_>,
) -> Option<bool> {
    for effect in effects {
        match effect {
            S2sStreamEffect::Send(bytes) => {
                if socket.write_all(&bytes).await.is_err() {
                    return Some(false);
                }
            }
            S2sStreamEffect::Failed(cause) => log(stream, &cause),
            S2sStreamEffect::StartTls => return Some(true),
            S2sStreamEffect::End(last) => {
                // Ignore a failed write of the final bytes, because the peer may already have disconnected.
                drop(socket.write_all(&last).await);
                drop(socket.shutdown().await);
                wait_for_end(socket).await;
                return Some(false);
            }
            // No other stream action is allowed before TLS, so end the connection.
            _ => return Some(false),
        }
    }
    None
}
