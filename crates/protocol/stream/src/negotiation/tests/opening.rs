//! Stream headers and features (RFC 6120 §4.2, §4.3, §4.7, §4.8).

use super::*;

/// A header with these attributes and the usual namespaces.
fn hello(attributes: &str) -> String {
    format!(
        "<stream:stream {attributes} xmlns='jabber:client' \
         xmlns:stream='http://etherx.jabber.org/streams'>"
    )
}

#[test]
fn mechanisms_channel_bindings_and_limits_are_offered_inside_tls_s6_4_1_xep_0440_xep_0478() {
    let expected = header(1, " version='1.0'")
        + "<stream:features><mechanisms xmlns='urn:ietf:params:xml:ns:xmpp-sasl'>\
           <mechanism>SCRAM-SHA-1</mechanism><mechanism>PLAIN</mechanism></mechanisms>\
           <sasl-channel-binding xmlns='urn:xmpp:sasl-cb:0'>\
           <channel-binding type='tls-exporter'/>\
           <channel-binding type='tls-server-end-point'/></sasl-channel-binding>\
           <authentication xmlns='urn:xmpp:sasl:2'><mechanism>SCRAM-SHA-1</mechanism>\
           <mechanism>PLAIN</mechanism><inline><bind xmlns='urn:xmpp:bind:0'><inline>\
           <feature var='urn:xmpp:carbons:2'/></inline></bind><sm xmlns='urn:xmpp:sm:3'/>\
           <fast xmlns='urn:xmpp:fast:0'><mechanism>HT-SHA-256-EXPR</mechanism></fast></inline>\
           <upgrade xmlns='urn:xmpp:sasl:upgrade:0'>UPGR-SCRAM-SHA-256</upgrade>\
           </authentication>\
           <limits xmlns='urn:xmpp:stream-limits:0'><max-bytes>10000</max-bytes></limits>\
           </stream:features>";
    assert_eq!(TestStream::secure().feed(CLIENT_HEADER), expected);
}

#[test]
fn binding_limits_and_further_features_are_offered_after_authentication_s7_4() {
    let mut test = TestStream::greeted();
    test.feed(AUTH);
    test.handle(success());
    let expected = header(2, " version='1.0'")
        + "<stream:features><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'/><sm xmlns='urn:xmpp:sm:3'/>\
           <limits xmlns='urn:xmpp:stream-limits:0'><max-bytes>262144</max-bytes>\
           <idle-seconds>300</idle-seconds></limits>\
           <ver xmlns='urn:xmpp:features:rosterver'/></stream:features>";
    assert_eq!(test.feed(CLIENT_HEADER), expected);
}

#[test]
fn response_header_is_addressed_to_the_bare_jid_in_from_s4_7_2() {
    let mut test = TestStream::secure();
    let output = test.feed(&hello(
        "from='Juliet@im.example.com/x' to='im.example.com' version='1.0'",
    ));
    assert!(
        output.starts_with(&header(1, " to='juliet@im.example.com' version='1.0'")),
        "{output}"
    );
}

#[test]
fn every_stream_gets_an_id_of_its_own_and_the_clients_is_ignored_s4_7_3() {
    let mut test = TestStream::secure();
    test.feed(&hello("id='mine' to='im.example.com' version='1.0'"));
    assert_eq!(test.stream.stream_id(), "id1");
    test.feed(AUTH);
    test.handle(success());
    test.feed(CLIENT_HEADER);
    assert_eq!(test.stream.stream_id(), "id2");
}

#[test]
fn response_header_has_the_lower_version_s4_7_5() {
    let output = TestStream::secure().feed(&hello("to='im.example.com' version='1.13'"));
    assert!(
        output.starts_with(&(header(1, " version='1.0'") + "<stream:features>")),
        "{output}"
    );
}

#[test]
fn header_without_a_version_gets_an_error_and_no_version_s4_7_5() {
    let output = TestStream::secure().feed(&hello("to='im.example.com'"));
    assert_eq!(output, header(1, "") + &error("unsupported-version"));
}

