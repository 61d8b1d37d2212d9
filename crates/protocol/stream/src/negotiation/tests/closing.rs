//! Closing a stream: closing handshake, timeouts and stream errors (RFC 6120 §4.4, §4.6, §4.9).

use rookery_stanza::{StreamCondition, StreamError};

use super::*;

const END: &str = "</stream:stream>";

#[test]
fn a_stream_that_the_client_closes_is_closed_in_return_s4_4() {
    for mut test in [
        TestStream::greeted(),
        TestStream::authenticated(),
        TestStream::bound(),
    ] {
        assert_eq!(
            test.feed(END),
            "[closing ByPeer]</stream:stream>[disconnect]"
        );
        assert_eq!(
            test.feed("<presence/>"),
            "",
            "nothing is read after the end"
        );
        assert_eq!(test.stream.deadline(), None);
    }
}

#[test]
fn stanzas_before_the_closing_tag_are_processed_s4_4() {
    let output = TestStream::bound().feed("<presence type='unavailable'/></stream:stream>");
    assert_eq!(
        output,
        "[stanza <presence type='unavailable'/>][closing ByPeer]</stream:stream>[disconnect]"
    );
}

#[test]
fn a_stream_that_the_server_closes_waits_for_the_client_and_takes_its_stanzas_s4_4() {
    let mut test = TestStream::bound();
    assert_eq!(
        test.handle(StreamInput::Close),
        "[closing Requested]</stream:stream>"
    );
    assert_eq!(test.feed("<presence/>"), "[stanza <presence/>]");
    assert_eq!(
        test.feed("<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl'/>"),
        ""
    );
    assert_eq!(test.feed(END), "[disconnect]");
}

#[test]
fn client_that_does_not_close_its_stream_is_disconnected_after_a_timeout_s4_4() {
    let mut test = TestStream::bound();
    test.handle(StreamInput::Close);
    assert_eq!(test.wait(4), "");
    assert_eq!(test.wait(1), "[disconnect]");
    assert_eq!(test.wait(600), "");
}

#[test]
fn only_the_closing_tag_is_processed_after_a_stream_error_s4_9_1_1() {
    let mut test = TestStream::bound();
    let shutdown = StreamError::new(StreamCondition::Conflict);
    assert_eq!(
        test.handle(StreamInput::Shutdown(shutdown.clone())),
        error("conflict")
    );
    assert_eq!(test.feed("<message/>"), "");
    assert_eq!(
        test.handle(StreamInput::Shutdown(shutdown)),
        "",
        "one error is enough"
    );
    assert_eq!(test.handle(StreamInput::Close), "");
    assert_eq!(test.feed(END), "[disconnect]");
}

#[test]
fn stanzas_are_still_accepted_after_system_shutdown_s4_4() {
    let mut test = TestStream::bound();
    let shutdown = StreamError::new(StreamCondition::SystemShutdown);
    assert_eq!(
        test.handle(StreamInput::Shutdown(shutdown)),
        error("system-shutdown")
    );
    assert_eq!(test.feed("<message/>"), "[stanza <message/>]");
    assert_eq!(test.feed(END), "[disconnect]");
}

#[test]
fn every_condition_of_s4_9_3_can_end_a_stream() {
    for &condition in StreamCondition::ALL {
        let output = TestStream::bound().handle(StreamInput::Shutdown(StreamError::new(condition)));
        assert_eq!(output, error(condition.as_str()));
    }
}

#[test]
fn a_client_that_reports_an_error_is_closed_in_return_s4_9_1_1() {
    let report = "<stream:error><unsupported-feature \
                  xmlns='urn:ietf:params:xml:ns:xmpp-streams'/></stream:error>";
    for mut test in [TestStream::greeted(), TestStream::bound()] {
        assert_eq!(test.feed(report), "[closing PeerError]</stream:stream>");
        assert_eq!(test.feed(END), "[disconnect]");
    }
    let output = TestStream::bound().feed(&format!("{report}{END}"));
    assert_eq!(output, "[closing PeerError]</stream:stream>[disconnect]");
}

#[test]
fn header_is_sent_before_an_early_close_s4_9_1_2() {
    let mut test = TestStream::clear();
    let shutdown = StreamError::new(StreamCondition::SystemShutdown);
    let output = test.handle(StreamInput::Shutdown(shutdown));
    assert_eq!(
        output,
        header(1, " version='1.0'") + &error("system-shutdown")
    );
    assert_eq!(test.feed(CLIENT_HEADER), "");

    let output = TestStream::clear().handle(StreamInput::Close);
    assert_eq!(
        output,
        header(1, " version='1.0'") + "[closing Requested]</stream:stream>"
    );
}

#[test]
fn input_after_rejected_xml_is_ignored() {
    for refused in [
        "<message><body>No closing tag!</message>",
        "<message><body>&oops;</body></message>",
    ] {
        let mut test = TestStream::bound();
        let output = test.feed(refused);
        assert!(output.contains("<stream:error>"), "{output}");
    }

    let mut test = TestStream::bound();
    assert_error(&test.feed("<!-- a comment -->"), "restricted-xml");
    assert_eq!(test.feed("<presence/></stream:stream>"), "");
    assert_eq!(test.wait(5), "[disconnect]");
}

#[test]
fn see_other_host_waits_for_tls_s4_9_3_19() {
    let expected = "[closing Error]<stream:error><see-other-host \
                    xmlns='urn:ietf:params:xml:ns:xmpp-streams'>[2001:db8::1]:9222</see-other-host>\
                    </stream:error></stream:stream>";
    let redirect = || StreamInput::SeeOtherHost("[2001:db8::1]:9222".into());

    let mut test = TestStream::new(StreamTlsMode::StartTls(StartTlsPolicy::Required));
    test.feed(CLIENT_HEADER);
    assert_eq!(test.handle(redirect()), "");
    test.feed(STARTTLS);
    test.handle(StreamInput::TlsEstablished(StreamTlsDetails::default()));
    assert_eq!(
        test.feed(CLIENT_HEADER),
        header(2, " version='1.0'") + expected
    );

    assert_eq!(TestStream::bound().handle(redirect()), expected);

    let mut test = TestStream::clear();
    test.feed(CLIENT_HEADER);
    assert_eq!(test.handle(redirect()), expected, "there will be no TLS");
}

#[test]
fn a_negotiation_that_takes_too_long_times_out_s4_9_3_4() {
    let mut test = TestStream::clear();
    assert_eq!(test.wait(29), "");
    assert_eq!(
        test.wait(1),
        header(1, " version='1.0'") + &error("connection-timeout")
    );

    for mut test in [TestStream::greeted(), TestStream::authenticated()] {
        test.now += Duration::from_secs(29);
        test.feed(" ");
        assert_eq!(
            test.wait(1),
            error("connection-timeout"),
            "spaces do not extend it"
        );
    }
}

#[test]
fn idle_connection_gets_a_white_space_keepalive_s4_6_1() {
    let mut test = TestStream::bound();
    assert_eq!(test.wait(299), "");
    assert_eq!(test.wait(1), " ");
    assert_eq!(test.wait(299), "");
    test.feed(" ");
    assert_eq!(test.wait(299), "", "input resets the timer");
    assert_eq!(test.wait(1), " ");
}

#[test]
fn keepalive_of_zero_disables_keepalives() {
    let test = TestStream::bound_with(ClientStreamConfig {
        keepalive_seconds: 0,
        ..ClientStreamConfig::default()
    });
    assert_eq!(test.stream.deadline(), None);
}
