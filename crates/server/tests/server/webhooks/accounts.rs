//! Account events, registration checks, and events that administrators cause.

use rookery_testkit::{MockHttpService, Server};

use super::{
    Backend, ROOM, accept, connect, online, options, refuse, response, run, until_text, verified,
};

#[tokio::test(flavor = "multi_thread")]
async fn every_new_or_deleted_account_is_reported_and_registrations_are_checked() {
    let mut backend = Backend::start().await;
    let mut checks = MockHttpService::start(None).await.unwrap();
    let settings = format!(
        "url = '{}'\ncheck = {{ url = '{}', timeout_milliseconds = 3000 }}\n\
         [[host]]\nname = 'localhost'\nregistration = true",
        backend.http.url, checks.url
    );
    // The first three accounts are imported while no server runs.
    let mut server = Server::start(options(&settings)).await.unwrap();
    let mut guest = connect(&server).await;
    let request = |fields: &str| {
        format!("<iq type='set' id='r'><query xmlns='jabber:iq:register'>{fields}</query></iq>")
    };
    for (name, expected) in [
        ("tybalt", "policy-violation"),
        ("paris", "resource-constraint"),
        ("mercutio", "result"),
    ] {
        let fields = format!(
            "<username>{name}</username><password>{}</password>",
            Server::PASSWORD
        );
        guest.send(request(&fields)).await.unwrap();
        let asked = checks.next().await.unwrap();
        let check = verified(&asked).remove(0);
        assert_eq!(
            check["data"],
            serde_json::json!({"jid": format!("{name}@localhost"), "address": "127.0.0.1"})
        );
        asked.answer(match name {
            "tybalt" => refuse(&check, "banished"),
            "paris" => response(500, ""),
            _ => accept(),
        });
        assert!(until_text(&mut guest, "<iq").await.contains(expected));
    }
    let mut mercutio = online(&server, "mercutio").await;
    mercutio.ask("r", request("<remove/>")).await.unwrap();
    drop((guest, mercutio));
    let add = [
        "user",
        "add",
        "friar@localhost",
        "--password",
        Server::PASSWORD,
    ];
    run(&server, &add);
    assert!(!server.command(&add).unwrap().status.success());
    run(
        &server,
        &["room", "create", ROOM, "--owner", "juliet@localhost"],
    );
    run(&server, &["user", "delete", "friar@localhost"]);
    backend.stop(&mut server).await;

    let created =
        ["romeo", "juliet", "nurse", "mercutio", "friar"].map(|it| format!("{it}@localhost"));
    assert_eq!(backend.values("account.created", "jid"), created);
    assert_eq!(backend.values("account.deleted", "jid"), created[3..]);
    assert_eq!(backend.values("room.created", "room"), [ROOM]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_invitation_page_of_an_added_host_is_checked_and_a_refusal_keeps_the_link() {
    let mut checks = MockHttpService::start(None).await.unwrap();
    let settings = format!(
        "check = {{ url = '{}', timeout_milliseconds = 3000 }}",
        checks.url
    );
    let server = Server::start(options(&settings)).await.unwrap();
    run(&server, &["host", "add", "shop.example"]);
    let link = server
        .command(&["invitation", "create", "shop.example", "--output", "json"])
        .unwrap();
    let link: serde_json::Value = serde_json::from_slice(&link.stdout).unwrap();
    let (_, page) = link["url"]
        .as_str()
        .unwrap()
        .split_once("/account/")
        .unwrap();
    let (path, form) = (
        format!("/account/{page}"),
        b"username=tybalt&password=long+enough&again=long+enough",
    );
    for (is_refused, expected) in [(true, "&lt;banished&gt;"), (false, "Your account is ready")] {
        let decide = async {
            let asked = checks.next().await.unwrap();
            let check = verified(&asked).remove(0);
            asked.answer(if is_refused {
                refuse(&check, "<banished>")
            } else {
                accept()
            });
        };
        let (page, ()) = tokio::join!(
            rookery_testkit::http::request(server.http, "POST", &path, "", form),
            decide
        );
        assert!(page.unwrap().text().contains(expected));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_gets_its_own_events_while_other_receivers_hang() {
    let (mut provider, mut shop) = (Backend::start().await, Backend::start().await);
    let silent = MockHttpService::start(None).await.unwrap();
    let settings = format!("url = '{}'\ntimeout_seconds = 300", provider.http.url);
    let server = Server::start(options(&settings)).await.unwrap();
    let command = |line: String| run(&server, &line.split(' ').collect::<Vec<_>>());
    let hosts = ["shop.example", "sub.shop.example"];
    for (host, url) in hosts.into_iter().zip([&shop.http.url, &silent.url]) {
        command(format!("host add {host}"));
        command(format!(
            "host webhook {host} {url} --secret {}",
            super::secret()
        ));
    }
    for jid in ["a@sub.shop.example", "a@localhost", "a@shop.example"] {
        command(format!("user add {jid} --password correct-horse"));
    }
    for action in [
        "password --password another-horse",
        "ban --hours 1",
        "unban",
    ] {
        command(format!("user {action} a@shop.example"));
    }
    shop.until("account.unbanned", 1).await;
    for kind in ["created", "password_changed", "banned", "unbanned"] {
        assert_eq!(
            shop.values(&format!("account.{kind}"), "jid"),
            ["a@shop.example"]
        );
    }
    assert_ne!(shop.values("account.banned", "until"), [""]);
    command("host remove sub.shop.example --yes".to_owned());
    provider.until("host.removed", 1).await;
    assert_eq!(provider.values("host.added", "host"), hosts);
    drop(silent);
    server
        .until_metric("rookery_webhook_queue_events", 0.0)
        .await
        .unwrap();
}
