//! Enforces bans at login, and records successful and failed logins.

use rookery_stanza::{BareJid, date};
use rookery_storage::{ScramCredentials, StoreError, access};
use rookery_stream::SaslCondition;

use super::{Authenticator, LoginFailure};
use crate::failed_logins::FailedLogin;
use crate::login::SaslLogin;
use crate::mechanism::SaslMechanism;
use crate::metrics::LoginResult;
use crate::status::{AccountStatus, StatusChange};

impl Authenticator {
    /// Whether a host refuses all logins.
    pub fn is_suspended(&self, host: &str) -> bool {
        let hosts = self.inner.hosts.get();
        hosts.get(host).is_some_and(|it| it.is_suspended)
    }

    /// Refuses a login to a suspended host (RFC 6120 §6.5.2).
    pub(super) fn refuse_if_suspended(
        &self,
        login: &SaslLogin,
        mechanism: SaslMechanism,
    ) -> Result<(), LoginFailure> {
        if !self.is_suspended(login.host()) {
            return Ok(());
        }
        Err(LoginFailure {
            text: Some("this domain is suspended".to_owned()),
            mechanism: Some(mechanism),
            ..LoginFailure::new(SaslCondition::AccountDisabled.into(), LoginResult::Policy)
        })
    }

    /// Reads the status of the account that a client claims.
    pub(crate) async fn read_status(
        &self,
        account: Option<&BareJid>,
    ) -> Result<AccountStatus, StoreError> {
        let now = self.inner.clock.unix_millis();
        match account {
            Some(account) => AccountStatus::read(&*self.inner.store, account, now).await,
            None => Ok(AccountStatus::default()),
        }
    }

    /// Reads the status and the keys of the account that a client claims. Old keys never come with a new credential
    /// version.
    pub(crate) async fn read_status_and_keys(
        &self,
        account: Option<&BareJid>,
    ) -> Result<(AccountStatus, Option<ScramCredentials>), StoreError> {
        let Some(account) = account else {
            return Ok((AccountStatus::default(), None));
        };
        let (store, now) = (&self.inner.store, self.inner.clock.unix_millis());
        let (records, keys) = store
            .read_data_and_credentials(account, access::KIND)
            .await?;
        Ok((AccountStatus::from_records(&records, now)?, keys))
    }

    /// Reports a successful login to the health, and stores its time in the background.
    pub(super) fn record_success(&self, login: &SaslLogin, account: &BareJid) {
        let metrics = &self.inner.metrics;
        for monitor in [&metrics.store, &metrics.errors, &metrics.blocked] {
            monitor.succeeded();
        }
        self.inner
            .shared_addresses
            .record_login(login.origin().address, account);
        let (claimed, now) = (login.claimed(), self.inner.clock.unix_millis());
        let Some(account) = claimed
            .account
            .clone()
            .filter(|_| claimed.status.is_last_login_outdated(now))
        else {
            return;
        };
        let store = self.inner.store.clone();
        let write = async move {
            if let Err(error) = StatusChange::LoggedIn(now).write(&*store, account).await {
                tracing::debug!(%error, "cannot store the time of a login; the next login tries again");
            }
        };
        if let Err(error) = self.inner.scope.spawn("last login", write) {
            tracing::debug!(%error, "cannot store the time of a login; the next login tries again");
        }
    }

    /// Counts a failure in the metrics, against the client's address, and in the list for operators.
    pub(crate) fn note_failure(&self, login: &SaslLogin, refusal: &LoginFailure) {
        let mechanism = login.mechanism().or(refusal.mechanism);
        self.count(login, mechanism, refusal.result);
        if refusal.may_be_a_guess {
            let address = login.origin().address;
            self.remember_failure(address);
            self.inner
                .shared_addresses
                .record_failure(address, login.claimed().account.as_ref());
        }
        let host = || BareJid::from_prepared(login.host());
        let account = login.claimed().account.clone().unwrap_or_else(host);
        let cause = refusal.cause.unwrap_or_else(|| cause(login, refusal));
        match refusal.result {
            LoginResult::StoreError => self.inner.metrics.store.failed(cause),
            LoginResult::Internal => self.inner.metrics.errors.failed_for(&account, cause),
            _ => {}
        }
        self.inner.failed_logins.record(FailedLogin {
            at: self.inner.clock.unix_millis(),
            account,
            address: login.origin().address.to_canonical(),
            mechanism,
            cause,
        });
    }

    /// Lists a stream among the failed logins that has ended with too large an element before its login.
    pub fn note_too_large(&self, host: &str, address: std::net::IpAddr) {
        self.inner.failed_logins.record(FailedLogin {
            at: self.inner.clock.unix_millis(),
            account: BareJid::from_prepared(host),
            address: address.to_canonical(),
            mechanism: None,
            cause: "too_large",
        });
    }
}

/// Refuses a banned account (RFC 6120 §6.5.2). Call it only after the client has proved its identity, so that
/// strangers learn nothing.
pub(crate) fn refuse_if_banned(login: &SaslLogin) -> Result<(), LoginFailure> {
    let Some(ban) = &login.claimed().status.ban else {
        return Ok(());
    };
    let until = ban.until.and_then(|until| i64::try_from(until).ok());
    let until = until.map(|until| format!(" until {}", date::format(until)));
    let reason = ban.reason.as_ref().map(|reason| format!(": {reason}"));
    let (until, reason) = (until.unwrap_or_default(), reason.unwrap_or_default());
    Err(LoginFailure {
        text: Some(format!("this account is banned{until}{reason}")),
        ..LoginFailure::new(SaslCondition::AccountDisabled.into(), LoginResult::Policy)
    })
}

fn cause(login: &SaslLogin, refusal: &LoginFailure) -> &'static str {
    let (claimed, exists) = (login.claimed(), login.stored_key_info().salt.is_some());
    match (refusal.failure.condition, refusal.result) {
        _ if refusal.failure.is_about_channel_binding() => "channel_binding",
        (SaslCondition::AccountDisabled, _) if claimed.account.is_none() => "host_suspended",
        (SaslCondition::AccountDisabled, _) => "banned",
        (SaslCondition::CredentialsExpired, _) => "invalid_token",
        (SaslCondition::NotAuthorized, _) if claimed.has_keys => "wrong_password",
        (SaslCondition::NotAuthorized, _) if exists => "no_keys_for_mechanism",
        (SaslCondition::NotAuthorized, _) if claimed.is_looked_up => "unknown_account",
        (SaslCondition::TemporaryAuthFailure, LoginResult::Policy) => "address_blocked",
        (SaslCondition::TemporaryAuthFailure, LoginResult::StoreError) => "store_unavailable",
        (SaslCondition::TemporaryAuthFailure, _) => "server_busy",
        (condition, _) => condition.as_str(),
    }
}
