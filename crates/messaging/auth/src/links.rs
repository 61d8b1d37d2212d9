//! Single-use tokens that create an account (XEP-0401 §5.4) or reset a password. Only their hashes are stored.

use prost::Message;
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord;
use rookery_storage::{
    AccountRecordUpdate, RecordUpdateOutcome, ScramCredentials, StoreError, WriteFencingToken,
};
use sha2::{Digest, Sha256};

use crate::account_error::{AccountError, HostLimit};
use crate::accounts::{AccountManager, Claimant};
use crate::host_records::{HostRecords, NameReservation, RESERVED_NAME, put, removal};

/// The kind of a host's invitations. A record is named after the hash of its token.
const INVITATION: &str = "host.invitation";
/// The kind of an account's one password reset.
pub(crate) const PASSWORD_RESET: &str = "password_reset";
/// Maximum open invitations of a host.
pub(crate) const MAX_INVITATIONS: usize = 10_000;
/// Maximum expired invitations that are removed with each new one.
const MAX_PRUNED: usize = 16;

/// An administrator's invitation to create an account.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AccountInvitation {
    /// The hash of the token, which is no secret.
    #[prost(string, tag = "1")]
    pub id: String,
    /// In Unix milliseconds.
    #[prost(uint64, tag = "2")]
    pub expires: u64,
    /// The account's localpart; `None` if the invitee chooses it.
    #[prost(string, optional, tag = "3")]
    pub name: Option<String>,
}

/// A valid permission to set an account's password.
#[derive(Debug)]
pub struct PasswordReset {
    /// Whether the issuer may reset the passwords of administrators.
    pub is_privileged: bool,
    account: BareJid,
    credentials: ScramCredentials,
}

#[derive(Clone, PartialEq, Message)]
struct PasswordResetRecord {
    /// The hash of the token and the password's salt, so that any new password revokes the token.
    #[prost(string, tag = "1")]
    hash: String,
    #[prost(uint64, tag = "2")]
    expires: u64,
    #[prost(bool, tag = "3")]
    is_privileged: bool,
}

rookery_storage::protobuf_record!(AccountInvitation, "invitation of a host");
rookery_storage::protobuf_record!(PasswordResetRecord, "password reset");

impl HostRecords<'_> {
    /// Stores an invitation, and returns it with its token. An invitation for `account` reserves that name until it
    /// expires (XEP-0401 §6.2), and replaces an earlier one for the name.
    pub async fn invite(
        &self,
        account: Option<&BareJid>,
        expires: u64,
    ) -> Result<(AccountInvitation, String), AccountError> {
        self.accounts
            .check_is_local(account.unwrap_or(&self.host))?;
        if let Some(account) = account {
            self.accounts
                .prepare_name(account, Claimant::Invitee)
                .await?;
        }
        let name = account.and_then(BareJid::local).map(str::to_owned);
        self.make_room(name.as_deref()).await?;
        let token = new_token()?;
        let invitation = AccountInvitation {
            id: hash(&token, &[]),
            expires,
            name,
        };
        let reservation = NameReservation {
            since: self.now(),
            until: Some(expires),
        };
        let mut writes = vec![put(INVITATION, &invitation.id, &invitation)];
        writes.extend(
            invitation
                .name
                .iter()
                .map(|name| put(RESERVED_NAME, name, &reservation)),
        );
        self.write(writes, u64::MAX).await?;
        Ok((invitation, token))
    }

    /// Removes the invitations for `name` and some expired ones. Fails if too many are open.
    async fn make_room(&self, name: Option<&str>) -> Result<(), AccountError> {
        let all = self.read::<AccountInvitation>(INVITATION, None).await?;
        let (open, mut obsolete): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|(_, it)| self.now() < it.expires);
        if open.len() >= MAX_INVITATIONS {
            return Err(HostLimit::Invitations.into());
        }
        obsolete.truncate(MAX_PRUNED);
        obsolete.extend(
            open.into_iter()
                .filter(|(_, it)| name.is_some() && it.name.as_deref() == name),
        );
        for (id, _) in obsolete {
            self.revoke(&id).await?;
        }
        Ok(())
    }

    /// Lists the open invitations in the order of their ids.
    pub async fn invitations(&self) -> Result<Vec<AccountInvitation>, StoreError> {
        self.open_invitations(None).await
    }

    /// Finds the open invitation with this token.
    pub async fn invitation(&self, token: &str) -> Result<Option<AccountInvitation>, StoreError> {
        Ok(self.open_invitations(Some(&hash(token, &[]))).await?.pop())
    }

    async fn open_invitations(
        &self,
        id: Option<&str>,
    ) -> Result<Vec<AccountInvitation>, StoreError> {
        let found = self.read::<AccountInvitation>(INVITATION, id).await?;
        let found = found.into_iter().map(|(_, invitation)| invitation);
        Ok(found.filter(|it| self.now() < it.expires).collect())
    }

    /// Removes an invitation, and frees the name that it holds. Returns false if there is no such invitation.
    pub async fn revoke(&self, id: &str) -> Result<bool, StoreError> {
        let Some((_, invitation)) = self.read(INVITATION, Some(id)).await?.pop() else {
            return Ok(false);
        };
        self.remove_with_name(id, &invitation).await?;
        Ok(true)
    }

    /// Creates an account with an invitation of this host. A refused name or password leaves the invitation open.
    pub async fn redeem(
        &self,
        invitation: &AccountInvitation,
        account: BareJid,
        password: String,
    ) -> Result<BareJid, AccountError> {
        let name = invitation.name.as_deref();
        if account.domain() != self.host.domain() || name.is_some() && name != account.local() {
            return Err(AccountError::InvalidLink);
        }
        let claimant = name.map_or(Claimant::User, |_| Claimant::Invitee);
        self.accounts.prepare_name(&account, claimant).await?;
        let credentials = self.accounts.hash(password).await?;
        let marker = self.claim(invitation).await?;
        let created = self.accounts.insert(account, credentials).await;
        // After a store error the account may exist, so the invitation stays used.
        if matches!(
            created,
            Err(AccountError::Exists | AccountError::HostFull(_))
        ) {
            let writes = vec![
                removal(INVITATION, &marker),
                put(INVITATION, &invitation.id, invitation),
            ];
            self.update(writes, u64::MAX).await?;
        } else if let Err(error) = self.remove_with_name(&marker, invitation).await {
            tracing::warn!(host = %self.host, %error, "cannot remove the remains of a used invitation");
        }
        created
    }

    /// Removes an invitation for exactly one of all concurrent callers. Returns the name of the marker that replaces it.
    ///
    /// With a quota of 0, the store accepts only an update that frees space. The marker is smaller than the invitation,
    /// so this holds only while the invitation exists. A marker that a crash leaves behind is an expired invitation.
    async fn claim(&self, invitation: &AccountInvitation) -> Result<String, AccountError> {
        let marker = new_token()?;
        let writes = vec![
            removal(INVITATION, &invitation.id),
            put(INVITATION, &marker, &AccountInvitation::default()),
        ];
        let is_claimed = self.update(writes, 0).await? == RecordUpdateOutcome::Done;
        is_claimed
            .then_some(marker)
            .ok_or(AccountError::InvalidLink)
    }

    /// Removes the record `id`, and the reservation that `invitation` made.
    async fn remove_with_name(
        &self,
        id: &str,
        invitation: &AccountInvitation,
    ) -> Result<(), StoreError> {
        let mut writes = vec![removal(INVITATION, id)];
        if let Some(name) = &invitation.name {
            let found = self
                .read::<NameReservation>(RESERVED_NAME, Some(name))
                .await?;
            if found
                .iter()
                .any(|(_, it)| it.until == Some(invitation.expires))
            {
                writes.push(removal(RESERVED_NAME, name));
            }
        }
        self.update(writes, u64::MAX).await.map(drop)
    }
}

