//! Establishes an outbound stream: DNS lookup, TCP connection, TLS and authentication.

use std::io;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hickory_resolver::net::NetError;
use rookery_delivery::Unreachable;
use rookery_stanza::{Condition, StreamCondition};
use rookery_tls::{IdentityError, ServerIdentity};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::client::TlsStream;

use crate::context::Connector;
use crate::dialback::Verdict;
use crate::metrics::Attempt;
use crate::opening::{Effect, NegotiationError, OutboundNegotiation, Purpose};
use crate::pair::Pair;
use crate::read_buffer::ReadBuffer;
use crate::resolver::{NotFound, Target};
use crate::socket::BufferedSocket;
use crate::stream::{Claim, Stream};
use crate::targets::Targets;

/// Happy Eyeballs (RFC 8305 §5): delay between attempts, number of parallel attempts, and timeout of each.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
const MAX_PARALLEL_ATTEMPTS: usize = 3;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Negotiation timeout for one server while other addresses remain to be tried.
const NEGOTIATION_TIMEOUT_PER_SERVER: Duration = Duration::from_secs(10);

/// An outbound TLS connection whose stream negotiation has succeeded.
pub(crate) struct Negotiated {
    pub(crate) socket: TlsStream<TcpStream>,
    identity: ServerIdentity,
    pub(crate) opening: OutboundNegotiation,
    pub(crate) step: NegotiationStep,
}

/// The domains and the purpose of an outbound stream that is to be opened.
struct ConnectRequest<'a> {
    pair: &'a Pair,
    /// The domains of `pair` as they are written on the stream, which may be in punycode.
    spelled: Pair,
    purpose: Purpose,
    tell: ProgressCallback<'a>,
}

/// Callback that receives progress messages.
pub(crate) type ProgressCallback<'a> = &'a (dyn Fn(String) + Sync);

/// The point that the negotiation of an outbound stream has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NegotiationStep {
    Tls,
    Ready,
    Verdict(Verdict),
}

