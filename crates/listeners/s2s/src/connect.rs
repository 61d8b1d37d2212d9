//! Establishes an outbound stream: DNS lookup, TCP connection, TLS and authentication.

use std::io;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hickory_resolver::net::NetError;
use rookery_delivery::UnreachableReason;
use rookery_stanza::{Condition, StreamCondition};
use rookery_tls::{PeerCertificateError, TrustWatch};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::client::TlsStream;

use crate::context::S2sConnector;
use crate::dialback::DialbackVerdict;
use crate::metrics::S2sConnectOutcome;
use crate::opening::{
    OutboundNegotiation, OutboundNegotiationEffect, OutboundNegotiationError, OutboundStreamPurpose,
};
use crate::pair::DomainPair;
use crate::read_buffer::AdaptiveReadBuffer;
use crate::resolver::{ConnectTarget, ServerLookupError};
use crate::socket::BufferedTlsSocket;
use crate::stream::{CertificateDomainCheckFn, DialbackRequest, S2sStream};
use crate::targets::ConnectTargetQueue;

/// Delay between connection attempts to a server's addresses (Happy Eyeballs, RFC 8305 §5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Maximum number of a server's addresses that are tried at the same time.
const MAX_PARALLEL_ATTEMPTS: usize = 3;
/// Timeout of the TCP connection attempt to one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for the stream negotiation with one address of a remote server, if other addresses remain to be tried.
const NEGOTIATION_TIMEOUT_PER_SERVER: Duration = Duration::from_secs(10);

/// An outbound TLS connection whose stream negotiation has succeeded.
pub(crate) struct NegotiatedConnection {
    pub(crate) socket: TlsStream<TcpStream>,
    trust: TrustWatch,
    proof: CertificateDomainCheckFn,
    pub(crate) negotiation: OutboundNegotiation,
    pub(crate) step: OutboundNegotiationStep,
}

/// The domains and the purpose of an outbound stream that is to be opened.
struct OutboundStreamRequest<'a> {
    pair: &'a DomainPair,
    /// The domains of `pair` as they are written on the stream, which may be in punycode.
    wire_domains: DomainPair,
    purpose: OutboundStreamPurpose,
    on_progress: ProgressCallback<'a>,
}

/// Callback that receives progress messages.
pub(crate) type ProgressCallback<'a> = &'a (dyn Fn(String) + Sync);

/// What the caller must do next when an outbound stream negotiation pauses: start TLS, use the
/// finished stream, or handle the result of a dialback verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutboundNegotiationStep {
    Tls,
    Ready,
    Verdict(DialbackVerdict),
}

