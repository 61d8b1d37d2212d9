//! XEP-0198 §5: the registry of this node's resumable and recently ended streams.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use actix::Addr;
use parking_lot::Mutex;
use rookery_lifecycle::Settings;
use rookery_stanza::{BareJid, Condition};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::actor::SessionActor;
use crate::config::Config;
use crate::stream_management::{
    Failed, Metrics, Origin, PreviousStream, Requester, ResumeResult, SmId, may_resume,
};

/// Number of ended streams that are remembered, to tell their clients the handled count.
const MAX_ENDED_STREAMS: usize = 10_000;
/// How long an ended stream is remembered.
const ENDED_STREAM_LIFETIME: Duration = Duration::from_secs(3600);

/// Registry of a node's resumable streams (XEP-0198). Each session has at most one.
pub struct ResumableStreams {
    known: Mutex<StreamIndex>,
    /// Bytes queued for all detached sessions.
    detached_bytes: AtomicUsize,
    config: Settings<Config>,
    metrics: Metrics,
}

#[derive(Default)]
struct StreamIndex {
    streams: HashMap<SmId, Stream>,
    /// Number of streams registered so far.
    opened: u64,
    /// Ended streams with their expiry times, oldest first.
    over: VecDeque<(Instant, SmId)>,
    /// Detached streams by account, oldest first.
    detached: HashMap<BareJid, VecDeque<SmId>>,
    detached_count: usize,
    /// Connections that wait for a stream to arrive from another node, by stream id.
    expected: HashMap<SmId, Vec<oneshot::Sender<Addr<SessionActor>>>>,
}

/// Waits for a resumable stream to arrive from another node.
#[derive(Debug)]
pub(crate) struct ExpectedStream {
    all: Arc<ResumableStreams>,
    id: SmId,
    session: oneshot::Receiver<Addr<SessionActor>>,
}

struct Stream {
    account: BareJid,
    /// When the stream was registered on this node.
    since: Instant,
    /// Sequence number of the stream's registration, for listing streams oldest first.
    number: u64,
    state: State,
}

enum State {
    Open(Addr<SessionActor>),
    /// The stream has ended, after the server handled this many of the client's stanzas.
    Over(u32),
}

/// A session's share of the limits on detached sessions, released on drop.
#[derive(Debug)]
pub(crate) struct DetachedPermit {
    all: Arc<ResumableStreams>,
    account: BareJid,
    id: SmId,
    bytes: usize,
}

/// The limit on detached sessions or on their queued bytes is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LimitReached;

// === impl ResumableStreams ===

impl ResumableStreams {
    /// Creates an empty registry.
    pub fn new(config: Settings<Config>, metrics: Metrics) -> Arc<Self> {
        Arc::new(Self {
            known: Mutex::default(),
            detached_bytes: AtomicUsize::new(0),
            config,
            metrics,
        })
    }

    /// The session whose stream `asker` wants to resume; `None` when no session of this node ever had that stream.
    ///
    /// # Errors
    /// Returns the `<failed/>` to send to the client.
    pub(crate) fn find(
        &self,
        asker: Requester<'_>,
        id: &SmId,
    ) -> Result<Option<Addr<SessionActor>>, Failed> {
        if self.config.get().resumption().is_none() {
            self.metrics
                .resumed(Origin::SameNode, ResumeResult::NotFound);
            return Err(Failed::new(Condition::FeatureNotImplemented));
        }
        let known = self.known.lock();
        let stream = known.streams.get(id);
        let former = stream.map_or(PreviousStream::Unknown, Stream::former);
        let allowed = may_resume(asker, former);
        match (allowed, stream.map(|stream| &stream.state)) {
            (Ok(()), Some(State::Open(session))) => Ok(Some(session.clone())),
            (Ok(()), _) => Err(Failed::new(Condition::ItemNotFound)),
            (Err(_), None) if asker.account.is_some() && !asker.bound => Ok(None),
            (Err(failed), _) => {
                let how = ResumeResult::refused(asker, former);
                self.metrics.resumed(Origin::SameNode, how);
                Err(failed)
            }
        }
    }

    /// Registers a resumable stream.
    pub(crate) fn open(&self, id: SmId, account: BareJid, session: Addr<SessionActor>) {
        let mut known = self.known.lock();
        let stream = Stream {
            account,
            since: Instant::now(),
            number: known.opened,
            state: State::Open(session),
        };
        known.opened += 1;
        known.streams.insert(id, stream);
    }

    /// Account and id of each resumable stream that has been on this node for at least `age`, oldest first.
    pub(crate) fn all(&self, age: Duration) -> Vec<(BareJid, Box<str>)> {
        let known = self.known.lock();
        let streams = known.streams.iter();
        let open = streams.filter(|(_, stream)| {
            matches!(stream.state, State::Open(_)) && stream.since.elapsed() >= age
        });
        let mut open: Vec<_> = open.collect();
        open.sort_unstable_by_key(|(_, stream)| stream.number);
        let name = |(id, stream): (&SmId, &Stream)| (stream.account.clone(), id.as_str().into());
        open.into_iter().map(name).collect()
    }

    /// Starts waiting for a stream from another node.
    pub(crate) fn expect(self: &Arc<Self>, id: &SmId) -> ExpectedStream {
        let (sender, session) = oneshot::channel();
        let mut known = self.known.lock();
        known.expected.entry(id.clone()).or_default().push(sender);
        ExpectedStream {
            all: Arc::clone(self),
            id: id.clone(),
            session,
        }
    }

