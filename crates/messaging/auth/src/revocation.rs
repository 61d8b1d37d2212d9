//! Changes passwords, and revokes grants by storing a new [credential version](rookery_storage::access).
//!
//! The keys and the version are two writes. A change writes the version last and a login reads it first, so the old
//! password never gets the new version. The caller then makes the account's home reload, which ends the sessions.

use rookery_delivery::HookEvent;
use rookery_stanza::{BareJid, ClientId};
use rookery_storage::access::{CLIENT_REVOCATION, KIND, REVOCATION, Revocation};
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{AccountDataStore, AccountRecordWrite, ScramCredentials, StoreError};

use crate::account_error::AccountError;
use crate::accounts::AccountManager;
use crate::clients::CLIENT_RECORD_KIND;
use crate::grants::{PushRegistration, StoredInvitation};
use crate::host_records::{put, removal};
use crate::links::PASSWORD_RESET;
use crate::status::{PASSWORD_LOCK, StatusChange, creation_record, write_records};

/// How long an interrupted password reset keeps the user from changing the password.
const PASSWORD_LOCK_MILLIS: u64 = 10 * 60 * 1000;
/// Maximum stored revocations of single clients. Dropping the oldest logs that client out again, if it has returned.
const MAX_CLIENT_REVOCATIONS: usize = 32;

/// The session that changes its own account's password.
#[derive(Debug)]
pub struct PasswordChanger {
    /// The session's resource.
    pub resource: String,
    /// The session's client, if it has an id.
    pub client: Option<ClientId>,
    /// The session's credential version.
    pub credential_version: u64,
}

impl AccountManager {
    /// Replaces an account's password, and revokes all its grants.
    pub async fn set_password(&self, jid: &str, password: String) -> Result<(), AccountError> {
        let account = self.parse_existing_jid(jid)?;
        let is_set = self.reset_password(&account, None, password).await?;
        is_set.then_some(()).ok_or(AccountError::NoSuchAccount)
    }

    /// Replaces a password but not the credential version, so sessions and push registrations stay. FAST tokens and the
    /// reset link end.
    pub async fn rotate_password(
        &self,
        account: &BareJid,
        password: String,
    ) -> Result<(), AccountError> {
        self.check_is_local(account)?;
        let new = self.hash(password).await?;
        let link = vec![AccountRecordWrite::Clear {
            kind: PASSWORD_RESET,
        }];
        if !write_records(&*self.store, account.clone(), link).await?
            || !self.store.set_credentials(account, new).await?
        {
            return Err(AccountError::NoSuchAccount);
        }
        self.hooks()
            .report(HookEvent::PasswordChanged(account.clone()));
        Ok(())
    }

    /// Replaces a password for an administrator or a reset link. Returns false unless the keys were `expected`.
    pub(crate) async fn reset_password(
        &self,
        account: &BareJid,
        expected: Option<ScramCredentials>,
        password: String,
    ) -> Result<bool, AccountError> {
        self.check_is_local(account)?;
        let (new, now) = (self.hash(password).await?, self.clock.unix_millis());
        // Until the version changes, a session with the old password could otherwise overwrite the new one.
        let lock = StatusChange::PasswordLock(now + PASSWORD_LOCK_MILLIS);
        // A first revocation ends the present grants even if the last write fails.
        let first = vec![
            lock.into_write(),
            put(KIND, REVOCATION, &new_revocation(now)?),
        ];
        if !write_records(&*self.store, account.clone(), first).await? {
            return Ok(false);
        }
        let is_set = match expected {
            Some(old) => self.store.replace_credentials(account, old, new).await?,
            None => self.store.set_credentials(account, new).await?,
        };
        // Also after a lost race, so that the lock never ends before the old version does.
        let unlock = vec![removal(KIND, PASSWORD_LOCK)];
        self.revoke(account, new_revocation(now)?, unlock).await?;
        if is_set {
            self.hooks()
                .report(HookEvent::PasswordChanged(account.clone()));
        }
        Ok(is_set)
    }

    /// Changes the password for a session, and revokes all grants except that session's push registrations.
    ///
    /// Returns the session's new credential version, or `None` if the session has been revoked meanwhile.
    pub async fn change_password(
        &self,
        account: &BareJid,
        session: &PasswordChanger,
        password: String,
    ) -> Result<Option<u64>, AccountError> {
        self.check_is_local(account)?;
        let new = self.hash(password).await?;
        let old = self.store.credentials(account).await?;
        let old = old.ok_or(AccountError::NoSuchAccount)?;
        let (status, now) = (self.status(account).await?, self.clock.unix_millis());
        let (mut access, client) = (status.access, session.client);
        let mut kept = PushRegistration::read_all(&*self.store, account).await?;
        kept.retain(|(_, it)| {
            let is_own = it
                .client_id()
                .map_or(it.resource == session.resource, |it| Some(it) == client);
            is_own && access.is_current(it.credential_version, it.client_id())
        });
        let (revocation, salt) = (new_revocation(now)?, new.salt().to_vec());
        if status.password_lock.is_some()
            || !access.allows(Some(session.credential_version), client, now)
            || !self.store.replace_credentials(account, old, new).await?
        {
            return Ok(None);
        }
        access.revoke(revocation);
        let renewed = kept.into_iter().map(|(name, mut it)| {
            it.credential_version = Some(access.version(it.client_id()));
            PushRegistration::write(name, it.to_record())
        });
        self.revoke(account, revocation, renewed.collect()).await?;
        // A reset between the two writes must win.
        let stored = self.store.credentials(account).await?;
        if stored.is_none_or(|it| it.salt() != salt) {
            return self.log_out(account).await.map(|()| None);
        }
        self.hooks()
            .report(HookEvent::PasswordChanged(account.clone()));
        Ok(Some(access.version(client)))
    }

