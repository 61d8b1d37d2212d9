//! Creates the accounts of a directory's users, and keeps them in line with its answers.

use std::sync::Arc;

use rookery_delivery::HookEvent;
use rookery_stanza::BareJid;
use rookery_storage::access::{KIND, REVOCATION, Revocation};
use rookery_storage::{AccountRecord, AccountRecordWrite, ScramCredentials, ScramHash, StoreError};

use super::{
    Directory, DirectoryError, DirectoryLink, DirectoryUser, IdSource, Purpose, Refusal,
    RevocationCause, Steps, Verdict,
};
use crate::accounts::Claimant;
use crate::clients::CLIENT_RECORD_KIND;
use crate::host_records::put;
use crate::password::{UNUSABLE_KEY, unusable_keys};
use crate::revocation::new_revocation;
use crate::scram::hash;
use crate::status::{StatusChange, creation_record, write_records};
use crate::{AccountError, AccountManager, AccountStatus, ScramSalts};

/// An account's status records and keys; empty if it is not known to exist.
type StoredLogin = (Vec<AccountRecord>, Option<ScramCredentials>);

impl AccountManager {
    /// The name of the directory that this account or host belongs to; `None` if the store checks its password.
    pub fn directory_name(&self, account: &BareJid) -> Option<String> {
        let hosts = self.host_settings.get();
        let host = hosts.get(account.domain())?;
        host.directory
            .clone()
            .filter(|_| !host.is_local_account(account))
    }

    /// The directory that this account or host belongs to.
    pub fn directory(
        &self,
        account: &BareJid,
    ) -> Result<Option<Arc<dyn Directory>>, DirectoryError> {
        let found = |name: String| {
            let found = self.directories.get().get(&name).cloned();
            found.ok_or_else(|| {
                DirectoryError(format!("this node has no [[directory]] named {name}"))
            })
        };
        self.directory_name(account).map(found).transpose()
    }

    /// Fails if the account's password belongs to a directory.
    pub(crate) fn check_is_local(&self, account: &BareJid) -> Result<(), AccountError> {
        self.directory_name(account)
            .map_or(Ok(()), |_| Err(AccountError::External))
    }

    /// The accounts of a host whose owners are no longer active users of its directory, in order.
    pub async fn leavers(&self, host: &str) -> Result<Vec<BareJid>, StoreError> {
        if self.directory_name(&BareJid::from_prepared(host)).is_none() {
            return Ok(Vec::new());
        }
        let terms = vec![DirectoryLink::leaver_term()];
        let found = self.store.find_data(host, KIND, terms, usize::MAX).await?;
        let accounts = found.into_iter().map(|(account, _)| account);
        Ok(accounts
            .filter(|it| self.directory_name(it).is_some())
            .collect())
    }

    /// Creates the account of a directory's user who has not logged in yet. Does nothing for any other name.
    pub async fn provision(&self, account: &BareJid) -> Result<(), AccountError> {
        if let Some((directory, user)) = self.find_new_user(account).await? {
            self.admit(directory.name(), &user, StoredLogin::default(), false)
                .await?;
        }
        Ok(())
    }

    /// Finds an active user who has no account yet.
    pub(crate) async fn find_new_user(
        &self,
        account: &BareJid,
    ) -> Result<Option<(Arc<dyn Directory>, DirectoryUser)>, AccountError> {
        if account.local().is_none()
            || self.directory_name(account).is_none()
            || self.store.account_exists(account).await?
        {
            return Ok(None);
        }
        let Some(directory) = self.directory(account)? else {
            return Ok(None);
        };
        let verdict = directory
            .look_up(account, Purpose::Recipient, &Steps::default())
            .await?;
        let user = verdict
            .and_then(Result::ok)
            .filter(|it| !it.is_name_doubtful);
        Ok(user.map(|user| (directory, user)))
    }

