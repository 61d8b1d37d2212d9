//! Invitation records, stored with the inviting account and with the invited one.

use rookery_auth::{StoredInvitation, UserInvitation};
use rookery_extension::{AccountData, AccountView};
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord;
use rookery_storage::records::StoredElement;
use rookery_storage::{AccountRecord, AccountRecordWrite, StoreError};
use rookery_xml::Element;

const INVITATION: &str = StoredInvitation::KIND;
const INVITED_BY: &str = UserInvitation::REQUEST_KIND;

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

// === impl ContactInvitation ===

impl ContactInvitation {
    /// Builds the write that stores the invitation.
    pub(super) fn write(&self) -> AccountRecordWrite {
        let stored = StoredInvitation {
            expires: self.expires,
            has_registered: self.has_registered,
            credential_version: self.credential_version,
        };
        stored.write(&self.token)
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