#[test]
fn another_major_version_is_unsupported_s4_9_3_25() {
    let output = TestStream::secure().feed(&hello("to='im.example.com' version='11.0'"));
    assert_eq!(
        output,
        header(1, " version='1.0'") + &error("unsupported-version")
    );
}

#[test]
fn host_unknown_error_comes_from_the_default_host_s4_9_1_3_s4_9_3_6() {
    for to in [
        "unknown.example",
        "",
        "juliet@im.example.com",
        "im.example.com/x",
    ] {
        let output = TestStream::secure().feed(&hello(&format!("to='{to}' version='1.0'")));
        assert_eq!(
            output,
            header(1, " version='1.0'") + &error("host-unknown"),
            "{to}"
        );
    }
}

#[test]
fn response_header_is_from_the_requested_host_s4_7_1() {
    let mut test = TestStream::secure();
    let output = test.feed(&hello("to='OTHER.example' version='1.0'"));
    assert!(output.contains(" from='other.example' "), "{output}");
    assert_eq!(test.stream.host(), Some("other.example"));
}

#[test]
fn header_without_to_uses_the_sni_or_default_host_s4_7_2() {
    let output = TestStream::secure().feed(&hello("version='1.0'"));
    assert!(
        output.starts_with(&(header(1, " version='1.0'") + "<stream:features>")),
        "{output}"
    );

    for (server_name, host) in [
        ("other.example", "other.example"),
        ("unknown.example", HOST),
    ] {
        let mut test = TestStream::new(StreamTlsMode::DirectTls);
        test.handle(StreamInput::TlsEstablished(StreamTlsDetails {
            server_name: Some(server_name.into()),
            ..StreamTlsDetails::default()
        }));
        test.feed(&hello("version='1.0'"));
        assert_eq!(test.stream.host(), Some(host));
    }
}

#[test]
fn another_stream_namespace_is_invalid_s4_8_1_s4_9_1_2() {
    let output = TestStream::secure().feed(
        "<?xml version='1.0'?><stream:stream from='juliet@im.example.com' to='im.example.com' \
         version='1.0' xmlns='jabber:client' xmlns:stream='http://wrong.namespace.example.org/'>",
    );
    let expected = header(1, " to='juliet@im.example.com' version='1.0'");
    assert_eq!(output, expected + &error("invalid-namespace"));
}

#[test]
fn content_namespace_must_be_jabber_client_s4_8_3() {
    for namespace in ["jabber:server", "jabber:component:accept", "urn:x"] {
        let output = TestStream::secure().feed(&format!(
            "<stream:stream to='im.example.com' version='1.0' xmlns='{namespace}' \
             xmlns:stream='http://etherx.jabber.org/streams'>"
        ));
        assert_error(&output, "invalid-namespace");
    }
}

#[test]
fn a_prefix_other_than_stream_is_refused_s4_9_3_2() {
    let output = TestStream::secure().feed(
        "<foobar:stream to='im.example.com' version='1.0' xmlns='jabber:client' \
         xmlns:foobar='http://etherx.jabber.org/streams'>",
    );
    assert_eq!(
        output,
        header(1, " version='1.0'") + &error("bad-namespace-prefix")
    );
}

#[test]
fn prefix_free_canonicalization_is_served_s4_8_2() {
    let mut test = TestStream::secure();
    let hello =
        "<stream to='im.example.com' version='1.0' xmlns='http://etherx.jabber.org/streams'>";
    test.feed(hello);
    assert_eq!(test.feed(AUTH), "[start SCRAM-SHA-1 Some(\"n,,\")]");
    test.handle(success());
    test.feed(hello);
    test.feed(
        "<iq xmlns='jabber:client' id='b1' type='set'>\
         <bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'/></iq>",
    );
    test.handle(bound("balcony"));
    assert_eq!(
        test.feed("<message xmlns='jabber:client'><body>hi</body></message>"),
        "[stanza <message><body>hi</body></message>]"
    );
    assert_eq!(
        test.feed("</stream>"),
        "[closing ByPeer]</stream:stream>[disconnect]",
        "the client's own end tag"
    );
}

