//! Stanzas from a bound client (RFC 6120 §4.8, §8, §11).

use super::*;

#[test]
fn many_stanzas_come_out_of_one_read_in_order_s10_1() {
    let output =
        TestStream::bound().feed("<presence/> <message to='a@b'/>\n<iq id='1' type='result'/>");
    assert_eq!(
        output,
        "[stanza <presence/>][stanza <message to='a@b'/>][stanza <iq id='1' type='result'/>]"
    );
}

#[test]
fn burst_of_stanzas_is_processed_in_ordered_batches_s10_1() {
    let mut test = TestStream::bound();
    let each = |write: fn(u32) -> String| (0..200).map(write).collect::<Vec<_>>().concat();
    let burst = each(|id| format!("<message id='{id}'/>"));
    let (mut output, mut turns) = (test.feed(&burst), 1);
    assert!(!output.contains("id='100'"), "{output}");
    while test.stream.has_more() {
        output += &test.feed("");
        turns += 1;
    }
    assert_eq!(output, each(|id| format!("[stanza <message id='{id}'/>]")));
    assert_eq!(turns, 4);
}

#[test]
fn white_space_between_stanzas_is_ignored_s11_7() {
    assert_eq!(TestStream::bound().feed(" \n\t\r\n "), "");
}

#[test]
fn stanzas_have_the_language_of_the_stream_unless_they_have_their_own_s4_7_4() {
    let mut test = TestStream::greeted();
    test.feed(AUTH);
    test.handle(success());
    test.feed(&CLIENT_HEADER.replace(" version='1.0' ", " version='1.0' xml:lang='de-CH' "));
    test.feed(BIND);
    test.handle(bound("balcony"));
    assert_eq!(
        test.feed("<message/><message xml:lang='fr'/>"),
        "[stanza <message xml:lang='de-CH'/>][stanza <message xml:lang='fr'/>]"
    );
}

#[test]
fn a_faulty_stanza_does_not_end_the_stream_s8_3_1() {
    let mut test = TestStream::bound();
    assert_eq!(test.feed("<message to='@'/>"), "[fault jid-malformed]");
    assert_eq!(test.feed("<iq type='get'/>"), "[fault bad-request]");
    assert_eq!(test.feed("<presence/>"), "[stanza <presence/>]");
}

#[test]
fn unknown_first_level_elements_are_unsupported_s4_8_4_s4_9_3_24() {
    for element in [
        "<pubsub/>",
        "<foo xmlns='urn:x'/>",
        "<x:foo xmlns:x='urn:x'/>",
        "<message xmlns='urn:x'/>",
        "<x:message xmlns:x='urn:x'/>",
        "<stream:message/>",
        STARTTLS,
    ] {
        assert_eq!(
            TestStream::bound().feed(element),
            error("unsupported-stanza-type"),
            "{element}"
        );
    }
    assert_eq!(
        TestStream::greeted().feed("<foo xmlns='urn:x'/>"),
        error("unsupported-stanza-type")
    );
}

#[test]
fn jabber_server_stanzas_are_an_invalid_namespace_s4_8_3() {
    for mut test in [TestStream::greeted(), TestStream::bound()] {
        assert_eq!(
            test.feed("<message xmlns='jabber:server'/>"),
            error("invalid-namespace")
        );
    }
}

#[test]
fn a_stanza_with_a_prefix_is_refused_s4_8_5() {
    let stanza = "<c:message xmlns:c='jabber:client'><c:body>hi</c:body></c:message>";
    for mut test in [
        TestStream::greeted(),
        TestStream::authenticated(),
        TestStream::bound(),
    ] {
        assert_eq!(test.feed(stanza), error("bad-namespace-prefix"));
    }
}

#[test]
fn rejected_xml_gets_the_matching_stream_error_s11() {
    for (xml, condition) in [
        (
            "<message><foo:body>What is this foo?</foo:body></message>",
            "not-well-formed",
        ),
        (
            "<message><body>No closing tag!</message></message>",
            "not-well-formed",
        ),
        ("<message><body>&nbsp;</body></message>", "restricted-xml"),
        ("<message><!-- x --></message>", "restricted-xml"),
        ("<message><?x y?></message>", "restricted-xml"),
        ("<!DOCTYPE x>", "restricted-xml"),
        ("text", "bad-format"),
        ("<message>\u{1}</message>", "not-well-formed"),
        ("</other>", "not-well-formed"),
    ] {
        assert_error(&TestStream::bound().feed(xml), condition);
    }
    let mut effects = Vec::new();
    let mut test = TestStream::bound();
    test.stream.receive(
        b"<message><body>\xC3\x28</body></message>",
        test.now,
        &mut effects,
    );
    assert_error(&written(&effects), "unsupported-encoding");
}
