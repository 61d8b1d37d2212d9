//! Export and import of accounts for backups.

use std::collections::BTreeSet;

use async_trait::async_trait;
use prost::Message;
use redis::{Cmd, Pipeline, Value, cmd};
use rookery_stanza::BareJid;
use rookery_storage::backup::{
    AccountBackup, AccountExportStore, AccountImportStore, RecordBackup,
};
use rookery_storage::record::VersionedRecord;
use rookery_storage::{
    AccountRecord, AccountStore, EntityCreateOutcome, StoreError, StoredEntityKind,
};

use crate::connect;
use crate::directory::{self, AccountListKind};
use crate::failure::RedisFailure;
use crate::keys::RedisKeyBuilder;
use crate::queue::FullQueuePolicy;
use crate::store::RedisStore;
use crate::terms::{self, SearchIndexEntry, SearchTermsProto};
use crate::{reply, rosters};

/// `COUNT` argument of each `SCAN` call.
const SCAN_COUNT: usize = 1000;
/// Maximum attempts to export an account. The export first lists the account's record kinds (one Redis key each), and
/// must start over if a concurrent write adds a kind.
const MAX_ATTEMPTS: usize = 8;

/// Stored form of a record's search terms ([`SearchTermsProto`]).
#[derive(Clone, PartialEq, Message)]
struct ExportedSearchTermsProto {
    #[prost(message, repeated, tag = "1")]
    terms: Vec<ExportedSearchTermProto>,
}

#[derive(Clone, PartialEq, Message)]
struct ExportedSearchTermProto {
    #[prost(string, tag = "1")]
    field: String,
    #[prost(string, tag = "2")]
    text: String,
}

#[async_trait]
impl AccountExportStore for RedisStore {
    async fn hosts(&self) -> Result<Vec<String>, StoreError> {
        let mut hosts = Vec::new();
        for host in self.listed_hosts().await? {
            // A host's account list can have stale entries, so check that at least one of its accounts exists.
            if !self.list_accounts(&host, None, 1).await?.is_empty() {
                hosts.push(host);
            }
        }
        Ok(hosts)
    }

    async fn accounts(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        self.list_accounts(host, after, limit).await
    }

    async fn account(&self, account: &BareJid) -> Result<Option<AccountBackup>, StoreError> {
        let mut kinds = Vec::new();
        for _ in 0..MAX_ATTEMPTS {
            let (now, copy) = self.read_account(account, &kinds).await?;
            if now == kinds || copy.is_none() {
                return Ok(copy);
            }
            kinds = now;
        }
        Err(StoreError::Unavailable(
            "the account is being modified concurrently; try again".to_owned(),
        ))
    }
}

#[async_trait]
impl AccountImportStore for RedisStore {
    async fn import_account(&self, copy: AccountBackup) -> Result<EntityCreateOutcome, StoreError> {
        Box::pin(self.put(copy)).await
    }
}

impl RedisStore {
    /// Finds the hosts that have an account list. This needs a `SCAN`, because no Redis key lists the hosts.
    async fn listed_hosts(&self) -> Result<BTreeSet<String>, StoreError> {
        let prefix = &self.dispatcher.dialer.config().prefix;
        let (before, after) = (format!("{prefix}:{{"), "}:accounts");
        let pattern = format!("{before}*/*{after}");
        let mut hosts = BTreeSet::new();
        let servers = self.dispatcher.routes.all().await;
        for server in servers.map_err(RedisFailure::into_error)? {
            let connection = server.read_connection(&self.dispatcher.dialer).await;
            let mut connection = connection.map_err(RedisFailure::into_error)?;
            let mut cursor = "0".to_owned();
            loop {
                let mut scan = Pipeline::new();
                scan.cmd("SCAN").arg(&cursor).arg("MATCH").arg(&pattern);
                scan.arg("COUNT").arg(SCAN_COUNT);
                let answer = connect::send_checked(&mut connection, &scan).await;
                let answer = reply::one(answer.map_err(RedisFailure::into_error)?)?;
                let [next, keys] = reply::exactly(reply::list(answer)?)?;
                for key in reply::list(keys)? {
                    let key = reply::text(key)?;
                    let tag = key
                        .strip_prefix(&before)
                        .and_then(|key| key.strip_suffix(after));
                    let host = tag.and_then(|tag| tag.rsplit_once('/'));
                    hosts.extend(host.map(|(host, _)| host.to_owned()));
                }
                cursor = reply::text(next)?;
                if cursor == "0" {
                    break;
                }
            }
        }
        Ok(hosts)
    }

