//! The records of a host that belong to none of its accounts: reserved names, and messages for users who log in.
//!
//! They are stored under the host's own JID, so backups and copies of the store include them.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prost::Message;
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord;
use rookery_storage::{
    AccountRecordUpdate, AccountRecordWrite, RecordUpdateOutcome, StoreError, StoredEntityKind,
    WriteFencingToken,
};

use crate::account_error::{AccountError, HostLimit};
use crate::accounts::AccountManager;
use crate::status::StatusChange;

/// The kind of the records of reserved names. A record is named after the localpart.
pub(crate) const RESERVED_NAME: &str = "host.reserved_name";
pub(crate) const MESSAGE: &str = "host.message";
/// Maximum size of a host's reservations, which is about 700,000 names.
const MAX_BYTES: u64 = 16 << 20;
/// How long a kind of record counts as full without being measured again.
const FULL_MILLIS: u64 = 60_000;

/// When each host's kind of record was found to be full.
pub(crate) type FullKinds = Arc<Mutex<HashMap<(BareJid, &'static str), u64>>>;

/// Reads and writes the records of one host.
#[derive(Debug)]
pub struct HostRecords<'a> {
    pub(crate) accounts: &'a AccountManager,
    pub(crate) host: BareJid,
}

/// Keeps a name from being used for a new account. Times are Unix milliseconds.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NameReservation {
    /// When the name was reserved.
    #[prost(uint64, tag = "1")]
    pub since: u64,
    /// The expiry of the invitation that holds the name; `None` if the reservation is permanent.
    #[prost(uint64, optional, tag = "2")]
    pub until: Option<u64>,
}

/// The purpose of a [`HostMessage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostMessageKind {
    /// The message of the day, for all accounts (XEP-0133 §4.24).
    Motd,
    /// The welcome message, for new accounts (XEP-0133 §4.27).
    Welcome,
}

/// A message that an account gets once, when it logs in.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HostMessage {
    /// When the message was set, in Unix milliseconds. This also identifies it.
    #[prost(uint64, tag = "1")]
    pub since: u64,
    /// The text of the message.
    #[prost(string, tag = "2")]
    pub body: String,
    /// The subject of the message.
    #[prost(string, optional, tag = "3")]
    pub subject: Option<String>,
}

rookery_storage::protobuf_record!(NameReservation, "reserved name");
rookery_storage::protobuf_record!(HostMessage, "message of a host");

impl AccountManager {
    /// The records of `host`, which is a normalised domain.
    pub fn host_records(&self, host: &str) -> HostRecords<'_> {
        HostRecords {
            accounts: self,
            host: BareJid::from_prepared(host),
        }
    }

    /// Records that an account was sent a message of its host. Returns false if the account does not exist.
    pub async fn mark_notified(
        &self,
        account: BareJid,
        kind: HostMessageKind,
        message: &HostMessage,
    ) -> Result<bool, StoreError> {
        StatusChange::Notified(kind, message.since)
            .write(&*self.store, account)
            .await
    }
}

