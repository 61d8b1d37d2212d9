//! Delivery of messages (RFC 6121 §8.5).

use rookery_delivery::BatchRejectReason;

use super::server::TestServer;

const ROMEO: &str = "romeo@example.com/orchard";
const BALCONY: &str = "juliet@example.com/balcony";
const CHAMBER: &str = "juliet@example.com/chamber";

fn message(to: &str, kind: &str) -> String {
    format!("<message to='{to}' type='{kind}' id='1'><body>hi</body></message>")
}

fn delivered(to: &str, kind: &str) -> Vec<String> {
    let kind = if kind == "normal" {
        String::new()
    } else {
        format!(" type='{kind}'")
    };
    vec![format!(
        "<message from='{ROMEO}' to='{to}' id='1'{kind}><body>hi</body></message>"
    )]
}

fn service_unavailable(from: &str) -> Vec<String> {
    vec![format!(
        "<message from='{from}' to='{ROMEO}' id='1' type='error'><body>hi</body><error type='cancel'>\
         <service-unavailable xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></message>"
    )]
}

fn server() -> TestServer {
    let mut server = TestServer::new(&["romeo", "juliet"]);
    server.login(ROMEO);
    server
}

/// Sends a message and returns the stanzas received by `ROMEO`, `BALCONY` and `CHAMBER`.
fn send(server: &mut TestServer, to: &str, kind: &str) -> [Vec<String>; 3] {
    server.clear_received();
    server.send(ROMEO, &message(to, kind));
    [ROMEO, BALCONY, CHAMBER].map(|client| server.received(client))
}

const NOTHING: Vec<String> = Vec::new();

#[test]
fn message_to_an_unknown_account_is_bounced_or_ignored_by_s8_5_1() {
    let mut server = server();
    for to in ["nobody@example.com", "nobody@example.com/there"] {
        for kind in ["normal", "chat", "groupchat"] {
            assert_eq!(
                send(&mut server, to, kind)[0],
                service_unavailable(to),
                "{to} {kind}"
            );
        }
        for kind in ["headline", "error"] {
            assert_eq!(send(&mut server, to, kind)[0], NOTHING, "{to} {kind}");
        }
    }
}

#[test]
fn message_to_an_account_without_resources_by_s8_5_2_2_1() {
    let mut server = server();
    let bare = "juliet@example.com";
    assert_eq!(send(&mut server, bare, "normal")[0], NOTHING);
    assert_eq!(send(&mut server, bare, "chat")[0], NOTHING);
    assert_eq!(send(&mut server, BALCONY, "chat")[0], NOTHING);
    assert_eq!(
        server.ledger.settled.get("offline"),
        Some(&3),
        "three are stored offline"
    );
    assert_eq!(
        send(&mut server, bare, "groupchat")[0],
        service_unavailable(bare)
    );
    assert_eq!(send(&mut server, bare, "headline")[0], NOTHING);
    assert_eq!(
        send(&mut server, BALCONY, "normal")[0],
        service_unavailable(BALCONY)
    );
    assert_eq!(send(&mut server, BALCONY, "headline")[0], NOTHING);
    assert_eq!(server.ledger.settled.get("offline"), Some(&3));
}

#[test]
fn message_to_an_account_with_only_negative_priorities_by_s8_5_4() {
    let mut server = server();
    server.connect(BALCONY);
    server.send(BALCONY, "<presence><priority>-1</priority></presence>");
    let bare = "juliet@example.com";
    assert_eq!(
        send(&mut server, bare, "normal"),
        [NOTHING, NOTHING, NOTHING]
    );
    assert_eq!(
        send(&mut server, bare, "headline"),
        [NOTHING, NOTHING, NOTHING]
    );
    assert_eq!(
        send(&mut server, bare, "groupchat")[0],
        service_unavailable(bare)
    );
    for kind in ["normal", "chat", "groupchat", "headline", "error"] {
        assert_eq!(
            send(&mut server, BALCONY, kind)[1],
            delivered(BALCONY, kind),
            "{kind}"
        );
    }
    assert_eq!(send(&mut server, CHAMBER, "chat")[1], NOTHING, "kept");
    assert_eq!(server.ledger.settled.get("offline"), Some(&2));
}

