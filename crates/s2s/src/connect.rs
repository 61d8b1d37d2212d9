//! Makes a stream to another server: where it is, a connection, TLS, and who both are.

use std::io;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hickory_resolver::net::NetError;
use rookery_delivery::Unreachable;
use rookery_stanza::{Condition, StreamCondition};
use rookery_tls::{ServerIdentity, Unproven};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::client::TlsStream;

use crate::dialback::Verdict;
use crate::line::Line;
use crate::metrics::Attempt;
use crate::opening::{Effect, Opening, Purpose, Refusal};
use crate::pair::Pair;
use crate::reading::Reading;
use crate::resolver::{NotFound, Target};
use crate::stream::{Claim, Stream};
use crate::targets::Targets;
use crate::world::Reach;

/// How long one address is waited for before the next one is tried as well (RFC 8305 §5), how many are at one time, and how long each.
const NEXT_ADDRESS: Duration = Duration::from_millis(250);
const AT_ONE_TIME: usize = 3;
const ONE_ADDRESS: Duration = Duration::from_secs(5);

/// How long a server may take to negotiate while there are others to try.
const ONE_SERVER: Duration = Duration::from_secs(10);

/// What has come of talking with a server.
pub(crate) struct Talked {
    pub(crate) socket: TlsStream<TcpStream>,
    identity: ServerIdentity,
    pub(crate) opening: Opening,
    pub(crate) step: Step,
}

/// A stream to open.
struct Request<'a> {
    pair: &'a Pair,
    /// `pair` as it is written on the stream.
    spelled: Pair,
    purpose: Purpose,
    tell: Tell<'a>,
}

/// Who is told how far a stream comes.
pub(crate) type Tell<'a> = &'a (dyn Fn(String) + Sync);

/// How far the stream has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Tls,
    Ready,
    Verdict(Verdict),
}

/// Why there is no stream.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error(transparent)]
    NotFound(#[from] NotFound),
    #[error("nobody answers at its addresses: {0}")]
    Unreachable(io::Error),
    #[error("there is no TLS with it: {0}")]
    Tls(io::Error),
    #[error("its certificate: {0}")]
    Unpublished(Unproven),
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("the connection broke: {0}")]
    Broken(#[from] io::Error),
    #[error("it took too long")]
    Late,
}

/// Makes a stream on which stanzas may be sent, and taken if the other server can do that and `both_ways` says so (XEP-0288).
pub(crate) async fn open(
    reach: &Reach,
    pair: &Pair,
    both_ways: bool,
) -> Result<(Line, Stream), Failure> {
    let talked = begin(reach, pair, Purpose::Stanzas { both_ways }, &quietly).await?;
    let Talked {
        socket,
        identity,
        opening,
        ..
    } = talked;
    let stream = opening.finish(Box::new(move |domain| identity.proves(domain).is_ok()));
    // Otherwise it is not ready.
    let stream = stream.ok_or_else(|| io::Error::from(io::ErrorKind::ConnectionReset))?;
    Ok((Line::new(socket), stream))
}

fn quietly(step: String) {
    tracing::debug!("{step}");
}

/// Asks the authoritative server whether the key of a claim, sent on the stream `id`, is its own (XEP-0220 §2.1.2).
pub(crate) async fn verify(reach: &Reach, claim: &Claim, id: String) -> Result<Verdict, Failure> {
    let key = claim.key.clone();
    let request = Request {
        pair: &Pair::new(&claim.local, &claim.remote),
        spelled: claim.spelled.clone(),
        purpose: Purpose::Verify { id, key },
        tell: &quietly,
    };
    let talked = resolve_and_negotiate(reach, &request).await?;
    dismiss(talked.socket).await;
    Ok(match talked.step {
        Step::Verdict(verdict) => verdict,
        Step::Tls | Step::Ready => Verdict::Error(Condition::UndefinedCondition),
    })
}

/// Ends a stream that has served its purpose.
pub(crate) async fn dismiss(mut socket: TlsStream<TcpStream>) {
    // Whoever does not hear of it sees it.
    drop(socket.write_all(b"</stream:stream>").await);
    drop(socket.shutdown().await);
}

