//! Conformance suite for store adapters: one function per test case, and a macro that generates the tests.

pub mod accounts;
mod append_helpers;
pub mod backup;
pub mod claims;
pub mod data;
pub mod message_log;
pub mod rosters;

pub use append_helpers::{MessageLogTestExt, MessageRowWithoutId};

use rookery_stanza::BareJid;

use rookery_storage::AccountDataStore;
use rookery_storage::Roster;
use rookery_storage::StoreError;
use rookery_storage::{AccountStore, EntityCreateOutcome};
use rookery_storage::{ScramCredentials, ScramKeys};

/// Generates one `#[tokio::test]` for each account, roster and record test case.
///
/// The argument is an async closure that creates an empty store. Its result must dereference to a
/// [`AccountDataStore`](rookery_storage::AccountDataStore), so it can also own resources such as a temporary directory.
///
/// An attribute before the argument, such as `#[ignore]`, applies to each test.
#[macro_export]
macro_rules! store_suite {
    (#[$attribute:meta] $make:expr) => {
        $crate::store_suite! { @ #[$attribute] $make, accounts:
            a_new_account_has_its_credentials
            creating_an_existing_account_changes_nothing
            account_creation_results_are_in_request_order
            setting_credentials_never_creates_an_account
            replacing_credentials_fails_if_they_have_changed
            a_deleted_account_is_gone
            a_deleted_account_leaves_no_data
            accounts_are_listed_by_host_in_pages
            wildcards_in_account_names_are_literal
        }
        $crate::store_suite! { @ #[$attribute] $make, rosters:
            there_is_no_roster_without_an_account
            a_new_account_has_an_empty_roster
            every_roster_item_field_is_stored
            writing_a_roster_item_replaces_the_previous_one
            a_removed_item_leaves_a_tombstone
            a_forgotten_item_leaves_no_tombstone
            adding_a_contact_again_removes_its_tombstone
            tombstones_below_the_floor_are_dropped
            writes_of_one_update_are_made_in_order
            items_are_in_the_order_of_their_jids
            rosters_of_different_accounts_are_isolated
        }
        $crate::store_suite! { @ #[$attribute] $make, data:
            records_are_loaded_with_the_account
            writing_a_record_replaces_the_previous_one
            records_are_read_by_kind_and_name
            there_are_no_records_without_an_account
            an_update_over_the_quota_changes_nothing
            a_shrinking_update_is_allowed_over_the_quota
            writes_to_records_are_made_in_order
            records_of_different_accounts_are_isolated
            records_are_found_by_search_term_prefix
            search_terms_are_removed_with_their_record
        }
    };
    (@ #[$attribute:meta] $make:expr, $area:ident: $($rule:ident)+) => {$(
        #[tokio::test]
        #[$attribute]
        async fn $rule() {
            let store = ($make)().await;
            $crate::$area::$rule(&*store).await.unwrap();
        }
    )+};
    ($make:expr) => {
        $crate::store_suite!(#[cfg(test)] $make);
    };
}

/// Parses a JID that is known to be valid.
#[expect(clippy::expect_used, reason = "the suite's JIDs are valid constants")]
fn jid(text: &str) -> BareJid {
    BareJid::parse(text).expect("a valid JID")
}

/// The roster of an account, or `None` when there is no such account.
async fn roster(
    store: &impl AccountDataStore,
    account: &BareJid,
) -> Result<Option<Roster>, StoreError> {
    let state = store.load_account(account, &[]).await?;
    Ok(state.map(|state| state.roster))
}

/// Builds dummy SCRAM credentials. Different values of `mark` give different credentials.
fn credentials(mark: u8) -> ScramCredentials {
    let keys = |length| ScramKeys {
        salt: vec![mark; 16],
        iterations: 10_000 + u32::from(mark),
        stored_key: vec![mark; length],
        server_key: vec![!mark; length],
    };
    ScramCredentials {
        sha1: keys(20),
        sha256: keys(32),
        sha512: keys(64),
    }
}

/// Creates an account and returns its JID.
async fn account(store: &impl AccountStore, text: &str) -> Result<BareJid, StoreError> {
    let account = jid(text);
    let created = store
        .create_accounts(vec![(account.clone(), credentials(1))])
        .await?;
    assert_eq!(created, [EntityCreateOutcome::New], "{text} is new");
    Ok(account)
}
