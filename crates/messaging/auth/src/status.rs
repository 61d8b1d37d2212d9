//! The stored status of an account: when it was created, its last use, its credential version and its ban.

use std::net::IpAddr;

use prost::Message;
use rookery_stanza::BareJid;
use rookery_storage::access::{AccountAccess, AccountBan, BAN, KIND};
use rookery_storage::record::VersionedRecord;
use rookery_storage::{
    AccountDataStore, AccountRecord, AccountRecordUpdate, AccountRecordWrite, RecordUpdateOutcome,
    StoreError, WriteFencingToken,
};

use crate::directory::{DirectoryLink, TokenCutoff};
use crate::host_records::{HostMessageKind, put, removal};
use crate::origin::{ADDRESS, CREATED, INVITER, OriginRecord, time_term};
use crate::signup::lookalikes;

const IMPORTED: &str = "imported";
const LAST_LOGIN: &str = "last_login";
const LOGGED_OUT: &str = "logged_out";
const LAST_USE: &str = "last_use";
pub(crate) const PASSWORD_LOCK: &str = "password_lock";
const MOTD: &str = "motd";
const WELCOME: &str = "welcome";

/// A login is stored only if the stored one is this old, which keeps reconnecting clients from causing writes.
const LAST_LOGIN_PRECISION_MILLIS: u64 = 60 * 60 * 1000;

/// The status of an account. Times are Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountStatus {
    /// `None` if the account was imported, or is older than this record.
    pub created: Option<u64>,
    /// The user whose invitation created the account.
    pub inviter: Option<BareJid>,
    /// The IP address from which the account was registered, while it is kept.
    pub address: Option<IpAddr>,
    /// Whether `rookery import` brought the account from another server.
    pub is_imported: bool,
    /// The last login, accurate to an hour.
    pub last_login: Option<u64>,
    /// When the account last had a long-lived connection, or sent through the API.
    pub last_use: Option<u64>,
    /// The state against which the account's grants are checked.
    pub access: AccountAccess,
    /// Until when users cannot change the password, because an administrator is changing it.
    pub password_lock: Option<u64>,
    /// The ban in force.
    pub ban: Option<AccountBan>,
    /// The `since` of the last message of the day that the account was sent.
    pub motd: Option<u64>,
    /// Whether the account was sent a welcome message.
    pub is_welcomed: bool,
    /// The directory's last answer, for an external account.
    pub link: Option<DirectoryLink>,
    /// Which of a directory's tokens a logout or an earlier deletion has ended.
    pub token_cutoff: TokenCutoff,
}

/// A change to an account's status.
#[derive(Debug)]
pub(crate) enum StatusChange {
    Imported(u64),
    LoggedIn(u64),
    TokenCutoff(TokenCutoff),
    Used(u64),
    PasswordLock(u64),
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
        Self::from_records(&store.read_data(account, KIND, None).await?, now)
    }

    /// Decodes the status at the time `now`.
    pub(crate) fn from_records(records: &[AccountRecord], now: u64) -> Result<Self, StoreError> {
        let mut status = Self {
            access: AccountAccess::from_records(records)?,
            ..Self::default()
        };
        for record in records {
            let time = || TimeRecord::from_record(&record.value).map(|it| Some(it.at));
            let origin = || OriginRecord::from_record(&record.value).map(|it| it.text);
            match record.name.as_str() {
                CREATED => status.created = time()?,
                INVITER => status.inviter = BareJid::parse(&origin()?).ok(),
                ADDRESS => status.address = origin()?.parse().ok(),
                IMPORTED => status.is_imported = true,
                LAST_LOGIN => status.last_login = time()?,
                LAST_USE => status.last_use = time()?,
                PASSWORD_LOCK => status.password_lock = time()?.filter(|it| now < *it),
                LOGGED_OUT => status.token_cutoff = TokenCutoff::from_record(&record.value)?,
                DirectoryLink::RECORD => {
                    status.link = Some(DirectoryLink::from_record(&record.value)?);
                }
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
        write_records(store, account, vec![self.into_write()]).await
    }

    pub(crate) fn into_write(self) -> AccountRecordWrite {
        let (name, at) = match self {
            Self::Imported(at) => (IMPORTED, at),
            Self::LoggedIn(at) => (LAST_LOGIN, at),
            Self::Used(at) => (LAST_USE, at),
            Self::PasswordLock(until) => (PASSWORD_LOCK, until),
            Self::Notified(HostMessageKind::Motd, at) => (MOTD, at),
            Self::Notified(HostMessageKind::Welcome, at) => (WELCOME, at),
            Self::TokenCutoff(cutoff) => return put(KIND, LOGGED_OUT, &cutoff),
            Self::Ban(Some(ban)) => return put(KIND, BAN, &ban),
            Self::Ban(None) => return removal(KIND, BAN),
        };
        put(KIND, name, &TimeRecord { at })
    }
}

/// Builds the write that stores when an account was created. It also indexes that time and the account's name.
pub(crate) fn creation_record(account: &BareJid, at: u64) -> AccountRecordWrite {
    let mut terms = vec![time_term(CREATED, at)];
    terms.extend(lookalikes::search_term(account));
    AccountRecordWrite::Put {
        kind: KIND,
        name: CREATED.to_owned(),
        value: TimeRecord { at }.to_record(),
        terms,
    }
}

/// Changes an account's records atomically. Returns false if the account does not exist.
pub(crate) async fn write_records(
    store: &dyn AccountDataStore,
    account: BareJid,
    writes: Vec<AccountRecordWrite>,
) -> Result<bool, StoreError> {
    // No quota applies, or a user could avoid a ban by filling the account.
    let update = AccountRecordUpdate {
        account,
        writes,
        limit: u64::MAX,
    };
    let outcome = store.update_data(update, WriteFencingToken::NONE).await?;
    Ok(outcome == RecordUpdateOutcome::Done)
}

impl crate::AccountManager {
    /// Stores that an account is in use, unless a login or use of the last hour is stored.
    pub async fn record_use(&self, account: &BareJid) -> Result<(), StoreError> {
        let (status, now) = (self.status(account).await?, self.clock.unix_millis());
        if status.last_login.max(status.last_use)
            < Some(now.saturating_sub(LAST_LOGIN_PRECISION_MILLIS))
        {
            StatusChange::Used(now)
                .write(&*self.store, account.clone())
                .await?;
        }
        Ok(())
    }
}

rookery_storage::protobuf_record!(TimeRecord, "account status");
