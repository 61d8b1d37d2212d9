//! The invitations with which a client can register an account (XEP-0445).

use std::sync::Arc;

use rookery_auth::{AccountInvitation, AccountManager};
use rookery_stanza::BareJid;
use rookery_storage::records::QuotaLimitedRecordStore;
use rookery_storage::{AccountDataStore, StoreError};

use super::records::UserInvitation;

/// A valid invitation that an unauthenticated client has presented.
#[derive(Clone, Debug)]
pub(crate) enum RegistrationInvitation {
    /// From a user, who becomes a contact (XEP-0401 §5.1).
    User(UserInvitation),
    /// From an administrator (XEP-0401 §5.4).
    Host(AccountInvitation),
}

impl RegistrationInvitation {
    /// Finds the open invitation with this token.
    pub(crate) async fn find(
        accounts: &AccountManager,
        store: &Arc<dyn AccountDataStore>,
        host: &str,
        token: &str,
        now: u64,
    ) -> Result<Option<Self>, StoreError> {
        Ok(match accounts.host_records(host).invitation(token).await? {
            Some(invitation) => Some(Self::Host(invitation)),
            None => UserInvitation::find(store, host, token, now)
                .await?
                .map(Self::User),
        })
    }

    /// Whether an administrator chose this name for the invitee.
    pub(crate) fn assigns(&self, name: &str) -> bool {
        matches!(self, Self::Host(it) if it.name.as_deref() == Some(name))
    }

    pub(crate) fn has_same_token(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::User(one), Self::User(other)) => one.has_same_token(other),
            (Self::Host(one), Self::Host(other)) => one.id == other.id,
            _ => false,
        }
    }

    /// Connects a new account with the user who invited it, if there is one.
    pub(crate) async fn record_registration(
        self,
        account: &BareJid,
        records: &QuotaLimitedRecordStore,
        store: &Arc<dyn AccountDataStore>,
    ) -> Result<(), StoreError> {
        match self {
            Self::User(invitation) => {
                invitation
                    .record_registration(account, records, store)
                    .await
            }
            Self::Host(_) => Ok(()),
        }
    }
}
