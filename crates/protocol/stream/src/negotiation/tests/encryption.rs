//! STARTTLS (RFC 6120 §5).

use super::*;

const PROCEED: &str = "<proceed xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>[starttls]";
const FAILURE: &str = "[closing StartTlsRefused]<failure xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>\
                       </stream:stream>[disconnect]";

fn starttls(mode: StartTlsPolicy) -> TestStream {
    TestStream::new(StreamTlsMode::StartTls(mode))
}

#[test]
fn required_starttls_is_the_only_feature_s5_3_1() {
    let expected = header(1, " version='1.0'")
        + "<stream:features><starttls xmlns='urn:ietf:params:xml:ns:xmpp-tls'><required/></starttls>\
           </stream:features>";
    assert_eq!(
        starttls(StartTlsPolicy::Required).feed(CLIENT_HEADER),
        expected
    );
}

#[test]
fn after_tls_a_new_stream_without_starttls_begins_s5_4_3_3() {
    let mut test = starttls(StartTlsPolicy::Required);
    test.feed(CLIENT_HEADER);
    assert_eq!(test.stream.host(), Some(HOST));
    assert_eq!(test.feed(STARTTLS), PROCEED);
    let host = test.stream.host();
    assert_eq!(host, Some(HOST), "selects the certificate, §5.4.3.1");
    assert_eq!(
        test.handle(StreamInput::TlsEstablished(StreamTlsDetails::default())),
        ""
    );
    let host = test.stream.host();
    assert_eq!(host, None, "the plaintext header is forgotten");
    let output = test.feed(CLIENT_HEADER);
    assert!(output.starts_with(&header(2, " version='1.0'")), "{output}");
    assert!(output.contains("<mechanism>PLAIN</mechanism>"), "{output}");
    assert!(!output.contains("starttls"), "{output}");
}

#[test]
fn optional_starttls_is_offered_with_mechanisms_except_plain_s6_3_4() {
    let output = starttls(StartTlsPolicy::Optional).feed(CLIENT_HEADER);
    assert!(
        output.contains("<starttls xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>"),
        "{output}"
    );
    assert!(
        output.contains("<mechanism>SCRAM-SHA-1</mechanism></mechanisms>"),
        "{output}"
    );
    let output = starttls(StartTlsPolicy::Off).feed(CLIENT_HEADER);
    assert!(!output.contains("starttls"), "{output}");
    assert!(!output.contains("PLAIN"), "{output}");
}

#[test]
fn plaintext_after_starttls_closes_the_stream_s5_4_3_1() {
    for injected in [CLIENT_HEADER, "<", "\n<", AUTH, "\u{16}\u{3}\u{1}"] {
        let mut test = starttls(StartTlsPolicy::Required);
        test.feed(CLIENT_HEADER);
        assert_eq!(
            test.feed(&format!("{STARTTLS}{injected}")),
            FAILURE,
            "{injected:?}"
        );
    }
}

#[test]
fn white_space_after_starttls_is_dropped_for_clients_that_break_s5_3_3() {
    let mut test = starttls(StartTlsPolicy::Required);
    test.feed(CLIENT_HEADER);
    assert_eq!(test.feed(&format!("{STARTTLS}\n")), PROCEED);
    assert_eq!(
        test.handle(StreamInput::TlsEstablished(StreamTlsDetails::default())),
        ""
    );
    assert!(
        test.feed(CLIENT_HEADER)
            .contains("<mechanism>PLAIN</mechanism>")
    );
}

#[test]
fn starttls_that_is_not_offered_or_malformed_fails_s5_4_2_2() {
    let mut test = TestStream::greeted();
    assert_eq!(test.feed(STARTTLS), FAILURE, "over direct TLS (XEP-0368)");

    let mut test = starttls(StartTlsPolicy::Off);
    test.feed(CLIENT_HEADER);
    assert_eq!(test.feed(STARTTLS), FAILURE);

    let mut test = starttls(StartTlsPolicy::Required);
    test.feed(CLIENT_HEADER);
    test.feed(STARTTLS);
    test.handle(StreamInput::TlsEstablished(StreamTlsDetails::default()));
    test.feed(CLIENT_HEADER);
    assert_eq!(test.feed(STARTTLS), FAILURE, "twice");

    let mut test = TestStream::authenticated();
    assert_eq!(test.feed(STARTTLS), FAILURE, "after SASL");

    let mut test = starttls(StartTlsPolicy::Required);
    test.feed(CLIENT_HEADER);
    let malformed = "<starttls xmlns='urn:ietf:params:xml:ns:xmpp-tls'><x/></starttls>";
    assert_eq!(test.feed(malformed), FAILURE);
}

#[test]
fn tls_handshake_timeout_disconnects_without_a_stream_error_s5_4_3_2() {
    let mut test = starttls(StartTlsPolicy::Required);
    test.feed(CLIENT_HEADER);
    test.feed(STARTTLS);
    assert_eq!(test.wait(29), "");
    assert_eq!(test.wait(1), "[closing NoTls][disconnect]");

    let mut test = TestStream::new(StreamTlsMode::DirectTls);
    assert_eq!(test.wait(30), "[closing NoTls][disconnect]");
}

#[test]
fn during_a_handshake_nothing_is_read_s5_4_3_1() {
    let mut test = starttls(StartTlsPolicy::Required);
    test.feed(CLIENT_HEADER);
    test.feed(STARTTLS);
    assert_eq!(test.feed(CLIENT_HEADER), "");
    test.handle(StreamInput::TlsEstablished(StreamTlsDetails::default()));
    assert_eq!(test.feed(""), "", "plaintext input is discarded");
}

#[test]
fn tls_comes_before_sasl_s5_3_4() {
    let mut test = starttls(StartTlsPolicy::Required);
    test.feed(CLIENT_HEADER);
    assert_eq!(
        test.feed(AUTH),
        "<failure xmlns='urn:ietf:params:xml:ns:xmpp-sasl'><encryption-required/></failure>"
    );
    assert_eq!(
        test.feed(STARTTLS),
        PROCEED,
        "the client may still start TLS"
    );
}