#[test]
fn root_element_other_than_stream_is_bad_format_s4_9_3_1() {
    let output = TestStream::secure().feed(
        "<stream:x to='im.example.com' version='1.0' xmlns='jabber:client' \
         xmlns:stream='http://etherx.jabber.org/streams'>",
    );
    assert_error(&output, "bad-format");
}

#[test]
fn garbage_is_answered_by_a_header_and_an_error_s4_9_1_2() {
    for (garbage, condition) in [
        ("GET / HTTP/1.1\r\n\r\n", "not-well-formed"),
        ("\u{16}\u{3}\u{1}", "not-well-formed"),
        ("<!DOCTYPE x>", "restricted-xml"),
        (
            "<?xml version='1.0' encoding='UTF-16'?><stream:stream>",
            "unsupported-encoding",
        ),
        ("<stream:stream>", "not-well-formed"),
        ("</stream:stream>", "not-well-formed"),
    ] {
        let output = TestStream::clear().feed(garbage);
        assert!(output.starts_with(&header(1, " version='1.0'")), "{output}");
        assert_error(&output, condition);
    }
}

/// Some clients send a `from` that is not an account: sendxmpp sends its host name, and other tools the system user
/// name.
#[test]
fn a_from_that_names_no_account_is_ignored_on_every_stream_s4_7_1() {
    for (from, to) in [
        ("vm", " to='vm'"),
        ("host.example.org", " to='host.example.org'"),
        ("im.example.com", " to='im.example.com'"),
        ("vm/x", " to='vm'"),
        ("@", ""),
        ("", ""),
        ("two words@im.example.com", ""),
    ] {
        let hello = hello(&format!("from='{from}' to='im.example.com' version='1.0'"));
        let mut test = TestStream::new(StreamTlsMode::StartTls(StartTlsPolicy::Required));
        let opened = |id| header(id, &format!("{to} version='1.0'")) + "<stream:features>";
        assert!(test.feed(&hello).starts_with(&opened(1)), "{from}");
        test.feed(STARTTLS);
        test.handle(StreamInput::TlsEstablished(StreamTlsDetails::default()));
        assert!(test.feed(&hello).starts_with(&opened(2)), "{from}");
        test.feed(AUTH);
        assert!(test.handle(success()).contains("[authenticated"), "{from}");
        assert!(test.feed(&hello).starts_with(&opened(3)), "{from}");
    }
}

#[test]
fn restarted_stream_cannot_change_host_or_account() {
    for (attributes, condition) in [
        ("to='other.example' version='1.0'", "not-authorized"),
        (
            "from='romeo@im.example.com' to='im.example.com' version='1.0'",
            "invalid-from",
        ),
    ] {
        let mut test = TestStream::greeted();
        test.feed(AUTH);
        test.handle(success());
        assert_error(&test.feed(&hello(attributes)), condition);
    }
    let mut test = TestStream::greeted();
    test.feed(AUTH);
    test.handle(success());
    let output = test.feed(&hello("from='juliet@im.example.com/balcony' version='1.0'"));
    assert!(output.contains("<bind "), "{output}");
}

#[test]
fn white_space_before_the_header_is_tolerated_s11_7() {
    let output = TestStream::secure().feed(&format!("\n {CLIENT_HEADER}"));
    assert!(output.contains("<stream:features>"), "{output}");
}

#[test]
fn second_header_without_a_restart_is_a_stream_error_s4_3_3() {
    let mut test = TestStream::greeted();
    assert_error(&test.feed(CLIENT_HEADER), "restricted-xml");

    let mut test = TestStream::greeted();
    assert_error(
        &test.feed(&hello("to='im.example.com'")),
        "unsupported-stanza-type",
    );
}

#[test]
fn namespaces_of_a_replaced_stream_are_forgotten_s4_8_5() {
    let mut test = TestStream::secure();
    test.feed(&hello(
        "xmlns:a='urn:ietf:params:xml:ns:xmpp-sasl' to='im.example.com' version='1.0'",
    ));
    let auth = "<a:auth mechanism='SCRAM-SHA-1'/>";
    assert_eq!(test.feed(auth), "[start SCRAM-SHA-1 None]");
    test.handle(success());
    test.feed(CLIENT_HEADER);
    assert_error(&test.feed(auth), "not-well-formed");
}
