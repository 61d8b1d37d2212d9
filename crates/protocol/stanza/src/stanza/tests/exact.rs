//! Payloads are forwarded byte for byte, unless they have unusual syntax.

use super::*;

/// Payloads that careless reserialisation would change.
const PAYLOADS: &[&str] = &[
    // A payload with white space, references, both kinds of quotes, and empty elements as `<b></b>` and `<c/>`.
    "\n  <body>  a\t&amp;&quot;&apos;&gt;&#13; > \"' </body>\n  <a x=\"1\" y='2&#10;3'/><b></b><c/>\n",
    // A payload that declares a namespace prefix, uses it, and redeclares it in a child.
    "<x:a xmlns:x='urn:1'><x:b xmlns:x='urn:2' x:c='d'><e xmlns=''/></x:b></x:a><f xmlns='urn:3'><g xml:lang='de'/></f>",
    // An element that redeclares its namespace.
    "<body xmlns='jabber:client'>b</body>",
    // Characters outside the BMP, combining characters, and text in no Unicode normal form.
    "<body>\u{1f469}\u{200d}\u{1f4bb} e\u{301} \u{e9} \u{fb01} \u{5e9}\u{5c1}</body>",
    // An OMEMO message (XEP-0384): Base64 in many elements.
    "<encrypted xmlns='eu.siacs.conversations.axolotl'><header sid='1234'><key rid='31415' prekey='true'>\
     MwohBR+/kLmn==</key><key rid='12321'>b64/enc+oded\n</key><iv>TWFu</iv></header><payload>QUJD</payload></encrypted>\
     <store xmlns='urn:xmpp:hints'/><body>I sent you an OMEMO encrypted message</body>",
];

#[test]
fn payload_is_forwarded_byte_for_byte() {
    for payload in PAYLOADS {
        let xml = format!("<message id='1'>{payload}</message>");
        let message = stanza(&xml);
        assert_eq!(message.payload(), payload.as_bytes());
        assert_eq!(written(&message), xml);
    }
}

/// Unusual syntax and its normalised form.
const UNUSUAL_SYNTAX: &[(&str, &str)] = &[
    ("<body>Gr&#252;&#xDF;e</body>", "<body>Grüße</body>"),
    (
        "<body\n  xml:lang = 'de'\n>a</body >",
        "<body xml:lang='de'>a</body>",
    ),
    (
        "<body><![CDATA[<not a='tag'>&amp;]] >]]><![CDATA[]]></body>",
        "<body>&lt;not a='tag'&gt;&amp;amp;]] &gt;</body>",
    ),
    // A signed object in a CDATA section (RFC 3923 §3.2).
    (
        "<e2e xmlns='urn:ietf:params:xml:ns:xmpp-e2e'>\n<![CDATA[\nContent-type: Message/CPIM\r\n\r\n\
         From: Juliet Capulet <im:juliet@example.com>\n--next--\n]]>\n</e2e>",
        "<e2e xmlns='urn:ietf:params:xml:ns:xmpp-e2e'>\n\nContent-type: Message/CPIM\n\n\
         From: Juliet Capulet &lt;im:juliet@example.com&gt;\n--next--\n\n</e2e>",
    ),
    // Prefixes and declarations stay in place, because signatures cover them.
    (
        "<x:a xmlns:x='urn:1' ><x:b xmlns:x='urn:2' x:c=\"d\"/><x:b/></x:a>",
        "<x:a xmlns:x='urn:1'><x:b xmlns:x='urn:2' x:c='d'/><x:b/></x:a>",
    ),
];

#[test]
fn payload_with_unusual_syntax_is_normalised() {
    for (rare, plain) in UNUSUAL_SYNTAX {
        for prefix in ["", "c:"] {
            let tag = format!("{prefix}message id='1' xmlns:c='jabber:client'");
            let message = stanza(&format!("<{tag}>{rare}</{prefix}message>"));
            assert_eq!(message.payload(), plain.as_bytes());
            assert_eq!(message.names().len(), 1);
            assert_eq!(message.names()[0].range(), 0..plain.len());
        }
        // An earlier version stored the payload without normalising it.
        let stored = format!("<message id='1'>{rare}</message>");
        let again = Stanza::parse_trusted(stored.into()).unwrap();
        assert_eq!(again.payload(), plain.as_bytes());
    }
}

#[test]
fn attributes_with_unusual_syntax_are_normalised() {
    let message =
        stanza("<message\tid = '&#49;' xmlns:x='urn:x'\n x:a = \"&#50;\" ><body/></message>");
    assert_eq!(message.id.as_deref(), Some("1"));
    assert_eq!(
        written(&message),
        "<message id='1' x:a='2' xmlns:x='urn:x'><body/></message>"
    );
}

