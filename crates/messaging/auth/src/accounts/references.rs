//! Finds the contacts, rooms and services that refer to a removed account, and notifies them.

use std::collections::BTreeSet;

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use rookery_stanza::{BareJid, Stanza};
use rookery_storage::{
    AccountRecordUpdate, AccountRecordWrite, StoreError, WriteFencingToken, removal,
};

use super::AccountManager;
use crate::account_error::AccountError;

/// Number of contacts updated concurrently when an account is removed.
const CONCURRENT_CONTACT_WRITES: usize = 64;

impl AccountManager {
    /// Builds the stanzas that cancel a removed account's subscriptions with contacts on components and remote
    /// servers. Local contacts are notified through the store instead.
    pub async fn removal_notifications(
        &self,
        account: &BareJid,
    ) -> Result<Vec<Stanza>, AccountError> {
        let state = self.store.load_account(account, &[]).await?;
        let items = state.iter().flat_map(|state| &state.roster.items);
        let outside = items.filter(|item| !self.hosts.contains(item.jid.domain()));
        Ok(outside
            .flat_map(|item| removal::subscription_cancellations(account, item))
            .collect())
    }

    /// The JIDs in an account's roster; `None` if the account does not exist.
    pub(super) async fn roster_contacts(
        &self,
        account: &BareJid,
    ) -> Result<Option<BTreeSet<BareJid>>, StoreError> {
        let state = self.store.load_account(account, &[]).await?;
        Ok(state.map(|it| it.roster.items.into_iter().map(|item| item.jid).collect()))
    }

    /// Finds the served accounts, rooms and services that refer to an account with these contacts.
    pub(super) async fn find_references(
        &self,
        account: &BareJid,
        mut contacts: BTreeSet<BareJid>,
    ) -> Result<BTreeSet<BareJid>, StoreError> {
        contacts.extend(self.find_pre_approvers(account).await?);
        contacts.retain(|contact| self.hosts.contains(contact.domain()));
        for list in &self.lists {
            let domains = list.domains.to_vec();
            for kind in list.kinds {
                let terms = vec![removal::account_search_term(account)];
                let found = self.store.find_in_domains(&domains, kind, terms);
                contacts.extend(found.await?.into_iter().map(|(naming, _)| naming));
            }
        }
        Ok(contacts)
    }

    /// Stores a "contact removed" record for every local contact or room that still refers to the removed account.
    pub(super) async fn write_removal_records(
        &self,
        account: &BareJid,
        contacts: BTreeSet<BareJid>,
    ) -> Result<(), StoreError> {
        let contacts = self.find_references(account, contacts).await?;
        let notes = contacts.into_iter().map(|contact| AccountRecordUpdate {
            account: contact,
            writes: vec![AccountRecordWrite::Put {
                kind: removal::REMOVED_CONTACT_KIND,
                name: account.to_string(),
                value: removal::record_value(self.clock.unix_millis()),
                terms: vec![removal::account_search_term(account)],
            }],
            limit: u64::MAX,
        });
        let written =
            stream::iter(notes.map(|note| self.store.update_data(note, WriteFencingToken::NONE)));
        let written = written.buffer_unordered(CONCURRENT_CONTACT_WRITES);
        written.try_for_each(async |_| Ok(())).await
    }

    /// Finds the local accounts that have pre-approved a subscription from `account`.
    async fn find_pre_approvers(&self, account: &BareJid) -> Result<Vec<BareJid>, StoreError> {
        let terms = vec![removal::account_search_term(account)];
        let hosts = self.hosts.to_vec();
        let found = self
            .store
            .find_in_domains(&hosts, Self::PRE_APPROVAL_KIND, terms);
        let found = found.await?.into_iter();
        // The search also finds JIDs that merely start with the account's JID. Keep only exact
        // matches.
        let approving = found.filter(|(_, datum)| datum.name == account.as_str());
        Ok(approving.map(|(contact, _)| contact).collect())
    }
}
