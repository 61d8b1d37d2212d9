//! Tests of a server that uses PostgreSQL or Redis.

use rookery_testkit::{Postgres, Redis, Server, ServerOptions};

fn options(store: &str) -> ServerOptions {
    ServerOptions {
        extra: format!("\n[auth]\niterations = 4096\n{store}"),
        accounts: vec!["alice".to_owned(), "bob".to_owned()],
        ..ServerOptions::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn accounts_and_messages_survive_a_server_restart() {
    let (postgres, redis) = (Postgres::start().unwrap(), Redis::start().unwrap());
    restart(&postgres.configuration(), "postgres").await;
    restart(&redis.configuration(), "redis").await;
}

async fn restart(store: &str, backend: &str) {
    let mut server = Server::start(options(store)).await.unwrap();
    let mut alice = server.log_in("alice", "phone").await.unwrap();
    let message = "<message to='bob@localhost' type='chat'><body>still here</body></message>";
    alice.send(message).await.unwrap();
    // The server processes stanzas in order, so the ping reply shows that it has accepted the message.
    let ping = "<iq type='get' id='p' to='localhost'><ping xmlns='urn:xmpp:ping'/></iq>";
    alice.send(ping).await.unwrap();
    while alice.element().await.unwrap().attribute("id") != Some("p") {}
    drop(alice);
    let up = &format!("rookery_store_up{{backend=\"{backend}\"}}");
    assert_eq!(server.metric(up).await.unwrap(), Some(1.0));
    server.signal("TERM").unwrap();
    assert_eq!(
        server.exited().await.unwrap().code(),
        Some(0),
        "{}",
        server.log()
    );
    server.restart().await.unwrap();
    let mut bob = server.log_in("bob", "phone").await.unwrap();
    bob.send("<presence/>").await.unwrap();
    loop {
        let element = bob.element().await.unwrap();
        if element.name() == "message" {
            let body = element.child("body", "jabber:client").unwrap();
            assert_eq!(body.text(), "still here");
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_recreated_account_gets_messages_although_a_burst_raced_its_deletion() {
    let (postgres, redis) = (Postgres::start().unwrap(), Redis::start().unwrap());
    race_deletion(&postgres.configuration()).await;
    race_deletion(&redis.configuration()).await;
}

async fn race_deletion(store: &str) {
    let server = Server::start(options(store)).await.unwrap();
    let mut alice = server.log_in("alice", "phone").await.unwrap();
    let message = |id: &str| {
        format!("<message id='{id}' to='bob@localhost' type='chat'><body>hello</body></message>")
    };
    let ping = "<iq type='get' id='p' to='bob@localhost'><ping xmlns='urn:xmpp:ping'/></iq>";
    let user = |arguments: &[&str]| {
        let output = server.command(&[&["user"], arguments].concat()).unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    for round in 0..10 {
        let mut bob = server.log_in("bob", "phone").await.unwrap();
        bob.send("<presence/>").await.unwrap();
        bob.element().await.unwrap();
        alice.send(message("burst").repeat(200)).await.unwrap();
        user(&["delete", "bob@localhost"]);
        alice.ask("p", ping).await.unwrap();
        user(&["add", "bob@localhost", "--password", Server::PASSWORD]);

        alice.send(message("new") + ping).await.unwrap();
        let answer = alice
            .until(|it| matches!(it.attribute("id"), Some("new" | "p")))
            .await
            .unwrap();
        assert_eq!(answer.name(), "iq", "round {round}: {answer:?}");
    }
}
