//! The message log writer's per-account cache: epoch (fencing token), last message id and recent deduplication ids.

use std::sync::Arc;

use foldhash::HashMap;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    LastIdAndUndeliveredCount as LogTail, StanzaDedupId, StoredMessageId,
};
use rusqlite::Connection;

use super::failure;
use super::index::MessageIndexEntry;
use super::unindexed::UnindexedChanges;
use super::view::{self, AccountAppendState, AccountLogSnapshot};

/// Number of accounts in the log writer's cache above which unused entries are evicted.
const MAX_CACHED_ACCOUNTS: usize = 1 << 16;
/// Limits the growth of an account's cache entry, which tracks every sending session to detect duplicates. After about
/// this many new sessions, the entry is reloaded without those that have been idle for an hour.
const MAX_NEW_SESSIONS: usize = 256;

/// Caches what the writer needs to append to each account's message log. Entries are loaded from the index.
#[derive(Debug)]
pub(crate) struct AccountAppendStateCache {
    tail: Arc<UnindexedChanges>,
    connection: Connection,
    entries: HashMap<BareJid, CachedAccountAppendState>,
    /// Accounts whose cache entries track too many sending sessions. The next call to `sweep` evicts them.
    stale: Vec<BareJid>,
}

#[derive(Debug)]
struct CachedAccountAppendState {
    state: AccountAppendState,
    /// Whether this cache entry was used since the last eviction pass (`sweep`).
    used: bool,
    /// Limit on the sending sessions that this cache entry tracks for duplicate detection. At the
    /// limit, the entry is reloaded to drop the inactive sessions.
    reload_at_sessions: usize,
}

// === impl AccountAppendStateCache ===

impl AccountAppendStateCache {
    pub(crate) fn new(tail: Arc<UnindexedChanges>, connection: Connection) -> Self {
        Self {
            tail,
            connection,
            entries: HashMap::default(),
            stale: Vec::new(),
        }
    }

    /// Returns the state needed to append to an account's message log. On a cache miss, loads it with the deduplication
    /// data of the hour before `now`.
    pub(crate) fn get(
        &mut self,
        account: &BareJid,
        now: u64,
    ) -> Result<&mut AccountAppendState, StoreError> {
        if !self.entries.contains_key(account) {
            self.load(account, now)?;
        }
        let kept = self.entries.get_mut(account);
        let kept = kept.ok_or_else(|| {
            StoreError::Unavailable(
                "account missing from the log writer's cache; this is a bug".to_owned(),
            )
        })?;
        kept.used = true;
        if kept.state.highest_counts.len() == kept.reload_at_sessions {
            self.stale.push(account.clone());
        }
        Ok(&mut kept.state)
    }

    fn load(&mut self, account: &BareJid, now: u64) -> Result<(), StoreError> {
        let home = self.with_snapshot(account, |view| view.append_state(now))?;
        let kept = CachedAccountAppendState {
            used: true,
            reload_at_sessions: MAX_NEW_SESSIONS + 2 * home.highest_counts.len(),
            state: home,
        };
        self.entries.insert(account.clone(), kept);
        Ok(())
    }

    /// Finds a duplicate: the id of a committed message with this deduplication id from the hour before `now`.
    pub(crate) fn find_duplicate(
        &self,
        account: &BareJid,
        ingress: StanzaDedupId,
        now: u64,
    ) -> Result<Option<StoredMessageId>, StoreError> {
        self.with_snapshot(account, |view| view.find_duplicate(ingress, now))
    }

    /// Reads an account's last message id and its number of undelivered messages.
    pub(crate) fn tail(&self, account: &BareJid) -> Result<LogTail, StoreError> {
        #[expect(
            clippy::redundant_closure_for_method_calls,
            reason = "the method is of one lifetime"
        )]
        self.with_snapshot(account, |view| view.tail())
    }

    /// Finds a stored message that is archived or awaiting delivery.
    pub(crate) fn find(
        &self,
        account: &str,
        id: StoredMessageId,
    ) -> Result<Option<MessageIndexEntry>, StoreError> {
        let found =
            view::with_snapshot(&self.connection, &self.tail, account, |view| view.by_id(id));
        let found = found.map_err(failure::of_sqlite)?;
        Ok(found.filter(|found| found.archived || found.owed))
    }

    fn with_snapshot<T>(
        &self,
        account: &BareJid,
        work: impl FnOnce(&AccountLogSnapshot<'_>) -> rusqlite::Result<T>,
    ) -> Result<T, StoreError> {
        view::with_snapshot(&self.connection, &self.tail, account.as_str(), work)
            .map_err(failure::of_sqlite)
    }

    /// Evicts an account from the cache.
    pub(crate) fn evict(&mut self, account: &BareJid) {
        self.entries.remove(account);
    }

    /// Evicts all accounts from the cache.
    pub(crate) fn evict_all(&mut self) {
        self.entries.clear();
    }

    /// Evicts unused accounts if the cache is too large. Call this only between commits: uncommitted changes exist
    /// only in the cache, and eviction would lose them.
    pub(crate) fn sweep(&mut self) {
        for account in self.stale.drain(..) {
            self.entries.remove(&account);
        }
        if self.entries.len() <= MAX_CACHED_ACCOUNTS {
            return;
        }
        self.entries
            .retain(|_, kept| std::mem::replace(&mut kept.used, false));
        if self.entries.len() > MAX_CACHED_ACCOUNTS / 2 {
            self.entries.clear();
        }
    }
}
