//! Requests before authentication (XEP-0077).

use rookery_stanza::{Condition, StanzaError};

use super::*;

const REGISTER_GET: &str = "<iq id='r1' type='get'><query xmlns='jabber:iq:register'/></iq>";

fn answer() -> StreamInput {
    StreamInput::PreAuthReply(Ok(Some(Element::new("query", "jabber:iq:register"))))
}

#[test]
fn registration_request_is_handled_before_authentication_xep0077_s3_1_1() {
    let mut test = TestStream::greeted();
    assert_eq!(
        test.feed(REGISTER_GET),
        "[before login Get(\"jabber:iq:register\")]"
    );
    let set = REGISTER_GET.replace("'get'", "'set' to='im.example.com'");
    assert_eq!(test.feed(&set), "", "nothing is read in the meantime");
    assert_eq!(
        test.handle(answer()),
        "<iq id='r1' type='result'><query xmlns='jabber:iq:register'/></iq>\
         [before login Set(\"jabber:iq:register\")]"
    );
    assert_eq!(
        test.handle(StreamInput::PreAuthReply(Err(StanzaError::new(
            Condition::Conflict
        )))),
        "<iq from='im.example.com' id='r1' type='error'><error type='cancel'>\
         <conflict xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></iq>"
    );
    assert!(
        test.feed(AUTH).starts_with("[start"),
        "the client can now log in"
    );
}

#[test]
fn any_other_stanza_is_still_not_authorized_rfc6120_s4_3_5() {
    for stanza in [
        REGISTER_GET.replace("jabber:iq:register", "jabber:iq:roster"),
        REGISTER_GET.replace("'get'", "'result'"),
        REGISTER_GET.replace("'get'", "'get' to='other.example'"),
        REGISTER_GET
            .replace("iq id", "message id")
            .replace("/iq", "/message"),
    ] {
        assert_error(&TestStream::greeted().feed(&stanza), "not-authorized");
    }
}

#[test]
fn registration_requires_tls_xep0077_s11() {
    let mut test = TestStream::clear();
    test.feed(CLIENT_HEADER);
    assert_error(&test.feed(REGISTER_GET), "not-authorized");
}

#[test]
fn malformed_registration_request_gets_an_error_and_can_be_retried_rfc6120_s8_2_3() {
    let mut test = TestStream::greeted();
    for (request, id, condition) in [
        (REGISTER_GET.replace("id='r1' ", ""), "", "bad-request"),
        (
            REGISTER_GET.replace("id='r1' type='get'", "type='set'"),
            "",
            "bad-request",
        ),
        (REGISTER_GET.replace("type='get'", ""), "r1", "bad-request"),
        (
            REGISTER_GET.replace("'get'", "'register'"),
            "r1",
            "bad-request",
        ),
        (
            REGISTER_GET.replace("'get'", "'get' to='@'"),
            "r1",
            "jid-malformed",
        ),
        (
            REGISTER_GET.replace("</iq>", "<query xmlns='jabber:iq:register'/></iq>"),
            "r1",
            "bad-request",
        ),
    ] {
        let output = test.feed(&request);
        let begins = format!("<iq id='{id}' type='error'><error type='modify'><{condition} ");
        assert!(output.starts_with(&begins), "{request}: {output}");
    }
    assert!(test.feed(REGISTER_GET).starts_with("[before login"));
}

#[test]
fn other_malformed_stanzas_are_not_authorized_rfc6120_s4_3_5() {
    for stanza in [
        "<iq type='get'><query xmlns='jabber:iq:roster'/></iq>",
        "<iq type='result'><query xmlns='jabber:iq:register'/></iq>",
        "<iq type='get' to='other.example'><query xmlns='jabber:iq:register'/></iq>",
        "<iq type='get'/>",
        "<presence type='x'><query xmlns='jabber:iq:register'/></presence>",
    ] {
        assert_error(&TestStream::greeted().feed(stanza), "not-authorized");
    }
}

/// Sends thousands of registration requests, which together would exceed the size and time limits before login.
#[test]
fn one_stream_can_register_any_number_of_accounts_xep0077_s3_1_1() {
    let mut test = TestStream::greeted();
    let set = REGISTER_GET.replace("'get'", "'set'");
    for _ in 0..2000 {
        assert!(test.feed(REGISTER_GET).starts_with("[before login"));
        test.handle(answer());
        assert!(test.feed(&set).starts_with("[before login"));
        let output = test.handle(StreamInput::PreAuthReply(Ok(None)));
        assert_eq!(output, "<iq id='r1' type='result'/>");
        test.now += Duration::from_secs(100);
    }
    for _ in 0..2000 {
        test.feed(&set);
        let output = test.handle(StreamInput::PreAuthReply(Err(Condition::Conflict.into())));
        assert!(output.contains("<conflict"), "{output}");
    }
    assert!(
        test.feed(AUTH).starts_with("[start"),
        "the client can now log in"
    );
}

#[test]
fn repeated_requests_cannot_extend_the_timeout_forever_xep0077_s3_1_1() {
    let mut test = TestStream::greeted();
    for _ in 0..10 {
        test.feed(REGISTER_GET);
        test.handle(answer());
        assert_eq!(test.wait(170), "");
    }
    test.feed(REGISTER_GET);
    test.handle(answer());
    assert_error(&test.wait(170), "connection-timeout");
}

#[test]
fn from_attribute_is_ignored_before_authentication_rfc6120_s8_1_2_1() {
    let mut test = TestStream::greeted();
    let named = REGISTER_GET.replace("'get'", "'set' from='juliet@im.example.com'");
    assert_eq!(
        test.feed(&named),
        "[before login Set(\"jabber:iq:register\")]"
    );
    assert!(
        test.handle(answer())
            .starts_with("<iq id='r1' type='result'>")
    );
}

#[test]
fn registration_form_extends_the_negotiation_timeout_xep0077_s3_1() {
    let mut test = TestStream::greeted();
    test.feed(REGISTER_GET);
    test.handle(answer());
    assert_eq!(test.wait(170), "");
    assert!(test.feed(AUTH).starts_with("[start"));
}

#[test]
fn registration_reply_after_the_timeout_is_ignored() {
    let mut test = TestStream::greeted();
    test.feed(REGISTER_GET);
    assert_error(&test.wait(3600), "connection-timeout");
    assert_eq!(test.handle(answer()), "");
}
