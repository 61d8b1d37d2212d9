//! Conformance tests for accounts.

use super::{account, credentials, jid, roster};
use rookery_storage::EntityCreateOutcome;
use rookery_storage::StoreError;
use rookery_storage::{AccountDataStore, WriteFencingToken};
use rookery_storage::{AccountRecordUpdate, AccountRecordWrite, RecordUpdateOutcome};
use rookery_storage::{Roster, RosterTombstone, RosterUpdate, RosterWrite};

/// An account exists and has credentials only after it has been created.
pub async fn a_new_account_has_its_credentials(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let romeo = jid("romeo@montague.example");
    assert!(!store.account_exists(&romeo).await?);
    assert_eq!(store.credentials(&romeo).await?, None);
    store
        .create_accounts(vec![(romeo.clone(), credentials(7))])
        .await?;
    assert!(store.account_exists(&romeo).await?);
    assert_eq!(store.credentials(&romeo).await?, Some(credentials(7)));
    assert!(!store.account_exists(&jid("romeo@capulet.example")).await?);
    Ok(())
}

/// Creating an account again changes nothing.
pub async fn creating_an_existing_account_changes_nothing(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let romeo = account(store, "romeo@montague.example").await?;
    let created = store
        .create_accounts(vec![(romeo.clone(), credentials(2))])
        .await?;
    assert_eq!(created, [EntityCreateOutcome::Exists]);
    assert_eq!(store.credentials(&romeo).await?, Some(credentials(1)));
    Ok(())
}

/// Creating several accounts returns the results in request order. If a name occurs twice, only the
/// first is created.
pub async fn account_creation_results_are_in_request_order(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let romeo = account(store, "romeo@montague.example").await?;
    let juliet = jid("juliet@capulet.example");
    let accounts = vec![
        (juliet.clone(), credentials(2)),
        (romeo, credentials(3)),
        (juliet.clone(), credentials(4)),
    ];
    let created = store.create_accounts(accounts).await?;
    assert_eq!(
        created,
        [
            EntityCreateOutcome::New,
            EntityCreateOutcome::Exists,
            EntityCreateOutcome::Exists
        ]
    );
    assert_eq!(store.credentials(&juliet).await?, Some(credentials(2)));
    assert_eq!(store.create_accounts(Vec::new()).await?, []);
    Ok(())
}

/// Credentials are replaced as a whole, and setting them never creates an account.
pub async fn setting_credentials_never_creates_an_account(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let romeo = account(store, "romeo@montague.example").await?;
    let juliet = jid("juliet@capulet.example");
    assert!(store.set_credentials(&romeo, credentials(2)).await?);
    assert_eq!(store.credentials(&romeo).await?, Some(credentials(2)));
    assert!(!store.set_credentials(&juliet, credentials(2)).await?);
    assert!(!store.account_exists(&juliet).await?);
    Ok(())
}

/// Compare-and-swap fails if another writer has changed the credentials.
pub async fn replacing_credentials_fails_if_they_have_changed(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let romeo = account(store, "romeo@montague.example").await?;
    let replace =
        |before, after| store.replace_credentials(&romeo, credentials(before), credentials(after));
    assert!(replace(1, 2).await?);
    assert_eq!(store.credentials(&romeo).await?, Some(credentials(2)));
    assert!(!replace(1, 3).await?);
    assert_eq!(store.credentials(&romeo).await?, Some(credentials(2)));
    let juliet = jid("juliet@capulet.example");
    let replaced = store.replace_credentials(&juliet, credentials(1), credentials(2));
    assert!(!replaced.await?);
    Ok(())
}

/// A deleted account no longer exists and cannot be deleted twice.
pub async fn a_deleted_account_is_gone(store: &impl AccountDataStore) -> Result<(), StoreError> {
    let romeo = account(store, "romeo@montague.example").await?;
    assert!(store.delete_account(&romeo).await?);
    assert!(!store.delete_account(&romeo).await?);
    assert!(!store.account_exists(&romeo).await?);
    assert_eq!(store.credentials(&romeo).await?, None);
    Ok(())
}

/// A new account inherits no data from a deleted account of the same name.
pub async fn a_deleted_account_leaves_no_data(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let romeo = account(store, "romeo@montague.example").await?;
    let juliet = account(store, "juliet@capulet.example").await?;
    for account in [&romeo, &juliet] {
        let note = AccountRecordWrite::Put {
            kind: "note",
            name: String::new(),
            value: b"1".to_vec(),
            terms: Vec::new(),
        };
        let update = AccountRecordUpdate {
            account: account.clone(),
            writes: vec![note],
            limit: u64::MAX,
        };
        assert_eq!(
            store.update_data(update, WriteFencingToken::NONE).await?,
            RecordUpdateOutcome::Done
        );
    }
    let gone = RosterTombstone {
        jid: juliet.clone(),
        removed: 4,
    };
    let writes = vec![RosterWrite::Remove(gone)];
    let update = RosterUpdate {
        account: romeo.clone(),
        version: 4,
        floor: 2,
        writes,
    };
    assert!(store.update_roster(update, WriteFencingToken::NONE).await?);

    assert!(store.delete_account(&romeo).await?);
    account(store, "romeo@montague.example").await?;
    assert_eq!(roster(store, &romeo).await?, Some(Roster::default()));
    assert_eq!(store.read_data(&romeo, "note", None).await?, []);
    assert_eq!(store.read_data(&juliet, "note", None).await?.len(), 1);
    Ok(())
}

/// Accounts are listed for one host, in the order of their localparts, page by page.
pub async fn accounts_are_listed_by_host_in_pages(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    for name in ["romeo", "benvolio", "mercutio", "élodie"] {
        account(store, &format!("{name}@montague.example")).await?;
    }
    account(store, "juliet@capulet.example").await?;
    let first = store.list_accounts("montague.example", None, 2).await?;
    assert_eq!(
        first,
        [
            jid("benvolio@montague.example"),
            jid("mercutio@montague.example")
        ]
    );
    let second = store
        .list_accounts("montague.example", Some("mercutio"), 2)
        .await?;
    assert_eq!(
        second,
        [
            jid("romeo@montague.example"),
            jid("élodie@montague.example")
        ]
    );
    let third = store
        .list_accounts("montague.example", Some("élodie"), 2)
        .await?;
    assert_eq!(third, []);
    assert_eq!(
        store
            .list_accounts("montague.example", Some("n"), 1)
            .await?,
        second.split_at(1).0
    );
    assert_eq!(store.list_accounts("montague.example", None, 0).await?, []);
    assert_eq!(store.list_accounts("nowhere.example", None, 10).await?, []);
    Ok(())
}

/// Characters such as `%` and `*` in account names do not act as SQL or Redis wildcards.
pub async fn wildcards_in_account_names_are_literal(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let names = ["%", "a%", "a*", "a_", "a{b}", "a[b]?", "a;--"];
    for name in names {
        account(store, &format!("{name}@montague.example")).await?;
    }
    assert!(!store.account_exists(&jid("ab@montague.example")).await?);
    assert!(store.delete_account(&jid("a%@montague.example")).await?);
    let left = store.list_accounts("montague.example", None, 10).await?;
    assert_eq!(left.len(), names.len() - 1);
    Ok(())
}