    /// Checks a password against the account's stored keys.
    pub async fn has_password(
        &self,
        account: &BareJid,
        password: &str,
    ) -> Result<bool, AccountError> {
        let credentials = self
            .store
            .credentials(account)
            .await?
            .ok_or(AccountError::NoSuchAccount)?;
        let password = crate::password::prepare(password, crate::SaslprepMode::Query)?;
        let hash = crate::authenticator::PLAIN_HASHES
            .into_iter()
            .find(|it| !credentials.keys(*it).is_missing());
        let check =
            move || hash.is_some_and(|it| crate::verify(&password, it, credentials.keys(it)));
        Ok(self.hashing.run(check).await?)
    }

    /// Revokes all grants of an account, and forgets its clients. The password stays.
    pub async fn log_out(&self, account: &BareJid) -> Result<(), AccountError> {
        let clients = AccountRecordWrite::Clear {
            kind: CLIENT_RECORD_KIND,
        };
        let revocation = new_revocation(self.clock.unix_millis())?;
        if self.directory_name(account).is_none() {
            return self.revoke(account, revocation, vec![clients]).await;
        }
        let cutoff = self.status(account).await?.cutoff_after(revocation.at);
        let writes = vec![clients, StatusChange::TokenCutoff(cutoff).into_write()];
        self.revoke(account, revocation, writes).await?;
        self.await_cutoff(account, cutoff).await;
        Ok(())
    }

    /// Gives a new account a version that no earlier account of this name had.
    pub(crate) async fn store_first_version(&self, account: &BareJid, created: Option<u64>) {
        let written = async {
            let mut writes = vec![put(
                KIND,
                REVOCATION,
                &new_revocation(self.clock.unix_millis())?,
            )];
            writes.extend(created.map(|at| creation_record(account, at)));
            write_records(&*self.store, account.clone(), writes).await
        };
        if let Err(error) = written.await {
            tracing::warn!(%account, %error, "the account was created, but its creation time and credential version are not stored");
        }
    }

    /// Stores a new version, deletes the stored grants and applies `further`, in one step.
    pub(crate) async fn revoke(
        &self,
        account: &BareJid,
        revocation: Revocation,
        further: Vec<AccountRecordWrite>,
    ) -> Result<(), AccountError> {
        let kinds = [
            PushRegistration::KIND,
            StoredInvitation::KIND,
            PASSWORD_RESET,
            crate::login_tokens::KIND,
        ];
        let mut writes = vec![put(KIND, REVOCATION, &revocation)];
        writes.extend(kinds.map(|kind| AccountRecordWrite::Clear { kind }));
        writes.extend(further);
        let exists = write_records(&*self.store, account.clone(), writes).await?;
        exists.then_some(()).ok_or(AccountError::NoSuchAccount)
    }
}

/// Revokes one client's grants, and deletes its record and its push registrations.
pub(crate) async fn revoke_client(
    store: &dyn AccountDataStore,
    account: &BareJid,
    client: ClientId,
    now: u64,
) -> Result<(), StoreError> {
    let mut earlier = Vec::new();
    for record in store.read_data(account, KIND, None).await? {
        if record.name.starts_with(CLIENT_REVOCATION) {
            earlier.push((Revocation::from_record(&record.value)?.at, record.name));
        }
    }
    earlier.sort_unstable();
    let dropped = earlier.iter().rev().skip(MAX_CLIENT_REVOCATIONS - 1);
    let mut writes: Vec<_> = dropped.map(|(_, name)| removal(KIND, name)).collect();
    writes.push(put(
        KIND,
        &format!("{CLIENT_REVOCATION}{client}"),
        &new_revocation(now)?,
    ));
    writes.push(removal(CLIENT_RECORD_KIND, &client.to_string()));
    for (name, registration) in PushRegistration::read_all(store, account).await? {
        if registration.client_id() == Some(client) {
            writes.push(removal(PushRegistration::KIND, &name));
        }
    }
    write_records(store, account.clone(), writes)
        .await
        .map(drop)
}

pub(crate) fn no_randomness(error: getrandom::Error) -> StoreError {
    StoreError::Unavailable(format!("no random bytes: {error}"))
}

pub(crate) fn new_revocation(at: u64) -> Result<Revocation, StoreError> {
    let version = getrandom::u64().map_err(no_randomness)?;
    Ok(Revocation { version, at })
}
