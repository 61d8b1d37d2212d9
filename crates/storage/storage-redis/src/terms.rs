//! Search index for account records. Each record's search terms are stored with its account, and
//! are authoritative. Lists for each XMPP host map the search terms back to the records.
//!
//! Such a list may be on another Redis server than the account, so the two cannot change
//! atomically. A list entry is therefore added before its record is written, and removed after the
//! record is removed. Entries can be stale, so readers check them against the record. A second list
//! holds the same entries sorted by account, so that deleting an account finds all of them, even
//! after a failed write.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use prost::Message;
use redis::cmd;
use rookery_stanza::BareJid;
use rookery_storage::{SearchTerm, StoreError};

use crate::keys::{self, PARTITIONS};
use crate::queue::FullQueuePolicy;
use crate::reply;
use crate::wire::RedisDispatcher;

/// Maximum index entries scanned per partition for one search term.
const MAX_SCANNED_ENTRIES: usize = 10_000;
/// Separates the fields of a search index entry. XML cannot contain this character.
const SEPARATOR: char = '\0';
/// Upper bound for prefix ranges: this byte never occurs in UTF-8.
const UPPER_BOUND: &[u8] = b"\xff";

/// Stored form of a record's search terms.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SearchTermsProto {
    #[prost(message, repeated, tag = "1")]
    terms: Vec<SearchTermProto>,
}

#[derive(Clone, PartialEq, Message)]
struct SearchTermProto {
    #[prost(string, tag = "1")]
    field: String,
    #[prost(string, tag = "2")]
    text: String,
}

/// An entry of the search index, which points from one search term to a record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SearchIndexEntry {
    kind: String,
    field: String,
    text: String,
    name: String,
}

// === impl SearchTermsProto ===

impl SearchTermsProto {
    pub(crate) fn of(terms: &[SearchTerm]) -> Self {
        let message = |term: &SearchTerm| SearchTermProto {
            field: term.field.to_owned(),
            text: term.text.clone(),
        };
        Self {
            terms: terms.iter().map(message).collect(),
        }
    }

    pub(crate) fn write(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    pub(crate) fn read(bytes: &[u8]) -> Result<Self, StoreError> {
        Self::decode(bytes).map_err(|error| {
            StoreError::Corrupt(format!("invalid search terms of a record: {error}"))
        })
    }

    /// Whether the record matches all of `wanted`: each must be a prefix of one of its search terms in the same field.
    pub(crate) fn matches_all(&self, wanted: &[SearchTerm]) -> bool {
        let has = |wanted: &SearchTerm| {
            let mut terms = self.terms.iter();
            terms.any(|term| term.field == wanted.field && term.text.starts_with(&wanted.text))
        };
        !self.terms.is_empty() && wanted.iter().all(has)
    }

    /// The search index entries for the record of this kind and name, one per search term.
    pub(crate) fn entries(&self, kind: &str, name: &str) -> impl Iterator<Item = SearchIndexEntry> {
        self.terms.iter().map(move |term| SearchIndexEntry {
            kind: kind.to_owned(),
            field: term.field.clone(),
            text: term.text.clone(),
            name: name.to_owned(),
        })
    }
}

// === impl SearchIndexEntry ===

impl SearchIndexEntry {
    /// Encodes this entry for the list that searches read, which is sorted by field and text. Each
    /// record kind has its own list.
    fn by_text(&self, local: &str) -> String {
        let Self {
            field, text, name, ..
        } = self;
        format!("{field}{SEPARATOR}{text}{SEPARATOR}{local}{SEPARATOR}{name}")
    }

    /// Encodes the entry for the list that is sorted by account, from which an account's entries are cleaned up.
    fn by_account(&self, local: &str) -> String {
        let Self {
            kind,
            field,
            text,
            name,
        } = self;
        format!("{local}{SEPARATOR}{kind}{SEPARATOR}{field}{SEPARATOR}{text}{SEPARATOR}{name}")
    }

