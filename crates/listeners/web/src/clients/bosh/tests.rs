//! Tests of the BOSH session state machine (XEP-0124, XEP-0206).

use std::time::Duration;

use data_encoding::HEXLOWER;
use rookery_xml::{Element, StreamNamespaces, XmlLimits};
use sha1::{Digest, Sha1};
use tokio::time::Instant;

use super::super::translation::ServerOutputFrame;
use super::session::{BoshEffect, BoshSession, BoshTerminalCondition};

const SECOND: Duration = Duration::from_secs(1);

fn body(attributes: &str, payload: &str) -> Element {
    let text =
        format!("<body xmlns='http://jabber.org/protocol/httpbind' {attributes}>{payload}</body>");
    Element::parse(
        text.as_bytes(),
        &StreamNamespaces::default(),
        &XmlLimits::default(),
    )
    .unwrap()
}

/// Renders effects as text.
fn render(effects: &[BoshEffect]) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let effects = effects.iter().map(|effect| match effect {
        BoshEffect::Write(bytes) => format!("write {}", text(bytes)),
        BoshEffect::Restart => "restart".to_owned(),
        BoshEffect::Answer(rid, bytes) => format!("{rid} {}", text(bytes)),
        BoshEffect::End => "end".to_owned(),
    });
    effects.collect()
}

struct TestSession {
    session: BoshSession,
    now: Instant,
}

impl TestSession {
    /// Starts a session and sends the stream features to its client.
    fn start(attributes: &str) -> Self {
        let now = Instant::now();
        let first = body(&format!("rid='10' to='a.example' {attributes}"), "");
        let (session, _) = BoshSession::begin("s1", &first, now).unwrap();
        let mut test = Self { session, now };
        let greeting = test.server_sends("<stream:features/>");
        assert!(greeting[0].starts_with("10 <body "), "{greeting:?}");
        assert!(greeting[0].contains(" sid='s1'"), "{greeting:?}");
        test
    }

    fn request(&mut self, rid: u64, attributes: &str, payload: &str) -> Vec<String> {
        let request = body(&format!("sid='s1' rid='{rid}' {attributes}"), payload);
        let mut effects = Vec::new();
        self.session.request(request, self.now, &mut effects);
        render(&effects)
    }

    fn server_sends(&mut self, element: &str) -> Vec<String> {
        self.session
            .push_frame(ServerOutputFrame::Element(element.as_bytes().to_vec()));
        self.flush()
    }

    fn flush(&mut self) -> Vec<String> {
        let mut effects = Vec::new();
        self.session.flush(self.now, &mut effects);
        render(&effects)
    }

    fn advance(&mut self, time: Duration) -> Vec<String> {
        self.now += time;
        let mut effects = Vec::new();
        self.session.tick(self.now, &mut effects);
        render(&effects)
    }
}

#[test]
fn payloads_are_passed_on_in_the_order_of_their_requests_s14_2() {
    let mut test = TestSession::start("");
    assert!(
        test.request(12, "", "<presence xmlns='jabber:client'/>")
            .is_empty()
    );
    assert_eq!(
        test.request(11, "", "<message/>"),
        [
            "write <message/>",
            "write <presence/>",
            "11 <body xmlns='http://jabber.org/protocol/httpbind'/>",
        ]
    );
}

#[test]
fn request_is_held_until_data_arrives_or_wait_expires_s8() {
    let mut test = TestSession::start("wait='20'");
    assert!(test.request(11, "", "").is_empty());
    assert!(test.advance(19 * SECOND).is_empty());
    assert_eq!(
        test.server_sends("<a/>"),
        ["11 <body xmlns='http://jabber.org/protocol/httpbind'><a/></body>"]
    );
    test.request(12, "", "");
    assert_eq!(
        test.advance(20 * SECOND),
        ["12 <body xmlns='http://jabber.org/protocol/httpbind'/>"]
    );
}

#[test]
fn repeated_request_gets_the_same_response_s14_3() {
    let mut test = TestSession::start("");
    test.request(11, "", "");
    let answer = test.server_sends("<a/>");
    assert_eq!(test.request(11, "", ""), answer);
    assert_eq!(
        test.request(5, "", ""),
        [
            "5 <body xmlns='http://jabber.org/protocol/httpbind' type='terminate' condition='item-not-found'/>",
            "end"
        ]
    );
}

