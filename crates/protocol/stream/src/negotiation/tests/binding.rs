//! Resource binding (RFC 6120 §7).

use rookery_stanza::{Condition, StanzaError};

use super::*;

fn bind(inside: &str) -> String {
    format!(
        "<iq id='b1' type='set'><bind xmlns='{}'>{inside}</bind></iq>",
        ns::BIND
    )
}

#[test]
fn resource_is_server_generated_or_client_supplied_s7_6_1_s7_7_1() {
    assert_eq!(TestStream::authenticated().feed(BIND), "[bind None]");
    let mut test = TestStream::authenticated();
    assert_eq!(
        test.feed(&bind("<resource>balcony</resource>")),
        "[bind Some(\"balcony\")]"
    );
    assert_eq!(
        test.handle(bound("balcony")),
        "<iq id='b1' type='result'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'>\
         <jid>juliet@im.example.com/balcony</jid></bind></iq>"
    );
    assert!(test.stream.is_bound());
}

#[test]
fn an_empty_resource_leaves_the_choice_to_the_server_s7_7_2_1() {
    assert_eq!(
        TestStream::authenticated().feed(&bind("<resource/>")),
        "[bind None]"
    );
}

#[test]
fn bind_request_must_be_an_iq_set_s7_6_1() {
    let get = BIND.replace("'set'", "'get'");
    let output = TestStream::authenticated().feed(&get);
    assert_eq!(
        output,
        "<iq id='b1' type='error'><error type='modify'>\
         <bad-request xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></iq>"
    );
}

#[test]
fn a_refused_resource_may_be_followed_by_another_until_the_retries_are_used_up_s7_7_3() {
    let mut test = TestStream::authenticated();
    for _ in 0..6 {
        assert_eq!(test.feed(BIND), "[bind None]");
        assert_eq!(
            test.handle(StreamInput::BindRefused(StanzaError::new(
                Condition::Conflict
            ))),
            "<iq id='b1' type='error'><error type='cancel'>\
             <conflict xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></iq>"
        );
    }
    assert_error(&test.feed(BIND), "policy-violation");
}

#[test]
fn binding_is_addressed_to_the_server_or_the_account_s7_1() {
    for to in [HOST, ACCOUNT] {
        let output =
            TestStream::authenticated().feed(&BIND.replace(" id", &format!(" to='{to}' id")));
        assert_eq!(output, "[bind None]");
    }
    let output =
        TestStream::authenticated().feed(&BIND.replace(" id", " to='romeo@example.net' id"));
    assert_error(&output, "not-authorized");
}

#[test]
fn stanzas_before_binding_are_not_authorized_s7_1() {
    for stanza in [
        "<message to='romeo@example.net'><body>hi</body></message>",
        "<presence/>",
        "<iq id='1' type='get'><query xmlns='jabber:iq:roster'/></iq>",
        "<iq id='1' type='result'/>",
        "<message to='@'/>",
    ] {
        assert_error(&TestStream::authenticated().feed(stanza), "not-authorized");
    }
}

#[test]
fn stanzas_before_authentication_are_not_authorized_s4_9_3_12() {
    for stanza in ["<message to='romeo@example.net'/>", "<presence/>", BIND] {
        assert_eq!(TestStream::greeted().feed(stanza), error("not-authorized"));
    }
}

#[test]
fn pipelined_stanzas_wait_for_the_bind_result_s10_1() {
    let mut test = TestStream::authenticated();
    assert_eq!(test.feed(&format!("{BIND}<presence/>")), "[bind None]");
    assert!(!test.stream.wants_input());
    assert!(
        test.handle(bound("balcony"))
            .ends_with("</iq>[stanza <presence/>]")
    );
}

#[test]
fn second_bind_request_is_not_allowed_s7_6_2_2() {
    for to in ["", " to='im.example.com'"] {
        let mut test = TestStream::bound();
        assert_eq!(
            test.feed(&BIND.replace(" id", &format!("{to} id"))),
            "[fault not-allowed]"
        );
        assert_eq!(test.feed("<presence/>"), "[stanza <presence/>]");
    }
    let to_romeo = BIND.replace(" id", " to='romeo@example.net' id");
    assert!(
        TestStream::bound()
            .feed(&to_romeo)
            .starts_with("[stanza <iq ")
    );
}

#[test]
fn late_bind_result_is_ignored() {
    let mut test = TestStream::authenticated();
    assert_eq!(test.handle(bound("balcony")), "", "no request is pending");
    test.feed(BIND);
    test.handle(StreamInput::Close);
    assert_eq!(test.handle(bound("balcony")), "");
    assert!(!test.stream.is_bound());
}
