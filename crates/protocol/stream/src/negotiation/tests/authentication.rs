//! SASL negotiation (RFC 6120 §6.4, §6.5).

use super::*;
use crate::SaslCondition;

fn sasl(name: &str, inside: &str) -> String {
    format!("<{name} xmlns='{}'>{inside}</{name}>", ns::SASL)
}

fn failure(condition: &str) -> String {
    format!("<failure xmlns='{}'><{condition}/></failure>", ns::SASL)
}

fn auth(mechanism: &str, inside: &str) -> String {
    format!(
        "<auth xmlns='{}' mechanism='{mechanism}'>{inside}</auth>",
        ns::SASL
    )
}

fn challenge(data: &str) -> StreamInput {
    StreamInput::Sasl(SaslReply::Challenge(data.into()))
}

fn refusal(condition: SaslCondition, fatal: bool) -> StreamInput {
    StreamInput::Sasl(SaslReply::Failure {
        condition,
        text: None,
        fatal,
        is_incompatible: false,
    })
}

#[test]
fn challenges_and_responses_alternate_until_success_s6_4() {
    let mut test = TestStream::greeted();
    assert_eq!(test.feed(AUTH), "[start SCRAM-SHA-1 Some(\"n,,\")]");
    assert_eq!(test.handle(challenge("r=1")), sasl("challenge", "cj0x"));
    assert_eq!(
        test.feed(&sasl("response", "Yz1iaXdz")),
        "[response \"c=biws\"]"
    );
    let data = Some(b"v=1".to_vec());
    let jid = BareJid::parse(ACCOUNT).unwrap();
    assert_eq!(
        test.handle(StreamInput::Sasl(SaslReply::Success {
            data,
            jid,
            grants: Sasl2SuccessDetails::default()
        })),
        sasl("success", "dj0x") + "[authenticated juliet@im.example.com]"
    );
    assert_eq!(test.stream.account().map(BareJid::as_str), Some(ACCOUNT));
}

#[test]
fn initial_response_may_be_absent_empty_or_present_s6_4_2() {
    assert_eq!(
        TestStream::greeted().feed(&auth("PLAIN", "")),
        "[start PLAIN None]"
    );
    assert_eq!(
        TestStream::greeted().feed(&auth("PLAIN", "=")),
        "[start PLAIN Some(\"\")]"
    );
    assert_eq!(
        TestStream::greeted().feed(&auth("PLAIN", "AGE=")),
        "[start PLAIN Some(\"\\0a\")]"
    );
}

#[test]
fn empty_sasl_response_is_accepted_s6_4_3() {
    for empty in ["", "="] {
        let mut test = TestStream::greeted();
        test.feed(AUTH);
        assert_eq!(
            test.handle(challenge("")),
            format!("<challenge xmlns='{}'/>", ns::SASL)
        );
        assert_eq!(test.feed(&sasl("response", empty)), "[response \"\"]");
    }
}

#[test]
fn another_auth_replaces_the_exchange_under_way_s6_4_2() {
    let mut test = TestStream::greeted();
    test.feed(AUTH);
    test.handle(challenge("r=1"));
    assert_eq!(test.feed(&auth("PLAIN", "=")), "[start PLAIN Some(\"\")]");
}

#[test]
fn abort_is_answered_by_aborted_s6_4_4() {
    let mut test = TestStream::greeted();
    test.feed(AUTH);
    test.handle(challenge("r=1"));
    let abort = format!("<abort xmlns='{}'/>", ns::SASL);
    assert_eq!(test.feed(&abort), format!("[abort]{}", failure("aborted")));
    assert_eq!(
        test.feed(&abort),
        failure("aborted"),
        "even if no exchange is in progress"
    );
    assert_eq!(test.feed(AUTH), "[start SCRAM-SHA-1 Some(\"n,,\")]");
}

#[test]
fn bad_base64_is_incorrect_encoding_s6_5_5() {
    let mut test = TestStream::greeted();
    assert_eq!(
        test.feed(&auth("PLAIN", "?")),
        failure("incorrect-encoding")
    );
    test.feed(AUTH);
    test.handle(challenge("r=1"));
    let output = test.feed(&sasl("response", "=AAA"));
    assert_eq!(output, format!("[abort]{}", failure("incorrect-encoding")));
}

#[test]
fn a_mechanism_that_is_missing_or_not_offered_is_invalid_s6_5_7() {
    for mechanism in ["CRAM-MD5", "plain", ""] {
        assert_eq!(
            TestStream::greeted().feed(&auth(mechanism, "?")),
            failure("invalid-mechanism")
        );
    }
    let missing = format!("<auth xmlns='{}'/>", ns::SASL);
    assert_eq!(
        TestStream::greeted().feed(&missing),
        failure("invalid-mechanism")
    );
}

