//! The invitations with which a user can register an account (XEP-0445).

use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::records::StoredElement;
use rookery_storage::{
    AccountAccess, AccountDataStore, RosterItem, RosterUpdate, RosterWrite, StoreError,
    Subscription, WriteFencingToken,
};
use rookery_xml::Element;

use crate::account_error::AccountError;
use crate::accounts::{AccountManager, Claimant};
use crate::grants::StoredInvitation;
use crate::host_records::{HostRecords, put};
use crate::links::AccountInvitation;
use crate::status::write_records;

/// How long an interrupted registration keeps others from using its invitation.
const LOCK_LIFETIME: Duration = Duration::from_secs(300);

/// A valid invitation that an unauthenticated client has presented.
#[derive(Clone, Debug)]
pub enum RegistrationInvitation {
    /// From a user, who becomes a contact (XEP-0401 §5.1).
    User(UserInvitation),
    /// From an administrator (XEP-0401 §5.4).
    Host(AccountInvitation),
}

/// A user's invitation.
#[derive(Clone)]
pub struct UserInvitation {
    /// The user who created it.
    pub inviter: BareJid,
    /// The secret in its links.
    pub token: String,
}

impl HostRecords<'_> {
    /// Finds the open invitation of an administrator or a user with this token.
    pub async fn find_invitation(
        &self,
        token: &str,
    ) -> Result<Option<RegistrationInvitation>, StoreError> {
        if let Some(invitation) = self.invitation(token).await? {
            return Ok(Some(RegistrationInvitation::Host(invitation)));
        }
        if token.is_empty() {
            return Ok(None);
        }
        let (store, terms) = (&self.accounts.store, vec![StoredInvitation::term(token)]);
        let found = store.find_data(self.host.domain(), StoredInvitation::KIND, terms, 1);
        let Some((inviter, _)) = found.await?.pop() else {
            return Ok(None);
        };
        // The search matches by prefix, so the record is read again by the whole token.
        let token = token.to_owned();
        let invitation = UserInvitation { inviter, token };
        let stored = invitation.read_open(self.accounts).await?;
        let is_valid = stored.is_some_and(|it| self.now() < it.expires);
        Ok(is_valid.then_some(RegistrationInvitation::User(invitation)))
    }
}

impl RegistrationInvitation {
    /// The URL path of the landing page. Its query has the host in `for`, and the `token`.
    pub const PAGE: &'static str = "/account/invitation";

    /// Whether an administrator chose this name for the invitee.
    pub fn assigns(&self, name: &str) -> bool {
        matches!(self, Self::Host(it) if it.name.as_deref() == Some(name))
    }

    /// Whether two clients presented the same invitation.
    pub fn has_same_token(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::User(one), Self::User(other)) => one.token == other.token,
            (Self::Host(one), Self::Host(other)) => one.id == other.id,
            _ => false,
        }
    }

    /// The user who created the invitation; `None` for an administrator.
    pub fn inviter(&self) -> Option<&BareJid> {
        match self {
            Self::User(invitation) => Some(&invitation.inviter),
            Self::Host(_) => None,
        }
    }
}

impl UserInvitation {
    /// The kind of the record with the subscription request that a new account will send to its inviter.
    pub const REQUEST_KIND: &'static str = "invited_by";
    /// The namespace of `<preauth/>` (XEP-0379 §3.4).
    pub const NAMESPACE: &'static str = "urn:xmpp:pars:0";

    /// Builds the link for XMPP clients (XEP-0401 §5.1). `registers` is whether the token can create an account.
    pub fn uri(&self, registers: bool) -> String {
        // The localpart must be percent-encoded in an XMPP URI (RFC 5122 §2.7.2).
        let name = utf8_percent_encode(self.inviter.local().unwrap_or_default(), NON_ALPHANUMERIC);
        let (host, token) = (self.inviter.domain(), &self.token);
        let ibr = if registers { ";ibr=y" } else { "" };
        format!("xmpp:{name}@{host}?roster;preauth={token}{ibr}")
    }

    /// Reads the invitation, unless it was used, revoked or suspended by a ban. It may have expired (XEP-0445 §4).
    async fn read_open(
        &self,
        accounts: &AccountManager,
    ) -> Result<Option<StoredInvitation>, StoreError> {
        let (store, now) = (&*accounts.store, accounts.clock.unix_millis());
        let access = AccountAccess::read(store, &self.inviter).await?;
        let stored = store.read_data(&self.inviter, StoredInvitation::KIND, Some(&self.token));
        let stored = stored.await?.pop();
        let stored = stored.map(|it| StoredInvitation::from_record(&it.value));
        Ok(stored
            .transpose()?
            .filter(|it| !it.has_registered && access.allows(it.credential_version, None, now)))
    }

    /// Creates an account, for at most one of all concurrent callers. A refused name leaves the invitation open.
    pub(super) async fn redeem(
        &self,
        accounts: &AccountManager,
        account: BareJid,
        password: String,
    ) -> Result<BareJid, AccountError> {
        if account.domain() != self.inviter.domain() {
            return Err(AccountError::InvalidLink);
        }
        let records = accounts.host_records(account.domain());
        let lock = records.take_ticket(&self.token, 1, LOCK_LIFETIME).await?;
        let lock = lock.ok_or(AccountError::InvalidLink)?;
        let created = async {
            let stored = self.read_open(accounts).await?;
            let stored = stored.ok_or(AccountError::InvalidLink)?;
            accounts
                .create_for(Claimant::User, account.as_str(), password)
                .await?;
            if let Err(error) = self.mark_used(&*accounts.store, stored, &account).await {
                tracing::warn!(%account, %error, "account registered by invitation, but cannot add the inviter as a contact; the user must add them manually");
            }
            Ok(())
        };
        let created = created.await;
        records.return_ticket(&lock).await;
        created.map(|()| account)
    }

    /// Keeps the invitation from creating a second account. The new one adds the inviter when it first comes online.
    async fn mark_used(
        &self,
        store: &dyn AccountDataStore,
        stored: StoredInvitation,
        account: &BareJid,
    ) -> Result<(), StoreError> {
        let used = StoredInvitation {
            has_registered: true,
            ..stored
        };
        write_records(store, self.inviter.clone(), vec![used.write(&self.token)]).await?;
        let token =
            Element::new("preauth", Self::NAMESPACE).with_attribute("token", self.token.clone());
        let writes = vec![
            put(
                Self::REQUEST_KIND,
                self.inviter.as_str(),
                &StoredElement(token),
            ),
            AccountManager::pre_approval_record(&self.inviter),
        ];
        write_records(store, account.clone(), writes).await?;
        // RFC 6121 §3.4: pre-approve the inviter's subscription request.
        let contact = RosterItem {
            jid: self.inviter.clone(),
            name: None,
            groups: Vec::new(),
            subscription: Subscription::None,
            pending_out: false,
            approved: true,
            pending_in: None,
            listed: true,
            changed: 1,
        };
        let update = RosterUpdate {
            account: account.clone(),
            version: 1,
            floor: 0,
            writes: vec![RosterWrite::Put(contact)],
        };
        let updated = store.update_roster(update, WriteFencingToken::NONE);
        updated.await.map(drop)
    }
}

impl std::fmt::Debug for UserInvitation {
    /// Omits the token, which is a secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UserInvitation")
            .field("inviter", &self.inviter)
            .finish_non_exhaustive()
    }
}
