//! Tests that an operation on one record does not read the other records.

use redis::Value;
use rookery_storage::{
    AccountRecordStore, AccountRecordUpdate, AccountRecordWrite, AccountStore, SearchTerm,
    WriteFencingToken,
};

use crate::messages::{account, append, credentials, message};
use crate::servers::{RedisFixture, RedisProcess};

const ROOM: &str = "cave@rooms.example";

fn term(text: &str) -> SearchTerm {
    let text = format!("{text}.");
    SearchTerm { field: "jid", text }
}

fn put(name: &str, text: &str) -> AccountRecordWrite {
    AccountRecordWrite::Put {
        kind: "note",
        name: name.to_owned(),
        value: vec![0; 100],
        terms: vec![term(text)],
    }
}

/// Bytes sent and commands processed by Redis, including commands in scripts.
fn work(server: &RedisProcess) -> [u64; 2] {
    let Value::BulkString(stats) = server.ask("INFO stats") else {
        panic!("INFO gives text");
    };
    let stats = String::from_utf8(stats).unwrap();
    ["total_net_output_bytes:", "total_commands_processed:"].map(|name| {
        let value = stats.lines().find_map(|line| line.strip_prefix(name));
        value.unwrap().trim().parse().unwrap()
    })
}

async fn cost(records: usize) -> [u64; 2] {
    let (fixture, room) = (RedisFixture::standalone().await, account(ROOM));
    fixture
        .create_accounts(vec![(room.clone(), credentials())])
        .await
        .unwrap();
    let update = |writes| {
        fixture.update_data(
            AccountRecordUpdate {
                account: room.clone(),
                writes,
                limit: u64::MAX,
            },
            WriteFencingToken::NONE,
        )
    };
    let names = (0..records).map(|number| number.to_string());
    update(names.map(|name| put(&name, &name)).collect())
        .await
        .unwrap();
    let before = work(&fixture.servers[0]);
    for round in 0..20 {
        let name = round.to_string();
        update(vec![put(&name, "changed")]).await.unwrap();
        assert_eq!(
            fixture
                .read_data(&room, "note", Some(&name))
                .await
                .unwrap()
                .len(),
            1
        );
        let found = fixture.find_data("rooms.example", "note", vec![term("changed")], 9);
        assert_eq!(found.await.unwrap().len(), 1);
        update(vec![AccountRecordWrite::Remove { kind: "note", name }])
            .await
            .unwrap();
    }
    let after = work(&fixture.servers[0]);
    [after[0] - before[0], after[1] - before[1]]
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn record_operations_cost_the_same_with_ten_times_as_many_records() {
    let (usual, large) = (cost(100).await, cost(1000).await);
    // Allow up to twice the cost, because the store's periodic health checks also send commands to Redis.
    assert!(
        usual
            .iter()
            .zip(large)
            .all(|(usual, large)| large < 2 * usual),
        "{usual:?}, {large:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn many_ingress_ids_are_not_searched_linearly() {
    let (fixture, room) = (RedisFixture::standalone().await, account(ROOM));
    for count in 0..100 {
        append(&*fixture.store, message(&room, count))
            .await
            .unwrap();
    }
    let ask = |command: &str| fixture.servers[0].ask(command);
    let [key]: [String; 1] = redis::from_redis_value(ask("KEYS *seen*")).unwrap();
    assert_eq!(ask(&format!("HLEN {key}")), Value::Int(100));
    assert_eq!(
        ask(&format!("OBJECT ENCODING {key}")),
        Value::BulkString(b"hashtable".into())
    );
}
