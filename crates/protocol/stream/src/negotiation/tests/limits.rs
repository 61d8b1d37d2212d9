//! Limits on the memory that one client can consume (RFC 6120 §13.12).

use super::*;

fn message(bytes: usize) -> String {
    let around = "<message><body></body></message>".len();
    format!(
        "<message><body>{}</body></message>",
        "x".repeat(bytes - around)
    )
}

#[test]
fn a_stanza_of_the_announced_size_is_accepted_and_a_larger_one_is_not_s13_12() {
    let config = ClientStreamConfig {
        max_stanza_bytes: 20_000,
        ..ClientStreamConfig::default()
    };
    assert!(
        TestStream::bound_with(config.clone())
            .feed(&message(20_000))
            .starts_with("[stanza ")
    );
    let mut test = TestStream::bound_with(config);
    let output = test.feed(&message(20_001));
    assert_error(&output, "policy-violation");
    assert!(
        output.contains("<stanza-too-big xmlns='urn:xmpp:errors'/>"),
        "{output}"
    );
}

#[test]
fn stanza_size_limit_is_lower_before_authentication_s13_12() {
    let mut test = TestStream::greeted();
    let output = test.feed(&format!("<auth>{}</auth>", "x".repeat(10_000)));
    assert_error(&output, "policy-violation");
}

#[test]
fn total_input_before_authentication_is_limited_s13_12() {
    let mut test = TestStream::greeted();
    let abort = format!("<abort xmlns='{}'/>", ns::SASL);
    let some = abort.repeat(100);
    let mut output = String::new();
    for _ in 0..20 {
        output = test.feed(&some);
        if test.stream.is_ending() {
            break;
        }
    }
    assert_error(&output, "policy-violation");

    let mut test = TestStream::greeted();
    test.feed(&AUTH.repeat(5));
    let spaces = " ".repeat(30_000);
    test.feed(&spaces);
    assert!(!test.stream.is_ending());
    assert_error(
        &(test.feed(&spaces) + &test.feed(&spaces)),
        "policy-violation",
    );
}

#[test]
fn input_buffered_while_paused_is_limited() {
    let mut test = TestStream::authenticated();
    test.feed(BIND);
    let some = "<presence/>".repeat(10_000);
    let mut output = String::new();
    for _ in 0..10 {
        output = test.feed(&some);
        if test.stream.is_ending() {
            break;
        }
    }
    assert_error(&output, "policy-violation");
}

#[test]
fn depth_and_attributes_are_bounded() {
    let deep = format!(
        "<message>{}{}</message>",
        "<x>".repeat(100),
        "</x>".repeat(100)
    );
    assert_error(&TestStream::bound().feed(&deep), "policy-violation");
    let attributes = (0..100).fold(String::new(), |all, n| all + " a" + &n.to_string() + "=''");
    assert_error(
        &TestStream::bound().feed(&format!("<message{attributes}/>")),
        "policy-violation",
    );
}

#[test]
fn closing_effect_reports_the_exceeded_limit_s4_9_3_14() {
    use crate::StreamLimitKind;
    let named = |mut test: TestStream, input: &str| {
        let mut effects = Vec::new();
        test.stream
            .receive(input.as_bytes(), test.now, &mut effects);
        effects.into_iter().find_map(|effect| match effect {
            StreamEffect::Closing(StreamEndReason::Exceeded(limit, _)) => Some(limit),
            _ => None,
        })
    };
    let too_many = ClientStreamConfig {
        sasl_retries: 0,
        max_bytes_before_auth: 20_000,
        ..ClientStreamConfig::default()
    };
    let greeted = || {
        let mut test = TestStream::secure_with(too_many.clone());
        test.feed(CLIENT_HEADER);
        test
    };
    let mut refused = greeted();
    refused.feed(&AUTH.replace("SCRAM-SHA-1", "CRAM-MD5"));
    let deep = "<x>".repeat(100);
    assert_eq!(named(refused, AUTH), Some(StreamLimitKind::SaslRetries));
    assert_eq!(
        named(greeted(), &" ".repeat(30_000)),
        Some(StreamLimitKind::BytesBeforeAuth)
    );
    assert_eq!(
        named(TestStream::bound(), &deep),
        Some(StreamLimitKind::Depth)
    );
    assert_eq!(named(TestStream::bound(), "<x"), None);
    assert_eq!(named(TestStream::bound(), "<!-- -->"), None);
}