impl AccountManager {
    /// Returns a token that sets the account's password once. It replaces any earlier token.
    pub async fn start_password_reset(
        &self,
        account: &BareJid,
        expires: u64,
        is_privileged: bool,
    ) -> Result<String, AccountError> {
        self.check_is_local(account)?;
        let credentials = self.store.credentials(account).await?;
        let (credentials, token) = (
            credentials.ok_or(AccountError::NoSuchAccount)?,
            new_token()?,
        );
        let record = PasswordResetRecord {
            hash: hash(&token, credentials.salt()),
            expires,
            is_privileged,
        };
        let update = AccountRecordUpdate {
            account: account.clone(),
            writes: vec![put(PASSWORD_RESET, "", &record)],
            limit: u64::MAX,
        };
        match self
            .store
            .update_data(update, WriteFencingToken::NONE)
            .await?
        {
            RecordUpdateOutcome::Done => Ok(token),
            _ => Err(AccountError::NoSuchAccount),
        }
    }

    /// Checks the token of a password reset.
    pub async fn password_reset(
        &self,
        account: &BareJid,
        token: &str,
    ) -> Result<PasswordReset, AccountError> {
        let stored = self.store.read_data(account, PASSWORD_RESET, None).await?;
        let record = PasswordResetRecord::from_record(
            &stored.first().ok_or(AccountError::InvalidLink)?.value,
        )?;
        let credentials = self.store.credentials(account).await?;
        let is_banned = self.status(account).await?.ban.is_some();
        let credentials = credentials.filter(|it| {
            !is_banned
                && hash(token, it.salt()) == record.hash
                && self.clock.unix_millis() < record.expires
        });
        Ok(PasswordReset {
            is_privileged: record.is_privileged,
            account: account.clone(),
            credentials: credentials.ok_or(AccountError::InvalidLink)?,
        })
    }

    /// Sets the password, unless it has changed since the token was checked. Ends no sessions.
    pub async fn finish_password_reset(
        &self,
        reset: PasswordReset,
        password: String,
    ) -> Result<(), AccountError> {
        let replaced = self.reset_password(&reset.account, Some(reset.credentials), password);
        replaced
            .await?
            .then_some(())
            .ok_or(AccountError::InvalidLink)
    }
}

/// Generates 128 random bits (XEP-0379 §5.1).
pub(crate) fn new_token() -> Result<String, AccountError> {
    let mut random = [0; 16];
    getrandom::fill(&mut random).map_err(AccountError::Randomness)?;
    Ok(format!("{:032x}", u128::from_be_bytes(random)))
}

/// The first 128 bits of the SHA-256 hash, in hexadecimal.
pub(crate) fn hash(token: &str, salt: &[u8]) -> String {
    let digest = Sha256::new()
        .chain_update(token)
        .chain_update(salt)
        .finalize();
    let bits = digest
        .iter()
        .take(16)
        .fold(0, |bits, byte| bits << 8 | u128::from(*byte));
    format!("{bits:032x}")
}
