//! Opening and appending to message logs.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use redis::{Cmd, Value};
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    AppendOutcome, LastIdAndUndeliveredCount, MessageLogOpenOutcome, NewMessageRow, StanzaDedupId,
    StoredMessageId,
};
use rookery_storage::record::VersionedRecord;

use super::place;
use super::record::RedisMessageRow;
use crate::directory::{self, AccountListKind};
use crate::fence::hex_digits;
use crate::keys::RedisKeyBuilder;
use crate::queue::FullQueuePolicy;
use crate::reply;
use crate::store::RedisStore;

/// Maximum rows in one call of the append script, which blocks Redis while it runs.
const MAX_ROWS_PER_SCRIPT: usize = 32;

impl RedisStore {
    /// Opens an account's message log for the actor with this epoch (fencing token), and locks out earlier actors.
    pub(super) async fn open_log(
        &self,
        account: &BareJid,
        epoch: u64,
    ) -> Result<MessageLogOpenOutcome, StoreError> {
        let keys = self.dispatcher.keys(account);
        let mut command = self
            .dispatcher
            .scripts
            .open
            .call(&[keys.key("home"), keys.key("owed")]);
        command.arg(hex_digits(epoch));
        let answer = reply::one(
            self.dispatcher
                .write(&keys, vec![command], FullQueuePolicy::Overfill)
                .await?,
        )?;
        let mut answer = reply::list(answer)?.into_iter();
        let mut next = || answer.next().unwrap_or_default();
        if reply::text(next())? == "f" {
            return Ok(MessageLogOpenOutcome::Fenced {
                epoch: number(&reply::text(next())?)?,
            });
        }
        let last = last(next())?;
        let owed = reply::int(&next())?;
        if next() == Value::Nil {
            self.list_log(account, &keys).await?;
        }
        Ok(MessageLogOpenOutcome::Home(LastIdAndUndeliveredCount {
            last,
            owed,
        }))
    }

    /// Reads an account's last message id and its number of undelivered messages.
    pub(super) async fn log_tail(
        &self,
        account: &BareJid,
    ) -> Result<LastIdAndUndeliveredCount, StoreError> {
        let keys = self.dispatcher.keys(account);
        let (mut end, mut owed) = (redis::cmd("HGET"), redis::cmd("ZCARD"));
        end.arg(keys.key("home")).arg("last");
        owed.arg(keys.key("owed"));
        let [end, owed] = reply::exactly(self.dispatcher.read(&keys, vec![end, owed]).await?)?;
        Ok(LastIdAndUndeliveredCount {
            last: last(end)?,
            owed: reply::int(&owed)?,
        })
    }

    /// Appends messages to their accounts' logs. The messages of one account are sent as one Redis request, in order.
    pub(super) async fn append_all(
        &self,
        rows: &[NewMessageRow],
    ) -> Result<Vec<AppendOutcome>, StoreError> {
        let mut by_account: BTreeMap<&BareJid, Vec<(usize, &NewMessageRow)>> = BTreeMap::new();
        for (place, row) in rows.iter().enumerate() {
            by_account
                .entry(&row.account)
                .or_default()
                .push((place, row));
        }
        let requests = by_account.into_iter();
        let requests: Vec<_> = requests
            .map(|(account, rows)| self.append_to(account, rows))
            .collect();
        let mut results = try_join_all(requests).await?.concat();
        results.sort_unstable_by_key(|(place, _)| *place);
        let new = results
            .iter()
            .filter(|(_, it)| matches!(it, AppendOutcome::Stored(_)));
        self.dispatcher.metrics.appended(new.count() as u64);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    }

    /// Appends messages to one account's message log. Each result carries its message's position in the original
    /// batch.
    async fn append_to(
        &self,
        account: &BareJid,
        rows: Vec<(usize, &NewMessageRow)>,
    ) -> Result<Vec<(usize, AppendOutcome)>, StoreError> {
        let keys = self.dispatcher.keys(account);
        let group = |row: &NewMessageRow| {
            (
                row.epoch,
                row.message.purpose.is_archived(),
                row.message.purpose.is_owed(),
            )
        };
        let commands = rows
            .chunk_by(|(_, a), (_, b)| group(a) == group(b) && a.id.order() < b.id.order())
            .flat_map(|alike| alike.chunks(MAX_ROWS_PER_SCRIPT))
            .filter_map(|alike| self.append_command(alike, &keys))
            .collect();
        let values = self
            .dispatcher
            .write(&keys, commands, FullQueuePolicy::Overfill)
            .await?;
        let (mut results, mut listed) = (Vec::with_capacity(rows.len()), true);
        let lists = values
            .into_iter()
            .map(reply::text)
            .collect::<Result<Vec<_>, _>>()?;
        for (text, (place, row)) in lists.iter().flat_map(|it| it.split(' ')).zip(rows) {
            let answer = AppendScriptReply::read(text, row.id)?;
            listed &= answer.listed;
            results.push((place, answer.appended));
        }
        if !listed {
            self.list_log(account, &keys).await?;
        }
        Ok(results)
    }

