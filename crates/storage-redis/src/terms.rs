//! What records are found by: in the record's account, where it is true, and in lists of the host, which lead there.
//!
//! A list is on another server than the account, perhaps, and the two cannot change in one step. So an entry is there
//! before its record is, and goes after it: it may be there too long, and whoever follows it looks. Beside the lists is
//! one of all entries by account, so that none outlives its account, whatever went wrong when it was made.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use prost::Message;
use redis::cmd;
use rookery_stanza::BareJid;
use rookery_storage::{StoreError, Term};

use crate::keys::{self, PARTS};
use crate::queue::Crowded;
use crate::reply;
use crate::wire::Wire;

/// How many entries of one part are looked through for one term.
const ENTRIES: usize = 10_000;
/// What ends each part of an entry; no XML has it in it.
const END: char = '\0';
/// Above all that text may go on with: no UTF-8 has this byte in it.
const ABOVE: &[u8] = b"\xff";

/// The terms of a record, as they are stored.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Terms {
    #[prost(message, repeated, tag = "1")]
    terms: Vec<TermMessage>,
}

#[derive(Clone, PartialEq, Message)]
struct TermMessage {
    #[prost(string, tag = "1")]
    field: String,
    #[prost(string, tag = "2")]
    text: String,
}

/// An entry: what leads to a record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    kind: String,
    field: String,
    text: String,
    name: String,
}

// === impl Terms ===

impl Terms {
    pub(crate) fn of(terms: &[Term]) -> Self {
        let message = |term: &Term| TermMessage {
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
        Self::decode(bytes)
            .map_err(|error| StoreError::Corrupt(format!("the terms of a record: {error}")))
    }

    /// Whether the record has, for each of `wanted`, a term that begins with it.
    pub(crate) fn have(&self, wanted: &[Term]) -> bool {
        let has = |wanted: &Term| {
            let mut terms = self.terms.iter();
            terms.any(|term| term.field == wanted.field && term.text.starts_with(&wanted.text))
        };
        !self.terms.is_empty() && wanted.iter().all(has)
    }

    /// The entries that lead to the record of this kind and name.
    pub(crate) fn entries(&self, kind: &str, name: &str) -> impl Iterator<Item = Entry> {
        self.terms.iter().map(move |term| Entry {
            kind: kind.to_owned(),
            field: term.field.clone(),
            text: term.text.clone(),
            name: name.to_owned(),
        })
    }
}

// === impl Entry ===

impl Entry {
    /// As it is in the list of its kind.
    fn by_text(&self, local: &str) -> String {
        let Self {
            field, text, name, ..
        } = self;
        format!("{field}{END}{text}{END}{local}{END}{name}")
    }

    /// As it is in the list of all.
    fn by_account(&self, local: &str) -> String {
        let Self {
            kind,
            field,
            text,
            name,
        } = self;
        format!("{local}{END}{kind}{END}{field}{END}{text}{END}{name}")
    }

    fn read(by_account: &str) -> Option<Self> {
        let mut parts = by_account.splitn(5, END).skip(1).map(str::to_owned);
        Some(Self {
            kind: parts.next()?,
            field: parts.next()?,
            text: parts.next()?,
            name: parts.next()?,
        })
    }
}

/// Puts entries into the lists of the account's host.
pub(crate) async fn enter(
    wire: &Wire,
    account: &BareJid,
    entries: &BTreeSet<Entry>,
) -> Result<(), StoreError> {
    change(wire, account, entries, "ZADD").await
}

/// Has the lists say what the records of an account say: whatever leads to none any more goes, and whatever leads to a record
/// of these kinds is there.
pub(crate) async fn settle(
    wire: &Wire,
    account: &BareJid,
    kinds: &[&str],
) -> Result<(), StoreError> {
    let entered = entered(wire, account).await?;
    let mut kinds: BTreeSet<String> = kinds.iter().map(|kind| (*kind).to_owned()).collect();
    kinds.extend(entered.iter().map(|entry| entry.kind.clone()));
    let true_ones = of_records(wire, account, &kinds).await?;
    enter(wire, account, &(&true_ones - &entered)).await?;
    let stale = &entered - &true_ones;
    if stale.is_empty() {
        return Ok(());
    }
    change(wire, account, &stale, "ZREM").await?;
    // A record may have got these terms meanwhile.
    let true_ones = of_records(wire, account, &kinds).await?;
    enter(wire, account, &(&true_ones & &stale)).await
}

/// Does what [`settle`] does for these entries alone, so that the cost does not depend on the account's other records.
pub(crate) async fn settle_entries(
    wire: &Wire,
    account: &BareJid,
    entries: &BTreeSet<Entry>,
) -> Result<(), StoreError> {
    let current = current_among(wire, account, entries).await?;
    // A concurrent update may have removed them before this one wrote its records.
    enter(wire, account, &current).await?;
    let stale = entries - &current;
    if stale.is_empty() {
        return Ok(());
    }
    change(wire, account, &stale, "ZREM").await?;
    // A record may have got these terms meanwhile.
    enter(wire, account, &current_among(wire, account, &stale).await?).await
}

/// Filters `entries` down to the ones that point to a record.
async fn current_among(
    wire: &Wire,
    account: &BareJid,
    entries: &BTreeSet<Entry>,
) -> Result<BTreeSet<Entry>, StoreError> {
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
            current.extend(Terms::read(&terms)?.entries(kind, name));
        }
    }
    Ok(&current & entries)
}

