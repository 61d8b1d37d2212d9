//! Message carbons (XEP-0280).

use rookery_delivery::{BatchRejectReason, SessionDelivery, SessionId, SessionKey};
use rookery_stanza::ns;
use rookery_stanza::payload::carbon::{CarbonDirection, CarbonPayload};

use super::super::AccountInput;
use super::server::{TestServer, jid, parse, write};

const ROMEO: &str = "romeo@example.com/orchard";
const GARDEN: &str = "romeo@example.com/garden";
const JULIET: &str = "juliet@example.com/balcony";
const CHAMBER: &str = "juliet@example.com/chamber";

/// Creates a test server on which Romeo and Juliet each have two clients. The second ones
/// (`GARDEN`, `CHAMBER`) have carbons enabled and a negative priority.
fn server() -> TestServer {
    let mut server = TestServer::new(&["romeo", "juliet"]);
    for client in [ROMEO, GARDEN, JULIET, CHAMBER] {
        server.login(client);
    }
    for client in [GARDEN, CHAMBER] {
        server.follow(client, ns::CARBONS);
        server.send(client, "<presence><priority>-1</priority></presence>");
    }
    server.clear_received();
    server
}

fn chat(to: &str, payload: &str) -> String {
    format!("<message to='{to}' type='chat' id='1'>{payload}</message>")
}

/// The carbons that a client got, each with its direction.
fn copies(server: &mut TestServer, client: &str) -> Vec<(CarbonDirection, String)> {
    let deliveries = server.deliveries(client);
    let copy = |delivery: &SessionDelivery| {
        let child = delivery.stanza.children().unwrap().into_iter().next()?;
        let copy = CarbonPayload::parse(&child).ok()?;
        assert!(delivery.recovery.is_copy(), "a carbon may be dropped");
        assert_eq!(delivery.stanza.to.as_ref().unwrap().as_str(), client);
        let from = delivery.stanza.from.as_ref().unwrap();
        assert!(
            from.is_bare() && client.starts_with(from.as_str()),
            "{from}"
        );
        Some((copy.direction, write(&copy.message.stanza().unwrap())))
    };
    deliveries.iter().filter_map(copy).collect()
}

fn is_copied(server: &mut TestServer, message: &str) -> (bool, bool) {
    server.send(ROMEO, message);
    let sent = copies(server, GARDEN);
    let received = copies(server, CHAMBER);
    server.clear_received();
    let only = |copies: &[(CarbonDirection, String)], wanted| {
        assert!(copies.len() < 2);
        copies.iter().all(|(direction, _)| *direction == wanted)
    };
    assert!(only(&sent, CarbonDirection::Sent) && only(&received, CarbonDirection::Received));
    (!sent.is_empty(), !received.is_empty())
}

#[test]
fn sent_and_received_carbons_carry_the_stanza_id_of_their_account_s7_s8() {
    let mut server = server();
    server.send(ROMEO, &chat("juliet@example.com", "<body>b</body>"));
    let [(CarbonDirection::Sent, sent)] = &copies(&mut server, GARDEN)[..] else {
        panic!("one copy")
    };
    assert!(sent.contains("by='romeo@example.com'") && sent.contains("<body>b</body>"));
    let [(CarbonDirection::Received, received)] = &copies(&mut server, CHAMBER)[..] else {
        panic!("one copy")
    };
    assert!(received.contains("by='juliet@example.com'"), "{received}");
    assert!(!received.contains("by='romeo@example.com'"), "{received}");
}

#[test]
fn the_sending_and_receiving_resources_get_no_carbon_s7_s8() {
    let mut server = server();
    server.follow(ROMEO, ns::CARBONS);
    server.follow(JULIET, ns::CARBONS);
    for to in ["juliet@example.com", JULIET] {
        server.send(ROMEO, &chat(to, "<body>b</body>"));
        assert_eq!(copies(&mut server, ROMEO), []);
        assert_eq!(copies(&mut server, JULIET), []);
    }
    server.send(ROMEO, &chat("romeo@example.com", "<body>note</body>"));
    assert_eq!(copies(&mut server, ROMEO), []);
    assert_eq!(copies(&mut server, GARDEN).len(), 3);
}