    /// Wakes the waiters for a stream that has arrived from another node.
    pub(crate) fn arrived(&self, id: &SmId, session: &Addr<SessionActor>) {
        let waiting = self.known.lock().expected.remove(id);
        for waiting in waiting.into_iter().flatten() {
            if waiting.send(session.clone()).is_err() {
                tracing::debug!("the client stopped waiting for its session to arrive");
            }
        }
    }

    /// Removes a stream that has moved to another node.
    pub(crate) fn forget(&self, id: &SmId) {
        self.known.lock().streams.remove(id);
    }

    /// Marks a stream as ended, with the number of client stanzas that it handled.
    pub(crate) fn close(&self, id: &SmId, handled: u32, now: Instant) {
        let mut known = self.known.lock();
        if let Some(stream) = known.streams.get_mut(id) {
            stream.state = State::Over(handled);
            known
                .over
                .push_back((now + ENDED_STREAM_LIFETIME, id.clone()));
        }
        known.forget(now);
    }

    /// Reserves room for a detached session with `bytes` queued. Returns the reservation, and the account's oldest
    /// detached session if that must be evicted.
    pub(crate) fn detach(
        self: &Arc<Self>,
        account: BareJid,
        id: SmId,
        bytes: usize,
    ) -> Result<(DetachedPermit, Option<Addr<SessionActor>>), LimitReached> {
        self.take_bytes(bytes)?;
        let config = self.config.get();
        let mut known = self.known.lock();
        if known.detached_count >= config.max_detached {
            self.give_back_bytes(bytes);
            return Err(LimitReached);
        }
        known.detached_count += 1;
        let of_account = known.detached.entry(account.clone()).or_default();
        of_account.push_back(id.clone());
        let oldest = (of_account.len() > config.max_detached_per_account)
            .then(|| of_account.front().cloned())
            .flatten();
        let displaced = oldest.and_then(|oldest| match &known.streams.get(&oldest)?.state {
            State::Open(session) => Some(session.clone()),
            State::Over(_) => None,
        });
        drop(known);
        self.metrics.detached.add(1);
        let place = DetachedPermit {
            all: Arc::clone(self),
            account,
            id,
            bytes,
        };
        Ok((place, displaced))
    }

    fn take_bytes(&self, bytes: usize) -> Result<(), LimitReached> {
        let most = self.config.get().max_detached_bytes;
        let taken = |now: usize| {
            let then = now.saturating_add(bytes);
            (then <= most).then_some(then)
        };
        self.detached_bytes
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, taken)
            .map(|_| ())
            .map_err(|_| LimitReached)
    }

    fn give_back_bytes(&self, bytes: usize) {
        self.detached_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl fmt::Debug for ResumableStreams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResumableStreams").finish_non_exhaustive()
    }
}

// === impl StreamIndex ===

impl StreamIndex {
    /// Removes ended streams that have expired or exceed the limit.
    fn forget(&mut self, now: Instant) {
        while let Some((until, _)) = self.over.front()
            && (*until <= now || self.over.len() > MAX_ENDED_STREAMS)
        {
            if let Some((_, id)) = self.over.pop_front() {
                self.streams.remove(&id);
            }
        }
    }

    fn attach(&mut self, account: &BareJid, id: &SmId) {
        let Some(of_account) = self.detached.get_mut(account) else {
            return;
        };
        if let Some(at) = of_account.iter().position(|one| one == id) {
            of_account.remove(at);
            self.detached_count -= 1;
        }
        if of_account.is_empty() {
            self.detached.remove(account);
        }
    }
}

// === impl ExpectedStream ===

impl ExpectedStream {
    /// Waits for the session; `None` if it will not arrive.
    pub(crate) async fn session(&mut self) -> Option<Addr<SessionActor>> {
        (&mut self.session).await.ok()
    }
}

impl Drop for ExpectedStream {
    fn drop(&mut self) {
        self.session.close();
        let mut known = self.all.known.lock();
        if let Some(waiting) = known.expected.get_mut(&self.id) {
            waiting.retain(|one| !one.is_closed());
            if waiting.is_empty() {
                known.expected.remove(&self.id);
            }
        }
    }
}

// === impl Stream ===

impl Stream {
    fn former(&self) -> PreviousStream<'_> {
        let account = &self.account;
        match self.state {
            State::Open(_) => PreviousStream::Resumable { account },
            State::Over(handled) => PreviousStream::Expired { account, handled },
        }
    }
}

// === impl DetachedPermit ===

impl DetachedPermit {
    /// Reserves `bytes` more in the node's limit on bytes queued for detached sessions.
    pub(crate) fn take(&mut self, bytes: usize) -> Result<(), LimitReached> {
        self.all.take_bytes(bytes)?;
        self.bytes += bytes;
        Ok(())
    }

    /// Frees `bytes` in the node's limit on bytes queued for detached sessions.
    pub(crate) fn give_back(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        self.all.give_back_bytes(bytes);
    }
}

impl Drop for DetachedPermit {
    fn drop(&mut self) {
        self.all.give_back_bytes(self.bytes);
        self.all.metrics.detached.add(-1);
        self.all.known.lock().attach(&self.account, &self.id);
    }
}
