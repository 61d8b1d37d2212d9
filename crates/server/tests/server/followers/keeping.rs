//! The messages that a room and its subscribers keep: after unsubscribing, without an archive, and by their content.

use rookery_testkit::{Client, Postgres, ServerOptions};

use super::device::{Device, between, body};
use super::{Fixture, LONG, ROOM, SERVICE, numbered, options};
use crate::administration::fixture::run;

const UNSUBSCRIBE: &str = "<unsubscribe xmlns='urn:xmpp:mucsub:0'/>";

/// Posts a message with this content as the owner, and returns its reflection.
async fn post_content(test: &mut Fixture, content: &str) -> String {
    let message = format!("<message type='groupchat' id='content' to='{ROOM}'>{content}</message>");
    test.owner.send(&message).await;
    test.owner.take(&["id='content'"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_keeps_the_messages_of_ended_subscriptions_until_a_ban() {
    let mut test = Fixture::start(&["bob"]).await;
    test.owner.configure(ROOM, "persistentroom", "1").await;
    let mut bob = test.subscriber("bob").await;
    test.post("read").await;
    bob.expect(&["read"]).await;
    bob.log_out().await;
    // Without presence, this session gets none of the messages.
    let mut desk = Device::bound(&test.server, "bob", "desk").await;
    for (kept, missed) in [("first", "muted"), ("second", "muted again")] {
        desk.subscribe(ROOM).await;
        test.post(kept).await;
        desk.set(ROOM, UNSUBSCRIBE).await;
        test.post(missed).await;
    }
    assert!(!desk.subscriptions(SERVICE).await.contains(ROOM));
    drop(desk);
    test.stop().await;
    test.restart().await;

    let mut bob = test.log_in("bob").await;
    bob.expect(&["first", "second"]).await;
    bob.subscribe(ROOM).await;
    test.post("back").await;
    bob.expect(&["back"]).await;
    assert_eq!(
        bob.archive("", &[], "").await.bodies(),
        ["read", "first", "second", "back"]
    );
    assert_eq!(
        bob.archive("", &[], "<max>2</max><before/>").await.bodies(),
        ["second", "back"]
    );
    bob.set(ROOM, UNSUBSCRIBE).await;
    test.owner
        .administer(ROOM, "jid='bob@localhost' affiliation='outcast'")
        .await;
    assert!(bob.archive("", &[], "").await.results.is_empty());
}

async fn assert_archive_is_hidden(test: &Fixture, bob: &mut Device, id: &str) {
    for (archive, paging) in [
        ("", ""),
        (ROOM, ""),
        (ROOM, &format!("<after>{id}</after>")),
    ] {
        assert!(bob.archive(archive, &[], paging).await.results.is_empty());
    }
    for export in [
        format!("room export {ROOM}"),
        "user export owner@localhost".to_owned(),
    ] {
        let exported = run(&test.server, &export).to_string();
        assert!(
            !exported.contains("secret<") && exported.contains("on record"),
            "{exported}"
        );
    }
}

async fn deliver_without_an_archive(options: ServerOptions) {
    let mut test = Fixture::start_with(options).await;
    test.subscriber("bob").await.log_out().await;
    test.post_and_wake("on record", &["bob"]).await;
    test.owner.configure(ROOM, "mam", "0").await;
    test.post_and_wake("secret", &["bob"]).await;
    let regretted = post_content(&mut test, "<body>regretted secret</body>").await;
    let id = between(between(&regretted, "<stanza-id", ">"), " id='", "'");
    post_content(
        &mut test,
        &format!("<retract xmlns='urn:xmpp:message-retract:1' id='{id}'/>"),
    )
    .await;
    run(&test.server, &format!("room post {ROOM} posted-secret"));
    test.owner
        .administer(
            ROOM,
            "jid='service@localhost' affiliation='member' nick='mention'",
        )
        .await;
    test.post("mention").await;
    test.service.take(&["<body>mention<"]).await;
    assert!(
        test.service
            .archive("", &[], "")
            .await
            .results
            .iter()
            .all(|it| !it.contains("<body>"))
    );
    test.server.kill().unwrap();
    test.restart().await;

    let mut bob = test.log_in("bob").await;
    bob.expect(&["on record", "secret", "posted-secret", "mention"])
        .await;
    assert_archive_is_hidden(&test, &mut bob, id).await;
    test.owner
        .configure(ROOM, "muc#roomconfig_enablearchiving", "1")
        .await;
    test.post("recorded").await;
    for archive in ["", ROOM] {
        assert_eq!(
            bob.archive(archive, &[], "").await.bodies(),
            ["on record", "recorded"]
        );
    }
    assert!(
        bob.archive(ROOM, &[("start", "2100-01-01T00:00:00Z")], "")
            .await
            .results
            .is_empty()
    );
    let later = bob
        .archive(ROOM, &[], &format!("<after>{id}</after>"))
        .await;
    assert_eq!(later.bodies(), ["recorded"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_room_without_an_archive_delivers_after_a_crash_and_shows_nothing() {
    Box::pin(deliver_without_an_archive(options(&["bob"], ""))).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_room_without_an_archive_works_on_postgresql() {
    let postgres = Postgres::start().unwrap();
    Box::pin(deliver_without_an_archive(options(
        &["bob"],
        &postgres.configuration(),
    )))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_occupant_that_is_behind_gets_all_messages_of_a_room_without_an_archive() {
    let limits = "[session]\nmax_outgoing_bytes = 524288\nacknowledge_timeout_seconds = 600\n[router]\nwindow_bytes = 131072";
    let mut test = Fixture::start_with(options(&["slow"], limits)).await;
    let client = Client::connect_narrow(test.server.c2s, 16_384)
        .await
        .unwrap();
    let mut slow = Device::authenticate(&test.server, client, "slow").await;
    slow.client.bind("phone").await.unwrap();
    slow.enable_resumption(LONG).await;
    slow.join(ROOM).await;
    let texts = numbered("m", 3000);
    for (part, archives) in texts.chunks(500).zip(["0", "1"].iter().cycle()) {
        test.owner.configure(ROOM, "mam", archives).await;
        test.owner.post_all(ROOM, part).await;
    }
    for text in &texts {
        assert_eq!(body(&slow.take(&["<body>"]).await), text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn content_and_hints_decide_where_a_message_is_kept_xep0334_s4() {
    const TYPING: &str = "<composing xmlns='http://jabber.org/protocol/chatstates'/>";
    const MARKER: &str = "<displayed xmlns='urn:xmpp:chat-markers:0' id='x'/>";
    // The number of places: 1 for delivery, 2 also the archive, 3 also the history.
    let cases = [
        (format!("{TYPING}<who xmlns='urn:example'/>"), "", 0),
        (format!("{TYPING}<body/>"), "", 0),
        ("<body>text</body>".to_owned(), "no-store", 0),
        ("<body>text</body>".to_owned(), "no-permanent-store", 1),
        (
            "<received xmlns='urn:xmpp:receipts' id='x'/>".to_owned(),
            "",
            1,
        ),
        (
            TYPING.replace("composing", "active") + "<place xmlns='urn:example'/>",
            "",
            1,
        ),
        (MARKER.to_owned(), "store", 2),
        (TYPING.to_owned(), "store", 2),
        (format!("{TYPING}<body>x</body>"), "", 3),
        ("<sticker xmlns='urn:example'/>".to_owned(), "", 3),
    ];
    let mut test = Fixture::start(&["bob", "carol"]).await;
    test.subscriber("bob").await.log_out().await;
    let mut wanted = [const { Vec::new() }; 3];
    for (number, (content, hint, places)) in cases.into_iter().enumerate() {
        let element = (!hint.is_empty()).then(|| format!("<{hint} xmlns='urn:xmpp:hints'/>"));
        let hint = element.unwrap_or_default();
        for sender in ["owner", "room"] {
            let (mark, content) = (
                format!("{sender}{number}"),
                format!("{content}{hint}<thread>{sender}{number}</thread>"),
            );
            if sender == "owner" {
                post_content(&mut test, &content).await;
            } else {
                let xml = format!("<message type='groupchat' to='{ROOM}'>{content}</message>");
                run(&test.server, &format!("message stanza localhost | {xml}"));
                test.owner.take(&[&format!("<thread>{mark}<")]).await;
            }
            wanted[..places]
                .iter_mut()
                .for_each(|it| it.push(mark.clone()));
        }
    }
    let mark_of = |xml: &String| between(xml, "<thread>", "<").to_owned();
    let (mut bob, mut carol) = (test.log_in("bob").await, test.log_in("carol").await);
    carol
        .send(&format!(
            "<presence to='{ROOM}/carol'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
        ))
        .await;
    for (device, marks) in [(&mut bob, &wanted[0]), (&mut carol, &wanted[2])] {
        for mark in marks {
            assert_eq!(mark_of(&device.take(&["<thread>"]).await), *mark);
        }
    }
    let archive = bob.archive(ROOM, &[], "").await.results;
    assert_eq!(archive.iter().map(mark_of).collect::<Vec<_>>(), wanted[1]);
}
