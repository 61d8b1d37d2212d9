//! The records of a host that belong to none of its accounts: reserved names, and messages for users who log in.
//!
//! They are stored under the host's own JID, so backups and copies of the store include them.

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
/// No name is reserved once the host's records have this size, which is about 700,000 names.
const MAX_BYTES: u64 = 16 << 20;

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

    /// Reserves the name of an existing account. A full list does not keep a user from erasing their data.
    pub(crate) async fn reserve_before_deletion(
        &self,
        account: &BareJid,
    ) -> Result<(), AccountError> {
        if self.store.credentials(account).await?.is_none() {
            return Ok(());
        }
        match self.host_records(account.domain()).reserve(account).await {
            Err(error @ AccountError::HostFull(_)) => {
                tracing::warn!(%account, %error, "the name of a deleted account is not reserved");
                Ok(())
            }
            other => other,
        }
    }
}

impl HostRecords<'_> {
    /// Reserves a name permanently. An account that has the name is not affected.
    pub async fn reserve(&self, account: &BareJid) -> Result<(), AccountError> {
        let reservation = NameReservation {
            since: self.now(),
            until: None,
        };
        self.write(
            vec![put(RESERVED_NAME, localpart(account), &reservation)],
            MAX_BYTES,
        )
        .await
    }

    /// Ends the reservation of a name, if it has one.
    pub async fn release(&self, account: &BareJid) -> Result<(), StoreError> {
        self.remove(RESERVED_NAME, localpart(account)).await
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

fn localpart(account: &BareJid) -> &str {
    account.local().unwrap_or_default()
}
