//! Messages that wait with a stranger's contact request, under the public preset.

use rookery_testkit::{Client, Server, ServerOptions};

use super::fixture::{run, try_run};
use crate::all_data::fixture::ask;

const JULIET: &str = "juliet@localhost";
const ROOM: &str = "party@conference.localhost";
const PING: &str = "<ping xmlns='urn:xmpp:ping'/>";

async fn start() -> Server {
    let options = ServerOptions {
        extra: "[abuse]\npreset = 'public'\n".to_owned(),
        accounts: ["juliet", "romeo", "nurse", "paris", "tybalt"]
            .map(str::to_owned)
            .to_vec(),
        ..ServerOptions::default()
    };
    Server::start(options).await.unwrap()
}

/// Sends stanzas, and returns what has come until Juliet's account has handled them, and what they caused there.
async fn send(client: &mut Client, xml: &str) -> String {
    client.send(xml.to_owned()).await.unwrap();
    ask(client, "get", JULIET, PING).await + &ask(client, "get", JULIET, PING).await
}

fn message(to: &str, text: &str) -> String {
    format!("<message to='{to}' type='chat'><body>{text}</body></message>")
}

/// Logs a user in, who asks Juliet and greets her twice.
async fn greet(server: &Server, name: &str) -> Client {
    let mut client = server.log_in(name, "phone").await.unwrap();
    let request =
        format!("<presence to='{JULIET}' type='subscribe'><status>advert</status></presence>");
    let texts = ["first", "second"].map(|it| message(JULIET, &format!("{it} &lt;{name}")));
    let answers = send(&mut client, &(request + &texts.concat())).await;
    assert!(!answers.contains("policy-violation"), "{answers}");
    client
}

/// Logs Juliet in, and returns what has waited for her.
async fn juliet(server: &Server) -> (Client, String) {
    let mut client = server.log_in("juliet", "phone").await.unwrap();
    let received = send(&mut client, "<presence/>").await;
    (client, received)
}

