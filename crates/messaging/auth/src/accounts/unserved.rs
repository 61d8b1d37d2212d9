//! Defers the removal of references to deleted accounts of a domain that is not served.
//!
//! The domain may have moved to another server. A subscription or affiliation then belongs to the live user there, so it
//! stays until the domain is served here again. Until then, the host's records name the deleted account.

use prost::Message;
use rookery_stanza::BareJid;
use rookery_storage::removal::REMOVED_CONTACT_KIND;
use rookery_storage::{AccountRecordWrite, StoreError, kinds};

use super::AccountManager;
use crate::account_error::AccountError;
use crate::host_records::{HostRecords, put};

/// A deleted account to which other accounts, rooms or services may still refer.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DeferredRemoval {
    #[prost(string, tag = "1")]
    account: String,
    /// The local contacts in the account's roster.
    #[prost(string, repeated, tag = "2")]
    contacts: Vec<String>,
}

rookery_storage::protobuf_record!(DeferredRemoval, "deferred removal");

impl DeferredRemoval {
    /// The deleted account.
    pub fn account(&self) -> BareJid {
        BareJid::from_prepared(&self.account)
    }
}

impl AccountManager {
    /// Whether a served account, room or service refers to this account.
    pub async fn is_referenced(&self, account: &BareJid) -> Result<bool, StoreError> {
        let contacts = self.roster_contacts(account).await?.unwrap_or_default();
        Ok(!self.find_references(account, contacts).await?.is_empty())
    }

    /// Stores a [`DeferredRemoval`]. Call it before the account is deleted.
    pub async fn defer_removal(&self, account: &BareJid) -> Result<(), AccountError> {
        let Some(mut contacts) = self.roster_contacts(account).await? else {
            return Ok(());
        };
        contacts.retain(|it| it.domain() == account.domain() || self.hosts.contains(it.domain()));
        let removal = DeferredRemoval {
            account: account.to_string(),
            contacts: contacts.iter().map(BareJid::to_string).collect(),
        };
        let write = put(REMOVED_CONTACT_KIND, account.as_str(), &removal);
        self.host_records(account.domain())
            .write(vec![write], u64::MAX)
            .await
    }

    /// Stores the "contact removed" records that the deletion left out.
    pub async fn apply_removal(&self, removal: &DeferredRemoval) -> Result<(), StoreError> {
        let contacts = removal
            .contacts
            .iter()
            .map(|it| BareJid::from_prepared(it))
            .collect();
        self.write_removal_records(&removal.account(), contacts)
            .await
    }
}

impl HostRecords<'_> {
    /// Lists the removals that wait for the host to be served.
    pub async fn deferred_removals(&self) -> Result<Vec<DeferredRemoval>, StoreError> {
        let found = self.read(REMOVED_CONTACT_KIND, None).await?;
        Ok(found.into_iter().map(|(_, removal)| removal).collect())
    }

    /// Deletes the record of a removal that was applied.
    pub async fn forget_removal(&self, removal: &DeferredRemoval) -> Result<(), StoreError> {
        self.remove(REMOVED_CONTACT_KIND, &removal.account).await
    }

    /// Whether the host has no records besides deferred removals.
    pub async fn is_empty(&self) -> Result<bool, StoreError> {
        let kinds: Vec<_> = erased_kinds().collect();
        let state = self.accounts.store.load_account(&self.host, &kinds).await?;
        Ok(state.is_none_or(|it| it.data.is_empty()))
    }

    /// Erases all records but the deferred removals. Returns whether there are any of those.
    pub async fn erase(&self) -> Result<bool, StoreError> {
        if self.deferred_removals().await?.is_empty() {
            self.accounts.store.delete_account(&self.host).await?;
            return Ok(false);
        }
        let writes = erased_kinds()
            .map(|kind| AccountRecordWrite::Clear { kind })
            .collect();
        self.update(writes, u64::MAX).await.map(|_| true)
    }
}

fn erased_kinds() -> impl Iterator<Item = &'static str> {
    kinds::ALL
        .iter()
        .copied()
        .filter(|kind| *kind != REMOVED_CONTACT_KIND)
}
