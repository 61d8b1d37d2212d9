//! Repeats the failed writes of records for which no request waits, such as the last logout or a position in a room.

use std::hash::{DefaultHasher, Hash, Hasher};

use prost::Message;
use rookery_stanza::BareJid;
use rookery_storage::{AccountRecordUpdate, AccountRecordWrite, kinds, removal};

const RETRY_PAUSE_MS: u64 = 5000;
/// The writes are given up after failing for this long.
const MAX_FAILING_MS: u64 = 60 * 60_000;
/// Maximum failed writes, and maximum remembered records.
const MAX_RECORDS: usize = 2048;

/// An account's failed writes. Takes no memory until it has written a record.
#[derive(Debug, Default)]
pub(super) struct BackgroundWrites(Option<Box<WriteState>>);

#[derive(Debug, Default)]
struct WriteState {
    /// Each with its quota.
    failed: Vec<(AccountRecordWrite, u64)>,
    /// In unix milliseconds.
    failing_since: Option<u64>,
    retry_at: u64,
    /// The keys of the first records that this home has written. A previous home's write of them is outdated.
    written: Vec<u64>,
}

/// A write for the account's next home.
#[derive(Clone, PartialEq, Message)]
pub(super) struct WriteRecord {
    #[prost(string, tag = "1")]
    kind: String,
    /// Absent for all records of the kind.
    #[prost(string, optional, tag = "2")]
    name: Option<String>,
    /// Absent for a removal.
    #[prost(bytes = "vec", optional, tag = "3")]
    value: Option<Vec<u8>>,
    /// The search terms, which in these records all name accounts.
    #[prost(string, repeated, tag = "4")]
    accounts: Vec<String>,
    #[prost(uint64, tag = "5")]
    limit: u64,
}

impl BackgroundWrites {
    /// Records writes that wait for the store. They replace the failed ones of the same records, which would undo them.
    pub(super) fn requested(&mut self, update: &AccountRecordUpdate) {
        let state = self.0.get_or_insert_default();
        for write in &update.writes {
            let record = key(write);
            if let Some(failed) = state.failed.iter_mut().find(|it| key(&it.0) == record) {
                *failed = (write.clone(), update.limit);
            }
            if state.written.len() < MAX_RECORDS && !state.written.contains(&record) {
                state.written.push(record);
            }
        }
    }

    /// Records that the store has answered. Returns whether that ends a failure, so that the account must be reloaded.
    pub(super) fn finished(&mut self, update: &AccountRecordUpdate) -> bool {
        let state = self.0.get_or_insert_default();
        for done in update.writes.iter().map(key) {
            state.failed.retain(|(it, _)| key(it) != done);
        }
        state
            .failing_since
            .take_if(|_| state.failed.is_empty())
            .is_some()
    }