    /// Creates an account for the user who has this name now. With `replace`, that user also gets the account of an
    /// earlier owner, whose grants end.
    pub async fn link(&self, account: &BareJid, replace: bool) -> Result<(), AccountError> {
        self.link_token(account, replace, None).await
    }

    /// Like [`Self::link`], and also names the id that the owner's tokens have.
    pub async fn link_token(
        &self,
        account: &BareJid,
        replace: bool,
        token_id: Option<String>,
    ) -> Result<(), AccountError> {
        let directory = self.directory(account)?.ok_or(AccountError::NotExternal)?;
        let verdict = directory
            .look_up(account, Purpose::Login, &Steps::default())
            .await?;
        let exists = self.store.account_exists(account).await?;
        let mut user = match verdict {
            Some(verdict) => verdict?,
            None if exists && !replace && token_id.is_none() => return Ok(()),
            None => DirectoryUser::new(account.clone()),
        };
        if let Some(id) = token_id {
            user = user.with_id(IdSource::Token, id);
        }
        if replace && exists {
            let revocation = new_revocation(self.clock.unix_millis())?;
            let status = self.status(account).await?;
            let link = status.hand_over(directory.name(), &user)?;
            let cutoff = status.cutoff_after(revocation.at);
            // Without the former owner's token id, only their age tells that owner's tokens.
            if !link.knows_token_ids()
                && status
                    .link
                    .is_none_or(|it| !it.ids.is_empty() || it.id.is_empty())
            {
                StatusChange::TokenCutoff(cutoff)
                    .write(&*self.store, account.clone())
                    .await?;
                self.await_cutoff(account, cutoff).await;
            }
            return self.revoke_with(account, revocation, &link).await;
        }
        self.admit(directory.name(), &user, StoredLogin::default(), false)
            .await
            .map(drop)
    }

    /// Applies a directory's answer to an existing account with this status.
    pub async fn apply_verdict(
        &self,
        directory: &str,
        account: &BareJid,
        status: &AccountStatus,
        verdict: &Verdict,
    ) -> Result<(), AccountError> {
        match (
            status.revocation_cause(directory, verdict.as_ref()),
            verdict,
        ) {
            (None | Some(RevocationCause::NewPassword), Ok(user)) => self
                .update_link(directory, user, status, false)
                .await
                .map(drop),
            (None, Err(_)) => Ok(()),
            (Some(_), _) => {
                let (mut link, now) = (
                    status.link.clone().unwrap_or_default(),
                    self.clock.unix_millis(),
                );
                link.leave(now);
                self.revoke_with(account, new_revocation(now)?, &link).await
            }
        }
    }

    /// Creates or updates an active user's account, and returns its status and keys.
    pub(super) async fn admit(
        &self,
        directory: &str,
        user: &DirectoryUser,
        mut stored: StoredLogin,
        is_login: bool,
    ) -> Result<(AccountStatus, ScramCredentials), AccountError> {
        let (account, now) = (&user.account, self.clock.unix_millis());

        if stored.1.is_none() {
            // A refused user must leave no account behind.
            if user.is_name_doubtful {
                return Err(Refusal::DoubtfulName.into());
            }
            let mut former = AccountStatus::default();
            self.inherit_token_cutoff(account, &mut former).await?;
            if former.is_token_revoked(user) {
                return Err(Refusal::ExpiredToken.into());
            }
            match Box::pin(self.create_external(account)).await {
                Ok(()) | Err(AccountError::Exists) => {}
                Err(error) => return Err(error),
            }
            stored = self.store.read_data_and_credentials(account, KIND).await?;
        }
        let mut status = AccountStatus::from_records(&stored.0, now)?;
        let keys = stored.1.ok_or(AccountError::NoSuchAccount)?;
        // The account gets its own copy before its first owner, so that later logins need not read the tombstone.
        if self.inherit_token_cutoff(account, &mut status).await? {
            StatusChange::TokenCutoff(status.token_cutoff)
                .write(&*self.store, account.clone())
                .await?;
        }
        if status.is_token_revoked(user) {
            return Err(Refusal::ExpiredToken.into());
        }
        let status = match status.new_token_id(directory, user)? {
            Some(id) => {
                let store = async |status| {
                    self.store_answer(directory, user, status, &keys, is_login)
                        .await
                };
                Box::pin(self.with_claim(account, id, store)).await??
            }
            None => {
                self.store_answer(directory, user, status, &keys, is_login)
                    .await?
            }
        };
        Ok((status, keys))
    }

