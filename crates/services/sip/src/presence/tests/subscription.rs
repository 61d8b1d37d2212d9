//! An XMPP user subscribes to a SIP user.

use rookery_cpim::MimeEntity;

use super::*;

const NOTHING: [&str; 0] = [];

fn accepted() -> SipResponse {
    SipResponse::new(200)
        .with("To", "<sip:romeo@b.example>;tag=r")
        .with("Contact", "<sip:romeo@192.0.2.9>")
        .with("Record-Route", "<sip:far;lr>, <sip:near;lr>")
        .with("Expires", 100)
}

/// Builds a NOTIFY in the dialog of the request `subscribe` that shows each of `devices` as online. It has no body if
/// `devices` is empty.
fn notify(subscribe: &SipRequest, sequence: u32, state: &str, devices: &[&str]) -> SipRequest {
    let request = SipRequest::new(SipMethod::Notify, String::new(), sequence)
        .with("From", "<sip:romeo@b.example>;tag=r")
        .with("To", subscribe.text("From").unwrap())
        .with("Call-ID", subscribe.text("Call-ID").unwrap())
        .with("Event", "presence")
        .with("Subscription-State", state);
    let tuples = devices
        .iter()
        .map(|id| format!("<tuple id='{id}'><status><basic>open</basic></status></tuple>"));
    let document = format!(
        "<presence xmlns='urn:ietf:params:xml:ns:pidf'>{}</presence>",
        tuples.collect::<Vec<_>>().concat()
    );
    if devices.is_empty() {
        request
    } else {
        request.with_body(MimeEntity::new(PIDF, document.into_bytes()))
    }
}

/// A subscription whose SUBSCRIBE has no response yet.
fn requested() -> (Fixture, SipRequest) {
    let mut fixture = Fixture::new();
    fixture.send("", "type='subscribe' id='s1'", "");
    let request = fixture.take_request();
    (fixture, request)
}

/// Sets up an approved subscription in which the SIP user's device `phone` is online. Also returns the SUBSCRIBE
/// request.
fn active() -> (Fixture, SipRequest) {
    let (mut fixture, request) = requested();
    fixture.respond(&request, &accepted());
    assert_eq!(
        fixture
            .receive(&notify(&request, 1, "active", &["phone"]))
            .status,
        200
    );
    assert_eq!(fixture.take_stanzas(), ["subscribed", "available phone"]);
    (fixture, request)
}

#[test]
fn a_request_becomes_a_subscribe_and_nothing_is_shown_while_it_is_pending() {
    let (mut fixture, request) = requested();
    assert_eq!(
        (request.uri.as_str(), request.branch_suffix.as_str()),
        ("sip:romeo@b.example", ".s1")
    );
    assert!(
        request
            .text("From")
            .unwrap()
            .starts_with("<sip:juliet@a.example>;tag=")
    );
    assert_eq!(
        (request.text("Event"), request.number("Expires")),
        (Some("presence"), Some(600))
    );
    assert_eq!(
        fixture
            .receive(&notify(&request, 1, "pending", &["phone"]))
            .status,
        200
    );
    fixture.send("", "type='subscribe'", "");
    assert!(fixture.stanzas.is_empty() && fixture.requests.is_empty());
}

#[test]
fn only_changed_devices_are_announced() {
    let (mut fixture, request) = active();
    fixture.receive(&notify(&request, 2, "active", &["phone", "desk"]));
    assert_eq!(fixture.take_stanzas(), ["available desk"]);
    fixture.receive(&notify(&request, 3, "active", &["desk"]));
    assert_eq!(fixture.take_stanzas(), ["unavailable phone"]);
    assert_eq!(
        fixture
            .receive(&notify(&request, 2, "active", &["phone"]))
            .status,
        500
    );
    fixture.receive(&notify(&request, 4, "active", &[]));
    assert_eq!(fixture.take_stanzas(), ["unavailable desk"]);
}

#[test]
fn a_probe_or_a_second_request_is_answered_from_memory() {
    let (mut fixture, _) = active();
    fixture.send("", "type='probe'", "");
    fixture.send("", "type='subscribe'", "");
    assert_eq!(
        fixture.take_stanzas(),
        ["available phone", "subscribed", "available phone"]
    );
    assert!(fixture.requests.is_empty());
}

#[test]
fn a_notify_from_another_dialog_or_fork_is_refused() {
    let (mut fixture, request) = active();
    for name in ["From", "To", "Call-ID"] {
        let mut other = notify(&request, 2, "active", &["desk"]);
        other
            .headers
            .iter_mut()
            .find(|it| it.name == name)
            .unwrap()
            .value
            .push('x');
        assert_eq!(fixture.receive(&other).status, 481, "{name}");
    }
    assert_eq!(fixture.take_stanzas(), NOTHING);
}

#[test]
fn the_dialog_is_refreshed_before_it_expires_while_the_user_has_a_session() {
    let (mut fixture, first) = active();
    fixture.wait(59);
    assert!(fixture.requests.is_empty());
    fixture.wait(1);
    let refresh = fixture.take_request();
    assert_eq!(
        (
            refresh.uri.as_str(),
            refresh.number("CSeq"),
            refresh.tag("To")
        ),
        ("sip:romeo@192.0.2.9", Some(2), Some("r"))
    );
    assert_eq!(
        (refresh.text("Call-ID"), refresh.list("Route")),
        (first.text("Call-ID"), vec!["<sip:near;lr>", "<sip:far;lr>"])
    );
    fixture.respond(&refresh, &accepted());
    fixture.has_session = false;
    fixture.wait(60);
    assert_eq!(fixture.take_request().number("Expires"), Some(0));
    fixture.assert_empty();
}