async fn change(
    wire: &Wire,
    account: &BareJid,
    entries: &BTreeSet<Entry>,
    how: &str,
) -> Result<(), StoreError> {
    let local = account.local().unwrap_or_default();
    let part = wire.part(account.domain(), keys::part(local));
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
        // What leads to a record is in the list of all for as long as it is anywhere.
        if how == "ZADD" {
            commands.extend([by_account, by_text]);
        } else {
            commands.extend([by_text, by_account]);
        }
    }
    if !commands.is_empty() {
        wire.write(&part, commands, Crowded::Refuse).await?;
    }
    Ok(())
}

/// The entries of an account, whether they lead to a record or not.
async fn entered(wire: &Wire, account: &BareJid) -> Result<BTreeSet<Entry>, StoreError> {
    let local = account.local().unwrap_or_default();
    let part = wire.part(account.domain(), keys::part(local));
    let mut command = cmd("ZRANGEBYLEX");
    command.arg(part.key("entries"));
    command.arg(format!("[{local}{END}"));
    command.arg([format!("({local}{END}").as_bytes(), ABOVE].concat());
    let members = reply::list(reply::one(wire.read(&part, vec![command]).await?)?)?;
    let read = |member| {
        let odd = || StoreError::Corrupt("an entry of what records are found by".to_owned());
        Entry::read(&reply::text(member)?).ok_or_else(odd)
    };
    members.into_iter().map(read).collect()
}

/// The entries that lead to the records of an account.
async fn of_records(
    wire: &Wire,
    account: &BareJid,
    kinds: &BTreeSet<String>,
) -> Result<BTreeSet<Entry>, StoreError> {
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
            let terms = Terms::read(&reply::bytes(terms)?)?;
            entries.extend(terms.entries(kind, &reply::text(name)?));
        }
    }
    Ok(entries)
}

/// Localparts and names of the records of a kind that may have all terms, in their order.
pub(crate) async fn find(
    wire: &Wire,
    host: &str,
    kind: &str,
    terms: &[Term],
) -> Result<Vec<(String, String)>, StoreError> {
    let parts = (0..PARTS).map(|part| find_in(wire, host, kind, terms, part));
    let mut found: Vec<_> = try_join_all(parts).await?.into_iter().flatten().collect();
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

async fn find_in(
    wire: &Wire,
    host: &str,
    kind: &str,
    terms: &[Term],
    part: u8,
) -> Result<Vec<(String, String)>, StoreError> {
    let keys = wire.part(host, part);
    // The longest text leads to the fewest; the record says whether it has the others.
    let longest = terms.iter().max_by_key(|term| term.text.len());
    let mut command = cmd("ZRANGEBYLEX");
    command.arg(keys.of_kind("found", kind));
    match longest {
        None => command.arg("-").arg("+"),
        Some(term) => {
            let begin = format!("[{}{END}{}", term.field, term.text);
            let end = format!("({}{END}{}", term.field, term.text);
            let end = [end.as_bytes(), ABOVE].concat();
            command.arg(begin).arg(end)
        }
    };
    command.arg("LIMIT").arg(0).arg(ENTRIES);
    let answer = reply::one(wire.read(&keys, vec![command]).await?)?;
    let mut found = Vec::new();
    for member in reply::list(answer)? {
        let member = reply::text(member)?;
        let mut parts = member.splitn(4, END).skip(2);
        if let (Some(local), Some(name)) = (parts.next(), parts.next()) {
            found.push((local.to_owned(), name.to_owned()));
        }
    }
    Ok(found)
}