/// Why an outbound stream could not be established.
#[derive(Debug, thiserror::Error)]
pub(crate) enum S2sConnectError {
    #[error(transparent)]
    NotFound(#[from] ServerLookupError),
    #[error("cannot connect to any address of the remote server: {0}")]
    Unreachable(io::Error),
    #[error("TLS handshake failed: {0}")]
    Tls(io::Error),
    #[error("the remote server's certificate fails the DANE check: {0}")]
    DaneMismatch(PeerCertificateError),
    #[error(transparent)]
    Refused(#[from] OutboundNegotiationError),
    #[error("the connection broke during stream negotiation: {0}")]
    Broken(#[from] io::Error),
    #[error("connecting to the remote server timed out")]
    TimedOut,
}

/// Opens a stream for sending stanzas. With `wants_bidi` it is bidirectional, if the peer supports that (XEP-0288).
pub(crate) async fn open(
    connector: &S2sConnector,
    pair: &DomainPair,
    wants_bidi: bool,
) -> Result<(BufferedTlsSocket, S2sStream), S2sConnectError> {
    let talked = connect_and_negotiate(
        connector,
        pair,
        OutboundStreamPurpose::Stanzas { wants_bidi },
        &log_progress,
    )
    .await?;
    let NegotiatedConnection {
        socket,
        trust,
        proof,
        negotiation: opening,
        ..
    } = talked;
    let stream = opening.finish(proof);
    // `finish` returns `None` if the negotiation stopped before the stream was ready.
    let stream = stream.ok_or_else(|| io::Error::from(io::ErrorKind::ConnectionReset))?;
    Ok((BufferedTlsSocket::new(socket, trust), stream))
}

fn log_progress(step: String) {
    tracing::debug!("{step}");
}

/// Verifies a dialback key that a peer sent on the stream `id`, by asking the authoritative server
/// of the domain that the peer claims (XEP-0220 §2.1.2).
pub(crate) async fn verify(
    connector: &S2sConnector,
    claim: &DialbackRequest,
    id: String,
) -> Result<DialbackVerdict, S2sConnectError> {
    let key = claim.key.clone();
    let request = OutboundStreamRequest {
        pair: &DomainPair::new(&claim.local, &claim.remote),
        wire_domains: claim.wire_domains.clone(),
        purpose: OutboundStreamPurpose::Verify { id, key },
        on_progress: &log_progress,
    };
    let talked = resolve_and_negotiate(connector, &request).await?;
    close_stream(talked.socket).await;
    Ok(match talked.step {
        OutboundNegotiationStep::Verdict(verdict) => verdict,
        OutboundNegotiationStep::Tls | OutboundNegotiationStep::Ready => {
            DialbackVerdict::Error(Condition::UndefinedCondition)
        }
    })
}

/// Closes a stream that is no longer needed.
pub(crate) async fn close_stream(mut socket: TlsStream<TcpStream>) {
    // Write errors are ignored, because the peer sees the connection close in any case.
    drop(socket.write_all(b"</stream:stream>").await);
    drop(socket.shutdown().await);
}

/// Connects to the server of `pair.remote` and negotiates until stanzas may be sent or a dialback
/// key is verified.
///
/// An internationalised domain is first sent in Unicode. If the peer answers `host-unknown`, this
/// retries in punycode (see [`wire_spelling`](crate::header::wire_spelling)). So no cluster node
/// has to remember which spelling a peer needs.
pub(crate) async fn connect_and_negotiate(
    connector: &S2sConnector,
    pair: &DomainPair,
    purpose: OutboundStreamPurpose,
    tell: ProgressCallback<'_>,
) -> Result<NegotiatedConnection, S2sConnectError> {
    let mut request = OutboundStreamRequest {
        pair,
        wire_domains: pair.clone(),
        purpose,
        on_progress: tell,
    };
    match resolve_and_negotiate(connector, &request).await {
        Err(failure) if failure.is_host_unknown() && !pair.remote.is_ascii() => {
            request.wire_domains.remote = rookery_tls::to_ascii_host(&pair.remote);
            tell(format!("{failure}; trying {}", request.wire_domains.remote));
            resolve_and_negotiate(connector, &request).await
        }
        result => result,
    }
}

async fn resolve_and_negotiate(
    connector: &S2sConnector,
    request: &OutboundStreamRequest<'_>,
) -> Result<NegotiatedConnection, S2sConnectError> {
    let mut time_limit = Duration::from_secs(connector.stream.get().negotiation_timeout_seconds);
    if let OutboundStreamPurpose::Verify { .. } = request.purpose {
        // Use a shorter timeout to verify a dialback key. The peer that sent the key is waiting for our result, and
        // must get it before its own timeout expires.
        time_limit = time_limit * 2 / 3;
    }
    let deadline = Instant::now() + time_limit;
    let found = timeout_at(deadline, connector.resolver.find(&request.pair.remote)).await;
    let targets = found.unwrap_or(Err(ServerLookupError::Dns(NetError::Timeout)))?;
    // Boxed, because the future is large.
    let negotiated = timeout_at(deadline, Box::pin(negotiate(connector, request, targets))).await;
    negotiated.map_err(|_| S2sConnectError::TimedOut)?
}

async fn negotiate(
    connector: &S2sConnector,
    request: &OutboundStreamRequest<'_>,
    mut targets: ConnectTargetQueue<'_>,
) -> Result<NegotiatedConnection, S2sConnectError> {
    let tell = request.on_progress;
    let named: Vec<String> = targets.ready.iter().map(ToString::to_string).collect();
    tell(format!(
        "{} is at {}",
        request.pair.remote,
        named.join(", ")
    ));
    loop {
        let failure = match try_next(connector, request, &mut targets).await {
            Err(
                failure @ (S2sConnectError::Unreachable(_)
                | S2sConnectError::Tls(_)
                | S2sConnectError::DaneMismatch(_)
                | S2sConnectError::Broken(_)
                | S2sConnectError::TimedOut),
            ) => failure,
            done => return done,
        };
        if targets.ready.is_empty() && targets.refill().await.is_err() {
            return Err(failure);
        }
        tell(format!("{failure}; trying the server's other addresses"));
    }
}

/// Negotiates with the first of the known addresses that accepts a connection.
async fn try_next(
    connector: &S2sConnector,
    request: &OutboundStreamRequest<'_>,
    targets: &mut ConnectTargetQueue<'_>,
) -> Result<NegotiatedConnection, S2sConnectError> {
    let connected = connect_to_first(&mut targets.ready).await;
    let (socket, target) = connected.map_err(S2sConnectError::Unreachable)?;
    (request.on_progress)(format!("{} answers", target.address));
    let talking = negotiate_on_socket(connector, request, socket, target);
    if targets.is_exhausted() {
        return talking.await;
    }
    // Limit the time per address: a load balancer accepts connections even if no server behind it will answer.
    let talked = timeout(NEGOTIATION_TIMEOUT_PER_SERVER, talking).await;
    talked.unwrap_or(Err(S2sConnectError::TimedOut))
}

/// Negotiates TLS and authentication on a TCP connection to one address of the remote server.
async fn negotiate_on_socket(
    connector: &S2sConnector,
    request: &OutboundStreamRequest<'_>,
    mut socket: TcpStream,
    target: ConnectTarget,
) -> Result<NegotiatedConnection, S2sConnectError> {
    let OutboundStreamRequest {
        pair,
        on_progress: tell,
        ..
    } = *request;
    socket.set_nodelay(true)?;
    let (config, policy) = (connector.stream.snapshot(), connector.policy.clone());
    let mut opening =
        OutboundNegotiation::new(config, policy, pair.clone(), request.purpose.clone())
            .with_spelling(request.wire_domains.clone());
    let mut effects = Vec::new();
    if !target.is_direct {
        opening.begin(&mut effects);
        drive(&mut socket, &mut opening, effects).await?;
        effects = Vec::new();
    }
    let DomainPair { local, remote } = pair;
    let connected = connector
        .tls
        .connect(socket, local, remote, target.is_direct);
    let (mut stream, identity) = connected.await.map_err(S2sConnectError::Tls)?;
    let host = target.host.as_deref();
    let names: Vec<&str> = std::iter::once(&**remote).chain(host).collect();
    let mut proven = identity.verify_domain(remote);
    if !target.tlsa_records.is_empty() {
        // RFC 7673 §4.2: if the domain has TLSA records, they alone decide whether the certificate is accepted.
        let published = identity.check_tlsa(&target.tlsa_records, &names);
        published.map_err(S2sConnectError::DaneMismatch)?;
        proven = Ok(());
    } else if proven.is_err()
        && let Some(host) = host
    {
        proven = identity.verify_domain(host).or(proven);
    }
    tell(match &proven {
        Ok(()) => format!("the peer's certificate proves {remote}"),
        Err(reason) => format!("the peer's certificate does not prove {remote}: {reason}"),
    });
    opening.secured(proven.is_ok(), &mut effects);
    let step = drive(&mut stream, &mut opening, effects).await?;
    let trust = connector.tls.watch(&identity);
    let (remote, host) = (remote.clone(), target.host.clone());
    let has_tlsa = !target.tlsa_records.is_empty();
    let proof = Box::new(move |domain: &str| {
        let proves = |name: &str| identity.verify_domain(name).is_ok();
        proves(domain) || domain == remote && (has_tlsa || host.as_deref().is_some_and(proves))
    });
    Ok(NegotiatedConnection {
        socket: stream,
        trust,
        proof,
        negotiation: opening,
        step,
    })
}

/// Connects to the first address that answers (RFC 8305). Addresses that have not failed stay in `targets`.
async fn connect_to_first(
    targets: &mut Vec<ConnectTarget>,
) -> io::Result<(TcpStream, ConnectTarget)> {
    let mut untried = std::mem::take(targets).into_iter();
    let mut trying: Vec<ConnectTarget> = Vec::new();
    let mut attempts = FuturesUnordered::new();
    let mut failed = io::Error::from(io::ErrorKind::AddrNotAvailable);
    loop {
        if attempts.len() < MAX_PARALLEL_ATTEMPTS
            && let Some(target) = untried.next()
        {
            trying.push(target.clone());
            attempts.push(async move {
                let connecting = timeout(CONNECT_TIMEOUT, TcpStream::connect(target.address));
                let connected = connecting.await.map_err(io::Error::from);
                (connected.and_then(|done| done), target)
            });
        }
        let has_more = untried.len() > 0 && attempts.len() < MAX_PARALLEL_ATTEMPTS;
        tokio::select! {
            attempt = attempts.next() => {
                let Some((attempt, target)) = attempt else {
                    return Err(failed);
                };
                trying.retain(|other| *other != target);
                match attempt {
                    Ok(socket) => {
                        targets.extend(trying.into_iter().chain(untried));
                        return Ok((socket, target));
                    }
                    Err(error) => failed = error,
                }
            }
            () = tokio::time::sleep(ATTEMPT_DELAY), if has_more => {}
        }
    }
}

/// Runs the negotiation on `socket` until it reaches the next [`OutboundNegotiationStep`].
async fn drive<S: AsyncRead + AsyncWrite + Unpin>(
    socket: &mut S,
    opening: &mut OutboundNegotiation,
    mut effects: Vec<OutboundNegotiationEffect>,
) -> Result<OutboundNegotiationStep, S2sConnectError> {
    let mut reading = AdaptiveReadBuffer::default();
    loop {
        for effect in effects.drain(..) {
            match effect {
                OutboundNegotiationEffect::Send(bytes) => socket.write_all(&bytes).await?,
                OutboundNegotiationEffect::StartTls => return Ok(OutboundNegotiationStep::Tls),
                OutboundNegotiationEffect::Ready => {
                    socket.flush().await?;
                    return Ok(OutboundNegotiationStep::Ready);
                }
                OutboundNegotiationEffect::Verdict(verdict) => {
                    return Ok(OutboundNegotiationStep::Verdict(verdict));
                }
                OutboundNegotiationEffect::Failed(refusal) => {
                    drop(socket.flush().await);
                    return Err(refusal.into());
                }
                OutboundNegotiationEffect::End => {
                    return Err(io::Error::from(io::ErrorKind::ConnectionReset).into());
                }
            }
        }
        socket.flush().await?;
        let received = reading.next(socket).await?;
        if received.is_empty() {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        opening.receive(&received, &mut effects);
    }
}

// === impl S2sConnectError ===

impl S2sConnectError {
    pub(crate) fn metric_outcome(&self) -> S2sConnectOutcome {
        match self {
            Self::NotFound(ServerLookupError::Dns(_)) => S2sConnectOutcome::Dns,
            Self::NotFound(_) => S2sConnectOutcome::NotFound,
            Self::Unreachable(_) | Self::Broken(_) => S2sConnectOutcome::Unreachable,
            Self::Tls(_)
            | Self::DaneMismatch(_)
            | Self::Refused(
                OutboundNegotiationError::NoTls | OutboundNegotiationError::Untrusted,
            ) => S2sConnectOutcome::Tls,
            Self::Refused(_) => S2sConnectOutcome::Refused,
            Self::TimedOut => S2sConnectOutcome::Timeout,
        }
    }

    /// The reason to report to the senders when this failure bounces their stanzas (RFC 6120 §8.3.3.16, §8.3.3.17).
    pub(crate) fn bounce_reason(&self) -> UnreachableReason {
        match self {
            Self::NotFound(
                ServerLookupError::NoServer
                | ServerLookupError::NoAddress(_)
                | ServerLookupError::Private(_),
            ) => UnreachableReason::NoServer,
            _ if self.is_host_unknown() => UnreachableReason::NoServer,
            Self::Refused(OutboundNegotiationError::AuthRefused(DialbackVerdict::Invalid)) => {
                UnreachableReason::NotAuthenticated
            }
            Self::Refused(_) | Self::Tls(_) | Self::DaneMismatch(_) => UnreachableReason::Refused,
            _ => UnreachableReason::NoAnswer,
        }
    }

    /// Whether the peer is reachable but rejects this particular local domain.
    pub(crate) fn is_about_sender(&self) -> bool {
        match self {
            Self::Refused(
                OutboundNegotiationError::NoAuthMethod | OutboundNegotiationError::AuthRefused(_),
            ) => true,
            Self::Refused(OutboundNegotiationError::Stream(error)) => matches!(
                error.condition,
                StreamCondition::PolicyViolation | StreamCondition::NotAuthorized
            ),
            _ => false,
        }
    }

    fn is_host_unknown(&self) -> bool {
        matches!(self, Self::Refused(OutboundNegotiationError::Stream(error)) if error.condition == StreamCondition::HostUnknown)
    }

    pub(crate) fn condition(&self) -> Condition {
        self.bounce_reason().error().condition
    }
}
