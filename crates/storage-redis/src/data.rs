//! `DataStore` implementation: the records that features keep for an account.

use std::collections::BTreeSet;

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use redis::{Cmd, Value, cmd};
use rookery_stanza::BareJid;
use rookery_storage::{
    AccountState, DataStore, DataUpdate, DataWrite, DataWritten, Datum, Fence, StoreError, Term,
};

use crate::directory;
use crate::fence::digits;
use crate::keys::Keys;
use crate::queue::WhenFull;
use crate::store::RedisStore;
use crate::terms::{self, TermEntry, Terms};
use crate::{reply, rosters};

/// Number of search candidates fetched concurrently.
const CONCURRENT_FETCHES: usize = 32;

#[async_trait]
impl DataStore for RedisStore {
    async fn load_account(
        &self,
        account: &BareJid,
        kinds: &[&'static str],
    ) -> Result<Option<AccountState>, StoreError> {
        self.load(account, kinds).await
    }

    async fn read_data(
        &self,
        account: &BareJid,
        kind: &'static str,
        name: Option<&str>,
    ) -> Result<Vec<Datum>, StoreError> {
        let keys = self.wire.keys(account);
        let answer = match name {
            None => {
                let all = self.wire.read(&keys, vec![all_of(&keys, kind)]).await?;
                return records(kind, reply::one(all)?);
            }
            Some(name) => {
                let mut command = cmd("HGET");
                command.arg(keys.of_kind("data", kind)).arg(name);
                reply::one(self.wire.read(&keys, vec![command]).await?)?
            }
        };
        let value = reply::maybe_bytes(answer)?;
        let datum = |value| Datum {
            kind: kind.to_owned(),
            name: name.unwrap_or_default().to_owned(),
            value,
        };
        Ok(value.map(datum).into_iter().collect())
    }

    async fn update_data(
        &self,
        update: DataUpdate,
        fence: Fence,
    ) -> Result<DataWritten, StoreError> {
        self.update(update, fence).await
    }

    async fn find_data(
        &self,
        host: &str,
        kind: &'static str,
        terms: Vec<Term>,
        limit: usize,
    ) -> Result<Vec<(BareJid, Datum)>, StoreError> {
        self.find(host, kind, terms, limit).await
    }
}

impl RedisStore {
    async fn load(
        &self,
        account: &BareJid,
        kinds: &[&'static str],
    ) -> Result<Option<AccountState>, StoreError> {
        let keys = self.wire.keys(account);
        let mut of_account = cmd("HMGET");
        of_account
            .arg(keys.key("account"))
            .arg("credentials")
            .arg("roster_version")
            .arg("roster_floor");
        let mut items = cmd("HGETALL");
        items.arg(keys.key("roster"));
        let mut tombstones = cmd("ZRANGE");
        tombstones
            .arg(keys.key("tombstones"))
            .arg(0)
            .arg(-1)
            .arg("WITHSCORES");
        let mut kinds = kinds.to_vec();
        kinds.sort_unstable();
        let mut commands = vec![cmd("MULTI"), of_account, items, tombstones];
        commands.extend(kinds.iter().map(|kind| all_of(&keys, kind)));
        commands.push(cmd("EXEC"));
        let answers = self.wire.read(&keys, commands).await?;
        let answer = answers.into_iter().next_back().unwrap_or_default();
        let mut answers = reply::list(answer)?.into_iter();
        let mut next = || answers.next().unwrap_or_default();
        let [credentials, version, floor] = reply::exactly(reply::list(next())?)?;
        if credentials == Value::Nil {
            return Ok(None);
        }
        let roster = rosters::read(version, floor, next(), next())?;
        let mut data = Vec::new();
        for kind in kinds {
            data.extend(records(kind, next())?);
        }
        Ok(Some(AccountState { roster, data }))
    }

    async fn update(&self, update: DataUpdate, fence: Fence) -> Result<DataWritten, StoreError> {
        let account = &update.account;
        let keys = self.wire.keys(account);
        let mut kinds: Vec<&'static str> = update.writes.iter().map(kind_of).collect();
        kinds.sort_unstable();
        kinds.dedup();
        let (command, mut entries) = self.updating(&update, fence, &keys, &kinds);
        terms::enter(&self.wire, account, &entries).await?;
        let answer = self.wire.write(&keys, vec![command], WhenFull::Refuse);
        let answer = reply::one(answer.await?)?;
        let written = match answer {
            Value::Int(-1) => Ok(DataWritten::NoSuchAccount),
            Value::Int(-2) => Ok(DataWritten::Full),
            Value::Int(-3) => Err(StoreError::Fenced),
            former => {
                for record in reply::list(former)? {
                    let [kind, name, terms] = reply::exactly(reply::list(record)?)?;
                    let (kind, name) = (reply::text(kind)?, reply::text(name)?);
                    entries.extend(Terms::read(&reply::bytes(terms)?)?.entries(&kind, &name));
                }
                Ok(DataWritten::Done)
            }
        };
        // Remove stale search index entries: the new ones if the write failed, the previous ones if it succeeded.
        if !entries.is_empty() {
            Box::pin(terms::settle_entries(&self.wire, account, &entries)).await?;
        }
        written
    }

    /// Builds the script call for an update, and the index entries that its records need.
    fn updating(
        &self,
        update: &DataUpdate,
        fence: Fence,
        keys: &Keys,
        kinds: &[&'static str],
    ) -> (Cmd, BTreeSet<TermEntry>) {
        let mut names = vec![keys.key("account"), keys.key("kinds")];
        for kind in kinds {
            names.extend([keys.of_kind("data", kind), keys.of_kind("terms", kind)]);
        }
        names.push(keys.key("home"));
        let mut command = self.wire.scripts.update_data.call(&names);
        command.arg(digits(fence.epoch().unwrap_or(u64::MAX)));
        command.arg(update.limit).arg(kinds.len());
        for kind in kinds {
            command.arg(*kind);
        }
        let mut entries = BTreeSet::new();
        for write in &update.writes {
            let nth = kinds.iter().position(|kind| *kind == kind_of(write));
            let nth = nth.unwrap_or_default() + 1;
            match write {
                DataWrite::Put {
                    kind,
                    name,
                    value,
                    terms,
                } => {
                    let terms = Terms::of(terms);
                    entries.extend(terms.entries(kind, name));
                    command.arg("p").arg(nth).arg(name);
                    command.arg(value).arg(terms.write())
                }
                DataWrite::Remove { name, .. } => command.arg("r").arg(nth).arg(name),
                DataWrite::Clear { .. } => command.arg("c").arg(nth),
            };
        }
        (command, entries)
    }

    async fn find(
        &self,
        host: &str,
        kind: &'static str,
        terms: Vec<Term>,
        limit: usize,
    ) -> Result<Vec<(BareJid, Datum)>, StoreError> {
        let candidates = terms::find(&self.wire, host, kind, &terms).await?;
        let terms = &terms;
        let looked_at = candidates.into_iter().map(|(local, name)| async move {
            self.look_at(host, &local, (kind, name), terms).await
        });
        let mut looked_at = stream::iter(looked_at).buffered(CONCURRENT_FETCHES);
        let mut found = Vec::new();
        while found.len() < limit
            && let Some(next) = looked_at.next().await
        {
            found.extend(next?);
        }
        Ok(found)
    }

    /// Fetches a search candidate, and returns it if it matches all search terms.
    async fn look_at(
        &self,
        host: &str,
        local: &str,
        (kind, name): (&str, String),
        terms: &[Term],
    ) -> Result<Option<(BareJid, Datum)>, StoreError> {
        let account = directory::address(host, local)?;
        let keys = self.wire.keys(&account);
        let commands = ["terms", "data"].map(|of| {
            let mut command = cmd("HGET");
            command.arg(keys.of_kind(of, kind)).arg(&name);
            command
        });
        let [has, value] = reply::exactly(self.wire.read(&keys, commands.into()).await?)?;
        let (Some(has), Some(value)) = (reply::maybe_bytes(has)?, reply::maybe_bytes(value)?)
        else {
            return Ok(None);
        };
        let kind = kind.to_owned();
        let is_it = Terms::read(&has)?.have(terms);
        Ok(is_it.then_some((account, Datum { kind, name, value })))
    }
}

fn kind_of(write: &DataWrite) -> &'static str {
    match write {
        DataWrite::Put { kind, .. }
        | DataWrite::Remove { kind, .. }
        | DataWrite::Clear { kind } => kind,
    }
}

fn all_of(keys: &Keys, kind: &str) -> Cmd {
    let mut command = cmd("HGETALL");
    command.arg(keys.of_kind("data", kind));
    command
}

/// Parses the `HGETALL` reply with the records of one kind, sorted by name.
fn records(kind: &str, answer: Value) -> Result<Vec<Datum>, StoreError> {
    let datum = |(name, value)| {
        Ok(Datum {
            kind: kind.to_owned(),
            name: reply::text(name)?,
            value: reply::bytes(value)?,
        })
    };
    let records: Result<Vec<Datum>, StoreError> =
        reply::pairs(answer)?.into_iter().map(datum).collect();
    let mut records = records?;
    records.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(records)
}
