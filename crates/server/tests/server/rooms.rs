//! Tests of `rookery room` against a running server.

use rookery_testkit::{Server, ServerOptions};
use tokio::task::JoinSet;

const TEAM: &str = "team@conference.localhost";

/// Runs `rookery room` and returns whether it succeeded, and its output.
fn room(server: &Server, arguments: &[&str]) -> (bool, String) {
    let output = server.command(&[&["room"], arguments].concat()).unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(text).unwrap())
}

#[track_caller]
fn done(server: &Server, arguments: &[&str]) -> String {
    let (is_done, text) = room(server, arguments);
    assert!(is_done, "{arguments:?}: {text}");
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_can_create_moderate_and_destroy_a_room() {
    let options = ServerOptions {
        extra: "\n[auth]\niterations = 4096\n".to_owned(),
        accounts: vec!["romeo".to_owned()],
        ..ServerOptions::default()
    };
    let server = Server::start(options).await.unwrap();
    let owner = ["--owner", "juliet@localhost", "--name", "The <team>"];
    done(&server, &[&["create", TEAM][..], &owner].concat());
    assert!(!room(&server, &[&["create", TEAM][..], &owner].concat()).0);
    assert_eq!(done(&server, &["list"]), format!("{TEAM}\n"));

    let mut romeo = server.log_in("romeo", "orchard").await.unwrap();
    let enter = format!(
        "<presence to='{TEAM}/romeo'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
    );
    romeo.send(enter).await.unwrap();
    for text in ["one", "two"] {
        let say = format!("<message type='groupchat' to='{TEAM}'><body>{text}</body></message>");
        romeo.send(say).await.unwrap();
        romeo
            .until(|it| it.child("body", "jabber:client").is_some())
            .await
            .unwrap();
    }
    let shown = done(&server, &["show", TEAM]);
    assert!(
        shown.contains("The <team>") && shown.contains("romeo@localhost/orchard"),
        "{shown}"
    );

    assert_eq!(
        done(&server, &["erase", TEAM, "romeo@localhost"]),
        "2 messages are erased\n"
    );
    assert_eq!(
        done(&server, &["erase", TEAM, "romeo@localhost"]),
        "0 messages are erased\n"
    );
    romeo
        .until(|it| it.child("retract", "urn:xmpp:message-retract:1").is_some())
        .await
        .unwrap();

    done(
        &server,
        &["affiliations", TEAM, "romeo@localhost", "outcast"],
    );
    romeo
        .until(|it| it.attribute("type") == Some("unavailable"))
        .await
        .unwrap();
    let lists = done(&server, &["affiliations", TEAM]);
    assert!(
        lists.contains("owner    juliet@localhost") && lists.contains("outcast  romeo"),
        "{lists}"
    );

    done(&server, &["destroy", TEAM, "--reason", "We are done"]);
    assert_eq!(done(&server, &["list"]), "");
    assert!(!room(&server, &["show", TEAM]).0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_room_name_cannot_forge_lines_or_control_the_terminal() {
    let server = Server::start(ServerOptions::default()).await.unwrap();
    let name = "Team\noccupants    7\u{9b}2J\u{202e}";
    done(
        &server,
        &[
            "create",
            TEAM,
            "--owner",
            "juliet@localhost",
            "--name",
            name,
        ],
    );
    let shown = done(&server, &["show", TEAM]);
    let escaped = r"name         Team\noccupants    7\u009b2J\u202e";
    assert!(shown.lines().any(|line| line == escaped), "{shown}");
    let (_, error) = room(&server, &["show", name]);
    assert!(
        error.is_ascii() && error.trim().lines().count() == 1,
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_room_is_destroyed_and_created_again_at_once() {
    let options = ServerOptions {
        extra: "\n[auth]\niterations = 4096\n".to_owned(),
        accounts: vec!["romeo".to_owned()],
        ..ServerOptions::default()
    };
    let server = Server::start(options).await.unwrap();
    let mut romeo = server.log_in("romeo", "orchard").await.unwrap();
    let enter = format!(
        "<presence to='{TEAM}/romeo'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
    );
    let say =
        |id: &str| format!("<message type='groupchat' to='{TEAM}' id='{id}'><body/></message>");
    // Message ids are based on the clock, and a burst pushes them ahead of it. Send a burst, then destroy and recreate
    // the room, so that the new room's ids would start below the old room's.
    let destroy = format!(
        "<iq type='set' id='end' to='{TEAM}'><query xmlns='http://jabber.org/protocol/muc#owner'><destroy/></query></iq>"
    );
    let burst = format!("{enter}{}{}", say("old").repeat(500), say("last"));
    romeo.send(burst).await.unwrap();
    let last = romeo.until(|it| it.attribute("id") == Some("last"));
    last.await.unwrap();
    let again = format!("{destroy}{enter}{}", say("new"));
    romeo.send(again).await.unwrap();
    let new = romeo.until(|it| it.attribute("id") == Some("new"));
    assert_eq!(new.await.unwrap().attribute("type"), Some("groupchat"));

    let mut rejoining = JoinSet::new();
    rejoining.spawn(async move {
        let removed = romeo.until(|it| it.attribute("type") == Some("unavailable"));
        removed.await.unwrap();
        romeo.send(enter + &say("newest")).await.unwrap();
        let newest = romeo.until(|it| it.attribute("id") == Some("newest"));
        newest.await.unwrap();
        romeo
    });
    done(&server, &["destroy", TEAM]);
    let _occupant = rejoining.join_next().await.unwrap().unwrap();
    assert_eq!(
        done(&server, &["erase", TEAM, "romeo@localhost"]),
        "1 messages are erased\n"
    );
}