    /// Adds an account to its host's list of message logs. An append is acknowledged only after this step, so that
    /// every log with messages is in the list.
    async fn list_log(&self, account: &BareJid, keys: &RedisKeyBuilder) -> Result<(), StoreError> {
        directory::add(&self.dispatcher, AccountListKind::Logs, account).await?;
        let mut command = redis::cmd("HSET");
        command.arg(keys.key("home")).arg("listed").arg(1);
        self.dispatcher
            .write(keys, vec![command], FullQueuePolicy::Overfill)
            .await
            .map(drop)
    }

    /// Builds one script call for ascending rows with the same epoch and purpose. `None` if there are no rows.
    fn append_command(
        &self,
        rows: &[(usize, &NewMessageRow)],
        keys: &RedisKeyBuilder,
    ) -> Option<Cmd> {
        let (_, first) = rows.first()?;
        let purpose = &first.message.purpose;
        let target = if purpose.is_archived() {
            "rows"
        } else {
            "waiting"
        };
        let names = ["home", "seen:0", "seen:1", target]
            .into_iter()
            .chain(purpose.is_owed().then_some("owed"));
        let names: Vec<String> = names.map(|name| keys.key(name)).collect();
        let mut command = self.dispatcher.scripts.append.call(&names);
        command.arg(hex_digits(first.epoch));
        for (_, row) in rows {
            let StanzaDedupId { session, count } = row.message.ingress;
            command.arg(hex_digits(session) + &hex_digits(count));
        }
        let mut lead = 0;
        for (_, row) in rows {
            let (id, message) = (row.id, &row.message);
            let index = purpose
                .is_archived()
                .then(|| place::index_entry(&message.with, id.order(), message.origin));
            command
                .arg(id.to_string())
                .arg(place::stream_id(id.order()))
                .arg(index.unwrap_or_default())
                .arg(RedisMessageRow::of(row).to_record());
            lead = lead.max(id.time().saturating_sub(message.received));
        }
        command.arg(lead);
        Some(command)
    }
}

/// Parsed reply of the append script.
struct AppendScriptReply {
    appended: AppendOutcome,
    listed: bool,
}

// === impl AppendScriptReply ===

impl AppendScriptReply {
    fn read(text: &str, row: StoredMessageId) -> Result<Self, StoreError> {
        if let Some(epoch) = text.strip_prefix('f') {
            let appended = AppendOutcome::Fenced {
                epoch: number(epoch)?,
            };
            return Ok(Self {
                appended,
                listed: true,
            });
        }
        let odd = || StoreError::Corrupt(format!("unexpected reply to an append: {text:?}"));
        let id = || place::id(text.get(2..).ok_or_else(odd)?);
        let appended = match text.get(..1) {
            Some("a") => AppendOutcome::Stored(row),
            Some("r") => AppendOutcome::Duplicate(id()?),
            Some("o") => AppendOutcome::OutOfOrder { last: id()? },
            _ => return Err(odd()),
        };
        Ok(Self {
            appended,
            listed: text.get(1..2) == Some("1"),
        })
    }
}

/// Parses the last message id from a reply; `None` if the reply is nil.
fn last(id: Value) -> Result<Option<StoredMessageId>, StoreError> {
    let id = reply::maybe_bytes(id)?.map(|id| place::id(&String::from_utf8_lossy(&id)));
    id.transpose()
}

/// Parses 16 hex digits.
fn number(digits: &str) -> Result<u64, StoreError> {
    u64::from_str_radix(digits, 16)
        .map_err(|_| StoreError::Corrupt(format!("{digits:?} is not a hexadecimal number")))
}
