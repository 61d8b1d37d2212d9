//! Gives the push registrations of release 0.1.0 their search terms, once for each host.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rookery_auth::PushRegistration;
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{
    AccountAccess, AccountDataStore, AccountRecordUpdate, AccountRecordWrite, StoreError,
    StoredEntityKind, WriteFencingToken, access,
};

/// The name of the host's record that marks the work as done.
const DONE: &str = "push_indexed";
const PAGE_ACCOUNTS: usize = 1000;
const CONCURRENT_ACCOUNTS: usize = 8;

pub(crate) async fn complete(
    store: &dyn AccountDataStore,
    host: &BareJid,
) -> Result<(), StoreError> {
    if !store
        .read_data(host, access::KIND, Some(DONE))
        .await?
        .is_empty()
    {
        return Ok(());
    }
    let mut after = String::new();
    loop {
        let page = store
            .list_accounts(host.domain(), Some(&after), PAGE_ACCOUNTS)
            .await?;
        let Some(last) = page.last().and_then(BareJid::local) else {
            break;
        };
        last.clone_into(&mut after);
        stream::iter(page)
            .map(Ok)
            .try_for_each_concurrent(CONCURRENT_ACCOUNTS, |account| index(store, account))
            .await?;
    }
    // An empty host may yet be restored from an old backup.
    if after.is_empty() {
        return Ok(());
    }
    store
        .create_entities(vec![(host.clone(), StoredEntityKind::Host)])
        .await?;
    write(
        store,
        host.clone(),
        vec![AccountRecordWrite::Put {
            kind: access::KIND,
            name: DONE.to_owned(),
            value: Vec::new(),
            terms: Vec::new(),
        }],
    )
    .await
}

async fn index(store: &dyn AccountDataStore, account: BareJid) -> Result<(), StoreError> {
    let state = store
        .load_account(&account, &[access::KIND, PushRegistration::KIND])
        .await?
        .unwrap_or_default();
    let (access, mut writes) = (AccountAccess::from_records(&state.data)?, Vec::new());
    for record in state
        .data
        .into_iter()
        .filter(|it| it.kind == PushRegistration::KIND)
    {
        let mut registration = PushRegistration::from_record(&record.value)?;
        if registration.credential_version.is_none() {
            // With a version, a registration that is revoked right now does not become valid again.
            registration.credential_version = Some(access.version(registration.client_id()));
            writes.push(PushRegistration::write(
                record.name,
                registration.to_record(),
            ));
        }
    }
    if writes.is_empty() {
        Ok(())
    } else {
        write(store, account, writes).await
    }
}

async fn write(
    store: &dyn AccountDataStore,
    account: BareJid,
    writes: Vec<AccountRecordWrite>,
) -> Result<(), StoreError> {
    store
        .update_data(
            AccountRecordUpdate {
                account,
                writes,
                limit: u64::MAX,
            },
            WriteFencingToken::NONE,
        )
        .await
        .map(drop)
}

#[cfg(test)]
mod tests {
    use rookery_storage::ScramCredentials;
    use rookery_storage::memory::MemoryStore;

    use super::*;

    #[tokio::test]
    async fn a_registration_without_a_search_term_becomes_findable() {
        let store: &dyn AccountDataStore = &MemoryStore::default();
        let account = BareJid::from_prepared("al@example.org");
        store
            .create_accounts(vec![(account.clone(), ScramCredentials::default())])
            .await
            .unwrap();
        let old = AccountRecordWrite::Put {
            kind: PushRegistration::KIND,
            name: "push.example.net\nnode".into(),
            value: PushRegistration::default().to_record(),
            terms: Vec::new(),
        };
        write(store, account, vec![old]).await.unwrap();
        let found = async || {
            store
                .find_data("example.org", PushRegistration::KIND, Vec::new(), 10)
                .await
                .unwrap()
                .len()
        };
        assert_eq!(found().await, 0);
        complete(store, &BareJid::from_prepared("example.org"))
            .await
            .unwrap();
        assert_eq!(found().await, 1);
    }
}
