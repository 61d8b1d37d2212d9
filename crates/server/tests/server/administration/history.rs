//! Listing and clearing a user's history.

use rookery_testkit::Server;
use serde_json::{Value, json};

use super::fixture::{TENANT, column, options, request, run};
use crate::followers::device::Device;

const ROOM: &str = "app@conference.localhost";

#[tokio::test(flavor = "multi_thread")]
async fn a_history_is_listed_in_pages_and_cleared_for_one_user_only() {
    let server = Server::start(options()).await.unwrap();
    let mut alice = Device::online(&server, "alice", "app").await;
    let mut bob = Device::online(&server, "bob", "app").await;
    alice.subscribe(ROOM).await;
    bob.subscribe(ROOM).await;
    run(&server, "message send bob@localhost alice@localhost one");
    run(&server, "message send alice@localhost carol@localhost two");
    bob.post(ROOM, "three").await;
    alice.post(ROOM, "four").await;

    let first = run(&server, "message list alice@localhost");
    assert_eq!(
        column(&first["messages"], "body"),
        ["one", "two", "three", "four"]
    );
    assert_eq!(
        column(&first["messages"], "sent"),
        [false, true, false, true]
    );
    assert_eq!(
        column(&first["messages"], "peer"),
        ["bob@localhost", "carol@localhost", ROOM, ROOM]
    );
    let path = format!(
        "list_messages?jid=alice@localhost&limit=1&after={}",
        first["messages"][1]["cursor"].as_str().unwrap()
    );
    let (_, page) = request(&server, TENANT, &path, &Value::Null).await;
    assert_eq!(page["messages"], json!([first["messages"][2]]));
    assert_eq!(page["next"], first["messages"][2]["cursor"]);
    let (status, _) = request(&server, "support", &path, &Value::Null).await;
    assert_eq!(status, 403);

    for (peer, left) in [
        (" --peer bob@localhost", &["two", "three", "four"][..]),
        (" --peer app@conference.localhost", &["two"]),
        ("", &[]),
    ] {
        run(
            &server,
            &format!("user clear-history alice@localhost{peer}"),
        );
        assert_eq!(alice.archive("", &[], "").await.bodies(), left);
        assert_eq!(
            column(
                &run(&server, "message list alice@localhost")["messages"],
                "body"
            ),
            left
        );
    }
    assert_eq!(
        bob.archive("", &[], "").await.bodies(),
        ["one", "three", "four"]
    );
    bob.post(ROOM, "five").await;
    assert_eq!(alice.archive("", &[], "").await.bodies(), ["five"]);

    run(&server, "user clear-history carol@localhost");
    Device::online(&server, "carol", "app")
        .await
        .take(&["two"])
        .await;
}
