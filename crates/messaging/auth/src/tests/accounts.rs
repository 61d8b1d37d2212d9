//! Tests of creating, importing and deleting accounts.

use std::sync::Arc;

use rookery_lifecycle::{DomainSet, TaskScope};
use rookery_stanza::BareJid;
use rookery_storage::memory::MemoryStore;
use rookery_storage::{
    AccountRecordStore, AccountRecordUpdate, AccountRecordWrite, RosterItem, RosterStore,
    RosterUpdate, RosterWrite, StoreError, Subscription, WriteFencingToken, removal,
};
use rookery_telemetry::MetricRegistry;
use tokio::runtime::Handle;

use super::ITERATIONS;
use crate::account_error::AccountError;
use crate::accounts::{AccountManager, NewAccount};
use crate::config::AuthConfig;
use crate::hashing::PasswordHashingPool;
use crate::password::PasswordError;

pub(super) fn accounts() -> (Arc<MemoryStore>, AccountManager) {
    let config = AuthConfig {
        iterations: ITERATIONS,
        ..AuthConfig::default()
    };
    let store = Arc::new(MemoryStore::new());
    let scope = TaskScope::new("test", Handle::current(), 8);
    let gauge = MetricRegistry::new().gauge("login_queue", "test");
    let hashing = PasswordHashingPool::new(&scope, 2, 16, gauge);
    let hosts = DomainSet::from_iter(["localhost", "example.com"]);
    (
        store.clone(),
        AccountManager::new(&config, hosts, store, hashing),
    )
}

fn new(jid: &str, password: &str) -> NewAccount {
    NewAccount {
        jid: jid.to_owned(),
        password: password.to_owned(),
    }
}

/// A roster item with only the contact's JID set.
fn contact(jid: &str) -> RosterItem {
    RosterItem {
        jid: BareJid::parse(jid).unwrap(),
        name: None,
        groups: Vec::new(),
        subscription: Subscription::Both,
        pending_out: false,
        approved: false,
        pending_in: None,
        listed: true,
        changed: 1,
    }
}

#[tokio::test]
async fn deleting_an_account_leaves_a_removal_notice_for_its_contacts() {
    let (store, accounts) = accounts();
    let names = [
        "romeo@localhost",
        "juliet@localhost",
        "nurse@example.com",
        "tybalt@localhost",
    ];
    for name in names {
        accounts.create(name, "pencil".to_owned()).await.unwrap();
    }
    let [romeo, juliet, nurse, tybalt] = names.map(|name| BareJid::parse(name).unwrap());
    let update = RosterUpdate {
        account: romeo.clone(),
        version: 1,
        floor: 0,
        writes: ["juliet@localhost", "nobody@localhost", "x@irc.localhost"]
            .map(|jid| RosterWrite::Put(contact(jid)))
            .into(),
    };
    assert!(
        store
            .update_roster(update, WriteFencingToken::NONE)
            .await
            .unwrap()
    );
    // `nurse` has pre-approved a subscription from `romeo`, who is deleted. `tybalt` has pre-approved a different JID
    // that merely starts with Romeo's.
    for (account, approved) in [
        (&nurse, &romeo),
        (&tybalt, &BareJid::parse("romeo@localhost.net").unwrap()),
    ] {
        let write = AccountRecordWrite::Put {
            kind: AccountManager::PRE_APPROVAL_KIND,
            name: approved.to_string(),
            value: Vec::new(),
            terms: vec![removal::account_search_term(approved)],
        };
        let update = AccountRecordUpdate {
            account: account.clone(),
            writes: vec![write],
            limit: u64::MAX,
        };
        store
            .update_data(update, WriteFencingToken::NONE)
            .await
            .unwrap();
    }
    accounts.delete("romeo@localhost").await.unwrap();
    for (account, is_notified) in [(&juliet, true), (&nurse, true), (&tybalt, false)] {
        let notes = store
            .read_data(account, removal::REMOVED_CONTACT_KIND, None)
            .await
            .unwrap();
        let notes: Vec<&str> = notes.iter().map(|note| note.name.as_str()).collect();
        assert_eq!(
            notes,
            vec!["romeo@localhost"; usize::from(is_notified)],
            "{account}"
        );
    }
}

