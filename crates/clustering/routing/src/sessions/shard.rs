//! One partition of the session table: a byte buffer (arena) of account records, and an index of their offsets.
//!
//! A changed record is appended, and its old copy becomes garbage. The arena is compacted when an eighth of it is
//! garbage.

use std::hash::BuildHasher;

use hashbrown::HashTable;

use super::SessionRoute;
use super::account::{self, EncodedSessionRoutes, SessionTableKey};

/// One partition of the session table: a subset of the accounts, with their routes.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionTablePartition {
    /// Where in the arena the record of each account begins.
    index: HashTable<u32>,
    arena: Vec<u8>,
    garbage: usize,
}

/// The arena is not compacted while it holds fewer bytes of stale records than this.
const MIN_GARBAGE_BYTES: usize = 4096;

// === impl SessionTablePartition ===

impl SessionTablePartition {
    /// The routes of an account.
    pub(crate) fn get(
        &self,
        hash: u64,
        key: SessionTableKey<'_>,
    ) -> Option<EncodedSessionRoutes<'_>> {
        let at = self.index.find(hash, |at| self.record(*at).0 == key)?;
        Some(self.record(*at).1)
    }

    /// Replaces an account's routes.
    pub(crate) fn put(
        &mut self,
        hash: u64,
        key: SessionTableKey<'_>,
        routes: &[SessionRoute],
        hasher: &impl BuildHasher,
    ) {
        self.remove(hash, key);
        self.compact();
        if routes.is_empty() {
            return;
        }
        let at = u32::try_from(self.arena.len()).unwrap_or(u32::MAX);
        let mut record = Vec::with_capacity(128);
        account::write(&mut record, key, routes);
        self.append(&record);
        let arena = &self.arena;
        let rehash = |at: &u32| hasher.hash_one(account::read(bytes_from(arena, *at)).0);
        self.index.insert_unique(hash, at, rehash);
    }

    /// All accounts and their routes.
    pub(crate) fn iter(
        &self,
    ) -> impl Iterator<Item = (SessionTableKey<'_>, EncodedSessionRoutes<'_>)> {
        self.index.iter().map(|at| self.record(*at))
    }

    /// Number of accounts in this partition.
    pub(crate) fn len(&self) -> usize {
        self.index.len()
    }

    /// Memory allocated for this partition, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.arena.capacity() + self.index.allocation_size()
    }

    fn record(&self, at: u32) -> (SessionTableKey<'_>, EncodedSessionRoutes<'_>) {
        account::read(bytes_from(&self.arena, at))
    }

    fn remove(&mut self, hash: u64, key: SessionTableKey<'_>) {
        let arena = &self.arena;
        let is_key = |at: &u32| account::read(bytes_from(arena, *at)).0 == key;
        if let Ok(entry) = self.index.find_entry(hash, is_key) {
            let (at, _) = entry.remove();
            self.garbage += account::length(bytes_from(arena, at));
        }
    }

    fn compact(&mut self) {
        if self.garbage < MIN_GARBAGE_BYTES.max(self.arena.len() / 8) {
            return;
        }
        let mut arena = Vec::with_capacity(self.arena.len() - self.garbage);
        for at in &mut self.index {
            let record = bytes_from(&self.arena, *at);
            let record = record.get(..account::length(record)).unwrap_or(record);
            *at = u32::try_from(arena.len()).unwrap_or(u32::MAX);
            arena.extend_from_slice(record);
        }
        self.arena = arena;
        self.garbage = 0;
    }

    /// Appends a record. The arena grows by an eighth instead of doubling, to keep the memory per session low.
    fn append(&mut self, record: &[u8]) {
        if self.arena.capacity() - self.arena.len() < record.len() {
            let more = self.arena.len() / 8;
            self.arena.reserve_exact(record.len().max(more));
        }
        self.arena.extend_from_slice(record);
    }
}

fn bytes_from(arena: &[u8], at: u32) -> &[u8] {
    let at = usize::try_from(at).unwrap_or(usize::MAX);
    arena.get(at..).unwrap_or_default()
}
