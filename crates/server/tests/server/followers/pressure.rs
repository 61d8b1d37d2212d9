//! Subscribers with a slow store, a slow connection or many rooms.

use std::collections::BTreeSet;
use std::time::Duration;

use rookery_testkit::{Client, Postgres, ServerOptions, SimulatedDisk};

use super::device::{Device, body, groupchat, subscription};
use super::{Fixture, LONG, ROOM, numbered, options, rooms};

#[tokio::test(flavor = "multi_thread")]
async fn logins_during_writes_to_a_slow_store_lose_and_repeat_nothing() {
    let disk = SimulatedDisk::new()
        .unwrap()
        .slow(Duration::from_millis(30));
    let mut test = Fixture::start_with(ServerOptions {
        data: Some(disk.seen()),
        environment: disk.environment(),
        ..options(&["bob"], "")
    })
    .await;
    test.subscriber("bob").await.log_out().await;
    let texts = numbered("m", 120);
    let write = async {
        for burst in texts.chunks(6) {
            test.owner.post_all(ROOM, burst).await;
        }
    };
    let read = async {
        for part in texts.chunks(20) {
            let mut bob = Device::bound(&test.server, "bob", "phone").await;
            bob.enable_resumption(LONG).await;
            bob.send("<presence/>").await;
            bob.expect(part).await;
            bob.log_out().await;
        }
    };
    tokio::join!(write, read);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_reader_delays_nobody_and_gets_3000_messages_in_order() {
    // The messages are several times what the session may hold.
    let limits = "[session]\nmax_outgoing_bytes = 524288\nacknowledge_timeout_seconds = 600\n[router]\nwindow_bytes = 131072";
    let mut test = Fixture::start_with(options(&["slow", "fast"], limits)).await;
    let client = Client::connect_narrow(test.server.c2s, 16_384)
        .await
        .unwrap();
    let mut slow = Device::authenticate(&test.server, client, "slow").await;
    slow.client.bind("phone").await.unwrap();
    slow.enable_resumption(LONG).await;
    slow.become_available().await;
    slow.subscribe(ROOM).await;
    let mut fast = test.subscriber("fast").await;

    let texts = numbered("m", 3000);
    tokio::join!(test.owner.post_all(ROOM, &texts), fast.expect(&texts));
    slow.expect(&texts).await;
    test.post("last").await;
    slow.expect(&["last"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_login_with_200_groups_takes_no_postgresql_statement_per_group() {
    let postgres = Postgres::start().unwrap();
    let mut test = Fixture::start_with(options(&["bob"], &postgres.configuration())).await;
    let rooms = rooms(200);
    // Without presence, this session gets none of the messages.
    let mut bob = Device::bound(&test.server, "bob", "phone").await;
    for (device, nick) in [(&mut bob, "bob"), (&mut test.owner, "owner")] {
        let request = subscription(nick);
        for room in &rooms {
            device
                .send(&format!(
                    "<iq type='set' id='many' to='{room}'>{request}</iq>"
                ))
                .await;
        }
        for _ in &rooms {
            device.take(&["id='many'", "type='result'"]).await;
        }
    }
    for room in &rooms {
        test.owner.send(&groupchat(room, room)).await;
    }
    for _ in &rooms {
        test.owner.take(&["<body>"]).await;
    }
    bob.log_out().await;
    test.stop().await;
    test.restart().await;

    postgres.set("log_statement", "all").unwrap();
    let mut bob = test.log_in("bob").await;
    let mut missing: BTreeSet<_> = rooms.iter().map(String::as_str).collect();
    while !missing.is_empty() {
        let message = bob.take(&["<body>"]).await;
        assert!(missing.remove(body(&message)), "{message}");
    }
    let page = bob.archive("", &[], "<max>20</max><before/>").await;
    assert_eq!(page.results.len(), 20);
    bob.log_out().await;
    let mut bob = test.log_in("bob").await;
    bob.archive("", &[], "<max>1</max>").await;
    bob.expect_no("<body>").await;

    let log = std::fs::read_to_string(postgres.directory().join("log")).unwrap();
    let is_statement =
        |line: &&str| line.contains("LOG:  execute") || line.contains("LOG:  statement");
    let statements: Vec<_> = log.lines().filter(is_statement).collect();
    assert!(
        (1..rooms.len()).contains(&statements.len()),
        "{statements:#?}"
    );
    // Only the room that the owner has joined is in memory.
    test.server
        .until_metric("rookery_muc_rooms", 1.0)
        .await
        .unwrap();
}