#[test]
fn message_to_an_account_with_non_negative_priorities_by_s8_5_4() {
    let mut server = server();
    server.login(BALCONY);
    server.login(CHAMBER);
    server.send(CHAMBER, "<presence><priority>5</priority></presence>");
    let bare = "juliet@example.com";
    for kind in ["normal", "chat"] {
        let [_, balcony, chamber] = send(&mut server, bare, kind);
        assert_eq!(
            (balcony, chamber),
            (NOTHING, delivered(bare, kind)),
            "only the highest priority"
        );
    }
    let [_, balcony, chamber] = send(&mut server, bare, "headline");
    assert_eq!(
        (balcony, chamber),
        (delivered(bare, "headline"), delivered(bare, "headline"))
    );
    assert_eq!(
        send(&mut server, bare, "groupchat")[0],
        service_unavailable(bare)
    );
    assert_eq!(
        send(&mut server, bare, "error"),
        [NOTHING, NOTHING, NOTHING]
    );
    assert_eq!(
        send(&mut server, BALCONY, "chat")[1],
        delivered(BALCONY, "chat")
    );
    let absent = "juliet@example.com/garden";
    assert_eq!(
        send(&mut server, absent, "chat")[2],
        delivered(absent, "chat")
    );
    assert_eq!(
        send(&mut server, absent, "normal")[0],
        service_unavailable(absent)
    );
    assert_eq!(
        send(&mut server, absent, "groupchat")[0],
        service_unavailable(absent)
    );
    assert_eq!(
        send(&mut server, absent, "headline"),
        [NOTHING, NOTHING, NOTHING]
    );
}

#[test]
fn resources_that_share_the_highest_priority_all_get_the_message() {
    let mut server = server();
    server.login(BALCONY);
    server.login(CHAMBER);
    let bare = "juliet@example.com";
    let [_, balcony, chamber] = send(&mut server, bare, "chat");
    assert_eq!(
        (balcony, chamber),
        (delivered(bare, "chat"), delivered(bare, "chat"))
    );
}

#[test]
fn message_without_to_is_for_the_own_account_by_rfc6120_s10_3_1() {
    let mut server = server();
    server.send(ROMEO, "<message type='chat'><body>note</body></message>");
    assert_eq!(
        server.received(ROMEO),
        [format!(
            "<message from='{ROMEO}' to='romeo@example.com' type='chat'><body>note</body></message>"
        )]
    );
}

#[test]
fn message_to_the_own_account_is_routed_before_the_next_stanza_by_rfc6120_s10_1() {
    let mut server = server();
    let balcony = "romeo@example.com/balcony";
    server.login(balcony);
    let away = "<presence type='unavailable'/>";
    for note in [
        "<message type='headline'><body>note</body></message>",
        "<message type='headline' to='romeo@example.com'><body>note</body></message>",
    ] {
        server.clear_received();
        server.send_at_once(ROMEO, &[note, away]);
        for client in [ROMEO, balcony] {
            let received = server.received(client);
            let [first, second] = received.as_slice() else {
                panic!("{received:?}")
            };
            assert!(first.contains("<body>note</body>"), "{first}");
            assert!(second.contains("type='unavailable'"), "{second}");
        }
        server.send(ROMEO, "<presence/>");
    }
}

#[test]
fn message_to_an_unreachable_server_is_bounced_by_rfc6120_s10_4_3() {
    let mut server = server();
    server.send(ROMEO, &message("tybalt@example.org", "chat"));
    let [error] = &server.received(ROMEO)[..] else {
        panic!("one answer")
    };
    assert!(error.contains("<remote-server-not-found "), "{error}");
    server.send(ROMEO, &message("tybalt@example.org", "error"));
    assert_eq!(
        server.received(ROMEO),
        NOTHING,
        "an error is never answered with an error"
    );
}

#[test]
fn delay_elements_forged_in_the_servers_name_are_removed() {
    let mut server = server();
    server.login(BALCONY);
    server.send(
        ROMEO,
        &format!(
            "<message to='{BALCONY}'><delay xmlns='urn:xmpp:delay' from='example.com' \
         stamp='2002-09-10T23:08:25Z'/><body>hi</body><delay xmlns='urn:xmpp:delay' \
         from='room@example.org' stamp='2002-09-10T23:08:25Z'/></message>"
        ),
    );
    let [message] = &server.received(BALCONY)[..] else {
        panic!("one message")
    };
    assert!(!message.contains("'example.com'"), "{message}");
    assert!(message.contains("'room@example.org'"), "{message}");
}