#[tokio::test]
async fn account_can_be_created_updated_listed_and_deleted() {
    let (_, accounts) = accounts();
    let made = accounts
        .create("Juliet@localhost", "pencil".to_owned())
        .await
        .unwrap();
    assert_eq!(made.as_str(), "juliet@localhost");
    assert!(accounts.exists("juliet@localhost").await.unwrap());
    let again = accounts
        .create("juliet@localhost", "pencil".to_owned())
        .await;
    assert!(matches!(again, Err(AccountError::Exists)));
    accounts
        .set_password("juliet@localhost", "paper".to_owned())
        .await
        .unwrap();
    assert_eq!(accounts.list("localhost", None, 10).await.unwrap(), [made]);
    accounts.delete("juliet@localhost").await.unwrap();
    assert!(!accounts.exists("juliet@localhost").await.unwrap());
    let gone = accounts
        .set_password("juliet@localhost", "paper".to_owned())
        .await;
    assert!(matches!(gone, Err(AccountError::NoSuchAccount)));
    let gone = accounts.delete("juliet@localhost").await;
    assert!(matches!(gone, Err(AccountError::NoSuchAccount)));
}

#[tokio::test]
async fn addresses_that_rfc_7622_does_not_allow_are_refused() {
    let (_, accounts) = accounts();
    let refused = async |jid: &str| accounts.create(jid, "pencil".to_owned()).await.unwrap_err();
    assert!(matches!(
        refused("localhost").await,
        AccountError::NoLocalpart
    ));
    assert!(matches!(
        refused("a b@localhost").await,
        AccountError::Address(_)
    ));
    assert!(matches!(
        refused("juliet@localhost/balcony").await,
        AccountError::Address(_)
    ));
    // This localpart, a Roman numeral character, was valid under RFC 6122. A new account may not use it.
    assert!(matches!(
        refused("\u{2163}@localhost").await,
        AccountError::Address(_)
    ));
    let AccountError::UnknownHost(host) = refused("juliet@example.net").await else {
        panic!("the host is not served")
    };
    assert_eq!(host, "example.net");
    let empty = accounts
        .create("juliet@localhost", String::new())
        .await
        .unwrap_err();
    assert!(matches!(
        empty,
        AccountError::Password(PasswordError::Empty)
    ));
}

#[tokio::test]
async fn import_returns_a_result_for_each_account_in_order() {
    let (_, accounts) = accounts();
    accounts
        .create("user1@localhost", "pencil".to_owned())
        .await
        .unwrap();
    let mut list: Vec<_> = (0..20)
        .map(|number| new(&format!("user{number}@localhost"), "pencil"))
        .collect();
    list.push(new("a b@localhost", "pencil"));
    list.push(new("user20@localhost", ""));
    list.push(new("user21@example.com", "pencil"));
    let answers = accounts.import(list).await;
    assert_eq!(answers.len(), 23);
    for (number, answer) in answers.iter().enumerate() {
        match number {
            1 => assert!(matches!(answer, Err(AccountError::Exists))),
            20 => assert!(matches!(answer, Err(AccountError::Address(_)))),
            21 => assert!(matches!(answer, Err(AccountError::Password(_)))),
            22 => assert_eq!(answer.as_ref().unwrap().as_str(), "user21@example.com"),
            _ => {
                let local = format!("user{number}");
                assert_eq!(answer.as_ref().unwrap().local(), Some(local.as_str()));
            }
        }
    }
}

#[tokio::test]
async fn store_failure_is_reported_for_each_valid_import_entry() {
    let (store, accounts) = accounts();
    store.inject_failure(Some(StoreError::Unavailable("full".to_owned())));
    let list = vec![
        new("a b@localhost", "pencil"),
        new("juliet@localhost", "pencil"),
    ];
    let answers = accounts.import(list).await;
    assert!(matches!(answers[0], Err(AccountError::Address(_))));
    assert!(matches!(answers[1], Err(AccountError::Store(_))));
}

