//! Servers that lack something, as those that are rented do.

use redis::Value;
use rookery_storage::message_log::MessageLog;
use rookery_storage_redis::{Config, Durability};

use crate::messages::{account, append, message, owed};
use crate::servers::{Lodging, Server};

async fn open(server: Server, durability: Durability) -> Lodging {
    let config = Config {
        urls: vec![server.url()],
        durability,
        patience_ms: std::num::NonZeroU32::new(1000).unwrap(),
        wait_ms: std::num::NonZeroU32::new(200).unwrap(),
        ..Config::default()
    };
    Lodging::open(&config, vec![server]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_role_and_wait_keeps_what_it_may_lose_and_nothing_else() {
    let arguments = [
        "--rename-command",
        "ROLE",
        "",
        "--rename-command",
        "WAIT",
        "",
    ];
    let lodging = open(Server::start(&arguments), Durability::Reply).await;
    assert_eq!(lodging.health(), Ok(()));
    let romeo = account("romeo@montague.example");
    append(&*lodging.store, message(&romeo, 1)).await.unwrap();
    assert_eq!(owed(&*lodging.store, &romeo).await, 1);

    let server = Server::durable(&arguments);
    let replica = Server::replica_of(&server).await;
    let lodging = open(server, Durability::Wait).await;
    let said = lodging.health().unwrap_err().to_string();
    assert!(said.contains("Redis refuses WAIT"), "{said}");
    assert!(
        said.contains("choose another store.redis.durability"),
        "{said}"
    );
    append(&*lodging.store, message(&romeo, 1))
        .await
        .unwrap_err();
    drop(replica);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_an_append_only_file_replicas_confirm_where_that_is_said_to_be_enough() {
    let server = Server::start(&[]);
    let mut replica = Server::replica_of(&server).await;
    let url = server.url();
    let lodging = open(server, Durability::WaitMemory).await;
    assert_eq!(lodging.health(), Ok(()));
    let romeo = account("romeo@montague.example");
    append(&*lodging.store, message(&romeo, 1)).await.unwrap();
    assert_eq!(
        replica.ask("XLEN rookery:{romeo@montague.example}:rows"),
        Value::Int(1)
    );
    let config = Config {
        urls: vec![url],
        ..Config::default()
    };
    let strict = Lodging::open(&config, Vec::new()).await;
    let said = strict.health().unwrap_err().to_string();
    assert!(said.contains("\"waitmemory\""), "{said}");
    replica.kill();
    let refused = append(&*lodging.store, message(&romeo, 2)).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("0 of 1 replicas"), "{refused}");
    assert_eq!(lodging.tail(&romeo).await.unwrap().owed, 2, "it is written");
}