impl HostRecords<'_> {
    /// Reserves a name permanently. An account that has the name is not affected.
    pub async fn reserve(&self, account: &BareJid) -> Result<(), AccountError> {
        let reservation = NameReservation {
            since: self.now(),
            until: None,
        };
        let write = put(RESERVED_NAME, localpart(account), &reservation);
        let is_stored = self.write_bounded(RESERVED_NAME, vec![write], MAX_BYTES);
        (is_stored.await?.then_some(())).ok_or(HostLimit::ReservedNames.into())
    }

    /// Lets users take a reserved or deleted name. Returns false if it is neither.
    pub async fn release(&self, account: &BareJid) -> Result<bool, AccountError> {
        let was_reserved = self.reservation(account).await?.is_some();
        self.remove(RESERVED_NAME, localpart(account)).await?;
        Ok(self.release_deleted(account).await? || was_reserved)
    }

    /// Lists the reserved localparts in order.
    pub async fn reservations(&self) -> Result<Vec<(String, NameReservation)>, StoreError> {
        self.current_reservations(None).await
    }

    /// The reservation of a name, if it has one.
    pub async fn reservation(
        &self,
        account: &BareJid,
    ) -> Result<Option<NameReservation>, StoreError> {
        let mut found = self.current_reservations(Some(localpart(account))).await?;
        Ok(found.pop().map(|(_, reservation)| reservation))
    }

    async fn current_reservations(
        &self,
        name: Option<&str>,
    ) -> Result<Vec<(String, NameReservation)>, StoreError> {
        let mut found = self.read::<NameReservation>(RESERVED_NAME, name).await?;
        found.retain(|(_, it)| it.until.is_none_or(|until| self.now() < until));
        Ok(found)
    }

    /// Reads the message of this kind.
    pub async fn message(&self, kind: HostMessageKind) -> Result<Option<HostMessage>, StoreError> {
        let mut found = self.read(MESSAGE, Some(kind.name())).await?;
        Ok(found.pop().map(|(_, message)| message))
    }

    /// Replaces or deletes the message of this kind.
    pub async fn set_message(
        &self,
        kind: HostMessageKind,
        message: Option<HostMessage>,
    ) -> Result<(), AccountError> {
        match message {
            Some(message) => {
                self.write(vec![put(MESSAGE, kind.name(), &message)], u64::MAX)
                    .await
            }
            None => Ok(self.remove(MESSAGE, kind.name()).await?),
        }
    }

    pub(crate) fn now(&self) -> u64 {
        self.accounts.clock.unix_millis()
    }

    pub(crate) async fn read<R: VersionedRecord>(
        &self,
        kind: &'static str,
        name: Option<&str>,
    ) -> Result<Vec<(String, R)>, StoreError> {
        let records = self
            .accounts
            .store
            .read_data(&self.host, kind, name)
            .await?;
        records
            .into_iter()
            .map(|it| Ok((it.name, R::from_record(&it.value)?)))
            .collect()
    }

    /// Applies the writes, and first stores the host itself if this is its first record.
    pub(crate) async fn write(
        &self,
        writes: Vec<AccountRecordWrite>,
        limit: u64,
    ) -> Result<(), AccountError> {
        let host = vec![(self.host.clone(), StoredEntityKind::Host)];
        self.accounts.store.create_entities(host).await?;
        match self.update(writes, limit).await? {
            RecordUpdateOutcome::Done => Ok(()),
            RecordUpdateOutcome::QuotaExceeded => Err(HostLimit::ReservedNames.into()),
            RecordUpdateOutcome::NoSuchAccount => {
                Err(AccountError::UnknownHost(self.host.to_string()))
            }
        }
    }

    /// Like [`Self::write`], but returns false if the host's records of this kind already have `max_bytes`.
    pub(crate) async fn write_bounded(
        &self,
        kind: &'static str,
        writes: Vec<AccountRecordWrite>,
        max_bytes: u64,
    ) -> Result<bool, AccountError> {
        match self.write(writes.clone(), max_bytes).await {
            Err(AccountError::HostFull(_)) => {}
            result => return result.map(|()| true),
        }
        // The store's quota counts all kinds, of which the tombstones only grow.
        let (full, key) = (&self.accounts.full_kinds, (self.host.clone(), kind));
        full.lock().retain(|_, at| self.now() < *at + FULL_MILLIS);
        if full.lock().contains_key(&key) {
            return Ok(false);
        }
        let stored = self
            .accounts
            .store
            .read_data(&self.host, kind, None)
            .await?;
        let sizes = stored.iter().map(|it| it.name.len() + it.value.len());
        if sizes.sum::<usize>() as u64 >= max_bytes {
            full.lock().insert(key, self.now());
            return Ok(false);
        }
        self.write(writes, u64::MAX).await.map(|()| true)
    }

    pub(crate) async fn remove(&self, kind: &'static str, name: &str) -> Result<(), StoreError> {
        self.update(vec![removal(kind, name)], u64::MAX)
            .await
            .map(drop)
    }

    pub(crate) async fn update(
        &self,
        writes: Vec<AccountRecordWrite>,
        limit: u64,
    ) -> Result<RecordUpdateOutcome, StoreError> {
        let update = AccountRecordUpdate {
            account: self.host.clone(),
            writes,
            limit,
        };
        self.accounts
            .store
            .update_data(update, WriteFencingToken::NONE)
            .await
    }
}

impl HostMessage {
    /// Maximum size of the stanza. Every node keeps the messages of all hosts with logins in memory.
    pub const MAX_BYTES: usize = 8192;
}

impl HostMessageKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Motd => "motd",
            Self::Welcome => "welcome",
        }
    }
}

pub(crate) fn put(
    kind: &'static str,
    name: &str,
    record: &impl VersionedRecord,
) -> AccountRecordWrite {
    AccountRecordWrite::Put {
        kind,
        name: name.to_owned(),
        value: record.to_record(),
        terms: Vec::new(),
    }
}

pub(crate) fn removal(kind: &'static str, name: &str) -> AccountRecordWrite {
    let name = name.to_owned();
    AccountRecordWrite::Remove { kind, name }
}

pub(crate) fn localpart(account: &BareJid) -> &str {
    account.local().unwrap_or_default()
}
