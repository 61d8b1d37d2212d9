//! `AccountRecordStore` implementation: the records that features keep for an account.

use std::collections::BTreeSet;

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use redis::{Cmd, Value, cmd};
use rookery_stanza::BareJid;
use rookery_storage::{
    AccountRecord, AccountRecordStore, AccountRecordUpdate, AccountRecordWrite,
    RecordUpdateOutcome, SearchTerm, StoreError, StoredAccountState, WriteFencingToken,
};

use crate::directory;
use crate::fence::hex_digits;
use crate::keys::RedisKeyBuilder;
use crate::queue::FullQueuePolicy;
use crate::store::RedisStore;
use crate::terms::{self, SearchIndexEntry, SearchTermsProto};
use crate::{reply, rosters};

/// Number of search candidates fetched concurrently.
const CONCURRENT_FETCHES: usize = 32;

#[async_trait]
impl AccountRecordStore for RedisStore {
    async fn load_account(
        &self,
        account: &BareJid,
        kinds: &[&'static str],
    ) -> Result<Option<StoredAccountState>, StoreError> {
        self.load(account, kinds).await
    }

    async fn read_data(
        &self,
        account: &BareJid,
        kind: &'static str,
        name: Option<&str>,
    ) -> Result<Vec<AccountRecord>, StoreError> {
        let keys = self.dispatcher.keys(account);
        let answer = match name {
            None => {
                let all = self
                    .dispatcher
                    .read(&keys, vec![read_kind_command(&keys, kind)])
                    .await?;
                return records(kind, reply::one(all)?);
            }
            Some(name) => {
                let mut command = cmd("HGET");
                command.arg(keys.of_kind("data", kind)).arg(name);
                reply::one(self.dispatcher.read(&keys, vec![command]).await?)?
            }
        };
        let value = reply::maybe_bytes(answer)?;
        let datum = |value| AccountRecord {
            kind: kind.to_owned(),
            name: name.unwrap_or_default().to_owned(),
            value,
        };
        Ok(value.map(datum).into_iter().collect())
    }

    async fn update_data(
        &self,
        update: AccountRecordUpdate,
        fence: WriteFencingToken,
    ) -> Result<RecordUpdateOutcome, StoreError> {
        self.update(update, fence).await
    }

    async fn find_data(
        &self,
        host: &str,
        kind: &'static str,
        terms: Vec<SearchTerm>,
        limit: usize,
    ) -> Result<Vec<(BareJid, AccountRecord)>, StoreError> {
        self.find(host, kind, terms, limit).await
    }
}

impl RedisStore {
    async fn load(
        &self,
        account: &BareJid,
        kinds: &[&'static str],
    ) -> Result<Option<StoredAccountState>, StoreError> {
        let keys = self.dispatcher.keys(account);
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
        commands.extend(kinds.iter().map(|kind| read_kind_command(&keys, kind)));
        commands.push(cmd("EXEC"));
        let answers = self.dispatcher.read(&keys, commands).await?;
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
        Ok(Some(StoredAccountState { roster, data }))
    }

    async fn update(
        &self,
        update: AccountRecordUpdate,
        fence: WriteFencingToken,
    ) -> Result<RecordUpdateOutcome, StoreError> {
        let account = &update.account;
        let keys = self.dispatcher.keys(account);
        let mut kinds: Vec<&'static str> = update.writes.iter().map(kind_of).collect();
        kinds.sort_unstable();
        kinds.dedup();
        let (command, mut entries) = self.update_command(&update, fence, &keys, &kinds);
        terms::add_entries(&self.dispatcher, account, &entries).await?;
        let answer = self
            .dispatcher
            .write(&keys, vec![command], FullQueuePolicy::Reject);
        let answer = reply::one(answer.await?)?;
        let written = match answer {
            Value::Int(-1) => Ok(RecordUpdateOutcome::NoSuchAccount),
            Value::Int(-2) => Ok(RecordUpdateOutcome::QuotaExceeded),
            Value::Int(-3) => Err(StoreError::Fenced),
            former => {
                for record in reply::list(former)? {
                    let [kind, name, terms] = reply::exactly(reply::list(record)?)?;
                    let (kind, name) = (reply::text(kind)?, reply::text(name)?);
                    entries.extend(
                        SearchTermsProto::read(&reply::bytes(terms)?)?.entries(&kind, &name),
                    );
                }
                Ok(RecordUpdateOutcome::Done)
            }
        };
        // Clean up the search index. If the update succeeded, the records' previous search terms
        // are now stale; if it failed, the new ones are.
        if !entries.is_empty() {
            Box::pin(terms::reconcile_entries(
                &self.dispatcher,
                account,
                &entries,
            ))
            .await?;
        }
        written
    }

    /// Builds the Lua script call that updates an account's records. Also returns the search index
    /// entries for the written records.
    fn update_command(
        &self,
        update: &AccountRecordUpdate,
        fence: WriteFencingToken,
        keys: &RedisKeyBuilder,
        kinds: &[&'static str],
    ) -> (Cmd, BTreeSet<SearchIndexEntry>) {
        let mut names = vec![keys.key("account"), keys.key("kinds")];
        for kind in kinds {
            names.extend([keys.of_kind("data", kind), keys.of_kind("terms", kind)]);
        }
        names.push(keys.key("home"));
        let mut command = self.dispatcher.scripts.update_data.call(&names);
        command.arg(hex_digits(fence.epoch().unwrap_or(u64::MAX)));
        command.arg(update.limit).arg(kinds.len());
        for kind in kinds {
            command.arg(*kind);
        }
        let mut entries = BTreeSet::new();
        for write in &update.writes {
            let nth = kinds.iter().position(|kind| *kind == kind_of(write));
            let nth = nth.unwrap_or_default() + 1;
            match write {
                AccountRecordWrite::Put {
                    kind,
                    name,
                    value,
                    terms,
                } => {
                    let terms = SearchTermsProto::of(terms);
                    entries.extend(terms.entries(kind, name));
                    command.arg("p").arg(nth).arg(name);
                    command.arg(value).arg(terms.write())
                }
                AccountRecordWrite::Remove { name, .. } => command.arg("r").arg(nth).arg(name),
                AccountRecordWrite::Clear { .. } => command.arg("c").arg(nth),
            };
        }
        (command, entries)
    }

    async fn find(
        &self,
        host: &str,
        kind: &'static str,
        terms: Vec<SearchTerm>,
        limit: usize,
    ) -> Result<Vec<(BareJid, AccountRecord)>, StoreError> {
        let candidates = terms::find(&self.dispatcher, host, kind, &terms).await?;
        let terms = &terms;
        let looked_at = candidates.into_iter().map(|(local, name)| async move {
            self.fetch_if_matching(host, &local, kind, name, terms)
                .await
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

    /// Fetches a record that the search index points to, and returns the record if it matches all search terms.
    async fn fetch_if_matching(
        &self,
        host: &str,
        local: &str,
        kind: &str,
        name: String,
        terms: &[SearchTerm],
    ) -> Result<Option<(BareJid, AccountRecord)>, StoreError> {
        let account = directory::address(host, local)?;
        let keys = self.dispatcher.keys(&account);
        let commands = ["terms", "data"].map(|of| {
            let mut command = cmd("HGET");
            command.arg(keys.of_kind(of, kind)).arg(&name);
            command
        });
        let [has, value] = reply::exactly(self.dispatcher.read(&keys, commands.into()).await?)?;
        let (Some(has), Some(value)) = (reply::maybe_bytes(has)?, reply::maybe_bytes(value)?)
        else {
            return Ok(None);
        };
        let kind = kind.to_owned();
        let is_it = SearchTermsProto::read(&has)?.matches_all(terms);
        Ok(is_it.then_some((account, AccountRecord { kind, name, value })))
    }
}

fn kind_of(write: &AccountRecordWrite) -> &'static str {
    match write {
        AccountRecordWrite::Put { kind, .. }
        | AccountRecordWrite::Remove { kind, .. }
        | AccountRecordWrite::Clear { kind } => kind,
    }
}

fn read_kind_command(keys: &RedisKeyBuilder, kind: &str) -> Cmd {
    let mut command = cmd("HGETALL");
    command.arg(keys.of_kind("data", kind));
    command
}

/// Parses the `HGETALL` reply with the records of one kind, sorted by name.
fn records(kind: &str, answer: Value) -> Result<Vec<AccountRecord>, StoreError> {
    let datum = |(name, value)| {
        Ok(AccountRecord {
            kind: kind.to_owned(),
            name: reply::text(name)?,
            value: reply::bytes(value)?,
        })
    };
    let records: Result<Vec<AccountRecord>, StoreError> =
        reply::pairs(answer)?.into_iter().map(datum).collect();
    let mut records = records?;
    records.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(records)
}
