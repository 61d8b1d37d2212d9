//! Sessions of BOSH, request by request.

use std::time::Duration;

use data_encoding::HEXLOWER;
use rookery_xml::{Element, Limits, StreamNamespaces};
use sha1::{Digest, Sha1};
use tokio::time::Instant;

use super::super::translation::OutputFrame;
use super::session::{Condition, Effect, Session};

const SECOND: Duration = Duration::from_secs(1);

fn body(attributes: &str, payload: &str) -> Element {
    let text =
        format!("<body xmlns='http://jabber.org/protocol/httpbind' {attributes}>{payload}</body>");
    Element::parse(
        text.as_bytes(),
        &StreamNamespaces::default(),
        &Limits::default(),
    )
    .unwrap()
}

/// Renders effects as text.
fn told(effects: &[Effect]) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let effects = effects.iter().map(|effect| match effect {
        Effect::Write(bytes) => format!("write {}", text(bytes)),
        Effect::Restart => "restart".to_owned(),
        Effect::Answer(rid, bytes) => format!("{rid} {}", text(bytes)),
        Effect::End => "end".to_owned(),
    });
    effects.collect()
}

struct Stage {
    session: Session,
    now: Instant,
}

impl Stage {
    /// A session whose client has got the features.
    fn set(attributes: &str) -> Self {
        let now = Instant::now();
        let first = body(&format!("rid='10' to='a.example' {attributes}"), "");
        let (session, _) = Session::begin("s1", &first, now).unwrap();
        let mut stage = Self { session, now };
        let greeting = stage.hears("<stream:features/>");
        assert!(greeting[0].starts_with("10 <body "), "{greeting:?}");
        assert!(greeting[0].contains(" sid='s1'"), "{greeting:?}");
        stage
    }

    fn asks(&mut self, rid: u64, attributes: &str, payload: &str) -> Vec<String> {
        let request = body(&format!("sid='s1' rid='{rid}' {attributes}"), payload);
        let mut effects = Vec::new();
        self.session.request(request, self.now, &mut effects);
        told(&effects)
    }

    fn hears(&mut self, element: &str) -> Vec<String> {
        self.session
            .push_frame(OutputFrame::Element(element.as_bytes().to_vec()));
        self.flush()
    }

    fn flush(&mut self) -> Vec<String> {
        let mut effects = Vec::new();
        self.session.flush(self.now, &mut effects);
        told(&effects)
    }

    fn passes(&mut self, time: Duration) -> Vec<String> {
        self.now += time;
        let mut effects = Vec::new();
        self.session.tick(self.now, &mut effects);
        told(&effects)
    }
}

#[test]
fn payloads_are_passed_on_in_the_order_of_their_requests_s14_2() {
    let mut stage = Stage::set("");
    assert!(
        stage
            .asks(12, "", "<presence xmlns='jabber:client'/>")
            .is_empty()
    );
    assert_eq!(
        stage.asks(11, "", "<message/>"),
        [
            "write <message/>",
            "write <presence/>",
            "11 <body xmlns='http://jabber.org/protocol/httpbind'/>",
        ]
    );
}

#[test]
fn a_request_waits_until_there_is_something_or_its_time_is_over_s8() {
    let mut stage = Stage::set("wait='20'");
    assert!(stage.asks(11, "", "").is_empty());
    assert!(stage.passes(19 * SECOND).is_empty());
    assert_eq!(
        stage.hears("<a/>"),
        ["11 <body xmlns='http://jabber.org/protocol/httpbind'><a/></body>"]
    );
    stage.asks(12, "", "");
    assert_eq!(
        stage.passes(20 * SECOND),
        ["12 <body xmlns='http://jabber.org/protocol/httpbind'/>"]
    );
}

#[test]
fn an_answer_that_was_lost_is_given_again_s14_3() {
    let mut stage = Stage::set("");
    stage.asks(11, "", "");
    let answer = stage.hears("<a/>");
    assert_eq!(stage.asks(11, "", ""), answer);
    assert_eq!(
        stage.asks(5, "", ""),
        [
            "5 <body xmlns='http://jabber.org/protocol/httpbind' type='terminate' condition='item-not-found'/>",
            "end"
        ]
    );
}

#[test]
fn a_number_beyond_the_window_ends_the_session_s14_2() {
    let mut stage = Stage::set("");
    let ended = stage.asks(14, "", "");
    assert!(ended[0].contains("condition='item-not-found'"), "{ended:?}");
}

