//! Backup export and import for the in-memory store.

use async_trait::async_trait;
use rookery_stanza::BareJid;

use super::{AccountSortKey, MemoryAccount, MemoryStore, StoredRecord, datum};
use crate::account::{AccountStore, EntityCreateOutcome};
use crate::backup::{AccountBackup, AccountExportStore, AccountImportStore, RecordBackup};
use crate::data::SearchTerm;
use crate::error::StoreError;

#[async_trait]
impl AccountExportStore for MemoryStore {
    async fn hosts(&self) -> Result<Vec<String>, StoreError> {
        let state = self.state()?;
        let mut hosts: Vec<String> = state.accounts.keys().map(|key| key.host.clone()).collect();
        hosts.dedup();
        Ok(hosts)
    }

    async fn accounts(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        self.list_accounts(host, after, limit).await
    }

    async fn account(&self, account: &BareJid) -> Result<Option<AccountBackup>, StoreError> {
        let state = self.state()?;
        Ok(state
            .accounts
            .get(&AccountSortKey::of(account))
            .map(|account| {
                let data = account.data.iter().map(|record| {
                    let terms = record.1.terms.iter();
                    let mut terms: Vec<_> = terms
                        .map(|term| (term.field.to_owned(), term.text.clone()))
                        .collect();
                    terms.sort_unstable();
                    terms.dedup();
                    let datum = datum(record);
                    RecordBackup {
                        record: datum,
                        terms,
                    }
                });
                AccountBackup {
                    account: account.jid.clone(),
                    entity: account.entity.clone(),
                    roster: account.roster(),
                    data: data.collect(),
                }
            }))
    }
}

#[async_trait]
impl AccountImportStore for MemoryStore {
    async fn import_account(&self, copy: AccountBackup) -> Result<EntityCreateOutcome, StoreError> {
        let mut state = self.state()?;
        let key = AccountSortKey::of(&copy.account);
        if state.accounts.contains_key(&key) {
            return Ok(EntityCreateOutcome::Exists);
        }
        let mut account = MemoryAccount::new(copy.account, copy.entity);
        let roster = copy.roster;
        (account.version, account.floor) = (roster.version, roster.floor);
        let items = roster.items.into_iter();
        account.items = items.map(|item| (item.jid.clone(), item)).collect();
        let gone = roster.tombstones.into_iter();
        account.tombstones = gone.map(|gone| (gone.jid, gone.removed)).collect();
        // The store needs kind and field names as `&'static str`, so leak them. This is harmless: only tests use this
        // store, with few names.
        account.data = copy
            .data
            .into_iter()
            .map(
                |RecordBackup {
                     record: datum,
                     terms,
                 }| {
                    let term = |(field, text): (String, String)| SearchTerm {
                        field: field.leak(),
                        text,
                    };
                    let filed = StoredRecord {
                        value: datum.value,
                        terms: terms.into_iter().map(term).collect(),
                    };
                    ((&*datum.kind.leak(), datum.name), filed)
                },
            )
            .collect();
        state.accounts.insert(key, account);
        Ok(EntityCreateOutcome::New)
    }
}