#[test]
fn undelivered_messages_of_an_ended_session_go_to_another_resource_with_a_delay() {
    let mut server = server();
    server.login(BALCONY);
    server.send(ROMEO, &message(BALCONY, "chat"));
    let undelivered = server.deliveries(BALCONY);
    server.login(CHAMBER);
    server.disconnect(BALCONY, undelivered);
    let received = server.received(CHAMBER);
    let message = received
        .iter()
        .find(|xml| xml.starts_with("<message"))
        .unwrap();
    assert!(
        message.contains("<body>hi</body><delay xmlns='urn:xmpp:delay'"),
        "{message}"
    );
}

#[test]
fn an_undelivered_message_is_not_rerouted_to_a_resource_that_got_it() {
    let mut server = server();
    server.login(CHAMBER);
    server.login(BALCONY);
    server.send(ROMEO, &message("juliet@example.com", "chat"));
    assert_eq!(server.received(CHAMBER).len(), 1);
    let undelivered = server.deliveries(BALCONY);
    assert_eq!(undelivered.len(), 1);
    server.disconnect(BALCONY, undelivered);
    let received = server.received(CHAMBER);
    assert!(
        received.iter().all(|xml| xml.starts_with("<presence")),
        "{received:?}"
    );
}

#[test]
fn undelivered_messages_of_the_last_session_are_stored_in_order_with_later_ones() {
    let mut server = server();
    server.login(BALCONY);
    let first = format!("<message to='{BALCONY}' type='chat'><body>1</body></message>");
    server.send(ROMEO, &first);
    let undelivered = server.deliveries(BALCONY);
    server.refuse(BALCONY, BatchRejectReason::Busy);
    for body in ["2", "3"] {
        server.send(
            ROMEO,
            &format!("<message to='{BALCONY}' type='chat'><body>{body}</body></message>"),
        );
    }
    server.disconnect(BALCONY, undelivered);
    server.login("juliet@example.com/later");
    server.send(
        ROMEO,
        "<message to='juliet@example.com' type='chat'><body>4</body></message>",
    );
    server.disconnect("juliet@example.com/later", vec![]);
    server.connect(CHAMBER);
    server.send(CHAMBER, "<presence/>");
    let received = server.received(CHAMBER).join("");
    let at = |body: &str| received.find(&format!("<body>{body}</body>"));
    assert!(
        at("1").is_some() && at("1") < at("2") && at("2") < at("3"),
        "{received}"
    );
}

#[test]
fn messages_held_for_a_closing_session_are_bounded_in_bytes_and_the_rest_bounce() {
    let mut server = server();
    server.login(BALCONY);
    server.refuse(BALCONY, BatchRejectReason::Busy);
    let body = "x".repeat(100_000);
    for _ in 0..15 {
        server.send(
            ROMEO,
            &format!(
                "<message to='{BALCONY}' type='chat'><body>{body}</body>\
                 <no-store xmlns='urn:xmpp:hints'/></message>"
            ),
        );
    }
    let refused = server.received(ROMEO);
    assert_eq!(refused.len(), 5, "1 MiB is held");
    assert!(refused[0].contains("<resource-constraint "));
    server.login(CHAMBER);
    server.disconnect(BALCONY, vec![]);
    let received = server.received(CHAMBER).join("");
    assert!(received.contains(&body));
}

#[test]
fn an_undelivered_iq_request_gets_an_error() {
    let mut server = server();
    server.login(BALCONY);
    server.befriend(ROMEO, BALCONY);
    server.send(
        ROMEO,
        &format!("<iq to='{BALCONY}' type='get' id='q'><x xmlns='y'/></iq>"),
    );
    let undelivered = server.deliveries(BALCONY);
    assert_eq!(undelivered.len(), 1);
    server.disconnect(BALCONY, undelivered);
    let received = server.received(ROMEO);
    let answers: Vec<_> = received
        .iter()
        .filter(|xml| xml.starts_with("<iq"))
        .collect();
    assert_eq!(answers.len(), 1, "{received:?}");
    assert!(answers[0].contains("<service-unavailable "), "{answers:?}");
}
