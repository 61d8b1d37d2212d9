//! Creates the accounts of a directory's users, and keeps them in line with its answers.

use std::sync::Arc;

use prost::Message;
use rookery_delivery::HookEvent;
use rookery_stanza::BareJid;
use rookery_storage::access::{KIND, REVOCATION, Revocation};
use rookery_storage::{AccountRecord, AccountRecordWrite, ScramCredentials, ScramHash};

use super::{Directory, DirectoryError, DirectoryUser, Purpose, Refusal, Steps, Verdict};
use crate::clients::CLIENT_RECORD_KIND;
use crate::host_records::put;
use crate::password::{UNUSABLE_KEY, unusable_keys};
use crate::revocation::new_revocation;
use crate::scram::hash;
use crate::status::{StatusChange, write_records};
use crate::{AccountError, AccountManager, AccountStatus, ScramSalts};

/// An account's status records and keys; empty if it is not known to exist.
type StoredLogin = (Vec<AccountRecord>, Option<ScramCredentials>);

/// The last answer of a directory about an account. The fields are those of [`DirectoryUser`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DirectoryLink {
    /// The name of the directory. Ids and stamps of different directories are not compared.
    #[prost(string, tag = "1")]
    pub directory: String,
    /// The permanent id of the account's owner.
    #[prost(string, tag = "2")]
    pub id: String,
    #[prost(uint64, tag = "3")]
    password_stamp: u64,
    /// The display name.
    #[prost(string, tag = "4")]
    pub name: String,
    /// The e-mail address.
    #[prost(string, tag = "5")]
    pub email: String,
    /// Whether the owner is no longer an active user, so that the account's grants were revoked.
    #[prost(bool, tag = "6")]
    pub is_disabled: bool,
    /// The id of the owner from whom an operator took the account, while that of the new one is not known yet.
    #[prost(string, tag = "7")]
    former_id: String,
}

rookery_storage::protobuf_record!(DirectoryLink, "directory link");

rookery_telemetry::label! {
    /// Why a directory's answer revokes an account's grants.
    pub enum RevocationCause("cause") {
        /// The user is gone.
        Unknown = "unknown",
        /// The user is disabled.
        Disabled = "disabled",
        /// Another person has the name.
        Replaced = "replaced",
        /// The user has a new password.
        NewPassword = "new_password",
    }
}

impl DirectoryLink {
    /// The name of the record, among those of the kind [`KIND`].
    pub const RECORD: &'static str = "directory";

    /// Fills the gaps of an answer without an id, which says less than the stored one.
    fn complete_from(&mut self, stored: &Self) {
        if !self.id.is_empty() {
            return;
        }
        for (new, old) in [
            (&mut self.former_id, &stored.former_id),
            (&mut self.id, &stored.id),
            (&mut self.name, &stored.name),
            (&mut self.email, &stored.email),
        ] {
            if new.is_empty() {
                new.clone_from(old);
            }
        }
    }

    fn of(directory: &str, user: &DirectoryUser) -> Self {
        Self {
            directory: directory.to_owned(),
            id: user.id.clone(),
            password_stamp: user.password_stamp,
            name: user.name.clone(),
            email: user.email.clone(),
            is_disabled: false,
            former_id: String::new(),
        }
    }
}

impl AccountStatus {
    /// Whether the account's grants were revoked because its owner is no longer an active user.
    pub fn is_disabled(&self) -> bool {
        self.link.as_ref().is_some_and(|it| it.is_disabled)
    }

    /// Whether the user's token is older than the last logout by an operator.
    pub fn is_token_revoked(&self, user: &DirectoryUser) -> bool {
        user.token_issued
            .zip(self.logged_out)
            .is_some_and(|(issued, at)| issued < at / 1000)
    }

    /// Why this answer of `directory` ends the account's grants, if it does.
    pub fn revocation_cause(
        &self,
        directory: &str,
        verdict: Result<&DirectoryUser, &Refusal>,
    ) -> Option<RevocationCause> {
        let user = match verdict {
            Ok(user) => user,
            Err(Refusal::Unknown) => return Some(RevocationCause::Unknown),
            Err(Refusal::Disabled) => return Some(RevocationCause::Disabled),
            Err(_) => return None,
        };
        let link = self.link_to(directory)?;
        let is_other = if link.id.is_empty() {
            link.former_id == user.id
        } else {
            link.id != user.id
        };
        if is_other && !user.id.is_empty() {
            return Some(RevocationCause::Replaced);
        }
        let is_new = match link.password_stamp {
            DirectoryUser::MUST_CHANGE_PASSWORD => user.password_stamp != link.password_stamp,
            stamp => user.password_stamp > stamp,
        };
        is_new.then_some(RevocationCause::NewPassword)
    }

