//! Tests of sign-up: the rules, the limit of an address, and the expiry of what is stored.

use std::time::Duration;

use futures_util::future::join_all;
use rookery_abuse::{AbusePolicy, BrokenSignupRule, SignupRules};
use rookery_lifecycle::{Clock, ReloadableSettings};
use rookery_stanza::BareJid;
use rookery_storage::access::KIND;
use rookery_storage::{AccountRecordStore as _, AccountStore as _};

use super::accounts::accounts;
use crate::{AccountError, AccountManager, OriginCondition, Signup, SignupError, SignupPolicy};

const HOUR: u64 = 3600;

fn public() -> SignupPolicy {
    SignupPolicy {
        rules: SignupRules {
            name_pattern: "[^!]+|other".to_owned(),
            address_days: 30,
            ..AbusePolicy::default().signup
        },
        reserved_names: vec!["support".to_owned()],
        accounts_per_address: 3,
        window: Duration::from_secs(HOUR),
    }
}

fn jid(name: &str) -> BareJid {
    BareJid::from_parts(Some(name), "localhost").unwrap()
}

fn set_time(accounts: &mut AccountManager, hours: u64) {
    accounts.clock = Clock::with_source(move || Duration::from_secs(1_800_000_000 + hours * HOUR));
}

async fn sign_up(accounts: &AccountManager, name: &str, from: &str) -> Result<(), SignupError> {
    let signup = Signup {
        account: jid(name),
        address: from.parse().unwrap(),
        invitation: None,
    };
    let (policy, password) = (public(), "long enough".to_owned());
    let made = accounts.sign_up(&policy, signup, password, || true);
    made.await.map(drop)
}

#[tokio::test]
async fn a_name_must_not_look_like_any_protected_one() {
    let administrators = ReloadableSettings::new(vec![jid("boss")]);
    let accounts = accounts().1.with_administrators(administrators);
    for taken in ["ace@localhost", "сор@localhost", "apex@example.com"] {
        accounts.create(taken, "x".to_owned()).await.unwrap();
    }
    let records = accounts.host_records("localhost");
    records.reserve(&jid("billing")).await.unwrap();
    let broken = async |name: &str| match sign_up(&accounts, name, "192.0.2.1").await {
        Err(SignupError::Rule(rule)) => rule,
        other => panic!("{name}: {other:?}"),
    };
    for name in ["supp0rt", "b0ss", "асе", "cop", "bi11ing"] {
        assert_eq!(broken(name).await, BrokenSignupRule::Lookalike, "{name}");
    }
    assert_eq!(broken("p\u{430}ul").await, BrokenSignupRule::MixedScripts);
    assert_eq!(
        broken(&"я".repeat(65)).await,
        BrokenSignupRule::LongName(64)
    );
    assert!(matches!(
        broken("a!other").await,
        BrokenSignupRule::NamePattern(_)
    ));
    for name in ["арех", "co", &"я".repeat(64)] {
        sign_up(&accounts, name, "192.0.2.1").await.unwrap();
    }
}

#[tokio::test]
async fn a_network_gets_its_limit_per_window_even_if_it_deletes_accounts() {
    let (store, mut accounts) = accounts();
    set_time(&mut accounts, 0);
    accounts.create("x@localhost", "x".into()).await.unwrap();
    for _ in 0..3 {
        let taken = sign_up(&accounts, "x", "2001:db8::1").await;
        assert!(matches!(
            taken,
            Err(SignupError::Account(AccountError::Exists))
        ));
    }
    let one = async |number| {
        sign_up(
            &accounts,
            &format!("a{number}"),
            &format!("2001:db8::{number}"),
        )
        .await
    };
    let made = join_all((2..9).map(one)).await;
    assert_eq!(made.iter().flatten().count(), 3);
    accounts.delete("a2@localhost").await.unwrap();
    let again = sign_up(&accounts, "b", "2001:db8::1").await;
    assert!(matches!(again, Err(SignupError::Limited)));
    sign_up(&accounts, "b", "2001:db8:0:1::1").await.unwrap();

    set_time(&mut accounts, 2);
    sign_up(&accounts, "c", "2001:db8::1").await.unwrap();
    let records = accounts.host_records("localhost");
    records.erase_expired_tickets().await.unwrap();
    let left = store.read_data(&records.host, KIND, None).await.unwrap();
    assert_eq!(left.len(), 1);
}

#[tokio::test]
async fn an_address_is_erased_from_the_store_after_its_days() {
    let (store, mut accounts) = accounts();
    for (hours, name, address) in [(0, "old", "192.0.2.1"), (2, "new", "192.0.2.2")] {
        set_time(&mut accounts, hours);
        sign_up(&accounts, name, address).await.unwrap();
    }
    set_time(&mut accounts, 30 * 24 + 1);
    accounts.erase_addresses("localhost", 30).await.unwrap();
    let network = OriginCondition::Address("192.0.2.0/24".parse().unwrap());
    let found = accounts.find_by_origin("localhost", &network, 10).await;
    assert_eq!(found.unwrap(), [jid("new")]);
    let left = store.read_data(&jid("old"), KIND, Some("address")).await;
    assert!(left.unwrap().is_empty() && store.account_exists(&jid("old")).await.unwrap());
}

#[tokio::test]
async fn a_deleted_name_and_its_lookalikes_are_refused_until_it_is_released() {
    let accounts = accounts().1;
    for (name, lookalike) in [("ace", "асе"), ("сор", "cop")] {
        let account = jid(name);
        accounts.create(account.as_str(), "x".into()).await.unwrap();
        accounts.delete(account.as_str()).await.unwrap();
        let signup = Signup {
            account: account.clone(),
            address: "192.0.2.1".parse().unwrap(),
            invitation: None,
        };
        let (policy, admit) = (public(), || false);
        assert!(matches!(
            accounts
                .sign_up(&policy, signup, "word".into(), admit)
                .await,
            Err(SignupError::Account(AccountError::Reserved))
        ));
        assert!(matches!(
            sign_up(&accounts, lookalike, "192.0.2.1").await,
            Err(SignupError::Rule(BrokenSignupRule::Lookalike))
        ));
        let records = accounts.host_records("localhost");
        assert!(records.release(&account).await.unwrap());
        sign_up(&accounts, lookalike, "192.0.2.1").await.unwrap();
    }
}

#[tokio::test]
async fn tombstones_do_not_use_up_the_space_of_a_hosts_other_records() {
    let accounts = accounts().1;
    accounts.create("x@localhost", "x".into()).await.unwrap();
    accounts.delete("x@localhost").await.unwrap();
    let records = accounts.host_records("localhost");
    for (name, has_room) in [("a", true), ("b", false), ("c", false)] {
        let writes = vec![crate::imported::reservation_record(&jid(name), 1)];
        let written = records.write_bounded("host.reserved_name", writes, 1);
        assert_eq!(written.await.unwrap(), has_room);
    }
}
