//! Invitation records, stored with the inviting account and with the invited one.

use std::sync::Arc;

use rookery_auth::{AccountManager, StoredInvitation};
use rookery_extension::{AccountData, AccountView};
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord;
use rookery_storage::records::{QuotaLimitedRecordStore, StoredElement};
use rookery_storage::{
    AccountAccess, AccountDataStore, AccountRecord, AccountRecordWrite, RosterItem, RosterUpdate,
    RosterWrite, SearchTerm, StoreError, Subscription, WriteFencingToken,
};
use rookery_xml::Element;

use super::{NAMESPACE, PREAUTH};

const INVITATION: &str = StoredInvitation::KIND;
const INVITED_BY: &str = "invited_by";

/// The name of the store's search index field that holds invitation tokens. It finds an invitation
/// among all accounts of a host.
const TOKEN: &str = "token";

/// An invitation that a user has created for a future contact (XEP-0401).
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ContactInvitation {
    pub(super) token: String,
    /// Expiry time, in unix milliseconds.
    pub(super) expires: u64,
    /// Whether an account was already registered with this invitation. If so, its token can still approve a presence
    /// subscription, but not register another account.
    pub(super) has_registered: bool,
    pub(super) credential_version: Option<u64>,
}

/// An account's invitations that no subscription request has redeemed yet.
pub(super) struct OpenInvitations(pub(super) Vec<ContactInvitation>);

/// The subscription request that a newly registered account will send to its inviter when it first comes online.
pub(super) struct PendingSubscriptionToInviter {
    pub(super) inviter: BareJid,
    /// The `<preauth/>` element with the invitation token, to include in the subscription request.
    pub(super) token: Element,
}

/// A user's invitation that an unauthenticated client has presented in order to register an account.
#[derive(Clone, Debug)]
pub(crate) struct UserInvitation {
    inviter: BareJid,
    invitation: ContactInvitation,
}

// === impl ContactInvitation ===

impl ContactInvitation {
    /// Builds the write that stores the invitation.
    pub(super) fn write(&self) -> AccountRecordWrite {
        let stored = StoredInvitation {
            expires: self.expires,
            has_registered: self.has_registered,
            credential_version: self.credential_version,
        };
        AccountRecordWrite::Put {
            kind: INVITATION,
            name: self.token.clone(),
            value: stored.to_record(),
            terms: vec![term(&self.token)],
        }
    }

    pub(super) fn removal(&self) -> AccountRecordWrite {
        AccountRecordWrite::Remove {
            kind: INVITATION,
            name: self.token.clone(),
        }
    }

    fn read(datum: &AccountRecord) -> Result<Self, StoreError> {
        let stored = StoredInvitation::from_record(&datum.value)?;
        Ok(Self {
            token: datum.name.clone(),
            expires: stored.expires,
            has_registered: stored.has_registered,
            credential_version: stored.credential_version,
        })
    }
}

impl std::fmt::Debug for ContactInvitation {
    /// Omits the token, which is a secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ContactInvitation")
            .field("expires", &self.expires)
            .finish_non_exhaustive()
    }
}

fn term(token: &str) -> SearchTerm {
    SearchTerm {
        field: TOKEN,
        text: token.to_owned(),
    }
}

// === impl OpenInvitations ===

impl OpenInvitations {
    /// Finds the valid invitation with this token.
    pub(super) fn find(&self, token: &str, account: AccountView<'_>) -> Option<&ContactInvitation> {
        let mut open = self.0.iter();
        open.find(|it| it.token == token && account.now < it.expires)
            .filter(|it| {
                account
                    .access
                    .allows(it.credential_version, None, account.now)
            })
    }

    pub(super) fn without(&self, used: &ContactInvitation) -> Option<Self> {
        let rest = self.0.iter().filter(|it| *it != used).cloned();
        Self::of(rest.collect())
    }

    pub(super) fn of(invitations: Vec<ContactInvitation>) -> Option<Self> {
        (!invitations.is_empty()).then_some(Self(invitations))
    }
}

impl std::fmt::Debug for OpenInvitations {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl AccountData for OpenInvitations {
    const KIND: &'static str = INVITATION;

