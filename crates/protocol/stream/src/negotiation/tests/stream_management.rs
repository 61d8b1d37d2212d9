//! The part of stream management (XEP-0198) that stream negotiation handles.

use rookery_xml::Element;

use super::*;

const RESUME: &str = "<resume xmlns='urn:xmpp:sm:3' previd='abc' h='7'/>";
const OUT_OF_ORDER: &str = "<failed xmlns='urn:xmpp:sm:3'>\
    <unexpected-request xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></failed>";

fn element(name: &'static str) -> Element {
    Element::new(name, ns::STREAM_MANAGEMENT)
}

fn command(name: &str) -> String {
    format!("<{name} xmlns='urn:xmpp:sm:3'/>")
}

#[test]
fn stream_management_cannot_be_enabled_before_binding_s3() {
    for mut test in [TestStream::greeted(), TestStream::authenticated()] {
        for name in ["enable", "r", "a"] {
            assert_eq!(test.feed(&command(name)), OUT_OF_ORDER, "{name}");
        }
    }
    assert_eq!(TestStream::greeted().feed(RESUME), OUT_OF_ORDER, "§10");
}

#[test]
fn resumed_stream_is_bound_and_then_processes_pipelined_stanzas_s5() {
    let mut test = TestStream::authenticated();
    assert_eq!(test.feed(&format!("{RESUME}<presence/>")), "[resume abc]");
    assert!(!test.stream.wants_input());
    assert_eq!(
        test.handle(resumed()),
        "<resumed xmlns='urn:xmpp:sm:3'/>[stanza <presence/>]"
    );
    assert!(test.stream.is_bound());
    assert_eq!(test.feed(BIND), "[fault not-allowed]");
}

#[test]
fn client_may_bind_when_the_stream_is_not_resumed_s5() {
    let mut test = TestStream::authenticated();
    test.feed(RESUME);
    assert_eq!(
        test.handle(StreamInput::ResumeRefused(element("failed"))),
        "<failed xmlns='urn:xmpp:sm:3'/>"
    );
    assert_eq!(test.feed(BIND), "[bind None]");
}

#[test]
fn attempts_to_resume_count_as_attempts_to_bind_rfc6120_s7_7_3() {
    let mut test = TestStream::authenticated();
    for _ in 0..6 {
        assert_eq!(test.feed(RESUME), "[resume abc]");
        test.handle(StreamInput::ResumeRefused(element("failed")));
    }
    assert_error(&test.feed(RESUME), "policy-violation");
}

#[test]
fn nonzas_and_stanzas_reach_the_session_in_order() {
    let output = "<enable xmlns='urn:xmpp:sm:3'/><presence/><r xmlns='urn:xmpp:sm:3'/>\
        <a xmlns='urn:xmpp:sm:3' h='1'/><inactive xmlns='urn:xmpp:csi:0'/><message to='@'/>\
        <resume xmlns='urn:xmpp:sm:3'/>";
    assert_eq!(
        TestStream::bound().feed(output),
        "[nonza enable][stanza <presence/>][nonza r][nonza a][nonza inactive]\
         [fault jid-malformed][nonza resume]"
    );
}

#[test]
fn elements_that_clients_do_not_send_are_unsupported_rfc6120_s4_9_3_24() {
    for mut test in [TestStream::authenticated(), TestStream::bound()] {
        assert_error(&test.feed(&command("enabled")), "unsupported-stanza-type");
    }
    let inactive = "<inactive xmlns='urn:xmpp:csi:0'/>";
    assert_error(
        &TestStream::greeted().feed(inactive),
        "unsupported-stanza-type",
    );
    // After authentication, `<inactive/>` is accepted, but has no effect until a resource is bound (XEP-0352,
    // "Discovering support").
    assert_eq!(TestStream::authenticated().feed(inactive), "");
}

#[test]
fn late_resumption_result_is_ignored() {
    let mut test = TestStream::authenticated();
    assert_eq!(test.handle(resumed()), "");
    test.feed(RESUME);
    test.handle(StreamInput::Close);
    assert_eq!(test.handle(resumed()), "");
    assert!(!test.stream.is_bound());
}
