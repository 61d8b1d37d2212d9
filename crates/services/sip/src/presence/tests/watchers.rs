//! A SIP user subscribes to an XMPP user.

use super::*;

const TO: &str = "<sip:juliet@a.example>";

fn subscribe(to: &str, sequence: u32, seconds: u32) -> SipRequest {
    SipRequest::new(SipMethod::Subscribe, String::new(), sequence)
        .with(
            "Via",
            "SIP/2.0/UDP proxy;branch=p, SIP/2.0/UDP phone;branch=t1",
        )
        .with("From", "<sip:romeo@b.example>;tag=r")
        .with("To", to)
        .with("Call-ID", "call")
        .with("Contact", "<sip:romeo@192.0.2.9>")
        .with("Record-Route", "<sip:near;lr>")
        .with("Event", "presence")
        .with("Expires", seconds)
}

impl Fixture {
    /// Answers the gateway's only pending request, a NOTIFY, with 200. Returns its `Subscription-State` header and
    /// body.
    #[track_caller]
    fn take_notify(&mut self) -> (String, String) {
        let request = self.take_request();
        self.respond(&request, &SipResponse::new(200));
        (
            request.text("Subscription-State").unwrap().to_owned(),
            String::from_utf8(request.body).unwrap(),
        )
    }
}

/// Sets up a SIP user's subscription that the XMPP user has not approved yet. Also returns the SIP dialog's `To`
/// header.
fn pending() -> (Fixture, String) {
    let mut fixture = Fixture::new();
    let response = fixture.receive(&subscribe(TO, 1, 3600));
    assert_eq!(
        (response.status, response.number("Expires")),
        (200, Some(600))
    );
    assert_eq!(fixture.stanzas[0].id.as_deref(), Some("t1"));
    assert_eq!(fixture.take_stanzas(), ["subscribe"]);
    fixture.wait(1);
    assert_eq!(
        fixture.take_notify(),
        ("pending;expires=599".to_owned(), String::new())
    );
    (fixture, response.text("To").unwrap().to_owned())
}

/// Sets up a SIP user's approved subscription in which the XMPP user's resource `balcony` is online.
fn active() -> (Fixture, String) {
    let (mut fixture, to) = pending();
    fixture.send("", "type='subscribed'", "");
    assert_eq!(
        fixture.take_notify(),
        ("active;expires=599".to_owned(), String::new())
    );
    assert_eq!(fixture.take_stanzas(), ["probe"]);
    fixture.send("/balcony", "", "");
    assert!(
        fixture
            .take_notify()
            .1
            .contains("<tuple id='ID-balcony'><status><basic>open")
    );
    (fixture, to)
}

#[test]
fn a_watcher_gets_no_presence_before_approval() {
    let (mut fixture, to) = pending();
    fixture.send("/balcony", "", "<status>secret</status>");
    assert!(fixture.requests.is_empty());
    for seconds in [600, 0] {
        fixture.receive(&subscribe(&to, 2, seconds));
        fixture.wait(1);
        assert_eq!(fixture.take_notify().1, "");
    }
}

#[test]
fn presence_for_another_sip_user_reaches_no_watcher() {
    let (mut fixture, _) = active();
    fixture.users.sip = BareJid::parse("paris@b.example").unwrap();
    fixture.send("/balcony", "", "<status>secret</status>");
    fixture.wait(1);
    assert!(fixture.requests.is_empty());
}

#[test]
fn changes_during_a_notify_are_combined_into_the_next() {
    let (mut fixture, _) = active();
    let writes = fixture.writes;
    fixture.send("/tomb", "xml:lang='it'", "");
    let first = fixture.take_request();
    assert_eq!(
        (first.uri.as_str(), first.list("Route")),
        ("sip:romeo@192.0.2.9", vec!["<sip:near;lr>"])
    );
    assert_eq!(first.text("Content-Language"), Some("it"));
    fixture.send("/balcony", "type='unavailable'", "");
    fixture.send("/tomb", "type='unavailable'", "");
    assert!(fixture.requests.is_empty());
    fixture.respond(&first, &SipResponse::new(200));
    fixture.wait(0);
    let (_, body) = fixture.take_notify();
    assert!(body.contains("closed") && !body.contains("open"), "{body}");
    assert_eq!(fixture.writes, writes);
}

#[test]
fn a_denial_or_cancellation_ends_the_notifications() {
    for (mut fixture, to) in [pending(), active()] {
        fixture.send("", "type='unsubscribed'", "");
        assert_eq!(
            fixture.take_notify(),
            ("terminated;reason=rejected".to_owned(), String::new())
        );
        fixture.send("/balcony", "", "<show>away</show>");
        assert_eq!(fixture.receive(&subscribe(&to, 2, 600)).status, 481);
        assert!(fixture.requests.is_empty());
        fixture.assert_empty();
    }
}