/// Connects to the server of `pair.remote` and negotiates until `purpose` is served.
///
/// A server that does not know its internationalised domain in Unicode is asked again with A-labels: see
/// [`spelled`](crate::header::spelled). That needs no memory of the peer, so it works on every node.
pub(crate) async fn begin(
    reach: &Reach,
    pair: &Pair,
    purpose: Purpose,
    tell: Tell<'_>,
) -> Result<Talked, Failure> {
    let mut request = Request {
        pair,
        spelled: pair.clone(),
        purpose,
        tell,
    };
    match resolve_and_negotiate(reach, &request).await {
        Err(failure) if failure.is_host_unknown() && !pair.remote.is_ascii() => {
            request.spelled.remote = rookery_tls::ascii(&pair.remote);
            tell(format!("{failure}; trying {}", request.spelled.remote));
            resolve_and_negotiate(reach, &request).await
        }
        result => result,
    }
}

async fn resolve_and_negotiate(reach: &Reach, request: &Request<'_>) -> Result<Talked, Failure> {
    let mut patience = Duration::from_secs(reach.stream.get().negotiation_timeout_seconds);
    if let Purpose::Verify { .. } = request.purpose {
        // Whoever waits for the verdict hears of it before his own time is over.
        patience = patience * 2 / 3;
    }
    let deadline = Instant::now() + patience;
    let found = timeout_at(deadline, reach.resolver.find(&request.pair.remote)).await;
    let targets = found.unwrap_or(Err(NotFound::Dns(NetError::Timeout)))?;
    // Boxed, because the future is large.
    let negotiated = timeout_at(deadline, Box::pin(negotiate(reach, request, targets))).await;
    negotiated.map_err(|_| Failure::Late)?
}

async fn negotiate(
    reach: &Reach,
    request: &Request<'_>,
    mut targets: Targets<'_>,
) -> Result<Talked, Failure> {
    let tell = request.tell;
    let named: Vec<String> = targets.ready.iter().map(ToString::to_string).collect();
    tell(format!(
        "{} is at {}",
        request.pair.remote,
        named.join(", ")
    ));
    loop {
        let failure = match try_next(reach, request, &mut targets).await {
            Err(
                failure @ (Failure::Unreachable(_)
                | Failure::Tls(_)
                | Failure::Unpublished(_)
                | Failure::Broken(_)
                | Failure::Late),
            ) => failure,
            done => return done,
        };
        if targets.ready.is_empty() && targets.refill().await.is_err() {
            return Err(failure);
        }
        tell(format!("{failure}; there are other addresses"));
    }
}

/// Negotiates with the first of the known addresses that accepts a connection.
async fn try_next(
    reach: &Reach,
    request: &Request<'_>,
    targets: &mut Targets<'_>,
) -> Result<Talked, Failure> {
    let connected = race(&mut targets.ready).await;
    let (socket, target) = connected.map_err(Failure::Unreachable)?;
    (request.tell)(format!("{} answers", target.address));
    let talking = talk(reach, request, socket, target);
    if targets.is_exhausted() {
        return talking.await;
    }
    // A load balancer without a server behind it answers, too.
    let talked = timeout(ONE_SERVER, talking).await;
    talked.unwrap_or(Err(Failure::Late))
}

/// Negotiates with one server.
async fn talk(
    reach: &Reach,
    request: &Request<'_>,
    mut socket: TcpStream,
    target: Target,
) -> Result<Talked, Failure> {
    let Request { pair, tell, .. } = *request;
    socket.set_nodelay(true)?;
    let (config, policy) = (reach.stream.keep(), reach.policy.clone());
    let mut opening = Opening::new(config, policy, pair.clone(), request.purpose.clone())
        .with_spelling(request.spelled.clone());
    let mut effects = Vec::new();
    if !target.is_direct {
        opening.begin(&mut effects);
        drive(&mut socket, &mut opening, effects).await?;
        effects = Vec::new();
    }
    let Pair { local, remote } = pair;
    let connected = reach.tls.connect(socket, local, remote, target.is_direct);
    let (mut stream, identity) = connected.await.map_err(Failure::Tls)?;
    let host = target.host.as_deref();
    let names: Vec<&str> = std::iter::once(&**remote).chain(host).collect();
    let mut proven = identity.proves(remote);
    if !target.published.is_empty() {
        // RFC 7673 §4.2: nothing else counts.
        let published = identity.is_published(&target.published, &names);
        published.map_err(Failure::Unpublished)?;
        proven = Ok(());
    } else if proven.is_err()
        && let Some(host) = host
    {
        proven = identity.proves(host).or(proven);
    }
    tell(match &proven {
        Ok(()) => format!("its certificate proves {remote}"),
        Err(reason) => format!("its certificate does not prove {remote}: {reason}"),
    });
    opening.secured(proven.is_ok(), &mut effects);
    let step = drive(&mut stream, &mut opening, effects).await?;
    Ok(Talked {
        socket: stream,
        identity,
        opening,
        step,
    })
}

