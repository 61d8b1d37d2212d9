//! Tests that deleting an account leaves no data in Redis, even after earlier failures.

use redis::Value;
use rookery_storage::message_log::MessageLog;
use rookery_storage::{
    AccountRecordStore, AccountRecordUpdate, AccountRecordWrite, AccountStore, RecordUpdateOutcome,
    SearchTerm, WriteFencingToken,
};

use crate::messages::{account, append, credentials, message};
use crate::servers::{RedisFixture, RedisProcess};

fn update(text: &str, limit: u64) -> AccountRecordUpdate {
    AccountRecordUpdate {
        account: account("romeo@montague.example"),
        writes: vec![AccountRecordWrite::Put {
            kind: "card",
            name: String::new(),
            value: text.as_bytes().to_vec(),
            terms: vec![SearchTerm {
                field: "first",
                text: text.to_owned(),
            }],
        }],
        limit,
    }
}

/// Dumps all keys and values of a server as text.
fn dump(server: &RedisProcess) -> String {
    let Value::Array(keys) = server.ask("KEYS *") else {
        panic!()
    };
    let read = |key: Value| {
        let Value::BulkString(key) = key else {
            panic!()
        };
        let key = String::from_utf8(key).unwrap();
        let read = match server.ask(&format!("TYPE {key}")) {
            Value::SimpleString(kind) if kind == "string" => "GET KEY",
            Value::SimpleString(kind) if kind == "hash" => "HGETALL KEY",
            Value::SimpleString(kind) if kind == "set" => "SMEMBERS KEY",
            Value::SimpleString(kind) if kind == "zset" => "ZRANGE KEY 0 -1",
            Value::SimpleString(kind) if kind == "stream" => "XRANGE KEY - +",
            other => panic!("{key}: {other:?}"),
        };
        let value = server.ask(&read.replace("KEY", &key));
        format!("{key}: {value:?}\n")
    };
    keys.into_iter().map(read).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_deleted_account_leaves_no_data_in_any_key() {
    let fixture = RedisFixture::standalone().await;
    let [romeo, juliet] = ["romeo@montague.example", "juliet@montague.example"].map(account);
    let new = |account| vec![(account, credentials())];
    fixture.create_accounts(new(juliet)).await.unwrap();
    fixture.create_accounts(new(romeo.clone())).await.unwrap();
    append(&*fixture.store, message(&romeo, 1)).await.unwrap();
    let written = fixture
        .update_data(update("montecchi", u64::MAX), WriteFencingToken::NONE)
        .await;
    assert_eq!(written, Ok(RecordUpdateOutcome::Done));
    // An update over the quota must not leave its search terms behind.
    let refused = fixture
        .update_data(update("montecchi-verona", 1), WriteFencingToken::NONE)
        .await;
    assert_eq!(refused, Ok(RecordUpdateOutcome::QuotaExceeded));
    let server = &fixture.servers[0];
    assert!(!dump(server).contains("verona"));
    assert!(dump(server).contains("montecchi"));

    assert_eq!(fixture.delete_account(&romeo).await, Ok(true));
    fixture.erase(&romeo).await.unwrap();
    let left = dump(server);
    for trace in ["romeo", "montecchi"] {
        assert!(!left.contains(trace), "{left}");
    }
    assert!(left.contains("juliet"), "{left}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn an_interrupted_deletion_is_finished_by_a_retry() {
    let fixture = RedisFixture::standalone().await;
    let romeo = account("romeo@montague.example");
    let new = vec![(romeo.clone(), credentials())];
    fixture.create_accounts(new).await.unwrap();
    let written = fixture
        .update_data(update("montecchi", u64::MAX), WriteFencingToken::NONE)
        .await;
    assert_eq!(written, Ok(RecordUpdateOutcome::Done));
    // Simulate an interrupted deletion: the account's own keys are gone, but its search index entries remain.
    let server = &fixture.servers[0];
    for name in ["account", "kinds", "data:card", "terms:card"] {
        server.ask(&format!("DEL rookery:{{romeo@montague.example}}:{name}"));
    }
    assert!(dump(server).contains("montecchi"));
    assert_eq!(fixture.delete_account(&romeo).await, Ok(false));
    let left = dump(server);
    assert!(!left.contains("romeo"), "{left}");
}
