//! XEP-0198 §5: the registry of this node's resumable and recently ended streams.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use actix::Addr;
use parking_lot::Mutex;
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::{BareJid, Condition};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::actor::SessionActor;
use crate::config::SessionConfig;
use crate::stream_management::{
    ResumeLookupResult, ResumeRequester, ResumeResult, ResumedSessionOrigin, ResumptionId,
    SmFailure, StreamManagementMetrics, may_resume,
};

/// Number of ended streams to remember, so that a client that resumes too late can still be told
/// how many of its stanzas were handled.
const MAX_ENDED_STREAMS: usize = 10_000;
/// How long an ended stream is remembered.
const ENDED_STREAM_LIFETIME: Duration = Duration::from_secs(3600);

/// Registry of a node's resumable streams (XEP-0198). Each session has at most one.
pub struct ResumableStreams {
    index: Mutex<ResumableStreamIndex>,
    /// Bytes queued for all detached sessions.
    detached_bytes: AtomicUsize,
    config: ReloadableSettings<SessionConfig>,
    metrics: StreamManagementMetrics,
}

#[derive(Default)]
struct ResumableStreamIndex {
    streams: HashMap<ResumptionId, ResumableStreamEntry>,
    /// Number of streams registered so far.
    opened: u64,
    /// Ended streams with their expiry times, oldest first.
    ended: VecDeque<(Instant, ResumptionId)>,
    /// Detached streams by account, oldest first.
    detached: HashMap<BareJid, VecDeque<ResumptionId>>,
    detached_count: usize,
    /// Connections that wait for a stream to arrive from another node, by stream id.
    expected: HashMap<ResumptionId, Vec<oneshot::Sender<Addr<SessionActor>>>>,
}

/// Waits for a resumable stream to arrive from another node.
#[derive(Debug)]
pub(crate) struct SessionMigrationWaiter {
    registry: Arc<ResumableStreams>,
    id: ResumptionId,
    session: oneshot::Receiver<Addr<SessionActor>>,
}

struct ResumableStreamEntry {
    account: BareJid,
    /// When the stream was registered on this node.
    since: Instant,
    /// Sequence number of the stream's registration, for listing streams oldest first.
    number: u64,
    state: ResumableStreamState,
}

enum ResumableStreamState {
    Open(Addr<SessionActor>),
    /// The stream has ended, after the server handled this many of the client's stanzas.
    Ended(u32),
}

/// Counts one session without a connection, and its queued bytes, against the node's limits until it is dropped.
#[derive(Debug)]
pub(crate) struct DetachedSessionQuotaGuard {
    registry: Arc<ResumableStreams>,
    account: BareJid,
    id: ResumptionId,
    bytes: usize,
}

/// The limit on detached sessions or on their queued bytes is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DetachedSessionLimitError;

// === impl ResumableStreams ===