#[test]
fn stream_namespace_is_checked_for_normalised_stanzas() {
    let namespaces = StreamNamespaces::with_default(ns::SERVER);
    let frame = Bytes::from_static(b"<message><body ></body></message>");
    let refused = Stanza::parse(frame, &namespaces, &XmlLimits::default());
    assert!(matches!(refused, Err(StanzaParseError::InvalidNamespace)));
}

#[test]
fn stored_names_that_clients_refuse_are_replaced() {
    let stored = "<message id='1'><body>a</body><😀 xmlns='urn:x'/></message>";
    assert!(matches!(refused(stored), StanzaParseError::Xml(_)));
    let message = Stanza::parse_trusted(stored.into()).unwrap();
    assert_eq!(
        written(&message),
        "<message id='1'><body>a</body><_x1F600_ xmlns='urn:x'/></message>"
    );
    assert!(Stanza::parse_trusted("<message><a></message>".into()).is_err());
}

#[test]
fn payload_shares_the_input_buffer() {
    let frame = Bytes::from_static(b"<message><body>a</body></message>");
    let message = Stanza::parse(frame.clone(), &ordinary(), &XmlLimits::default()).unwrap();
    assert_eq!(message.payload().as_ptr(), frame.slice(9..).as_ptr());
    assert_eq!(
        message.clone().payload().as_ptr(),
        message.payload().as_ptr()
    );
}

#[test]
fn payload_of_a_prefixed_stanza_is_unchanged_if_it_does_not_use_the_prefix() {
    let payload = "<a xmlns='urn:a'>&quot;b\"</a>";
    let message = stanza(&format!(
        "<c:message xmlns:c='jabber:client'>{payload}</c:message>"
    ));
    assert_eq!(message.payload(), payload.as_bytes());
    assert_eq!(
        written(&message),
        format!("<message xmlns:c='jabber:client'>{payload}</message>")
    );
}

#[test]
fn payload_that_uses_the_prefix_of_its_stanza_keeps_the_declaration() {
    let message = stanza("<c:message xmlns:c='jabber:client'><c:body>A</c:body></c:message>");
    assert!(message.has("body", ns::CLIENT));
    assert_eq!(
        written(&message),
        "<message xmlns:c='jabber:client'><c:body>A</c:body></message>"
    );
    assert_eq!(
        message.child("body", ns::CLIENT).unwrap().unwrap().text(),
        "A"
    );
}

#[test]
fn payload_that_inherits_another_default_namespace_is_reserialised() {
    let message = stanza(
        "<c:message xmlns:c='jabber:client' xmlns='urn:a'><b> <c:body>&#65;</c:body></b></c:message>",
    );
    assert!(message.has("b", "urn:a"));
    assert_eq!(
        written(&message),
        "<message><b xmlns='urn:a'> <body xmlns='jabber:client'>A</body></b></message>"
    );
}

#[test]
fn prefix_of_the_stream_header_is_declared_where_it_is_used() {
    let namespaces = ordinary().and_prefix("x", "urn:x");
    let message = stanza_under(
        "<message x:a='1'><body>A</body><x:b x:c='2'>&#65;</x:b></message>",
        &namespaces,
    );
    assert!(message.has("b", "urn:x") && message.has("body", ns::CLIENT));
    let anew = stanza(&written(&message)).to_element().unwrap();
    assert_eq!(anew.attribute_ns("a", "urn:x"), Some("1"));
    assert_eq!(
        anew.child("b", "urn:x").unwrap().attribute_ns("c", "urn:x"),
        Some("2")
    );
    assert_eq!(anew.child("b", "urn:x").unwrap().text(), "A");
}

#[test]
fn prefixed_content_namespace_is_accepted_by_rfc_6120_s4_8_5() {
    let namespaces = StreamNamespaces::with_default(ns::STREAM).and_prefix("app", ns::CLIENT);
    let message = stanza_under(
        "<app:message to='romeo@example.net' type='chat'><app:body>Art thou not Romeo?</app:body></app:message>",
        &namespaces,
    );
    let expected =
        "<message to='romeo@example.net' type='chat'><body>Art thou not Romeo?</body></message>";
    assert_eq!(written(&message), expected);
    assert_eq!(
        message.child("body", ns::CLIENT).unwrap().unwrap().text(),
        "Art thou not Romeo?"
    );
}

#[test]
fn reserialised_stanza_may_exceed_the_attribute_limit() {
    let header =
        b"<s:s xmlns:s='http://etherx.jabber.org/streams' xmlns='jabber:client' xmlns:p='urn:p'>";
    let namespaces = rookery_xml::read_header(header, &XmlLimits::default())
        .unwrap()
        .namespaces;
    let limits = XmlLimits {
        max_attributes: 2,
        ..XmlLimits::default()
    };
    let xml = "<message><x p:a='1' p:b='2'/></message>";
    let stanza = Stanza::parse(Bytes::from_static(xml.as_bytes()), &namespaces, &limits).unwrap();
    assert!(
        written(&stanza).contains("='urn:p'"),
        "{}",
        written(&stanza)
    );
}