    fn read(by_account: &str) -> Option<Self> {
        let mut parts = by_account.splitn(5, SEPARATOR).skip(1).map(str::to_owned);
        Some(Self {
            kind: parts.next()?,
            field: parts.next()?,
            text: parts.next()?,
            name: parts.next()?,
        })
    }
}

/// Adds entries to the search index of the account's host.
pub(crate) async fn add_entries(
    wire: &RedisDispatcher,
    account: &BareJid,
    entries: &BTreeSet<SearchIndexEntry>,
) -> Result<(), StoreError> {
    change(wire, account, entries, "ZADD").await
}

/// Corrects an account's search index entries to match its records: removes stale entries and adds
/// missing ones. Covers `kinds`, and every record kind that already has an entry.
pub(crate) async fn reconcile(
    wire: &RedisDispatcher,
    account: &BareJid,
    kinds: &[&str],
) -> Result<(), StoreError> {
    let entered = indexed_entries(wire, account).await?;
    let mut kinds: BTreeSet<String> = kinds.iter().map(|kind| (*kind).to_owned()).collect();
    kinds.extend(entered.iter().map(|entry| entry.kind.clone()));
    let true_ones = expected_entries(wire, account, &kinds).await?;
    add_entries(wire, account, &(&true_ones - &entered)).await?;
    let stale = &entered - &true_ones;
    if stale.is_empty() {
        return Ok(());
    }
    change(wire, account, &stale, "ZREM").await?;
    // A concurrent update may have made some of the removed entries valid again. Check the records
    // once more, and add those entries back.
    let true_ones = expected_entries(wire, account, &kinds).await?;
    add_entries(wire, account, &(&true_ones & &stale)).await
}

/// Corrects the given search index entries: adds the valid ones and removes the stale ones. Unlike
/// [`reconcile`], it takes no longer if the account has many other records.
pub(crate) async fn reconcile_entries(
    wire: &RedisDispatcher,
    account: &BareJid,
    entries: &BTreeSet<SearchIndexEntry>,
) -> Result<(), StoreError> {
    let current = current_among(wire, account, entries).await?;
    // Add the valid entries again, because a concurrent update may have removed them as stale. That can happen because
    // an entry is added to the search index before its record is written.
    add_entries(wire, account, &current).await?;
    let stale = entries - &current;
    if stale.is_empty() {
        return Ok(());
    }
    change(wire, account, &stale, "ZREM").await?;
    // A concurrent update may have made some of the removed entries valid again. Check the records
    // once more, and add those entries back.
    add_entries(wire, account, &current_among(wire, account, &stale).await?).await
}

/// Returns those of `entries` that are valid: their record exists and has that search term.
async fn current_among(
    wire: &RedisDispatcher,
    account: &BareJid,
    entries: &BTreeSet<SearchIndexEntry>,
) -> Result<BTreeSet<SearchIndexEntry>, StoreError> {
    let keys = wire.keys(account);
    let records: BTreeSet<_> = entries.iter().map(|it| (&it.kind, &it.name)).collect();
    let mut commands = Vec::with_capacity(records.len());
    for (kind, name) in &records {
        let mut command = cmd("HGET");
        command.arg(keys.of_kind("terms", kind)).arg(name);
        commands.push(command);
    }
    let mut current = BTreeSet::new();
    for ((kind, name), answer) in records.iter().zip(wire.read(&keys, commands).await?) {
        if let Some(terms) = reply::maybe_bytes(answer)? {
            current.extend(SearchTermsProto::read(&terms)?.entries(kind, name));
        }
    }
    Ok(&current & entries)
}

async fn change(
    wire: &RedisDispatcher,
    account: &BareJid,
    entries: &BTreeSet<SearchIndexEntry>,
    how: &str,
) -> Result<(), StoreError> {
    let local = account.local().unwrap_or_default();
    let part = wire.partition_keys(account.domain(), keys::partition_of(local));
    let command = |key: String, member: String| {
        let mut command = cmd(how);
        command.arg(key);
        if how == "ZADD" {
            command.arg(0);
        }
        command.arg(member);
        command
    };
    let mut commands = Vec::with_capacity(2 * entries.len());
    for entry in entries {
        let by_account = command(part.key("entries"), entry.by_account(local));
        let by_text = command(part.of_kind("found", &entry.kind), entry.by_text(local));
        // Each search index entry is stored in two lists, but stale entries are found only through `by_account`. So add
        // to `by_account` first and remove from it last: an interrupted change can then still be cleaned up.
        if how == "ZADD" {
            commands.extend([by_account, by_text]);
        } else {
            commands.extend([by_text, by_account]);
        }
    }
    if !commands.is_empty() {
        wire.write(&part, commands, FullQueuePolicy::Reject).await?;
    }
    Ok(())
}

/// The index entries of an account, including stale ones.
async fn indexed_entries(
    wire: &RedisDispatcher,
    account: &BareJid,
) -> Result<BTreeSet<SearchIndexEntry>, StoreError> {
    let local = account.local().unwrap_or_default();
    let part = wire.partition_keys(account.domain(), keys::partition_of(local));
    let mut command = cmd("ZRANGEBYLEX");
    command.arg(part.key("entries"));
    command.arg(format!("[{local}{SEPARATOR}"));
    command.arg([format!("({local}{SEPARATOR}").as_bytes(), UPPER_BOUND].concat());
    let members = reply::list(reply::one(wire.read(&part, vec![command]).await?)?)?;
    let read = |member| {
        let odd = || StoreError::Corrupt("invalid entry in the search index".to_owned());
        SearchIndexEntry::read(&reply::text(member)?).ok_or_else(odd)
    };
    members.into_iter().map(read).collect()
}

/// The index entries that an account's records should have.
async fn expected_entries(
    wire: &RedisDispatcher,
    account: &BareJid,
    kinds: &BTreeSet<String>,
) -> Result<BTreeSet<SearchIndexEntry>, StoreError> {
    let keys = wire.keys(account);
    let terms = |kind| {
        let mut command = cmd("HGETALL");
        command.arg(keys.of_kind("terms", kind));
        command
    };
    let commands: Vec<_> = kinds.iter().map(|kind| terms(kind)).collect();
    let mut entries = BTreeSet::new();
    if commands.is_empty() {
        return Ok(entries);
    }
    for (kind, answer) in kinds.iter().zip(wire.read(&keys, commands).await?) {
        for (name, terms) in reply::pairs(answer)? {
            let terms = SearchTermsProto::read(&reply::bytes(terms)?)?;
            entries.extend(terms.entries(kind, &reply::text(name)?));
        }
    }
    Ok(entries)
}

/// Finds the candidates for a search: the sorted (localpart, record name) pairs that may match all search terms.
pub(crate) async fn find(
    wire: &RedisDispatcher,
    host: &str,
    kind: &str,
    terms: &[SearchTerm],
) -> Result<Vec<(String, String)>, StoreError> {
    let parts = (0..PARTITIONS).map(|part| find_in(wire, host, kind, terms, part));
    let mut found: Vec<_> = try_join_all(parts).await?.into_iter().flatten().collect();
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

async fn find_in(
    wire: &RedisDispatcher,
    host: &str,
    kind: &str,
    terms: &[SearchTerm],
    part: u8,
) -> Result<Vec<(String, String)>, StoreError> {
    let keys = wire.partition_keys(host, part);
    // Look up only the longest search term, which should match the fewest records. The other terms are checked against
    // each record that is found.
    let longest = terms.iter().max_by_key(|term| term.text.len());
    let mut command = cmd("ZRANGEBYLEX");
    command.arg(keys.of_kind("found", kind));
    match longest {
        None => command.arg("-").arg("+"),
        Some(term) => {
            let begin = format!("[{}{SEPARATOR}{}", term.field, term.text);
            let end = format!("({}{SEPARATOR}{}", term.field, term.text);
            let end = [end.as_bytes(), UPPER_BOUND].concat();
            command.arg(begin).arg(end)
        }
    };
    command.arg("LIMIT").arg(0).arg(MAX_SCANNED_ENTRIES);
    let answer = reply::one(wire.read(&keys, vec![command]).await?)?;
    let mut found = Vec::new();
    for member in reply::list(answer)? {
        let member = reply::text(member)?;
        let mut parts = member.splitn(4, SEPARATOR).skip(2);
        if let (Some(local), Some(name)) = (parts.next(), parts.next()) {
            found.push((local.to_owned(), name.to_owned()));
        }
    }
    Ok(found)
}