impl ResumableStreams {
    /// Creates an empty registry.
    pub fn new(
        config: ReloadableSettings<SessionConfig>,
        metrics: StreamManagementMetrics,
    ) -> Arc<Self> {
        Arc::new(Self {
            index: Mutex::default(),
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
        asker: ResumeRequester<'_>,
        id: &ResumptionId,
    ) -> Result<Option<Addr<SessionActor>>, SmFailure> {
        if self.config.get().resumption().is_none() {
            self.metrics
                .resumed(ResumedSessionOrigin::SameNode, ResumeResult::NotFound);
            return Err(SmFailure::new(Condition::FeatureNotImplemented));
        }
        let known = self.index.lock();
        let stream = known.streams.get(id);
        let former = stream.map_or(
            ResumeLookupResult::Unknown,
            ResumableStreamEntry::as_previous_stream,
        );
        let allowed = may_resume(asker, former);
        match (allowed, stream.map(|stream| &stream.state)) {
            (Ok(()), Some(ResumableStreamState::Open(session))) => Ok(Some(session.clone())),
            (Ok(()), _) => Err(SmFailure::new(Condition::ItemNotFound)),
            (Err(_), None) if asker.account.is_some() && !asker.bound => Ok(None),
            (Err(failed), _) => {
                let how = ResumeResult::refused(asker, former);
                self.metrics.resumed(ResumedSessionOrigin::SameNode, how);
                Err(failed)
            }
        }
    }

    /// Registers a resumable stream.
    pub(crate) fn open(&self, id: ResumptionId, account: BareJid, session: Addr<SessionActor>) {
        let mut known = self.index.lock();
        let stream = ResumableStreamEntry {
            account,
            since: Instant::now(),
            number: known.opened,
            state: ResumableStreamState::Open(session),
        };
        known.opened += 1;
        known.streams.insert(id, stream);
    }

    /// Makes a stream the newest, so that rebalancing does not pick it again if its client comes back.
    pub(crate) fn renew(&self, id: &ResumptionId) {
        let known = &mut *self.index.lock();
        if let Some(stream) = known.streams.get_mut(id) {
            (stream.since, stream.number) = (Instant::now(), known.opened);
            known.opened += 1;
        }
    }

    /// Account and id of each resumable stream that has been on this node for at least `age`, oldest first.
    pub(crate) fn all(&self, age: Duration) -> Vec<(BareJid, Box<str>)> {
        let known = self.index.lock();
        let streams = known.streams.iter();
        let open = streams.filter(|(_, stream)| {
            matches!(stream.state, ResumableStreamState::Open(_)) && stream.since.elapsed() >= age
        });
        let mut open: Vec<_> = open.collect();
        open.sort_unstable_by_key(|(_, stream)| stream.number);
        let name = |(id, stream): (&ResumptionId, &ResumableStreamEntry)| {
            (stream.account.clone(), id.as_str().into())
        };
        open.into_iter().map(name).collect()
    }

    /// Starts waiting for a stream from another node.
    pub(crate) fn expect(self: &Arc<Self>, id: &ResumptionId) -> SessionMigrationWaiter {
        let (sender, session) = oneshot::channel();
        let mut known = self.index.lock();
        known.expected.entry(id.clone()).or_default().push(sender);
        SessionMigrationWaiter {
            registry: Arc::clone(self),
            id: id.clone(),
            session,
        }
    }

    /// Wakes the waiters for a stream that has arrived from another node.
    pub(crate) fn arrived(&self, id: &ResumptionId, session: &Addr<SessionActor>) {
        let waiting = self.index.lock().expected.remove(id);
        for waiting in waiting.into_iter().flatten() {
            if waiting.send(session.clone()).is_err() {
                tracing::debug!(
                    "a session arrived from another node, but its client is no longer waiting to resume it"
                );
            }
        }
    }

    /// Removes a stream from the registry. Used when it has moved to another node, or has ended without a reliable
    /// count of handled stanzas to report in `<failed/>`.
    pub(crate) fn forget(&self, id: &ResumptionId) {
        self.index.lock().streams.remove(id);
    }

    /// Marks a stream as ended, with the number of client stanzas that it handled.
    pub(crate) fn close(&self, id: &ResumptionId, handled: u32, now: Instant) {
        let mut known = self.index.lock();
        if let Some(stream) = known.streams.get_mut(id) {
            stream.state = ResumableStreamState::Ended(handled);
            known
                .ended
                .push_back((now + ENDED_STREAM_LIFETIME, id.clone()));
        }
        known.remove_expired(now);
    }

    /// Reserves room in the node's limits for a session that has lost its connection and has
    /// `bytes` of queued stanzas.
    ///
    /// Returns the reservation. If the account now has too many such sessions, also returns the
    /// oldest, which must end.
    pub(crate) fn detach(
        self: &Arc<Self>,
        account: BareJid,
        id: ResumptionId,
        bytes: usize,
    ) -> Result<(DetachedSessionQuotaGuard, Option<Addr<SessionActor>>), DetachedSessionLimitError>
    {
        self.take_bytes(bytes)?;
        let config = self.config.get();
        let mut known = self.index.lock();
        if known.detached_count >= config.max_detached {
            self.give_back_bytes(bytes);
            return Err(DetachedSessionLimitError);
        }
        known.detached_count += 1;
        // A session that arrives for a waiting client is resumed at once, so it displaces none.
        let is_awaited = known.expected.contains_key(&id);
        let of_account = known.detached.entry(account.clone()).or_default();
        of_account.push_back(id.clone());
        let oldest = (!is_awaited && of_account.len() > config.max_detached_per_account)
            .then(|| of_account.front().cloned())
            .flatten();
        let displaced = oldest.and_then(|oldest| match &known.streams.get(&oldest)?.state {
            ResumableStreamState::Open(session) => Some(session.clone()),
            ResumableStreamState::Ended(_) => None,
        });
        drop(known);
        self.metrics.detached.add(1);
        let place = DetachedSessionQuotaGuard {
            registry: Arc::clone(self),
            account,
            id,
            bytes,
        };
        Ok((place, displaced))
    }

    fn take_bytes(&self, bytes: usize) -> Result<(), DetachedSessionLimitError> {
        let most = self.config.get().max_detached_bytes;
        let taken = |now: usize| {
            let then = now.saturating_add(bytes);
            (then <= most).then_some(then)
        };
        self.detached_bytes
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, taken)
            .map(|_| ())
            .map_err(|_| DetachedSessionLimitError)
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

// === impl ResumableStreamIndex ===

impl ResumableStreamIndex {
    /// Forgets the ended streams that are too old, or beyond the number of ended streams to remember.
    fn remove_expired(&mut self, now: Instant) {
        while let Some((until, _)) = self.ended.front()
            && (*until <= now || self.ended.len() > MAX_ENDED_STREAMS)
        {
            if let Some((_, id)) = self.ended.pop_front() {
                self.streams.remove(&id);
            }
        }
    }

    fn attach(&mut self, account: &BareJid, id: &ResumptionId) {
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

// === impl SessionMigrationWaiter ===

impl SessionMigrationWaiter {
    /// Waits for the session; `None` if it will not arrive.
    pub(crate) async fn session(&mut self) -> Option<Addr<SessionActor>> {
        (&mut self.session).await.ok()
    }
}

impl Drop for SessionMigrationWaiter {
    fn drop(&mut self) {
        self.session.close();
        let mut known = self.registry.index.lock();
        if let Some(waiting) = known.expected.get_mut(&self.id) {
            waiting.retain(|one| !one.is_closed());
            if waiting.is_empty() {
                known.expected.remove(&self.id);
            }
        }
    }
}

// === impl ResumableStreamEntry ===

impl ResumableStreamEntry {
    fn as_previous_stream(&self) -> ResumeLookupResult<'_> {
        let account = &self.account;
        match self.state {
            ResumableStreamState::Open(_) => ResumeLookupResult::Resumable { account },
            ResumableStreamState::Ended(handled) => {
                ResumeLookupResult::Expired { account, handled }
            }
        }
    }
}

// === impl DetachedSessionQuotaGuard ===

impl DetachedSessionQuotaGuard {
    /// Adds `bytes` to the node's total queued for sessions without a connection. Fails if that exceeds its limit.
    pub(crate) fn take(&mut self, bytes: usize) -> Result<(), DetachedSessionLimitError> {
        self.registry.take_bytes(bytes)?;
        self.bytes += bytes;
        Ok(())
    }

    /// Subtracts `bytes` from the node's total queued for sessions without a connection.
    pub(crate) fn give_back(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        self.registry.give_back_bytes(bytes);
    }
}

impl Drop for DetachedSessionQuotaGuard {
    fn drop(&mut self) {
        self.registry.give_back_bytes(self.bytes);
        self.registry.metrics.detached.add(-1);
        self.registry.index.lock().attach(&self.account, &self.id);
    }
}
