//! Opening and appending to message logs.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use redis::{Cmd, Value};
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{Appended, IngressId, NewRow, Opened, RowId, Tail};
use rookery_storage::record::Record;

use super::place;
use super::record::StoredRow;
use crate::directory::{self, HostList};
use crate::fence::digits;
use crate::keys::Keys;
use crate::queue::WhenFull;
use crate::reply;
use crate::store::RedisStore;

impl RedisStore {
    /// Opens an account's message log for the home with this epoch, which locks out earlier homes.
    pub(super) async fn open_log(
        &self,
        account: &BareJid,
        epoch: u64,
    ) -> Result<Opened, StoreError> {
        let keys = self.wire.keys(account);
        let mut command = self
            .wire
            .scripts
            .open
            .call(&[keys.key("home"), keys.key("owed")]);
        command.arg(digits(epoch));
        let answer = reply::one(
            self.wire
                .write(&keys, vec![command], WhenFull::Wait)
                .await?,
        )?;
        let mut answer = reply::list(answer)?.into_iter();
        let mut next = || answer.next().unwrap_or_default();
        if reply::text(next())? == "f" {
            return Ok(Opened::Fenced {
                epoch: number(&reply::text(next())?)?,
            });
        }
        let last = last(next())?;
        let owed = reply::int(&next())?;
        if next() == Value::Nil {
            self.list_log(account, &keys).await?;
        }
        Ok(Opened::Home(Tail { last, owed }))
    }

    /// Reads an account's last message id and its number of undelivered messages.
    pub(super) async fn log_tail(&self, account: &BareJid) -> Result<Tail, StoreError> {
        let keys = self.wire.keys(account);
        let (mut end, mut owed) = (redis::cmd("HGET"), redis::cmd("ZCARD"));
        end.arg(keys.key("home")).arg("last");
        owed.arg(keys.key("owed"));
        let [end, owed] = reply::exactly(self.wire.read(&keys, vec![end, owed]).await?)?;
        Ok(Tail {
            last: last(end)?,
            owed: reply::int(&owed)?,
        })
    }

    /// Appends messages. Those of one account are sent as one request, in order.
    pub(super) async fn append_all(&self, rows: &[NewRow]) -> Result<Vec<Appended>, StoreError> {
        let mut by_account: BTreeMap<&BareJid, Vec<(usize, &NewRow)>> = BTreeMap::new();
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
            .filter(|(_, it)| matches!(it, Appended::At(_)));
        self.wire.metrics.appended(new.count() as u64);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    }

    /// Appends messages to one account's message log. Each result carries its message's position in the original
    /// batch.
    async fn append_to(
        &self,
        account: &BareJid,
        rows: Vec<(usize, &NewRow)>,
    ) -> Result<Vec<(usize, Appended)>, StoreError> {
        let keys = self.wire.keys(account);
        let commands = rows
            .iter()
            .map(|(_, row)| self.appending(row, &keys))
            .collect();
        let values = self.wire.write(&keys, commands, WhenFull::Wait).await?;
        let (mut results, mut listed) = (Vec::with_capacity(rows.len()), true);
        for (value, (place, _)) in values.into_iter().zip(rows) {
            let answer = AppendReply::read(&reply::text(value)?)?;
            listed &= answer.listed;
            results.push((place, answer.appended));
        }
        if !listed {
            self.list_log(account, &keys).await?;
        }
        Ok(results)
    }

    /// Adds an account to its host's list of message logs. An append is acknowledged only after this, so that every
    /// log with messages is listed.
    async fn list_log(&self, account: &BareJid, keys: &Keys) -> Result<(), StoreError> {
        directory::enter(&self.wire, HostList::Logs, account).await?;
        let mut command = redis::cmd("HSET");
        command.arg(keys.key("home")).arg("listed").arg(1);
        self.wire
            .write(keys, vec![command], WhenFull::Wait)
            .await
            .map(drop)
    }

    fn appending(&self, row: &NewRow, keys: &Keys) -> Cmd {
        let (id, message) = (row.id, &row.message);
        let mut names = vec!["home", "seen:0", "seen:1"];
        let mut index = String::new();
        if message.purpose.is_archived() {
            names.push("rows");
            index = place::in_index(&message.with, id.order(), message.origin);
        } else {
            names.push("waiting");
        }
        if message.purpose.is_owed() {
            names.push("owed");
        }
        let names: Vec<String> = names.into_iter().map(|name| keys.key(name)).collect();
        let mut command = self.wire.scripts.append.call(&names);
        let IngressId { session, count } = message.ingress;
        command
            .arg(digits(row.epoch))
            .arg(digits(session) + &digits(count))
            .arg(id.to_string())
            .arg(place::in_stream(id.order()))
            .arg(index)
            .arg(StoredRow::of(row).to_record())
            .arg(id.time().saturating_sub(message.received));
        command
    }
}

/// Parsed reply of the append script.
struct AppendReply {
    appended: Appended,
    listed: bool,
}

// === impl AppendReply ===

impl AppendReply {
    fn read(text: &str) -> Result<Self, StoreError> {
        if let Some(epoch) = text.strip_prefix('f') {
            let appended = Appended::Fenced {
                epoch: number(epoch)?,
            };
            return Ok(Self {
                appended,
                listed: true,
            });
        }
        let odd = || StoreError::Corrupt(format!("unexpected reply to an append: {text:?}"));
        let id = place::id(text.get(2..).ok_or_else(odd)?)?;
        let appended = match text.get(..1) {
            Some("a") => Appended::At(id),
            Some("r") => Appended::Repeat(id),
            Some("o") => Appended::OutOfOrder { last: id },
            _ => return Err(odd()),
        };
        Ok(Self {
            appended,
            listed: text.get(1..2) == Some("1"),
        })
    }
}

/// Parses the last message id from a reply; `None` if the reply is nil.
fn last(id: Value) -> Result<Option<RowId>, StoreError> {
    let id = reply::maybe_bytes(id)?.map(|id| place::id(&String::from_utf8_lossy(&id)));
    id.transpose()
}

/// Parses 16 hex digits.
fn number(digits: &str) -> Result<u64, StoreError> {
    u64::from_str_radix(digits, 16)
        .map_err(|_| StoreError::Corrupt(format!("{digits:?} is not a hexadecimal number")))
}
