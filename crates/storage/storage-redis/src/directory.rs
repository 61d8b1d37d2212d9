//! For each XMPP host, the lists of its accounts and of its message logs. Each list is split into partitions, so that
//! no single Redis server holds a whole list.

use futures_util::future::try_join_all;
use redis::cmd;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;

use crate::keys::{self, PARTITIONS};
use crate::queue::FullQueuePolicy;
use crate::reply;
use crate::wire::RedisDispatcher;

/// Selects one of the two lists kept for each XMPP host: its accounts, or its message logs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AccountListKind {
    /// The accounts of a host. May include accounts that do not exist.
    Accounts,
    /// The accounts that have a message log.
    Logs,
}

// === impl AccountListKind ===

impl AccountListKind {
    fn name(self) -> &'static str {
        match self {
            Self::Accounts => "accounts",
            Self::Logs => "logs",
        }
    }
}

/// Adds an account to its XMPP host's list of accounts or of message logs.
pub(crate) async fn add(
    wire: &RedisDispatcher,
    list: AccountListKind,
    account: &BareJid,
) -> Result<(), StoreError> {
    let local = account.local().unwrap_or_default();
    let part = wire.partition_keys(account.domain(), keys::partition_of(local));
    let mut command = cmd("ZADD");
    command.arg(part.key(list.name())).arg(0).arg(local);
    wire.write(&part, vec![command], FullQueuePolicy::Overfill)
        .await
        .map(drop)
}

/// Removes an account from its XMPP host's list of accounts or of message logs.
pub(crate) async fn remove(
    wire: &RedisDispatcher,
    list: AccountListKind,
    account: &BareJid,
) -> Result<(), StoreError> {
    let local = account.local().unwrap_or_default();
    let part = wire.partition_keys(account.domain(), keys::partition_of(local));
    let mut command = cmd("ZREM");
    command.arg(part.key(list.name())).arg(local);
    wire.write(&part, vec![command], FullQueuePolicy::Overfill)
        .await
        .map(drop)
}

/// Reads up to `limit` entries of a host's list of accounts or of message logs. They are sorted by localpart and start
/// after the localpart `after`.
pub(crate) async fn page(
    wire: &RedisDispatcher,
    list: AccountListKind,
    host: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<BareJid>, StoreError> {
    let from = after.map_or_else(|| "-".to_owned(), |after| format!("({after}"));
    let parts = (0..PARTITIONS).map(|part| {
        let keys = wire.partition_keys(host, part);
        let mut command = cmd("ZRANGEBYLEX");
        command.arg(keys.key(list.name())).arg(&from).arg("+");
        command.arg("LIMIT").arg(0).arg(limit);
        async move { wire.read(&keys, vec![command]).await }
    });
    let mut locals = Vec::new();
    for answer in try_join_all(parts).await? {
        for local in reply::list(reply::one(answer)?)? {
            locals.push(reply::text(local)?);
        }
    }
    locals.sort_unstable();
    locals.truncate(limit);
    locals.iter().map(|local| address(host, local)).collect()
}

/// Builds the JID for a localpart that was read from a host's list of accounts or of message logs.
pub(crate) fn address(host: &str, local: &str) -> Result<BareJid, StoreError> {
    let text = if local.is_empty() {
        host.to_owned()
    } else {
        format!("{local}@{host}")
    };
    BareJid::parse(&text)
        .map_err(|error| StoreError::Corrupt(format!("invalid JID in the account list: {error}")))
}
