//! Invitation records, stored with the inviting account and with the invited one.

use std::sync::Arc;

use prost::Message;
use rookery_auth::Accounts;
use rookery_extension::AccountData;
use rookery_stanza::BareJid;
use rookery_storage::record::{Record, RecordError};
use rookery_storage::records::{AccountRecords, StoredElement};
use rookery_storage::{
    DataWrite, Datum, Fence, RosterItem, RosterUpdate, RosterWrite, Store, StoreError,
    Subscription, Term,
};
use rookery_xml::Element;

use super::{NAMESPACE, PREAUTH};

const INVITATION: &str = "invitation";
const INVITED_BY: &str = "invited_by";

/// The search field for finding an invitation across all accounts of a host.
const TOKEN: &str = "token";

/// An invitation that a user has created for a future contact (XEP-0401).
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Invitation {
    pub(super) token: String,
    /// Expiry time, in unix milliseconds.
    pub(super) expires: u64,
    /// Whether an account was registered with this invitation. If so, it is valid only for the presence subscription.
    pub(super) has_registered: bool,
}

/// An account's invitations that no subscription request has redeemed yet.
pub(super) struct Invitations(pub(super) Vec<Invitation>);

/// The inviter, to whom the account sends a subscription request at its first presence.
pub(super) struct InvitedBy {
    pub(super) inviter: BareJid,
    /// The `<preauth/>` element with the invitation token, to include in the subscription request.
    pub(super) token: Element,
}

/// The valid invitation of a user who is about to register.
#[derive(Clone, Debug)]
pub(crate) struct Invitee {
    inviter: BareJid,
    invitation: Invitation,
}

#[derive(Clone, PartialEq, Message)]
struct InvitationMessage {
    #[prost(uint64, tag = "1")]
    expires: u64,
    #[prost(bool, tag = "2")]
    has_registered: bool,
}

/// An invitation without its token, which is the name of the record.
struct InvitationRecord(InvitationMessage);

// === impl Invitation ===

impl Invitation {
    /// Builds the write that stores the invitation.
    pub(super) fn write(&self) -> DataWrite {
        let stored = InvitationRecord(InvitationMessage {
            expires: self.expires,
            has_registered: self.has_registered,
        });
        DataWrite::Put {
            kind: INVITATION,
            name: self.token.clone(),
            value: stored.to_record(),
            terms: vec![term(&self.token)],
        }
    }

    pub(super) fn removal(&self) -> DataWrite {
        DataWrite::Remove {
            kind: INVITATION,
            name: self.token.clone(),
        }
    }

    fn read(datum: &Datum) -> Result<Self, StoreError> {
        let InvitationRecord(stored) = InvitationRecord::from_record(&datum.value)?;
        Ok(Self {
            token: datum.name.clone(),
            expires: stored.expires,
            has_registered: stored.has_registered,
        })
    }
}

impl std::fmt::Debug for Invitation {
    /// Omits the token, which is a secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Invitation")
            .field("expires", &self.expires)
            .finish_non_exhaustive()
    }
}

fn term(token: &str) -> Term {
    Term {
        field: TOKEN,
        text: token.to_owned(),
    }
}

// === impl InvitationRecord ===

impl Record for InvitationRecord {
    const NAME: &'static str = "invitation";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        self.0.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordError> {
        Ok(Self(InvitationMessage::decode(body)?))
    }
}

// === impl Invitations ===

impl Invitations {
    /// Finds the unexpired invitation with this token.
    pub(super) fn find(&self, token: &str, now: u64) -> Option<&Invitation> {
        let mut open = self.0.iter();
        open.find(|it| it.token == token && now < it.expires)
    }

    pub(super) fn without(&self, used: &Invitation) -> Option<Self> {
        let rest = self.0.iter().filter(|it| *it != used).cloned();
        Self::of(rest.collect())
    }

    pub(super) fn of(invitations: Vec<Invitation>) -> Option<Self> {
        (!invitations.is_empty()).then_some(Self(invitations))
    }
}

impl std::fmt::Debug for Invitations {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl AccountData for Invitations {
    const KIND: &'static str = INVITATION;

    fn read(records: &[Datum]) -> Result<Option<Self>, StoreError> {
        let read: Result<_, _> = records.iter().map(Invitation::read).collect();
        read.map(Self::of)
    }
}

// === impl InvitedBy ===

impl InvitedBy {
    pub(super) fn removal() -> DataWrite {
        DataWrite::Clear { kind: INVITED_BY }
    }
}

impl std::fmt::Debug for InvitedBy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("InvitedBy")
            .field("inviter", &self.inviter)
            .finish_non_exhaustive()
    }
}

impl AccountData for InvitedBy {
    const KIND: &'static str = INVITED_BY;

    fn read(records: &[Datum]) -> Result<Option<Self>, StoreError> {
        let Some(datum) = records.first() else {
            return Ok(None);
        };
        let inviter = BareJid::parse(&datum.name)
            .map_err(|_| StoreError::Corrupt("invalid inviter JID".into()))?;
        let StoredElement(token) = StoredElement::from_record(&datum.value)?;
        Ok(Some(Self { inviter, token }))
    }
}

// === impl Invitee ===

impl Invitee {
    /// Finds the invitation with this token on a host, if it is still valid for registration.
    pub(crate) async fn find(
        store: &Arc<dyn Store>,
        host: &str,
        token: &str,
        now: u64,
    ) -> Result<Option<Self>, StoreError> {
        if token.is_empty() {
            return Ok(None);
        }
        // The search also matches prefixes, so the token is compared below.
        let found = store
            .find_data(host, INVITATION, vec![term(token)], 1)
            .await?;
        let Some((inviter, datum)) = found.into_iter().next() else {
            return Ok(None);
        };
        let invitation = Invitation::read(&datum)?;
        let is_good =
            invitation.token == token && now < invitation.expires && !invitation.has_registered;
        Ok(is_good.then_some(Self {
            inviter,
            invitation,
        }))
    }

    /// Whether two invitees presented the same invitation token.
    pub(crate) fn shares_with(&self, other: &Self) -> bool {
        self.invitation.token == other.invitation.token
    }

    /// Records that the invitee has registered. The invitation allows no further registration, and the inviter
    /// becomes a contact at the invitee's first presence.
    pub(crate) async fn has_account(
        self,
        account: &BareJid,
        records: &AccountRecords,
        store: &Arc<dyn Store>,
    ) -> Result<(), StoreError> {
        let token =
            Element::new(PREAUTH, NAMESPACE).with_attribute("token", self.invitation.token.clone());
        let used = Invitation {
            has_registered: true,
            ..self.invitation
        };
        store
            .update_data(
                records.update(&self.inviter, vec![used.write()]),
                Fence::NONE,
            )
            .await?;
        let invited_by = DataWrite::Put {
            kind: INVITED_BY,
            name: self.inviter.to_string(),
            value: StoredElement(token).to_record(),
            terms: Vec::new(),
        };
        let writes = vec![invited_by, Accounts::approval(&self.inviter)];
        store
            .update_data(records.update(account, writes), Fence::NONE)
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
        store.update_roster(update, Fence::NONE).await.map(|_| ())
    }
}