/// Connects to the first address that answers (RFC 8305). Those that did not fail meanwhile are left.
async fn race(targets: &mut Vec<Target>) -> io::Result<(TcpStream, Target)> {
    let mut untried = std::mem::take(targets).into_iter();
    let mut trying: Vec<Target> = Vec::new();
    let mut attempts = FuturesUnordered::new();
    let mut failed = io::Error::from(io::ErrorKind::AddrNotAvailable);
    loop {
        if attempts.len() < AT_ONE_TIME
            && let Some(target) = untried.next()
        {
            trying.push(target.clone());
            attempts.push(async move {
                let connecting = timeout(ONE_ADDRESS, TcpStream::connect(target.address));
                let connected = connecting.await.map_err(io::Error::from);
                (connected.and_then(|done| done), target)
            });
        }
        let has_more = untried.len() > 0 && attempts.len() < AT_ONE_TIME;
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
            () = tokio::time::sleep(NEXT_ADDRESS), if has_more => {}
        }
    }
}

/// Has the stream and the other server talk until something has come of it.
async fn drive<S: AsyncRead + AsyncWrite + Unpin>(
    socket: &mut S,
    opening: &mut Opening,
    mut effects: Vec<Effect>,
) -> Result<Step, Failure> {
    let mut reading = Reading::default();
    loop {
        for effect in effects.drain(..) {
            match effect {
                Effect::Send(bytes) => socket.write_all(&bytes).await?,
                Effect::StartTls => return Ok(Step::Tls),
                Effect::Ready => {
                    socket.flush().await?;
                    return Ok(Step::Ready);
                }
                Effect::Verdict(verdict) => return Ok(Step::Verdict(verdict)),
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

// === impl Failure ===

impl Failure {
    pub(crate) fn attempt(&self) -> Attempt {
        match self {
            Self::NotFound(NotFound::Dns(_)) => Attempt::Dns,
            Self::NotFound(_) => Attempt::NotFound,
            Self::Unreachable(_) | Self::Broken(_) => Attempt::Unreachable,
            Self::Tls(_)
            | Self::Unpublished(_)
            | Self::Refused(Refusal::NoTls | Refusal::Untrusted) => Attempt::Tls,
            Self::Refused(_) => Attempt::Refused,
            Self::Late => Attempt::Timeout,
        }
    }

    /// What the senders of stanzas are told (RFC 6120 §8.3.3.16, §8.3.3.17).
    pub(crate) fn unreachable(&self) -> Unreachable {
        match self {
            Self::NotFound(NotFound::NoServer | NotFound::NoAddress(_) | NotFound::Private(_)) => {
                Unreachable::NoServer
            }
            _ if self.is_host_unknown() => Unreachable::NoServer,
            Self::Refused(Refusal::Disbelieved(Verdict::Invalid)) => Unreachable::Disbelieved,
            Self::Refused(_) | Self::Tls(_) | Self::Unpublished(_) => Unreachable::Refused,
            _ => Unreachable::NoAnswer,
        }
    }

    /// Whether the other server is there, and does not want this domain of ours.
    pub(crate) fn is_about_sender(&self) -> bool {
        match self {
            Self::Refused(Refusal::NoProof | Refusal::Disbelieved(_)) => true,
            Self::Refused(Refusal::Stream(error)) => matches!(
                error.condition,
                StreamCondition::PolicyViolation | StreamCondition::NotAuthorized
            ),
            _ => false,
        }
    }

    fn is_host_unknown(&self) -> bool {
        matches!(self, Self::Refused(Refusal::Stream(error)) if error.condition == StreamCondition::HostUnknown)
    }

    pub(crate) fn condition(&self) -> Condition {
        self.unreachable().error().condition
    }
}