#[test]
fn carbon_eligibility_follows_s6_1_and_s9() {
    let mut server = server();
    let private =
        "<body>b</body><private xmlns='urn:xmpp:carbons:2'/><no-copy xmlns='urn:xmpp:hints'/>";
    let state = "<composing xmlns='http://jabber.org/protocol/chatstates'/>";
    for (message, expected) in [
        (chat(JULIET, "<body>b</body>"), (true, true)),
        (chat(JULIET, state), (true, true)),
        (chat(JULIET, private), (false, false)),
        (
            chat(JULIET, "<body>b</body><no-copy xmlns='urn:xmpp:hints'/>"),
            (false, false),
        ),
        (
            format!("<message to='{JULIET}' type='groupchat'><body>b</body></message>"),
            (false, false),
        ),
        (
            format!("<message to='{JULIET}'><x xmlns='test'/></message>"),
            (false, false),
        ),
    ] {
        assert_eq!(is_copied(&mut server, &message), expected, "{message}");
    }
}

#[test]
fn an_error_is_copied_if_its_original_message_was_s6_1() {
    let mut server = server();
    server.send(ROMEO, &chat("nobody@example.com", "<body>b</body>"));
    let copied = copies(&mut server, GARDEN);
    let [
        (CarbonDirection::Sent, _),
        (CarbonDirection::Received, error),
    ] = &copied[..]
    else {
        panic!("{copied:?}")
    };
    assert!(error.contains("type='error'"), "{error}");
}

#[test]
fn a_message_that_fails_to_be_stored_gets_no_carbons() {
    let mut server = server();
    server.fail_store(true);
    server.send(ROMEO, &chat(JULIET, "<body>b</body>"));
    server.fail_store(false);
    assert_eq!(copies(&mut server, GARDEN), []);
    assert_eq!(copies(&mut server, CHAMBER), []);
}

#[test]
fn an_undeliverable_carbon_is_dropped_silently_s10_3() {
    let mut server = server();
    server.refuse(CHAMBER, BatchRejectReason::Busy);
    server.send(ROMEO, &chat(JULIET, "<body>b</body>"));
    server.disconnect(CHAMBER, vec![]);
    let errors = server.received(ROMEO);
    assert!(
        errors.iter().all(|xml| !xml.contains("<error")),
        "{errors:?}"
    );
    let got = server.received(JULIET).into_iter();
    let messages = got.filter(|xml| xml.starts_with("<message"));
    assert_eq!(messages.count(), 1);
}

#[test]
fn a_resource_that_gets_a_rerouted_message_gets_no_carbon_of_it_s7() {
    let mut server = TestServer::new(&["romeo", "juliet"]);
    server.login(CHAMBER);
    server.follow(CHAMBER, ns::CARBONS);
    let session = SessionId(server.connect(JULIET));
    let message = parse(&chat(JULIET, "<body>b</body>")).with_from(jid(ROMEO));
    // The session expires while the store writes the message.
    let inputs = [
        AccountInput::Received(message, None),
        AccountInput::Expired(session),
    ];
    server.input_together("juliet@example.com", inputs);
    let got = server.received(CHAMBER);
    let messages = got.iter().filter(|xml| xml.contains("<body>b</body>"));
    assert_eq!(messages.count(), 1, "{got:?}");
}

#[test]
fn an_error_that_arrives_during_the_senders_write_is_copied_after_the_message_s6_1() {
    let mut server = server();
    let phone = "romeo@example.com/phone";
    let id = SessionId(server.connect(phone));
    let error = parse(&format!("<message to='{phone}' type='error' id='1'/>"));
    let inputs = [
        AccountInput::Sent {
            session: SessionKey {
                jid: jid(phone),
                id,
            },
            stanza: parse(&chat(JULIET, "<body>b</body>")).with_from(jid(phone)),
            ingress: None,
        },
        AccountInput::Received(error.with_from(jid(JULIET)), None),
    ];
    server.input_together("romeo@example.com", inputs);
    let copied = copies(&mut server, GARDEN);
    let directions: Vec<_> = copied.into_iter().map(|it| it.0).collect();
    assert_eq!(
        directions,
        [CarbonDirection::Sent, CarbonDirection::Received]
    );
}

#[test]
fn a_single_node_forwards_without_waiting_for_the_row_of_the_senders_carbons() {
    let mut server = server();
    server.full = Some(jid(ROMEO).bare());
    server.send(ROMEO, &chat(JULIET, "<body>b</body>"));
    assert_eq!(server.received(JULIET).len(), 1);
    assert_eq!(server.uncopied, 1);
}