    /// Reads an account and its records of the given kinds in one transaction. Also returns the
    /// account's current list of record kinds, so that the caller can detect a concurrent change.
    async fn read_account(
        &self,
        account: &BareJid,
        kinds: &[String],
    ) -> Result<(Vec<String>, Option<AccountBackup>), StoreError> {
        let keys = self.dispatcher.keys(account);
        let answers = self
            .dispatcher
            .read(&keys, read_commands(&keys, kinds))
            .await?;
        let answer = answers.into_iter().next_back().unwrap_or_default();
        let mut answers = reply::list(answer)?.into_iter();
        let mut next = || answers.next().unwrap_or_default();
        let [credentials, version, floor] = reply::exactly(reply::list(next())?)?;
        let Some(credentials) = reply::maybe_bytes(credentials)? else {
            return Ok((Vec::new(), None));
        };
        let roster = rosters::read(version, floor, next(), next())?;
        let now = reply::list(next())?.into_iter().map(reply::text);
        let mut now = now.collect::<Result<Vec<String>, StoreError>>()?;
        now.sort_unstable();
        let mut data = Vec::new();
        for kind in kinds {
            data.extend(records(kind, next(), next())?);
        }
        let copy = AccountBackup {
            account: account.clone(),
            entity: StoredEntityKind::from_record(account, &credentials)?,
            roster,
            data,
        };
        Ok((now, Some(copy)))
    }

    async fn put(&self, copy: AccountBackup) -> Result<EntityCreateOutcome, StoreError> {
        let account = &copy.account;
        let keys = self.dispatcher.keys(account);
        let mut kinds: Vec<&str> = copy.data.iter().map(|it| it.record.kind.as_str()).collect();
        kinds.dedup();
        let mut entries: BTreeSet<SearchIndexEntry> = BTreeSet::new();
        for RecordBackup {
            record: datum,
            terms,
        } in &copy.data
        {
            let terms = SearchTermsProto::read(&encode_terms(terms))?;
            entries.extend(terms.entries(&datum.kind, &datum.name));
        }
        directory::add(&self.dispatcher, AccountListKind::Accounts, account).await?;
        terms::add_entries(&self.dispatcher, account, &entries).await?;
        let request = format!("{:016x}", rand::random::<u64>());
        let command = import_command(&copy, &keys, &kinds, &request);
        let answer = self
            .dispatcher
            .write(&keys, vec![command], FullQueuePolicy::Overfill)
            .await?;
        if reply::int(&reply::one(answer)?)? == 1 {
            return Ok(EntityCreateOutcome::New);
        }
        // The account already exists, so nothing was imported. Remove the search index entries that were added above.
        terms::reconcile(&self.dispatcher, account, &kinds).await?;
        Ok(EntityCreateOutcome::Exists)
    }
}