#[test]
fn rid_outside_the_window_ends_the_session_s14_2() {
    let mut test = TestSession::start("");
    let ended = test.request(14, "", "");
    assert!(ended[0].contains("condition='item-not-found'"), "{ended:?}");
}

#[test]
fn polling_client_gets_buffered_elements_s12() {
    let now = Instant::now();
    let first = body("rid='10' to='a.example' hold='0'", "");
    let (session, begun) = BoshSession::begin("s1", &first, now).unwrap();
    assert!(render(&begun).iter().any(|it| it.starts_with("10 <body ")));
    let mut test = TestSession { session, now };
    assert!(test.session.can_accept_output());
    assert!(test.server_sends("<a/>").is_empty());
    assert_eq!(
        test.request(11, "", ""),
        ["11 <body xmlns='http://jabber.org/protocol/httpbind'><a/></body>"]
    );
}

#[test]
fn session_ends_after_the_inactivity_or_pause_period_s10() {
    let mut test = TestSession::start("");
    assert!(test.advance(29 * SECOND).is_empty());
    assert_eq!(test.advance(SECOND), ["end"]);
    let mut test = TestSession::start("");
    assert_eq!(
        test.request(11, "pause='120'", ""),
        ["11 <body xmlns='http://jabber.org/protocol/httpbind'/>"]
    );
    assert!(test.advance(119 * SECOND).is_empty());
    assert_eq!(test.advance(SECOND), ["end"]);
}

#[test]
fn terminate_request_delivers_its_payload_and_ends_the_session_s13() {
    let mut test = TestSession::start("");
    let last = "<presence type='unavailable' xmlns='jabber:client'/>";
    assert_eq!(
        test.request(11, "type='terminate'", last),
        [
            "write <presence type='unavailable'/></stream:stream>",
            "11 <body xmlns='http://jabber.org/protocol/httpbind' type='terminate'/>",
            "end",
        ]
    );
}

#[test]
fn stream_error_ends_the_session_xep_0206() {
    let mut test = TestSession::start("");
    test.session
        .push_frame(ServerOutputFrame::Element(b"<stream:error/>".to_vec()));
    test.session.push_frame(ServerOutputFrame::End);
    assert!(test.flush().is_empty());
    let ended = test.request(11, "", "");
    assert_eq!(
        ended,
        [
            "11 <body xmlns='http://jabber.org/protocol/httpbind' type='terminate' condition='remote-stream-error'><stream:error/></body>",
            "end",
        ]
    );
}

#[test]
fn restart_request_ignores_its_payload_xep_0206() {
    let mut test = TestSession::start("");
    let restart = "xmpp:restart='true' to='a.example' xmlns:xmpp='urn:xmpp:xbosh'";
    let output = test.request(11, restart, "<message/>");
    assert_eq!(output.len(), 2, "{output:?}");
    assert_eq!(output[0], "restart");
    assert!(output[1].starts_with("write <stream:stream "), "{output:?}");
}

#[test]
fn wrong_key_in_the_key_sequence_ends_the_session_s15_4() {
    let hash = |key: &str| HEXLOWER.encode(&Sha1::digest(key.as_bytes()));
    let first = hash("seed");
    let [second, third] = [hash(&first), hash(&hash(&first))];
    let mut test = TestSession::start(&format!("newkey='{third}'"));
    let output = test.request(11, &format!("key='{second}'"), "<message/>");
    assert_eq!(output, ["write <message/>"]);
    let ended = test.request(12, &format!("key='{second}'"), "<message/>");
    assert!(ended[0].contains("condition='item-not-found'"), "{ended:?}");
}

#[test]
fn session_request_without_a_rid_is_a_bad_request_s14_1() {
    let now = Instant::now();
    let begun = BoshSession::begin("s1", &body("to='a.example'", ""), now);
    assert_eq!(begun.map(drop), Err(BoshTerminalCondition::BadRequest));
}

#[test]
fn stanzas_wait_for_the_next_request_after_the_client_closed_one_s14_3() {
    let mut test = TestSession::start("");
    test.request(11, "", "");
    test.session.abandon_oldest(test.now, &mut Vec::new());
    assert!(test.server_sends("<a/>").is_empty());
    assert_eq!(
        test.request(11, "", ""),
        ["11 <body xmlns='http://jabber.org/protocol/httpbind'/>"]
    );
    assert_eq!(
        test.request(12, "", ""),
        ["12 <body xmlns='http://jabber.org/protocol/httpbind'><a/></body>"]
    );
}