#[test]
fn a_client_that_polls_gets_what_has_come_meanwhile_s12() {
    let now = Instant::now();
    let first = body("rid='10' to='a.example' hold='0'", "");
    let (session, begun) = Session::begin("s1", &first, now).unwrap();
    assert!(told(&begun).iter().any(|it| it.starts_with("10 <body ")));
    let mut stage = Stage { session, now };
    assert!(stage.session.is_listening());
    assert!(stage.hears("<a/>").is_empty());
    assert_eq!(
        stage.asks(11, "", ""),
        ["11 <body xmlns='http://jabber.org/protocol/httpbind'><a/></body>"]
    );
}

#[test]
fn whoever_is_silent_for_too_long_is_gone_unless_he_has_said_so_s10() {
    let mut stage = Stage::set("");
    assert!(stage.passes(29 * SECOND).is_empty());
    assert_eq!(stage.passes(SECOND), ["end"]);
    let mut stage = Stage::set("");
    assert_eq!(
        stage.asks(11, "pause='120'", ""),
        ["11 <body xmlns='http://jabber.org/protocol/httpbind'/>"]
    );
    assert!(stage.passes(119 * SECOND).is_empty());
    assert_eq!(stage.passes(SECOND), ["end"]);
}

#[test]
fn a_client_ends_its_session_with_its_last_words_s13() {
    let mut stage = Stage::set("");
    let last = "<presence type='unavailable' xmlns='jabber:client'/>";
    assert_eq!(
        stage.asks(11, "type='terminate'", last),
        [
            "write <presence type='unavailable'/></stream:stream>",
            "11 <body xmlns='http://jabber.org/protocol/httpbind' type='terminate'/>",
            "end",
        ]
    );
}

#[test]
fn the_error_of_a_stream_ends_the_session_xep_0206() {
    let mut stage = Stage::set("");
    stage
        .session
        .push_frame(OutputFrame::Element(b"<stream:error/>".to_vec()));
    stage.session.push_frame(OutputFrame::End);
    assert!(stage.flush().is_empty());
    let ended = stage.asks(11, "", "");
    assert_eq!(
        ended,
        [
            "11 <body xmlns='http://jabber.org/protocol/httpbind' type='terminate' condition='remote-stream-error'><stream:error/></body>",
            "end",
        ]
    );
}

#[test]
fn a_stream_is_restarted_without_what_comes_along_xep_0206() {
    let mut stage = Stage::set("");
    let restart = "xmpp:restart='true' to='a.example' xmlns:xmpp='urn:xmpp:xbosh'";
    let told = stage.asks(11, restart, "<message/>");
    assert_eq!(told.len(), 2, "{told:?}");
    assert_eq!(told[0], "restart");
    assert!(told[1].starts_with("write <stream:stream "), "{told:?}");
}

#[test]
fn nobody_else_continues_a_session_with_keys_s15_4() {
    let hash = |key: &str| HEXLOWER.encode(&Sha1::digest(key.as_bytes()));
    let first = hash("seed");
    let [second, third] = [hash(&first), hash(&hash(&first))];
    let mut stage = Stage::set(&format!("newkey='{third}'"));
    let told = stage.asks(11, &format!("key='{second}'"), "<message/>");
    assert_eq!(told, ["write <message/>"]);
    let ended = stage.asks(12, &format!("key='{second}'"), "<message/>");
    assert!(ended[0].contains("condition='item-not-found'"), "{ended:?}");
}

#[test]
fn a_first_request_without_a_number_is_none_s14_1() {
    let now = Instant::now();
    let begun = Session::begin("s1", &body("to='a.example'", ""), now);
    assert_eq!(begun.map(drop), Err(Condition::BadRequest));
}

#[test]
fn stanzas_wait_for_the_next_request_after_the_client_closed_one_s14_3() {
    let mut stage = Stage::set("");
    stage.asks(11, "", "");
    stage.session.abandon_oldest(stage.now, &mut Vec::new());
    assert!(stage.hears("<a/>").is_empty());
    assert_eq!(
        stage.asks(11, "", ""),
        ["11 <body xmlns='http://jabber.org/protocol/httpbind'/>"]
    );
    assert_eq!(
        stage.asks(12, "", ""),
        ["12 <body xmlns='http://jabber.org/protocol/httpbind'><a/></body>"]
    );
}