    fn link_to(&self, directory: &str) -> Option<&DirectoryLink> {
        self.link.as_ref().filter(|it| it.directory == directory)
    }
}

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
        Ok(verdict.and_then(Result::ok).map(|user| (directory, user)))
    }

    /// Creates an account for the user who has this name now. With `replace`, that user also gets the account of an
    /// earlier owner, whose grants end.
    pub async fn link(&self, account: &BareJid, replace: bool) -> Result<(), AccountError> {
        let directory = self.directory(account)?.ok_or(AccountError::NotExternal)?;
        let verdict = directory
            .look_up(account, Purpose::Login, &Steps::default())
            .await?;
        let exists = self.store.account_exists(account).await?;
        let user = match verdict {
            Some(verdict) => verdict?,
            None if exists && !replace => return Ok(()),
            None => DirectoryUser::new(account.clone()),
        };
        if replace && exists {
            let revocation = new_revocation(self.clock.unix_millis())?;
            let mut link = DirectoryLink::of(directory.name(), &user);
            if let Some(former) = self
                .status(account)
                .await?
                .link
                .filter(|_| link.id.is_empty())
            {
                link.former_id = former.id;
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
                let link = DirectoryLink {
                    is_disabled: true,
                    ..status.link.clone().unwrap_or_default()
                };
                self.revoke_with(account, new_revocation(self.clock.unix_millis())?, &link)
                    .await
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
            match Box::pin(self.create_external(account)).await {
                Ok(()) | Err(AccountError::Exists) => {}
                Err(error) => return Err(error),
            }
            stored = self.store.read_data_and_credentials(account, KIND).await?;
        }
        let status = AccountStatus::from_records(&stored.0, now)?;
        let keys = stored.1.ok_or(AccountError::NoSuchAccount)?;
        if status.is_token_revoked(user) {
            return Err(Refusal::ExpiredToken.into());
        }
        if status.link.is_none() && !status.is_imported && keys.sha1.stored_key == UNUSABLE_KEY {
            let writes = vec![
                put(KIND, REVOCATION, &derive_revocation(keys.salt(), now)),
                put(
                    KIND,
                    DirectoryLink::RECORD,
                    &DirectoryLink::of(directory, user),
                ),
                StatusChange::Created(now).into_write(),
            ];
            write_records(&*self.store, account.clone(), writes).await?;
        } else if !self.update_link(directory, user, &status, is_login).await? {
            return Ok((status, keys));
        }
        Ok((self.status(account).await?, keys))
    }

    async fn create_external(&self, account: &BareJid) -> Result<(), AccountError> {
        self.parse_account_jid(account.as_str())?;
        let salts = ScramSalts::random().map_err(AccountError::Randomness)?;
        self.clear_name(account, false).await?;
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
        let (account, mut link) = (&user.account, DirectoryLink::of(directory, user));
        if let Some(before) = status.link_to(directory) {
            link.complete_from(before);
            // A replica that lags has accepted the old password. With its older stamp, the next check revokes that login.
            if !is_login && before.password_stamp != DirectoryUser::MUST_CHANGE_PASSWORD {
                link.password_stamp = link.password_stamp.max(before.password_stamp);
            }
        }
        match status.revocation_cause(directory, Ok(user)) {
            Some(RevocationCause::NewPassword) => {
                let seed = [status.access.version(None), user.password_stamp].map(u64::to_be_bytes);
                self.revoke_with(
                    account,
                    derive_revocation(seed.as_flattened(), self.clock.unix_millis()),
                    &link,
                )
                .await?;
                self.hooks()
                    .report(HookEvent::PasswordChanged(account.clone()));
                Ok(true)
            }
            Some(_) => Err(AccountError::Replaced),
            None if status.link.as_ref() == Some(&link) => Ok(false),
            None => {
                let mut writes = vec![put(KIND, DirectoryLink::RECORD, &link)];
                // FAST tokens from before this directory would renew themselves without its limit.
                if status.link_to(directory).is_none() && user.grants_until.is_some() {
                    writes.push(AccountRecordWrite::Clear {
                        kind: CLIENT_RECORD_KIND,
                    });
                }
                Ok(write_records(&*self.store, account.clone(), writes).await?)
            }
        }
    }

    async fn revoke_with(
        &self,
        account: &BareJid,
        revocation: Revocation,
        link: &DirectoryLink,
    ) -> Result<(), AccountError> {
        self.revoke(
            account,
            revocation,
            vec![put(KIND, DirectoryLink::RECORD, link)],
        )
        .await?;
        if !self.notifier().reload_account(account).await {
            tracing::warn!(%account, "the account's node has not confirmed a revocation; sessions end when it next loads the account");
        }
        Ok(())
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
