//! The stored status of an account: when it was created, its last login, and its ban.

use prost::Message;
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord;
use rookery_storage::{
    AccountDataStore, AccountRecordUpdate, AccountRecordWrite, RecordUpdateOutcome, StoreError,
    WriteFencingToken,
};

use crate::host_records::{HostMessageKind, record};

/// The record kind. Each fact has a record of its own, so that a login cannot overwrite a concurrent ban.
const KIND: &str = "account_status";
const CREATED: &str = "created";
const LAST_LOGIN: &str = "last_login";
const BAN: &str = "ban";
const MOTD: &str = "motd";
const WELCOME: &str = "welcome";

/// A login is stored only if the stored one is this old, which keeps reconnecting clients from causing writes.
const LAST_LOGIN_PRECISION_MILLIS: u64 = 60 * 60 * 1000;

/// The status of an account. Times are Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountStatus {
    /// `None` if the account was imported, or is older than this record.
    pub created: Option<u64>,
    /// The last login, accurate to an hour.
    pub last_login: Option<u64>,
    /// The ban in force.
    pub ban: Option<AccountBan>,
    /// The `since` of the last message of the day that the account was sent.
    pub motd: Option<u64>,
    /// Whether the account was sent a welcome message.
    pub is_welcomed: bool,
}

/// A ban, which keeps an account from logging in.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AccountBan {
    /// When the ban began.
    #[prost(uint64, tag = "1")]
    pub since: u64,
    /// When the ban ends; `None` if it is permanent.
    #[prost(uint64, optional, tag = "2")]
    pub until: Option<u64>,
    /// The reason, which the user's client gets at login.
    #[prost(string, optional, tag = "3")]
    pub reason: Option<String>,
    /// The name of the administrator.
    #[prost(string, tag = "4")]
    pub by: String,
}

/// A change to an account's status.
#[derive(Debug)]
pub(crate) enum StatusChange {
    Created(u64),
    LoggedIn(u64),
    Ban(Option<AccountBan>),
    Notified(HostMessageKind, u64),
}

#[derive(Clone, PartialEq, Message)]
struct TimeRecord {
    #[prost(uint64, tag = "1")]
    at: u64,
}

impl AccountStatus {
    /// Reads the status at the time `now`. It is empty if the account does not exist.
    pub(crate) async fn read(
        store: &dyn AccountDataStore,
        account: &BareJid,
        now: u64,
    ) -> Result<Self, StoreError> {
        let mut status = Self::default();
        for record in store.read_data(account, KIND, None).await? {
            let time = || TimeRecord::from_record(&record.value).map(|it| Some(it.at));
            match record.name.as_str() {
                CREATED => status.created = time()?,
                LAST_LOGIN => status.last_login = time()?,
                MOTD => status.motd = time()?,
                WELCOME => status.is_welcomed = true,
                BAN => status.ban = Some(AccountBan::from_record(&record.value)?),
                // A newer version may store further facts.
                _ => {}
            }
        }
        status
            .ban
            .take_if(|ban| ban.until.is_some_and(|until| until <= now));
        Ok(status)
    }

    /// Whether a login at `now` should replace the stored one.
    pub(crate) fn is_last_login_outdated(&self, now: u64) -> bool {
        self.last_login
            .is_none_or(|at| now.saturating_sub(at) >= LAST_LOGIN_PRECISION_MILLIS)
    }
}

impl StatusChange {
    /// Stores the change. Returns false if the account does not exist.
    pub(crate) async fn write(
        self,
        store: &dyn AccountDataStore,
        account: BareJid,
    ) -> Result<bool, StoreError> {
        let (name, value) = match self {
            Self::Created(at) => (CREATED, Some(TimeRecord { at }.to_record())),
            Self::LoggedIn(at) => (LAST_LOGIN, Some(TimeRecord { at }.to_record())),
            Self::Notified(HostMessageKind::Motd, at) => {
                (MOTD, Some(TimeRecord { at }.to_record()))
            }
            Self::Notified(HostMessageKind::Welcome, at) => {
                (WELCOME, Some(TimeRecord { at }.to_record()))
            }
            Self::Ban(ban) => (BAN, ban.as_ref().map(AccountBan::to_record)),
        };
        let (kind, name, terms) = (KIND, name.to_owned(), Vec::new());
        let write = match value {
            Some(value) => AccountRecordWrite::Put {
                kind,
                name,
                value,
                terms,
            },
            None => AccountRecordWrite::Remove { kind, name },
        };
        // No quota applies, or a user could avoid a ban by filling the account.
        let update = AccountRecordUpdate {
            account,
            writes: vec![write],
            limit: u64::MAX,
        };
        let outcome = store.update_data(update, WriteFencingToken::NONE).await?;
        Ok(outcome == RecordUpdateOutcome::Done)
    }
}

record!(AccountBan, "ban");
record!(TimeRecord, "account status");
