//! Saves resumable sessions at shutdown and restores them at startup (XEP-0198 §5).
//!
//! A node that stops while no other is serving cannot hand over its sessions. It saves the resumable ones with their
//! homes' state, and restores them when it starts. Clients lose their connections but not their streams, and contacts
//! notice nothing. Saved state is used once. After a crash there is none: clients log in again and get their
//! unconfirmed messages from the message log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fmt, mem};

use bytes::{Buf, Bytes};
use futures_util::future::{BoxFuture, join_all, ready};
use futures_util::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use rookery_delivery::{
    ClusterEventHandler as _, ClusterSessionRestore, LocalSessions, NodeId, SessionCloseReason,
    SessionKey, SessionMoveError, SessionMoveReason, SessionTransfer,
};
use rookery_lifecycle::{TaskScope, TaskSpawnError};
use rookery_stanza::{BareJid, Jid};
use rookery_storage::record::VersionedRecord;
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep, timeout};

use crate::{AccountRouter, SavedAccount};

/// A pseudo node id: a session that is handed over to it is saved to disk instead. No real node has this id.
const SAVE_TO_DISK: NodeId = NodeId(0);

/// How often to check whether the sessions are ready to be saved, or have registered after being restored.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a node keeps its accounts running when the whole cluster stops, so that they can handle
/// the last stanzas from clients on other nodes.
const LINGER: Duration = Duration::from_secs(1);

/// How many accounts have their saved sessions restored concurrently, so that one Raft round can commit many.
const RESTORE_CONCURRENCY: usize = 1024;

/// How long after startup a client's request to resume an unknown stream is kept waiting. Another node may still be
/// restoring that stream.
///
/// After a stop of the whole cluster, the nodes start seconds apart. The value is less than the default of
/// `stream.negotiation_timeout_seconds`.
const RESTORE_WINDOW: Duration = Duration::from_secs(20);

/// How long startup waits for the restored sessions to register with the nodes that own their
/// accounts.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);

/// How often the other nodes are asked again for an unknown stream during `RESTORE_WINDOW`.
const RESTORE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Transfers departing sessions to other nodes, or saves them if none is serving. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SessionSaver {
    state: Arc<ShutdownSaveProgress>,
    pub(crate) peers: Option<Arc<dyn ClusterSessionRestore>>,
    started: Instant,
}

#[derive(Debug, Default)]
struct ShutdownSaveProgress {
    /// Set when this node is stopping and no other node is serving, so that sessions must be saved.
    has_begun: AtomicBool,
    /// The reference count of this `Arc` tells how many sessions are ready to be saved. Each
    /// session takes a clone once it has dropped its connection and has no stanza in flight.
    settled: Arc<()>,
    /// Set during shutdown once all nodes have closed the sessions that will not be saved. From
    /// then on no account moves to another node.
    are_homes_final: SetOnce<()>,
    /// Set when no stanza is in flight any more, so that the sessions can be serialised.
    is_quiet: SetOnce<()>,
    serialized: Mutex<Vec<(SessionKey, Bytes)>>,
}

/// Sessions that are about to be saved.
pub struct SessionsToSave {
    saved: SessionSaver,
    local_sessions: Arc<dyn LocalSessions>,
    /// The pending save requests, by stream id.
    save_requests: BTreeMap<Box<str>, BoxFuture<'static, Result<(), SessionMoveError>>>,
}

/// Iterates over the length-prefixed account records in the saved data.
struct SavedSessionsFileReader(Bytes);

// === impl SessionSaver ===

impl SessionSaver {
    /// Creates the session saver. `others` is the rest of the cluster, or `None` on a single node.
    pub fn new(others: Option<Arc<dyn ClusterSessionRestore>>) -> Self {
        let state = Arc::default();
        Self {
            state,
            peers: others,
            started: Instant::now(),
        }
    }