    fn read(records: &[AccountRecord]) -> Result<Option<Self>, StoreError> {
        let read: Result<_, _> = records.iter().map(ContactInvitation::read).collect();
        read.map(Self::of)
    }
}

// === impl PendingSubscriptionToInviter ===

impl PendingSubscriptionToInviter {
    pub(super) fn removal() -> AccountRecordWrite {
        AccountRecordWrite::Clear { kind: INVITED_BY }
    }
}

impl std::fmt::Debug for PendingSubscriptionToInviter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PendingSubscriptionToInviter")
            .field("inviter", &self.inviter)
            .finish_non_exhaustive()
    }
}

impl AccountData for PendingSubscriptionToInviter {
    const KIND: &'static str = INVITED_BY;

    fn read(records: &[AccountRecord]) -> Result<Option<Self>, StoreError> {
        let Some(datum) = records.first() else {
            return Ok(None);
        };
        let inviter = BareJid::parse(&datum.name)
            .map_err(|_| StoreError::Corrupt("invalid inviter JID".into()))?;
        let StoredElement(token) = StoredElement::from_record(&datum.value)?;
        Ok(Some(Self { inviter, token }))
    }
}

// === impl UserInvitation ===

impl UserInvitation {
    /// Finds the invitation with this token on a host, if it is still valid for registration.
    pub(crate) async fn find(
        store: &Arc<dyn AccountDataStore>,
        host: &str,
        token: &str,
        now: u64,
    ) -> Result<Option<Self>, StoreError> {
        if token.is_empty() {
            return Ok(None);
        }
        // The store's search matches by prefix, so the full token is compared again below.
        let found = store
            .find_data(host, INVITATION, vec![term(token)], 1)
            .await?;
        let Some((inviter, datum)) = found.into_iter().next() else {
            return Ok(None);
        };
        let invitation = ContactInvitation::read(&datum)?;
        let is_good = invitation.token == token && now < invitation.expires;
        let found = Self {
            inviter,
            invitation,
        };
        Ok((is_good && found.is_open(&**store, now).await?).then_some(found))
    }

    /// Whether the invitation is still unused, and neither revoked nor suspended by a ban.
    pub(crate) async fn is_open(
        &self,
        store: &dyn AccountDataStore,
        now: u64,
    ) -> Result<bool, StoreError> {
        let access = AccountAccess::read(store, &self.inviter).await?;
        let stored = store.read_data(&self.inviter, INVITATION, Some(&self.invitation.token));
        let stored = stored
            .await?
            .first()
            .map(ContactInvitation::read)
            .transpose()?;
        Ok(stored.is_some_and(|it| {
            !it.has_registered && access.allows(it.credential_version, None, now)
        }))
    }

    /// Whether two invitees presented the same invitation token.
    pub(crate) fn has_same_token(&self, other: &Self) -> bool {
        self.invitation.token == other.invitation.token
    }

    /// Marks the invitation as used for registration, so that it cannot create a second account. The new account will
    /// add the inviter as a contact when it first comes online.
    pub(crate) async fn record_registration(
        self,
        account: &BareJid,
        records: &QuotaLimitedRecordStore,
        store: &Arc<dyn AccountDataStore>,
    ) -> Result<(), StoreError> {
        let token =
            Element::new(PREAUTH, NAMESPACE).with_attribute("token", self.invitation.token.clone());
        let used = ContactInvitation {
            has_registered: true,
            ..self.invitation
        };
        store
            .update_data(
                records.update(&self.inviter, vec![used.write()]),
                WriteFencingToken::NONE,
            )
            .await?;
        let invited_by = AccountRecordWrite::Put {
            kind: INVITED_BY,
            name: self.inviter.to_string(),
            value: StoredElement(token).to_record(),
            terms: Vec::new(),
        };
        let writes = vec![
            invited_by,
            AccountManager::pre_approval_record(&self.inviter),
        ];
        store
            .update_data(records.update(account, writes), WriteFencingToken::NONE)
            .await?;
        // RFC 6121 §3.4: pre-approve the inviter's subscription request.
        let contact = RosterItem {
            jid: self.inviter,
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
        store
            .update_roster(update, WriteFencingToken::NONE)
            .await
            .map(|_| ())
    }
}