#[tokio::test]
async fn an_expired_token_is_refused_and_holds_no_name() {
    let ((_, accounts), alice) = (accounts(), BareJid::parse("alice@localhost").unwrap());
    let records = accounts.host_records("localhost");
    let (_, token) = records.invite(Some(&alice), 1).await.unwrap();
    assert_eq!(records.invitation(&token).await, Ok(None));
    accounts
        .create(alice.as_str(), "pencil".to_owned())
        .await
        .unwrap();
    for (expires, is_valid) in [(1, false), (u64::MAX, true)] {
        let token = accounts
            .start_password_reset(&alice, expires, false)
            .await
            .unwrap();
        assert_eq!(
            accounts.password_reset(&alice, &token).await.is_ok(),
            is_valid
        );
    }
}

#[tokio::test]
async fn an_invitation_that_two_clients_have_presented_creates_one_account() {
    let (_, accounts) = accounts();
    let records = accounts.host_records("localhost");
    let (invitation, _) = records.invite(None, u64::MAX).await.unwrap();
    let redeem = |jid| {
        records.redeem(
            &invitation,
            BareJid::parse(jid).unwrap(),
            "pencil".to_owned(),
        )
    };
    redeem("alice@localhost").await.unwrap();
    assert!(matches!(
        redeem("bob@localhost").await,
        Err(AccountError::InvalidLink)
    ));
    assert_eq!(accounts.list("localhost", None, 9).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_session_cannot_change_the_password_during_or_after_a_reset() {
    let (store, accounts) = accounts();
    let romeo = accounts
        .create("romeo@localhost", "old".into())
        .await
        .unwrap();
    let version = async || accounts.status(&romeo).await.unwrap().access.version(None);
    let change = async |credential_version| {
        let session = crate::PasswordChanger {
            resource: String::new(),
            client: None,
            credential_version,
        };
        accounts
            .change_password(&romeo, &session, "own".into())
            .await
            .unwrap()
    };
    let old = version().await;
    let lock = crate::status::StatusChange::PasswordLock(u64::MAX);
    lock.write(&*store, romeo.clone()).await.unwrap();
    assert_eq!(change(old).await, None);
    accounts
        .set_password(romeo.as_str(), "new".into())
        .await
        .unwrap();
    assert_eq!(change(old).await, None);
    assert_eq!(change(version().await).await, Some(version().await));
}

#[tokio::test]
async fn each_account_of_a_name_has_a_version_of_its_own() {
    let (_, accounts) = accounts();
    let mut versions = std::collections::BTreeSet::new();
    for is_imported in [true, true, false, false] {
        let romeo = if is_imported {
            accounts
                .import(vec![new("romeo@localhost", "same")])
                .await
                .remove(0)
        } else {
            accounts.create("romeo@localhost", "same".into()).await
        };
        let access = accounts.status(&romeo.unwrap()).await.unwrap().access;
        assert!(versions.insert(access.version(None)));
        accounts.delete("romeo@localhost").await.unwrap();
    }
}

#[tokio::test]
async fn a_reset_between_the_writes_of_a_sessions_change_wins() {
    let (store, accounts) = accounts();
    let romeo = accounts
        .create("romeo@localhost", "old".into())
        .await
        .unwrap();
    let session = crate::PasswordChanger {
        resource: String::new(),
        client: None,
        credential_version: accounts.status(&romeo).await.unwrap().access.version(None),
    };
    let pause = store.pause_next_key_change();
    let reset = async {
        pause.wait().await;
        accounts
            .set_password(romeo.as_str(), "new".into())
            .await
            .unwrap();
        pause.wait().await;
    };
    let (renewed, ()) = tokio::join!(
        accounts.change_password(&romeo, &session, "own".into()),
        reset
    );
    assert_eq!(renewed.unwrap(), None);
}

#[tokio::test]
async fn a_reset_whose_last_write_fails_has_revoked_the_grants() {
    let (store, accounts) = accounts();
    let romeo = accounts
        .create("romeo@localhost", "old".into())
        .await
        .unwrap();
    let version = async || accounts.status(&romeo).await.unwrap().access.version(None);
    let (old, pause) = (version().await, store.pause_next_key_change());
    let outage = async {
        pause.wait().await;
        store.inject_failure(Some(StoreError::Unavailable("down".into())));
        pause.wait().await;
    };
    let (reset, ()) = tokio::join!(accounts.set_password(romeo.as_str(), "new".into()), outage);
    reset.unwrap_err();
    store.inject_failure(None);
    assert_ne!(version().await, old);
}