/// Builds the transaction that reads an account and its records of these kinds.
fn read_commands(keys: &RedisKeyBuilder, kinds: &[String]) -> Vec<Cmd> {
    let ask = |name: &str, key: String| {
        let mut command = cmd(name);
        command.arg(key);
        command
    };
    let mut of_account = ask("HMGET", keys.key("account"));
    of_account.arg("credentials").arg("roster_version");
    of_account.arg("roster_floor");
    let mut tombstones = ask("ZRANGE", keys.key("tombstones"));
    tombstones.arg(0).arg(-1).arg("WITHSCORES");
    let items = ask("HGETALL", keys.key("roster"));
    let known = ask("SMEMBERS", keys.key("kinds"));
    let mut commands = vec![cmd("MULTI"), of_account, items, tombstones, known];
    for kind in kinds {
        commands.push(ask("HGETALL", keys.of_kind("data", kind)));
        commands.push(ask("HGETALL", keys.of_kind("terms", kind)));
    }
    commands.push(cmd("EXEC"));
    commands
}

/// Parses the `HGETALL` replies for the records of one kind and their search terms, sorted by name.
fn records(kind: &str, data: Value, terms: Value) -> Result<Vec<RecordBackup>, StoreError> {
    let mut records = Vec::new();
    for (name, value) in reply::pairs(data)? {
        let datum = AccountRecord {
            kind: kind.to_owned(),
            name: reply::text(name)?,
            value: reply::bytes(value)?,
        };
        let terms = Vec::new();
        records.push(RecordBackup {
            record: datum,
            terms,
        });
    }
    records.sort_by(|one, other| one.record.name.cmp(&other.record.name));
    for (name, terms) in reply::pairs(terms)? {
        let name = reply::text(name)?;
        let read = ExportedSearchTermsProto::decode(&*reply::bytes(terms)?);
        let read = read.map_err(|error| StoreError::Corrupt(format!("terms: {error}")))?;
        let read = read.terms.into_iter().map(|term| (term.field, term.text));
        let mut terms: Vec<(String, String)> = read.collect();
        terms.sort_unstable();
        terms.dedup();
        let is_it = |copy: &&mut RecordBackup| copy.record.name == name;
        if let Some(copy) = records.iter_mut().find(is_it) {
            copy.terms = terms;
        }
    }
    Ok(records)
}

/// Encodes search terms for storage.
fn encode_terms(terms: &[(String, String)]) -> Vec<u8> {
    let message = |(field, text): &(String, String)| ExportedSearchTermProto {
        field: field.clone(),
        text: text.clone(),
    };
    let terms = terms.iter().map(message).collect();
    ExportedSearchTermsProto { terms }.encode_to_vec()
}

/// Builds the script call that creates an account with its roster and records.
fn import_command(
    copy: &AccountBackup,
    keys: &RedisKeyBuilder,
    kinds: &[&str],
    request: &str,
) -> Cmd {
    let AccountBackup { roster, data, .. } = copy;
    let mut names: Vec<String> = ["account", "kinds", "roster", "tombstones"]
        .map(|name| keys.key(name))
        .into();
    for kind in kinds {
        names.extend([keys.of_kind("data", kind), keys.of_kind("terms", kind)]);
    }
    let bytes = |it: &RecordBackup| it.record.name.len() + it.record.value.len();
    let mut command = cmd("EVAL");
    command.arg(include_str!("scripts/backup_account.lua"));
    command.arg(names.len()).arg(names);
    command.arg(copy.entity.to_record()).arg(request);
    command.arg(roster.version).arg(roster.floor);
    command.arg(data.iter().map(bytes).sum::<usize>());
    for item in &roster.items {
        command
            .arg("i")
            .arg(item.jid.as_str())
            .arg(item.to_record());
    }
    for gone in &roster.tombstones {
        command.arg("t").arg(gone.jid.as_str()).arg(gone.removed);
    }
    for kind in kinds {
        command.arg("k").arg(*kind);
    }
    for RecordBackup {
        record: datum,
        terms,
    } in data
    {
        let nth = kinds.iter().position(|kind| *kind == datum.kind);
        command.arg("r").arg(nth.unwrap_or_default() + 1);
        command
            .arg(&datum.name)
            .arg(&datum.value)
            .arg(encode_terms(terms));
    }
    command
}