    /// Disconnects all resumable sessions in order to save them.
    pub fn begin(&self, local_sessions: Arc<dyn LocalSessions>) -> SessionsToSave {
        self.state.has_begun.store(true, Ordering::Release);
        let mut to_save = SessionsToSave {
            saved: self.clone(),
            local_sessions,
            save_requests: BTreeMap::new(),
        };
        to_save.request_saves();
        to_save
    }

    /// Restores the sessions that [`SessionsToSave::finish`] has saved. Must finish before any client is accepted.
    pub async fn restore(&self, contents: Bytes, router: &AccountRouter) {
        let mut handovers = Vec::new();
        let accounts = stream::iter(SavedSessionsFileReader(contents)).inspect(|it| {
            handovers.extend(
                (!it.handover.is_empty()).then(|| (it.account.clone(), it.handover.clone())),
            );
        });
        let restoring = accounts.map(|account| self.restore_account(account, router));
        let mut restoring = restoring.buffer_unordered(RESTORE_CONCURRENCY);
        let (mut count, mut unannounced) = (0, Vec::new());
        while let Some((restored, mut ended)) = restoring.next().await {
            count += restored;
            unannounced.append(&mut ended);
        }
        if count > 0 {
            Self::until_registered(router).await;
            tracing::info!(count, "restored saved sessions; their clients can resume");
        }
        drop(restoring);
        for (account, work) in handovers {
            router.restore_handover(account, work).await;
        }
        router.sessions_lost(unannounced).await;
    }