#[tokio::test(flavor = "multi_thread")]
async fn held_messages_outlast_a_restart_and_arrive_once_when_their_sender_becomes_known() {
    let mut server = start().await;
    let mut romeo = server.log_in("romeo", "desk").await.unwrap();
    assert!(
        send(&mut romeo, &message(JULIET, "early"))
            .await
            .contains("policy-violation")
    );
    for name in ["romeo", "nurse", "paris", "tybalt"] {
        greet(&server, name).await;
    }
    assert!(
        send(&mut romeo, &message(JULIET, &"a".repeat(17_000)))
            .await
            .contains("policy-violation")
    );
    drop(romeo);
    server.terminate().await.unwrap();
    server.restart().await.unwrap();

    let (mut juliet, requests) = juliet(&server).await;
    assert_eq!(
        requests.matches("type='subscribe'").count(),
        4,
        "{requests}"
    );
    assert!(
        !["advert", "first", "early"]
            .iter()
            .any(|it| requests.contains(it)),
        "{requests}"
    );
    let presence =
        |name: &str, kind: &str| format!("<presence to='{name}@localhost' type='{kind}'/>");
    let add = "<iq type='set' id='r'><query xmlns='jabber:iq:roster'><item jid='paris@localhost'/></query></iq>";
    for (name, answer, count) in [
        ("romeo", presence("romeo", "subscribed"), 1),
        ("nurse", message("nurse@localhost", "who?"), 1),
        ("paris", add.to_owned(), 1),
        ("tybalt", presence("tybalt", "unsubscribed"), 0),
    ] {
        let mut received = send(&mut juliet, &answer).await;
        assert_eq!(
            received.matches("urn:xmpp:delay").count(),
            2 * count,
            "{received}"
        );
        received += &send(&mut juliet, &presence(name, "subscribed")).await;
        let [first, second] = ["first", "second"].map(|it| format!("{it} &lt;{name}"));
        assert_eq!(received.matches(&first).count(), count, "{received}");
        assert!(
            received.find(&first) <= received.find(&second),
            "{received}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn held_messages_are_evidence_and_end_with_their_sender() {
    let server = start().await;
    for name in ["paris", "tybalt"] {
        greet(&server, name).await;
    }
    let (mut client, _) = juliet(&server).await;
    let report = "<report xmlns='urn:xmpp:reporting:1' reason='urn:xmpp:reporting:spam'/>";
    let block = format!(
        "<block xmlns='urn:xmpp:blocking'><item jid='tybalt@localhost'>{report}</item></block>"
    );
    ask(&mut client, "set", JULIET, &block).await;
    let shown = run(&server, "abuse show tybalt@localhost").to_string();
    assert!(
        shown.contains("first <tybalt") && !shown.contains("held"),
        "{shown}"
    );

    // The next owner of the name is a stranger, although Juliet has written to the last one.
    send(&mut client, &message("romeo@localhost", "hello")).await;
    for name in ["paris", "romeo"] {
        run(&server, &format!("user delete {name}@localhost"));
        run(
            &server,
            &format!("user add {name}@localhost --password {}", Server::PASSWORD),
        );
    }
    let mut romeo = server.log_in("romeo", "phone").await.unwrap();
    assert!(
        send(&mut romeo, &message(JULIET, "hello"))
            .await
            .contains("policy-violation")
    );
    let approval = "<presence to='paris@localhost' type='subscribed'/>";
    assert!(!send(&mut client, approval).await.contains("&lt;paris"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invitation_through_a_room_bounces_to_its_inviter_or_waits_with_the_request() {
    let server = start().await;
    run(
        &server,
        &format!("room create {ROOM} --owner romeo@localhost"),
    );
    let mut romeo = server.log_in("romeo", "desk").await.unwrap();
    let muc = "http://jabber.org/protocol/muc";
    let join = format!("<presence to='{ROOM}/romeo'><x xmlns='{muc}'/></presence>");
    let invitation =
        format!("<message to='{ROOM}'><x xmlns='{muc}#user'><invite to='{JULIET}'/></x></message>");
    romeo.send(join + &invitation).await.unwrap();
    while !String::from_utf8_lossy(romeo.raw()).contains("policy-violation") {
        romeo.element().await.unwrap();
    }
    greet(&server, "romeo").await;
    romeo.send(invitation).await.unwrap();
    ask(&mut romeo, "get", ROOM, PING).await;
    let (mut juliet, requests) = juliet(&server).await;
    assert!(!requests.contains(ROOM), "{requests}");
    let received = send(
        &mut juliet,
        "<presence to='romeo@localhost' type='subscribed'/>",
    )
    .await;
    assert!(
        received.contains("jabber:x:conference") && received.contains(ROOM),
        "{received}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_does_not_call_a_held_message_sent_or_a_mistyped_name_banned() {
    let server = start().await;
    let _romeo = greet(&server, "romeo").await;
    let (code, _, error) = try_run(
        &server,
        "message send romeo@localhost juliet@localhost hello",
    );
    assert!(code == 3 && error.contains("approves"), "{code} {error}");
    let (_, _, warning) = try_run(&server, "abuse ban romoe@localhost");
    assert!(
        warning.contains("romoe@localhost is no account"),
        "{warning}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_contact_is_a_stranger_although_the_user_has_written_first() {
    let mut server = start().await;
    let (mut juliet, _) = juliet(&server).await;
    for name in ["romeo", "paris"] {
        let item = |more| {
            format!("<query xmlns='jabber:iq:roster'><item jid='{name}@localhost'{more}/></query>")
        };
        ask(&mut juliet, "set", JULIET, &item("")).await;
        send(&mut juliet, &message(&format!("{name}@localhost"), "hello")).await;
        if name == "romeo" {
            ask(&mut juliet, "set", JULIET, &item(" subscription='remove'")).await;
        } else {
            run(&server, "roster remove juliet@localhost paris@localhost");
        }
    }
    send(&mut juliet, &message("nurse@localhost", "hello")).await;
    drop(juliet);
    for _ in 0..2 {
        for (name, is_refused) in [("romeo", true), ("paris", true), ("nurse", false)] {
            let mut client = server.log_in(name, "desk").await.unwrap();
            let answers = send(&mut client, &message(JULIET, "again")).await;
            assert_eq!(answers.contains("policy-violation"), is_refused, "{name}");
        }
        server.terminate().await.unwrap();
        server.restart().await.unwrap();
    }
}
