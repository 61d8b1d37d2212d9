//! Tests with a Redis Cluster of three primaries, with and without replicas.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use redis::Value;
use rookery_storage::message_log::MessageLogPagingExt as _;
use rookery_storage::{AccountStore, StoreError};
use rookery_storage_redis::{RedisConfig, RedisDurability, RedisTopology};
use rookery_storage_suite as suite;
use tokio::runtime::Handle;

use crate::messages::{account, append, credentials, message, owed};
use crate::servers::{RedisFixture, RedisProcess, cluster, replicated_cluster};

fn config(servers: &[RedisProcess]) -> RedisConfig {
    RedisConfig {
        mode: RedisTopology::Cluster,
        urls: vec![servers[2].url()],
        durability: RedisDurability::Reply,
        ..RedisConfig::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn conformance_cases_pass_on_redis_cluster() -> Result<(), StoreError> {
    let servers = cluster(&[]).await;
    let config = config(&servers);
    let fixture = RedisFixture::open(&config, servers).await;
    assert_eq!(fixture.health(), Ok(()));
    macro_rules! each {
        ($($rule:path)+) => {$(
            // Each test case gets its own key prefix.
            let prefix = stringify!($rule).replace([':', ' '], "_");
            let own = RedisFixture::open(&RedisConfig { prefix, ..config.clone() }, Vec::new()).await;
            $rule(&*own).await?;
        )+};
    }
    each! {
        suite::accounts::accounts_are_listed_by_host_in_pages
        suite::accounts::account_creation_results_are_in_request_order
        suite::accounts::a_deleted_account_is_gone
        suite::rosters::writes_of_one_update_are_made_in_order
        suite::data::records_are_found_by_search_term_prefix
        suite::data::search_terms_are_removed_with_their_record
        suite::data::records_are_loaded_with_the_account
        suite::message_log::rows_of_one_request_go_to_several_logs
        suite::message_log::append_results_are_in_row_order
        suite::message_log::appends_of_another_epoch_are_refused
        suite::message_log::a_row_is_refused_unless_its_id_is_above_the_last
        suite::message_log::rows_are_found_by_correspondent
        suite::message_log::logs_are_listed_by_host_in_pages
        suite::message_log::an_erased_log_is_gone
        suite::message_log::retention_trims_in_bounded_steps
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn accounts_are_spread_over_all_primaries() {
    let servers = cluster(&[]).await;
    let fixture = RedisFixture::open(&config(&servers), servers).await;
    let accounts = (0..60).map(|nth| (account(&format!("user{nth}@a.example")), credentials()));
    fixture.create_accounts(accounts.collect()).await.unwrap();
    let listed = fixture.list_accounts("a.example", None, 100).await.unwrap();
    assert_eq!(listed.len(), 60);
    for server in &fixture.servers {
        let Value::Int(keys) = server.ask("DBSIZE") else {
            panic!()
        };
        assert!(keys > 10, "{keys}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn appends_continue_during_a_slot_migration() {
    let servers = cluster(&[]).await;
    let fixture = RedisFixture::open(&config(&servers), servers).await;
    let romeo = account("romeo@montague.example");
    append(&*fixture.store, message(&romeo, 0)).await.unwrap();
    let (store, to) = (Arc::clone(&fixture.store), romeo.clone());
    let appending = Handle::current().spawn(async move {
        let mut ids = Vec::new();
        for nth in 1..400 {
            ids.push(append(&*store, message(&to, nth)).await.unwrap());
        }
        ids
    });
    move_slot(&fixture.servers, "rookery:{romeo@montague.example}:rows");
    let ids = appending.await.unwrap();
    assert!(ids.is_sorted_by(|one, other| one < other));
    assert_eq!(owed(&*fixture.store, &romeo).await, 400);
    append(&*fixture.store, message(&romeo, 400)).await.unwrap();
    assert_eq!(owed(&*fixture.store, &romeo).await, 401);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn appends_to_a_migrated_slot_wait_for_the_new_replica() {
    let servers = replicated_cluster().await;
    let config = RedisConfig {
        durability: RedisDurability::Wait,
        wait_ms: NonZeroU32::new(300).unwrap(),
        retry_timeout_ms: NonZeroU32::new(60_000).unwrap(),
        ..config(&servers)
    };
    let mut fixture = RedisFixture::open(&config, servers).await;
    assert_eq!(fixture.health(), Ok(()));
    let romeo = account("romeo@montague.example");
    let first = append(&*fixture.store, message(&romeo, 0)).await.unwrap();
    let key = "rookery:{romeo@montague.example}:rows";
    let (_, to) = source_and_target(&fixture.servers, key);
    move_slot(&fixture.servers, key);
    fixture.servers[to + 3].signal("-STOP");
    // Append two messages: a duplicate of the one that moved with the hash slot, and a new one.
    let (store, account) = (Arc::clone(&fixture.store), romeo.clone());
    let mut appending = Handle::current().spawn(async move {
        let again = append(&*store, message(&account, 0));
        let next = append(&*store, message(&account, 1));
        futures_util::join!(again, next)
    });
    let early = tokio::time::timeout(Duration::from_secs(2), &mut appending).await;
    assert!(early.is_err(), "the replica is silent: {early:?}");
    fixture.servers[to + 3].signal("-CONT");
    let (again, next) = appending.await.unwrap();
    assert_eq!(again.unwrap(), first);
    let all = [first, next.unwrap()];
    fixture.servers[to].kill();
    let kept = fixture.read_owed(&romeo, None, 10).await.unwrap();
    assert_eq!(kept.iter().map(|row| row.id).collect::<Vec<_>>(), all);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn writes_continue_when_the_slot_of_a_marker_key_migrates() {
    let servers = replicated_cluster().await;
    let config = RedisConfig {
        durability: RedisDurability::Wait,
        ..config(&servers)
    };
    let fixture = RedisFixture::open(&config, servers).await;
    let write = async |nth: u64| {
        let each = (0..60).map(|user| account(&format!("user{user}@a.example")));
        for one in each.collect::<Vec<_>>() {
            append(&*fixture.store, message(&one, nth)).await.unwrap();
        }
    };
    write(0).await;
    for tag in 0..6 {
        let key = format!("rookery:{{/{tag}}}:mark");
        if tag % 2 == 0 {
            move_slot(&fixture.servers, &key);
        } else {
            // Leave the migration unfinished, so that no new key can be written on the source.
            let (from, _) = source_and_target(&fixture.servers, &key);
            fixture.servers[from].ask(&format!("DEL {key}"));
            begin_to_move(&fixture.servers, &key);
        }
    }
    write(1).await;
}

/// Indices of the server that initially owns a key's slot, and of the next server.
fn source_and_target(servers: &[RedisProcess], key: &str) -> (usize, usize) {
    let has = (usize::from(slot(servers, key)) / 5461).min(2);
    (has, (has + 1) % 3)
}

fn slot(servers: &[RedisProcess], key: &str) -> u16 {
    match servers[0].ask(&format!("CLUSTER KEYSLOT {key}")) {
        Value::Int(slot) => slot.try_into().unwrap(),
        other => panic!("{other:?}"),
    }
}

/// Starts migrating a key's slot to the next server.
fn begin_to_move(servers: &[RedisProcess], key: &str) {
    let (slot, (from, to)) = (slot(servers, key), source_and_target(servers, key));
    let (from, to) = (&servers[from], &servers[to]);
    to.ask(&format!("CLUSTER SETSLOT {slot} IMPORTING {}", from.id()));
    from.ask(&format!("CLUSTER SETSLOT {slot} MIGRATING {}", to.id()));
}

/// Migrates a key's slot to the next server, as a resharding tool does.
fn move_slot(servers: &[RedisProcess], key: &str) {
    begin_to_move(servers, key);
    let (slot, (from, to)) = (slot(servers, key), source_and_target(servers, key));
    let (from, to) = (&servers[from], &servers[to]);
    loop {
        let Value::Array(keys) = from.ask(&format!("CLUSTER GETKEYSINSLOT {slot} 1")) else {
            panic!()
        };
        let Some(Value::BulkString(key)) = keys.into_iter().next() else {
            break;
        };
        let key = String::from_utf8(key).unwrap();
        from.ask(&format!("MIGRATE 127.0.0.1 {} {key} 0 5000", to.port));
    }
    for server in [to, from] {
        server.ask(&format!("CLUSTER SETSLOT {slot} NODE {}", to.id()));
    }
}