#[test]
fn plain_without_tls_needs_encryption_s6_5_4() {
    let mut test = TestStream::clear();
    test.feed(CLIENT_HEADER);
    assert_eq!(
        test.feed(&auth("PLAIN", "=")),
        failure("encryption-required")
    );
    assert_eq!(test.feed(AUTH), "[start SCRAM-SHA-1 Some(\"n,,\")]");
}

#[test]
fn unsolicited_response_and_child_elements_are_malformed_s6_5_8() {
    let mut test = TestStream::greeted();
    assert_eq!(
        test.feed(&sasl("response", "cj0x")),
        failure("malformed-request")
    );
    assert_eq!(
        test.feed(&auth("PLAIN", "<x/>")),
        failure("malformed-request")
    );
}

#[test]
fn sasl_elements_that_only_servers_send_are_unsupported_s4_9_3_24() {
    for name in ["success", "challenge", "failure", "x"] {
        assert_error(
            &TestStream::greeted().feed(&sasl(name, "")),
            "unsupported-stanza-type",
        );
    }
}

#[test]
fn a_client_may_try_again_until_the_retries_are_used_up_s6_4_5() {
    let mut test = TestStream::greeted();
    for _ in 0..4 {
        assert_eq!(test.feed(AUTH), "[start SCRAM-SHA-1 Some(\"n,,\")]");
        let output = test.handle(refusal(SaslCondition::NotAuthorized, false));
        assert_eq!(output, failure("not-authorized"));
    }
    assert_error(&test.feed(AUTH), "policy-violation");
}

#[test]
fn every_auth_element_counts_as_an_attempt_s6_4_5() {
    let mut test = TestStream::greeted();
    test.feed(&auth("CRAM-MD5", ""));
    test.feed(&auth("PLAIN", "?"));
    test.feed(AUTH);
    test.handle(challenge("r=1"));
    test.feed(AUTH);
    test.handle(challenge("r=1"));
    assert_error(&test.feed(AUTH), "policy-violation");
}

#[test]
fn a_fatal_failure_ends_the_stream_at_once() {
    let mut test = TestStream::greeted();
    test.feed(AUTH);
    let output = test.handle(refusal(SaslCondition::TemporaryAuthFailure, true));
    assert_eq!(
        output,
        failure("temporary-auth-failure") + &error("policy-violation")
    );
}

#[test]
fn header_from_over_tls_must_match_the_authenticated_account_s6_4_6() {
    let hello = CLIENT_HEADER.replace(" to=", " from='romeo@im.example.com' to=");
    let mut test = TestStream::secure();
    test.feed(&hello);
    test.feed(AUTH);
    assert_eq!(test.handle(success()), error("invalid-from"));

    let mut test = TestStream::clear();
    test.feed(&hello);
    test.feed(AUTH);
    assert!(
        test.handle(success()).contains("[authenticated"),
        "a plaintext header is not trusted"
    );

    let mut test = TestStream::secure();
    test.feed(&CLIENT_HEADER.replace(" to=", " from='im.example.com' to="));
    test.feed(AUTH);
    assert!(
        test.handle(success()).contains("[authenticated"),
        "a bare domain in from names no account"
    );
}

#[test]
fn nothing_is_read_while_the_authenticator_works() {
    let mut test = TestStream::greeted();
    assert_eq!(
        test.feed(&format!("{AUTH}{AUTH}")),
        "[start SCRAM-SHA-1 Some(\"n,,\")]"
    );
    assert!(!test.stream.wants_input());
    let output = test.handle(refusal(SaslCondition::NotAuthorized, false));
    assert_eq!(
        output,
        failure("not-authorized") + "[start SCRAM-SHA-1 Some(\"n,,\")]"
    );
}

#[test]
fn input_pauses_after_sasl_success_until_the_connection_has_moved() {
    let mut test = TestStream::greeted();
    assert_eq!(
        test.feed(&format!("{AUTH}{CLIENT_HEADER}")),
        "[start SCRAM-SHA-1 Some(\"n,,\")]"
    );
    let output = test.handle(success());
    assert!(
        output.ends_with("[authenticated juliet@im.example.com]"),
        "{output}"
    );
    assert!(!test.stream.wants_input());
    assert!(test.feed("").starts_with(&header(2, " version='1.0'")));
}

#[test]
fn an_authenticated_client_does_not_authenticate_again_s4_9_3_12() {
    assert_error(&TestStream::authenticated().feed(AUTH), "not-authorized");
    assert_error(&TestStream::bound().feed(AUTH), "unsupported-stanza-type");
}

#[test]
fn late_sasl_reply_is_ignored() {
    let mut test = TestStream::greeted();
    assert_eq!(test.handle(success()), "", "no request is pending");
    test.feed(AUTH);
    test.handle(StreamInput::Close);
    assert_eq!(test.handle(success()), "");
    assert_eq!(test.stream.account(), None);
}

#[test]
fn negotiation_types_are_send() {
    fn is_send<T: Send>() {}
    is_send::<StreamNegotiation>();
    is_send::<StreamEffect>();
    is_send::<StreamInput>();
}