/// Why an outbound stream could not be established.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error(transparent)]
    NotFound(#[from] NotFound),
    #[error("cannot connect to any address of the remote server: {0}")]
    Unreachable(io::Error),
    #[error("TLS handshake failed: {0}")]
    Tls(io::Error),
    #[error("the remote server's certificate fails the DANE check: {0}")]
    Unpublished(IdentityError),
    #[error(transparent)]
    Refused(#[from] NegotiationError),
    #[error("the connection broke during stream negotiation: {0}")]
    Broken(#[from] io::Error),
    #[error("connecting to the remote server timed out")]
    Late,
}

/// Opens a stream for sending stanzas. With `wants_bidi` it is bidirectional, if the peer supports that (XEP-0288).
pub(crate) async fn open(
    connector: &Connector,
    pair: &Pair,
    wants_bidi: bool,
) -> Result<(BufferedSocket, Stream), ConnectError> {
    let talked = begin(connector, pair, Purpose::Stanzas { wants_bidi }, &quietly).await?;
    let Negotiated {
        socket,
        identity,
        opening,
        ..
    } = talked;
    let stream = opening.finish(Box::new(move |domain| identity.proves(domain).is_ok()));
    // `finish` returns `None` if the negotiation stopped before the stream was ready.
    let stream = stream.ok_or_else(|| io::Error::from(io::ErrorKind::ConnectionReset))?;
    Ok((BufferedSocket::new(socket), stream))
}

fn quietly(step: String) {
    tracing::debug!("{step}");
}

/// Asks the authoritative server of the claimed domain whether it issued the dialback key that arrived on the stream
/// `id` (XEP-0220 §2.1.2).
pub(crate) async fn verify(
    connector: &Connector,
    claim: &Claim,
    id: String,
) -> Result<Verdict, ConnectError> {
    let key = claim.key.clone();
    let request = ConnectRequest {
        pair: &Pair::new(&claim.local, &claim.remote),
        spelled: claim.spelled.clone(),
        purpose: Purpose::Verify { id, key },
        tell: &quietly,
    };
    let talked = resolve_and_negotiate(connector, &request).await?;
    dismiss(talked.socket).await;
    Ok(match talked.step {
        NegotiationStep::Verdict(verdict) => verdict,
        NegotiationStep::Tls | NegotiationStep::Ready => {
            Verdict::Error(Condition::UndefinedCondition)
        }
    })
}

/// Closes a stream that is no longer needed.
pub(crate) async fn dismiss(mut socket: TlsStream<TcpStream>) {
    // Write errors are ignored, because the peer sees the connection close in any case.
    drop(socket.write_all(b"</stream:stream>").await);
    drop(socket.shutdown().await);
}

/// Connects to the server of `pair.remote` and negotiates until stanzas may be sent or a dialback key is verified.
///
/// If the peer answers `host-unknown` to an internationalised domain in Unicode, this retries in punycode: see
/// [`spelled`](crate::header::spelled). Retrying needs no stored state about the peer, so it works on every node.
pub(crate) async fn begin(
    connector: &Connector,
    pair: &Pair,
    purpose: Purpose,
    tell: ProgressCallback<'_>,
) -> Result<Negotiated, ConnectError> {
    let mut request = ConnectRequest {
        pair,
        spelled: pair.clone(),
        purpose,
        tell,
    };
    match resolve_and_negotiate(connector, &request).await {
        Err(failure) if failure.is_host_unknown() && !pair.remote.is_ascii() => {
            request.spelled.remote = rookery_tls::ascii(&pair.remote);
            tell(format!("{failure}; trying {}", request.spelled.remote));
            resolve_and_negotiate(connector, &request).await
        }
        result => result,
    }
}

async fn resolve_and_negotiate(
    connector: &Connector,
    request: &ConnectRequest<'_>,
) -> Result<Negotiated, ConnectError> {
    let mut time_limit = Duration::from_secs(connector.stream.get().negotiation_timeout_seconds);
    if let Purpose::Verify { .. } = request.purpose {
        // Leave time to send the dialback result before the peer that asked for it times out.
        time_limit = time_limit * 2 / 3;
    }
    let deadline = Instant::now() + time_limit;
    let found = timeout_at(deadline, connector.resolver.find(&request.pair.remote)).await;
    let targets = found.unwrap_or(Err(NotFound::Dns(NetError::Timeout)))?;
    // Boxed, because the future is large.
    let negotiated = timeout_at(deadline, Box::pin(negotiate(connector, request, targets))).await;
    negotiated.map_err(|_| ConnectError::Late)?
}

async fn negotiate(
    connector: &Connector,
    request: &ConnectRequest<'_>,
    mut targets: Targets<'_>,
) -> Result<Negotiated, ConnectError> {
    let tell = request.tell;
    let named: Vec<String> = targets.ready.iter().map(ToString::to_string).collect();
    tell(format!(
        "{} is at {}",
        request.pair.remote,
        named.join(", ")
    ));
    loop {
        let failure = match try_next(connector, request, &mut targets).await {
            Err(
                failure @ (ConnectError::Unreachable(_)
                | ConnectError::Tls(_)
                | ConnectError::Unpublished(_)
                | ConnectError::Broken(_)
                | ConnectError::Late),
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
    connector: &Connector,
    request: &ConnectRequest<'_>,
    targets: &mut Targets<'_>,
) -> Result<Negotiated, ConnectError> {
    let connected = race(&mut targets.ready).await;
    let (socket, target) = connected.map_err(ConnectError::Unreachable)?;
    (request.tell)(format!("{} answers", target.address));
    let talking = talk(connector, request, socket, target);
    if targets.is_exhausted() {
        return talking.await;
    }
    // Limit the time per address: a load balancer accepts connections even if no server behind it will answer.
    let talked = timeout(NEGOTIATION_TIMEOUT_PER_SERVER, talking).await;
    talked.unwrap_or(Err(ConnectError::Late))
}

/// Negotiates TLS and authentication on a TCP connection to one address of the remote server.
async fn talk(
    connector: &Connector,
    request: &ConnectRequest<'_>,
    mut socket: TcpStream,
    target: Target,
) -> Result<Negotiated, ConnectError> {
    let ConnectRequest { pair, tell, .. } = *request;
    socket.set_nodelay(true)?;
    let (config, policy) = (connector.stream.keep(), connector.policy.clone());
    let mut opening =
        OutboundNegotiation::new(config, policy, pair.clone(), request.purpose.clone())
            .with_spelling(request.spelled.clone());
    let mut effects = Vec::new();
    if !target.is_direct {
        opening.begin(&mut effects);
        drive(&mut socket, &mut opening, effects).await?;
        effects = Vec::new();
    }
    let Pair { local, remote } = pair;
    let connected = connector
        .tls
        .connect(socket, local, remote, target.is_direct);
    let (mut stream, identity) = connected.await.map_err(ConnectError::Tls)?;
    let host = target.host.as_deref();
    let names: Vec<&str> = std::iter::once(&**remote).chain(host).collect();
    let mut proven = identity.proves(remote);
    if !target.published.is_empty() {
        // RFC 7673 §4.2: if the domain has TLSA records, they alone decide whether the certificate is accepted.
        let published = identity.is_published(&target.published, &names);
        published.map_err(ConnectError::Unpublished)?;
        proven = Ok(());
    } else if proven.is_err()
        && let Some(host) = host
    {
        proven = identity.proves(host).or(proven);
    }
    tell(match &proven {
        Ok(()) => format!("the peer's certificate proves {remote}"),
        Err(reason) => format!("the peer's certificate does not prove {remote}: {reason}"),
    });
    opening.secured(proven.is_ok(), &mut effects);
    let step = drive(&mut stream, &mut opening, effects).await?;
    Ok(Negotiated {
        socket: stream,
        identity,
        opening,
        step,
    })
}

/// Connects to the first address that answers (RFC 8305). Addresses that have not failed stay in `targets`.
async fn race(targets: &mut Vec<Target>) -> io::Result<(TcpStream, Target)> {
    let mut untried = std::mem::take(targets).into_iter();
    let mut trying: Vec<Target> = Vec::new();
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

/// Runs the negotiation on `socket` until it reaches the next [`NegotiationStep`].
async fn drive<S: AsyncRead + AsyncWrite + Unpin>(
    socket: &mut S,
    opening: &mut OutboundNegotiation,
    mut effects: Vec<Effect>,
) -> Result<NegotiationStep, ConnectError> {
    let mut reading = ReadBuffer::default();
    loop {
        for effect in effects.drain(..) {
            match effect {
                Effect::Send(bytes) => socket.write_all(&bytes).await?,
                Effect::StartTls => return Ok(NegotiationStep::Tls),
                Effect::Ready => {
                    socket.flush().await?;
                    return Ok(NegotiationStep::Ready);
                }
                Effect::Verdict(verdict) => return Ok(NegotiationStep::Verdict(verdict)),
                Effect::Failed(refusal) => {
                    drop(socket.flush().await);
                    return Err(refusal.into());
                }
                Effect::End => return Err(io::Error::from(io::ErrorKind::ConnectionReset).into()),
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

// === impl ConnectError ===

impl ConnectError {
    pub(crate) fn attempt(&self) -> Attempt {
        match self {
            Self::NotFound(NotFound::Dns(_)) => Attempt::Dns,
            Self::NotFound(_) => Attempt::NotFound,
            Self::Unreachable(_) | Self::Broken(_) => Attempt::Unreachable,
            Self::Tls(_)
            | Self::Unpublished(_)
            | Self::Refused(NegotiationError::NoTls | NegotiationError::Untrusted) => Attempt::Tls,
            Self::Refused(_) => Attempt::Refused,
            Self::Late => Attempt::Timeout,
        }
    }

    /// The reason with which queued stanzas bounce (RFC 6120 §8.3.3.16, §8.3.3.17).
    pub(crate) fn unreachable(&self) -> Unreachable {
        match self {
            Self::NotFound(NotFound::NoServer | NotFound::NoAddress(_) | NotFound::Private(_)) => {
                Unreachable::NoServer
            }
            _ if self.is_host_unknown() => Unreachable::NoServer,
            Self::Refused(NegotiationError::AuthRefused(Verdict::Invalid)) => {
                Unreachable::Disbelieved
            }
            Self::Refused(_) | Self::Tls(_) | Self::Unpublished(_) => Unreachable::Refused,
            _ => Unreachable::NoAnswer,
        }
    }

    /// Whether the peer is reachable but rejects this particular local domain.
    pub(crate) fn is_about_sender(&self) -> bool {
        match self {
            Self::Refused(NegotiationError::NoProof | NegotiationError::AuthRefused(_)) => true,
            Self::Refused(NegotiationError::Stream(error)) => matches!(
                error.condition,
                StreamCondition::PolicyViolation | StreamCondition::NotAuthorized
            ),
            _ => false,
        }
    }

    fn is_host_unknown(&self) -> bool {
        matches!(self, Self::Refused(NegotiationError::Stream(error)) if error.condition == StreamCondition::HostUnknown)
    }

    pub(crate) fn condition(&self) -> Condition {
        self.unreachable().error().condition
    }
}