#[test]
fn a_bounced_request_ends_the_subscription() {
    let (mut fixture, _) = pending();
    fixture.send("", "type='error'", "");
    assert!(
        fixture
            .take_notify()
            .0
            .starts_with("terminated;reason=probation")
    );
}

#[test]
fn a_subscription_ends_as_closed_when_it_expires_or_is_cancelled() {
    for (seconds, stanzas) in [(30, &[][..]), (0, &["unavailable"])] {
        let (mut fixture, to) = active();
        assert_eq!(
            fixture
                .receive(&subscribe(&to, 2, seconds))
                .number("Expires"),
            Some(seconds)
        );
        fixture.wait(30);
        let (state, body) = fixture.take_notify();
        assert!(
            state == "terminated;reason=timeout" && body.contains("closed"),
            "{state} {body}"
        );
        assert_eq!(fixture.take_stanzas(), stanzas);
        fixture.assert_empty();
    }
}

#[test]
fn a_repeated_subscribe_gets_the_same_dialog() {
    let (mut fixture, to) = active();
    assert_eq!(
        fixture.receive(&subscribe(TO, 1, 600)).text("To"),
        Some(to.as_str())
    );
    fixture.wait(1);
    assert!(fixture.take_notify().1.contains("open"));
}

#[test]
fn a_fetch_is_a_probe() {
    for (answer, expected) in [("", "timeout"), ("type='unsubscribed'", "rejected")] {
        let mut fixture = Fixture::new();
        fixture.receive(&subscribe(TO, 1, 0));
        assert_eq!(fixture.take_stanzas(), ["probe"]);
        fixture.send("/balcony", answer, "");
        fixture.wait(1);
        let (state, body) = fixture.take_notify();
        assert_eq!(
            (state, body.contains("open")),
            (format!("terminated;reason={expected}"), answer.is_empty())
        );
        fixture.assert_empty();
    }
}

#[test]
fn a_failed_notify_is_retried_or_ends_the_subscription() {
    let (mut fixture, _) = active();
    fixture.send("/tomb", "", "");
    let first = fixture.take_request();
    fixture.respond(&first, &SipResponse::new(503));
    fixture.wait(5);
    let second = fixture.take_request();
    assert_eq!(second.body, first.body);
    fixture.respond(&second, &SipResponse::new(481));
    fixture.assert_empty();
}

#[test]
fn after_a_restart_the_dialog_continues_with_a_higher_sequence_number() {
    let (mut fixture, to) = active();
    let mut last = 0;
    for round in 0..600 {
        if round % 299 == 1 {
            fixture.restart();
            assert_eq!(fixture.take_stanzas(), ["probe"]);
        }
        fixture.send("/balcony", "", &format!("<status>{round}</status>"));
        let request = fixture.take_request();
        let sequence = request.number("CSeq").unwrap();
        assert!(
            sequence > last && request.text("From") == Some(&to),
            "{request:?}"
        );
        fixture.respond(&request, &SipResponse::new(200));
        last = sequence;
    }
}

#[test]
fn after_a_restore_a_refused_notify_is_repeated_with_a_higher_number_rfc3261_12_2_2() {
    let (mut fixture, _) = active();
    let backup = fixture.store.clone();
    // The highest number that the watcher has seen. It is above the stored one.
    let mut seen = 300;
    for _ in 0..2 {
        fixture.store.clone_from(&backup);
        fixture.restart();
        fixture.send("/balcony", "", "<show>away</show>");
        let stale = fixture.take_request();
        assert!(stale.number("CSeq").unwrap() < seen);
        fixture.respond(&stale, &SipResponse::new(500));
        fixture.wait(5);
        let repeated = fixture.take_request();
        assert_eq!(repeated.body, stale.body);
        assert!(repeated.number("CSeq").unwrap() > seen);
        seen = repeated.number("CSeq").unwrap();
    }
}

#[test]
fn other_event_packages_formats_and_incomplete_requests_are_refused() {
    let mut fixture = Fixture::new();
    let without = |name: &str| {
        let mut request = subscribe(TO, 1, 600);
        request.headers.retain(|it| it.name != name);
        request
    };
    assert_eq!(
        fixture
            .receive(&without("Event").with("Event", "presence.winfo"))
            .status,
        489
    );
    assert_eq!(
        fixture
            .receive(&without("").with("Accept", "application/xpidf+xml"))
            .status,
        406
    );
    assert_eq!(fixture.receive(&without("Contact")).status, 400);
    assert_eq!(
        fixture
            .receive(&without("").with("Record-Route", "x".repeat(5000)))
            .status,
        513
    );
    assert!(fixture.stanzas.is_empty());
    fixture.assert_empty();
}