    async fn until_registered(router: &AccountRouter) {
        // Wait until the restored sessions are registered with the nodes that own their accounts.
        // Rooms resume sending once this node starts to serve, and a room message to an
        // unregistered session would bounce.
        let registered = async {
            while !router.shards.registering.is_drained() {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(REGISTER_TIMEOUT, registered).await.is_err() {
            tracing::warn!(
                "some restored sessions are not yet known to the nodes that handle their accounts; room messages to these sessions may bounce"
            );
        }
    }

    /// Spawns a task that holds the guard `expected` until the other nodes have restored their
    /// saved sessions too. The guard keeps rooms from removing occupants that have no session yet.
    ///
    /// This is needed after a stop of the whole cluster, because the nodes start seconds apart.
    pub fn await_others(
        &self,
        expected: impl Send + 'static,
        scope: &TaskScope,
    ) -> Result<(), TaskSpawnError> {
        let Some(others) = self.peers.clone() else {
            return Ok(());
        };
        scope.spawn("saved sessions of other nodes", async move {
            others.until_returned().await;
            drop(expected);
        })
    }

    /// Restores those saved sessions of an account whose resource is still free. Returns how many were restored, and
    /// the sessions whose contacts still need their unavailable presence.
    async fn restore_account(
        &self,
        mut account: SavedAccount,
        router: &AccountRouter,
    ) -> (usize, Vec<Jid>) {
        let mut ended = mem::take(&mut account.unannounced);
        if let Some(others) = &self.peers {
            let asked = account
                .sessions
                .iter()
                .map(|(key, _)| others.claim_restored(key));
            let mut here = join_all(asked).await.into_iter();
            let replaced = account
                .sessions
                .extract_if(.., |_| !here.next().unwrap_or(false));
            ended.extend(replaced.map(|(key, _)| key.jid));
        }
        let count = account.sessions.len();
        if count > 0 {
            router.restore_account(account).await;
        }
        (count, ended)
    }
}

impl SessionTransfer for SessionSaver {
    fn fetch(
        &self,
        account: &BareJid,
        stream: &str,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>> {
        let Some(others) = self.peers.clone() else {
            return ready(Err(SessionMoveError::Unknown)).boxed();
        };
        let (account, stream) = (account.clone(), stream.to_owned());
        let until = self.started + RESTORE_WINDOW;
        Box::pin(async move {
            loop {
                let may_come = Instant::now() < until && others.is_any_returning();
                match others.fetch(&account, &stream).await {
                    Err(SessionMoveError::Unknown) if may_come => {
                        sleep(RESTORE_POLL_INTERVAL).await;
                    }
                    fetched => return fetched,
                }
            }
        })
    }

    /// Saves sessions only if this node owns their account, because the account holds part of a
    /// session's state.
    fn saves(&self, account: &BareJid) -> bool {
        let is_home = |others: &Arc<dyn ClusterSessionRestore>| others.is_home_here(account);
        self.state.has_begun.load(Ordering::Acquire) && self.peers.as_ref().is_none_or(is_home)
    }

    fn ready(
        &self,
        account: &BareJid,
        to: NodeId,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>> {
        if to != SAVE_TO_DISK {
            return ready(Ok(())).boxed();
        }
        let (saved, account) = (self.clone(), account.clone());
        let settled = Arc::clone(&self.state.settled);
        async move {
            saved.state.are_homes_final.wait().await;
            // Check again that the account is on this node. It may have moved during the wait,
            // which happens when its oldest session ends.
            if !saved.saves(&account) {
                return Err(SessionMoveError::NotMoved);
            }
            saved.state.is_quiet.wait().await;
            drop(settled);
            Ok(())
        }
        .boxed()
    }

    fn transfer(
        &self,
        session: &SessionKey,
        to: NodeId,
        written: Bytes,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>> {
        match &self.peers {
            Some(others) if to != SAVE_TO_DISK => others.transfer(session, to, written),
            _ => {
                self.state
                    .serialized
                    .lock()
                    .push((session.clone(), written));
                ready(Ok(())).boxed()
            }
        }
    }
}

// === impl SessionsToSave ===

impl SessionsToSave {
    /// Waits until every session has ended or is ready to be saved. Clients whose sessions are not ready in time must
    /// log in again.
    /// Returns false if that takes longer than `within`.
    pub(crate) async fn wait_until_ready(
        &mut self,
        router: &AccountRouter,
        within: Duration,
    ) -> bool {
        let gathered = async {
            self.until_settled(router).await;
            let others = self.saved.peers.as_ref();
            if others.is_some_and(|it| it.is_any_alive()) {
                sleep(LINGER).await;
                self.saved.state.are_homes_final.set(()).unwrap_or_default();
                sleep(POLL_INTERVAL).await;
                self.until_settled(router).await;
            }
        };
        timeout(within, gathered).await.is_ok()
    }

    async fn until_settled(&mut self, router: &AccountRouter) {
        loop {
            let are_coming = self
                .saved
                .peers
                .as_ref()
                .is_some_and(|it| it.has_incoming_sessions());
            let sessions = router.sessions().await;
            if !are_coming && sessions < Arc::strong_count(&self.saved.state.settled) {
                return;
            }
            sleep(POLL_INTERVAL).await;
            // Ask again, because more sessions may have finished binding or arrived from other stopping nodes.
            self.request_saves();
            router.close_all(SessionCloseReason::SystemShutdown).await;
        }
    }

    /// Requests a save from each resumable session that has not been asked yet, or has refused.
    fn request_saves(&mut self) {
        // Drop the save requests that already have an answer, so that they are made again below. A
        // save succeeds only in `finish`, so an earlier answer is a refusal from a session that was
        // about to move to another node.
        self.save_requests
            .retain(|_, answer| answer.now_or_never().is_none());
        for (account, stream) in self.local_sessions.streams(Duration::ZERO) {
            if !self.save_requests.contains_key(&stream) && self.saved.saves(&account) {
                let why = SessionMoveReason::HandedOver;
                let asked = self
                    .local_sessions
                    .hand_over(&account, &stream, SAVE_TO_DISK, why);
                self.save_requests.insert(stream, asked);
            }
        }
    }

    /// Serialises the sessions once nothing is in flight. Returns the file contents and the number of sessions.
    ///
    /// `bound` are the sessions that the node had when its shutdown began. If that `is_late`, the next start sends
    /// unavailable presence for those that are not saved.
    pub async fn finish(
        self,
        router: &AccountRouter,
        within: Duration,
        bound: Vec<Jid>,
        mut is_late: bool,
    ) -> (Vec<u8>, usize) {
        self.saved.state.are_homes_final.set(()).unwrap_or_default();
        if self.saved.state.is_quiet.set(()).is_err() {
            tracing::error!("bug: the sessions of this node were saved twice");
        }
        if timeout(within, join_all(self.save_requests.into_values()))
            .await
            .is_err()
        {
            is_late = true;
            tracing::info!("timed out saving some sessions; their clients must log in again");
        }
        let written = mem::take(&mut *self.saved.state.serialized.lock());
        let count = written.len();
        let bound = if is_late { bound } else { Vec::new() };
        let repeats_presence = router.shards.has_outlived_peer.load(Ordering::Relaxed);
        (encode(written, bound, repeats_presence), count)
    }
}

/// Encodes the file of saved sessions. The next start sends unavailable presence for the rest of the `bound` sessions.
pub(crate) fn encode(
    written: Vec<(SessionKey, Bytes)>,
    bound: Vec<Jid>,
    repeats_presence: bool,
) -> Vec<u8> {
    let mut unannounced: BTreeSet<_> = bound.into_iter().collect();
    let mut accounts = BTreeMap::new();
    for session in written {
        unannounced.remove(&session.0.jid);
        let account = accounts.entry(session.0.jid.bare());
        account
            .or_insert_with_key(SavedAccount::new)
            .sessions
            .push(session);
    }
    for jid in unannounced {
        let account = accounts.entry(jid.bare());
        account
            .or_insert_with_key(SavedAccount::new)
            .unannounced
            .push(jid);
    }
    encode_accounts(accounts.into_values().map(|it| SavedAccount {
        repeats_presence,
        ..it
    }))
}

/// Encodes the accounts' unfinished work, to be appended to the file.
pub(crate) fn encode_handovers(handovers: Vec<(BareJid, Bytes)>) -> Vec<u8> {
    encode_accounts(
        handovers
            .into_iter()
            .map(|(account, handover)| SavedAccount {
                handover,
                ..SavedAccount::new(&account)
            }),
    )
}

fn encode_accounts(accounts: impl Iterator<Item = SavedAccount>) -> Vec<u8> {
    let mut contents = Vec::new();
    for record in accounts.map(|it| it.to_record()) {
        contents.extend_from_slice(&(record.len() as u64).to_be_bytes());
        contents.extend_from_slice(&record);
    }
    contents
}

// === impl SavedSessionsFileReader ===

impl SavedSessionsFileReader {
    /// Takes the next account record, without its length prefix. `None` if the data is truncated.
    fn record(&mut self) -> Option<Bytes> {
        let length = usize::try_from(self.0.try_get_u64().ok()?).ok()?;
        (length <= self.0.len()).then(|| self.0.split_to(length))
    }
}

impl fmt::Debug for SessionsToSave {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionsToSave").finish_non_exhaustive()
    }
}

impl Iterator for SavedSessionsFileReader {
    type Item = SavedAccount;

    fn next(&mut self) -> Option<SavedAccount> {
        while !self.0.is_empty() {
            let Some(record) = self.record() else {
                tracing::error!(
                    "the file of saved sessions is truncated; the clients of the missing sessions must log in again"
                );
                return None;
            };
            match SavedAccount::from_record(&record) {
                Ok(account) => return Some(account),
                Err(error) => {
                    tracing::error!(%error, "cannot decode saved sessions; their clients must log in again");
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_length_prefixed_and_a_truncated_one_is_not_returned() {
        let contents = b"\0\0\0\0\0\0\0\x03one\0\0\0\0\0\0\0\x03tw";
        let mut records = SavedSessionsFileReader(Bytes::from_static(contents));
        assert_eq!(records.record().unwrap(), b"one"[..]);
        assert_eq!(records.record(), None);
        assert_eq!(
            SavedSessionsFileReader(Bytes::from_static(b"\0\0")).record(),
            None
        );
    }
}