#[test]
fn a_login_during_the_session_check_keeps_the_subscription() {
    let (mut fixture, _) = active();
    fixture
        .gateway
        .tick(&mut PresenceActions::at(fixture.now + 60_000));
    fixture.send("", "type='probe'", "");
    fixture.run(|gateway, users, actions| gateway.handle_session_check(users, false, actions));
    assert_eq!(fixture.take_request().number("Expires"), Some(600));
}

#[test]
fn a_denial_cancels_the_subscription_in_the_roster() {
    for (status, expected) in [
        (403, &["error", "unsubscribed"][..]),
        (489, &["unsubscribed"]),
        (603, &["unsubscribed"]),
    ] {
        let (mut fixture, request) = requested();
        fixture.respond(&request, &SipResponse::new(status));
        assert!(
            status != 403
                || fixture.stanzas[0]
                    .payload()
                    .windows(9)
                    .any(|it| it == b"forbidden")
        );
        assert_eq!(fixture.take_stanzas(), expected);
        fixture.assert_empty();
    }
    let (mut fixture, request) = active();
    fixture.receive(&notify(&request, 2, "terminated;reason=rejected", &[]));
    assert_eq!(
        fixture.take_stanzas(),
        ["unavailable phone", "unsubscribed"]
    );
    fixture.assert_empty();
}

#[test]
fn a_request_to_an_unknown_user_gets_item_not_found() {
    let (mut fixture, request) = requested();
    fixture.respond(&request, &SipResponse::new(604));
    assert!(
        fixture.stanzas[0]
            .payload()
            .windows(14)
            .any(|it| it == b"item-not-found")
    );
    fixture.assert_empty();
}

#[test]
fn a_request_to_an_unregistered_user_is_reported_once_and_retried() {
    let (mut fixture, mut request) = requested();
    for (pause, errors) in [(2, 1), (4, 0)] {
        fixture.respond(&request, &SipResponse::new(404));
        assert_eq!(fixture.take_stanzas().len(), errors);
        fixture.wait(pause);
        request = fixture.take_request();
    }
    fixture.receive(&notify(&request, 1, "active", &[]));
    assert_eq!(fixture.take_stanzas(), ["subscribed"]);
}

#[test]
fn other_failures_are_retried_with_growing_pauses_and_keep_the_roster() {
    let (mut fixture, request) = active();
    fixture.receive(&notify(&request, 2, "terminated;reason=deactivated", &[]));
    assert_eq!(fixture.take_stanzas(), ["unavailable phone"]);
    for (pause, status) in [(2, 404), (4, 408), (8, 480), (16, 503)] {
        fixture.wait(pause - 1);
        assert!(fixture.requests.is_empty());
        fixture.wait(1);
        let retry = fixture.take_request();
        assert_eq!(retry.tag("To"), None);
        fixture.respond(&retry, &SipResponse::new(status));
    }
    assert_eq!(fixture.take_stanzas(), NOTHING);
    fixture.send("", "type='probe'", "");
    fixture.wait(1);
    fixture.take_request();
}

#[test]
fn a_lost_dialog_or_a_longer_minimum_is_handled_without_a_trace() {
    let (mut fixture, first) = active();
    fixture.wait(60);
    let refresh = fixture.take_request();
    fixture.respond(&refresh, &SipResponse::new(481));
    let second = fixture.take_request();
    assert_ne!(second.text("Call-ID"), first.text("Call-ID"));
    fixture.respond(&second, &SipResponse::new(423).with("Min-Expires", 1800));
    assert_eq!(fixture.take_request().number("Expires"), Some(1800));
    assert_eq!(fixture.take_stanzas(), NOTHING);
}

#[test]
fn a_request_whose_outcome_is_dropped_is_retried() {
    let (mut fixture, _) = requested();
    fixture.wait(45);
    fixture.wait(2);
    fixture.take_request();
}

#[test]
fn unsubscribing_sends_expires_0_and_ends_the_notifications() {
    let (mut fixture, request) = active();
    fixture.send("", "type='unsubscribe'", "");
    assert_eq!(fixture.take_request().number("Expires"), Some(0));
    assert_eq!(fixture.take_stanzas(), ["unavailable phone"]);
    assert_eq!(
        fixture
            .receive(&notify(&request, 2, "active", &["phone"]))
            .status,
        481
    );
    assert_eq!(
        fixture
            .receive(&notify(&request, 3, "terminated", &["phone"]))
            .status,
        200
    );
    assert_eq!(fixture.take_stanzas(), NOTHING);
    fixture.assert_empty();
}

#[test]
fn after_a_restart_a_new_dialog_withdraws_the_devices_that_are_gone() {
    let (mut fixture, _) = active();
    fixture.restart();
    let request = fixture.take_request();
    fixture.receive(&notify(&request, 1, "active", &["desk"]));
    assert_eq!(
        fixture.take_stanzas(),
        ["available desk", "unavailable phone"]
    );
}