    /// Keeps writes for another attempt. Returns the kinds of those that are given up.
    pub(super) fn failed(&mut self, update: AccountRecordUpdate, now: u64) -> Vec<&'static str> {
        let state = self.0.get_or_insert_default();
        for write in update.writes {
            state.failed.retain(|(it, _)| key(it) != key(&write));
            state.failed.push((write, update.limit));
        }
        state.retry_at = now + RETRY_PAUSE_MS;
        state.failing_since.get_or_insert(now);
        let is_over = state
            .failing_since
            .take_if(|it| now > *it + MAX_FAILING_MS)
            .is_some();
        let surplus = state
            .failed
            .len()
            .saturating_sub(if is_over { 0 } else { MAX_RECORDS });
        state
            .failed
            .drain(..surplus)
            .map(|(it, _)| target(&it).0)
            .collect()
    }

    fn pending(&self) -> &[(AccountRecordWrite, u64)] {
        self.0.as_ref().map_or(&[], |it| &it.failed)
    }

    pub(super) fn has_failed(&self, kind: &str) -> bool {
        self.pending().iter().any(|(it, _)| target(it).0 == kind)
    }

    /// When to repeat the failed writes; `None` if there are none.
    #[inline]
    pub(super) fn deadline(&self) -> Option<u64> {
        self.0
            .as_ref()
            .filter(|it| !it.failed.is_empty())
            .map(|it| it.retry_at)
    }

    pub(super) fn take_retries(&mut self, account: &BareJid) -> Vec<AccountRecordUpdate> {
        let failed = self.0.as_mut().map(|it| std::mem::take(&mut it.failed));
        let mut updates = Vec::<AccountRecordUpdate>::new();
        for (write, limit) in failed.unwrap_or_default() {
            match updates.last_mut().filter(|it| it.limit == limit) {
                Some(last) => last.writes.push(write),
                None => updates.push(AccountRecordUpdate {
                    account: account.clone(),
                    writes: vec![write],
                    limit,
                }),
            }
        }
        updates
    }

    pub(super) fn handover(&self) -> Vec<WriteRecord> {
        let record = |(write, limit): &(AccountRecordWrite, u64)| {
            let (kind, name) = target(write);
            let (value, accounts) = match write {
                AccountRecordWrite::Put { value, terms, .. } => (
                    Some(value.clone()),
                    terms.iter().map(|it| it.text.clone()).collect(),
                ),
                _ => (None, Vec::new()),
            };
            WriteRecord {
                kind: kind.to_owned(),
                name: name.map(str::to_owned),
                value,
                accounts,
                limit: *limit,
            }
        };
        self.pending().iter().map(record).collect()
    }

    pub(super) fn take_over(&mut self, records: Vec<WriteRecord>, now: u64) {
        for (write, limit) in records.into_iter().filter_map(WriteRecord::into_write) {
            let state = self.0.get_or_insert_default();
            let mut newer = state
                .failed
                .iter()
                .map(|(it, _)| key(it))
                .chain(state.written.iter().copied());
            if newer.all(|it| it != key(&write)) {
                state.failed.push((write, limit));
                state.failing_since.get_or_insert(now);
                state.retry_at = now;
            }
        }
    }
}

impl WriteRecord {
    /// `None` for a kind of a later release.
    fn into_write(self) -> Option<(AccountRecordWrite, u64)> {
        let kind = *kinds::ALL.iter().find(|it| **it == self.kind)?;
        let accounts = self
            .accounts
            .iter()
            .filter_map(|it| BareJid::parse(it).ok());
        let terms = accounts
            .map(|it| removal::account_search_term(&it))
            .collect();
        let write = match (self.name, self.value) {
            (Some(name), Some(value)) => AccountRecordWrite::Put {
                kind,
                name,
                value,
                terms,
            },
            (Some(name), None) => AccountRecordWrite::Remove { kind, name },
            (None, _) => AccountRecordWrite::Clear { kind },
        };
        Some((write, self.limit))
    }
}

/// The kind and the name of the records that a write changes.
pub(super) fn target(write: &AccountRecordWrite) -> (&'static str, Option<&str>) {
    match write {
        AccountRecordWrite::Put { kind, name, .. } | AccountRecordWrite::Remove { kind, name } => {
            (kind, Some(name))
        }
        AccountRecordWrite::Clear { kind } => (kind, None),
    }
}

fn key(write: &AccountRecordWrite) -> u64 {
    let mut hasher = DefaultHasher::new();
    target(write).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update(value: u8) -> AccountRecordUpdate {
        let write = AccountRecordWrite::Put {
            kind: kinds::ALL[0],
            name: String::new(),
            value: vec![value],
            terms: Vec::new(),
        };
        AccountRecordUpdate {
            account: BareJid::parse("a@example.com").unwrap(),
            writes: vec![write],
            limit: 0,
        }
    }

    fn retries(mut writes: BackgroundWrites) -> Vec<AccountRecordWrite> {
        let updates = writes.take_retries(&update(0).account);
        updates.into_iter().flat_map(|it| it.writes).collect()
    }

    #[test]
    fn a_failed_write_never_undoes_a_later_one_that_is_unanswered() {
        let (mut home, mut next, mut busy) = <[BackgroundWrites; 3]>::default().into();
        home.failed(update(1), 0);
        busy.requested(&update(2));
        busy.take_over(home.handover(), 0);
        assert_eq!(retries(busy), []);

        home.requested(&update(2));
        next.take_over(home.handover(), 0);
        assert_eq!(retries(next), update(2).writes);
        assert_eq!(retries(home), update(2).writes);
    }
}