    /// Stores an answer about the owner of a new or old account, and returns the status after that.
    async fn store_answer(
        &self,
        directory: &str,
        user: &DirectoryUser,
        status: AccountStatus,
        keys: &ScramCredentials,
        is_login: bool,
    ) -> Result<AccountStatus, AccountError> {
        let (account, now) = (&user.account, self.clock.unix_millis());
        if status.link.is_none() && !status.is_imported && keys.sha1.stored_key == UNUSABLE_KEY {
            let writes = vec![
                put(KIND, REVOCATION, &derive_revocation(keys.salt(), now)),
                status.check_owner(directory, user, is_login)?.to_write(),
                creation_record(account, now),
            ];
            write_records(&*self.store, account.clone(), writes).await?;
        } else if !self.update_link(directory, user, &status, is_login).await? {
            return Ok(status);
        }
        Ok(self.status(account).await?)
    }

    async fn create_external(&self, account: &BareJid) -> Result<(), AccountError> {
        self.parse_account_jid(account.as_str())?;
        let salts = ScramSalts::random().map_err(AccountError::Randomness)?;
        self.clear_name(account, Claimant::Operator).await?;
        let keys = unusable_keys(self.iterations, &salts);
        self.insert_keys(account.clone(), keys).await.map(drop)
    }

    /// Stores an answer about the account's owner. Returns whether it was new.
    async fn update_link(
        &self,
        directory: &str,
        user: &DirectoryUser,
        status: &AccountStatus,
        is_login: bool,
    ) -> Result<bool, AccountError> {
        let (account, link) = (
            &user.account,
            status.check_owner(directory, user, is_login)?,
        );
        if status.revocation_cause(directory, Ok(user)) == Some(RevocationCause::NewPassword) {
            let seed = [status.access.version(None), user.password_stamp].map(u64::to_be_bytes);
            let revocation = derive_revocation(seed.as_flattened(), self.clock.unix_millis());
            self.revoke_with(account, revocation, &link).await?;
            self.hooks()
                .report(HookEvent::PasswordChanged(account.clone()));
            return Ok(true);
        }
        if status.link.as_ref() == Some(&link) {
            return Ok(false);
        }
        let mut writes = vec![link.to_write()];
        // FAST tokens from before this directory would renew themselves without its limit.
        if status.link_to(directory).is_none() && user.grants_until.is_some() {
            writes.push(AccountRecordWrite::Clear {
                kind: CLIENT_RECORD_KIND,
            });
        }
        let exists = write_records(&*self.store, account.clone(), writes).await?;
        if status.is_disabled() {
            // Its messages stop bouncing.
            self.reload(account).await;
        }
        Ok(exists)
    }

    async fn revoke_with(
        &self,
        account: &BareJid,
        revocation: Revocation,
        link: &DirectoryLink,
    ) -> Result<(), AccountError> {
        self.revoke(account, revocation, vec![link.to_write()])
            .await?;
        self.reload(account).await;
        Ok(())
    }

    async fn reload(&self, account: &BareJid) {
        if !self.notifier().reload_account(account).await {
            tracing::warn!(%account, "the account's node has not confirmed a directory's answer; it applies when that node next loads the account");
        }
    }
}

/// Derives a version from a seed. Logins that make the same change at the same time thus do not revoke each other.
fn derive_revocation(seed: &[u8], at: u64) -> Revocation {
    let digest = hash::h(ScramHash::Sha256, seed);
    Revocation {
        version: u64::from_be_bytes(digest.first_chunk().copied().unwrap_or_default()),
        at,
    }
}
