//! RFC 3922 §4 and RFC 3862.

use rookery_stanza::{MessageType, Stanza, StanzaType};

use super::{jid, payload, stanza};
use crate::{CpimObject, SipMappingError, UriScheme};

fn to_cpim(attributes: &str, children: &str) -> String {
    let addresses = "from='juliet@a.example/balcony' to='romeo@b.example/orchard'";
    let message = stanza(&format!(
        "<message {addresses} {attributes}>{children}</message>"
    ));
    let entity = CpimObject::from_message(&message, UriScheme::Im)
        .unwrap()
        .to_entity();
    assert!(entity.content_type().is("message/cpim"));
    String::from_utf8(entity.content).unwrap()
}

fn from_cpim(headers: &str, content: &str) -> Result<Stanza, SipMappingError> {
    let addresses =
        "From: \"Romeo <M>\" <im:romeo@b.example>\r\nTo: Juliet C <im:juliet@a.example>\r\n";
    CpimObject::parse(format!("{addresses}{headers}\r\n{content}").as_bytes())?.to_message()
}

const TEXT: &str = "Content-type: text/plain; charset=utf-8\r\n\r\nhello";

#[test]
fn addresses_lose_their_resource_and_the_body_is_plain_text_in_utf8() {
    assert_eq!(
        to_cpim("", "<body>a &lt; ü</body>"),
        "From: <im:juliet@a.example>\r\nTo: <im:romeo@b.example>\r\n\r\nContent-Type: text/plain; charset=utf-8\r\n\r\na < ü"
    );
}

#[test]
fn the_id_type_thread_and_extensions_of_a_message_are_dropped() {
    let more =
        "<body>hi</body><thread>t</thread><nick xmlns='http://jabber.org/protocol/nick'>J</nick>";
    assert_eq!(
        to_cpim("id='1' type='chat'", more),
        to_cpim("", "<body>hi</body>")
    );
}

#[test]
fn subjects_become_headers_with_their_language() {
    let object = to_cpim(
        "",
        "<subject>Hi</subject><subject xml:lang='de'>Hallo</subject><body>x</body>",
    );
    assert!(
        object.contains("\r\nSubject: Hi\r\nSubject:;lang=de Hallo\r\n\r\n"),
        "{object}"
    );
}

#[test]
fn a_subject_or_its_language_cannot_add_a_header() {
    let object = to_cpim(
        "",
        "<subject xml:lang='a&#10;From: x'>a\\&#13;\nFrom: &lt;im:x@c.example></subject><body>x</body>",
    );
    assert!(
        object.contains("\r\nSubject: a\\\\\\r\\nFrom: <im:x@c.example>\r\n\r\n"),
        "{object}"
    );
}

#[test]
fn addresses_lose_their_scheme_and_formal_name_and_plain_text_becomes_the_body() {
    let message = from_cpim("", TEXT).unwrap();
    assert_eq!(message.kind, StanzaType::Message(MessageType::Normal));
    assert_eq!(
        (&message.from, &message.to),
        (
            &Some(jid("romeo@b.example")),
            &Some(jid("juliet@a.example"))
        )
    );
    assert_eq!(payload(&message), "<body>hello</body>");
}

#[test]
fn cc_date_time_and_extension_headers_are_not_passed_on() {
    let headers = "cc: <im:nurse@a.example>\r\nDateTime: 2026-03-01T10:00:00Z\r\nNS: My <urn:x>\r\nMy.Mood: glad\r\n";
    assert_eq!(
        payload(&from_cpim(headers, TEXT).unwrap()),
        "<body>hello</body>"
    );
}

#[test]
fn subject_headers_become_subjects_with_their_language() {
    let message = from_cpim(
        "Subject: a\\tb\\u00e4\r\nSubject:;x=\"a b\";lang=de Hallo du\r\n",
        TEXT,
    )
    .unwrap();
    assert_eq!(
        payload(&message),
        "<subject>a\tbä</subject><subject xml:lang='de'>Hallo du</subject><body>hello</body>"
    );
}

#[test]
fn a_message_that_requires_an_extension_is_refused() {
    assert_eq!(
        from_cpim("Require: My.Mood\r\n", TEXT).err(),
        Some(SipMappingError::RequiredExtension)
    );
}

#[test]
fn the_content_id_becomes_the_stanza_id() {
    let message = from_cpim("", &format!("Content-ID: <1@b.example>\r\n{TEXT}")).unwrap();
    assert_eq!(message.id.as_deref(), Some("1@b.example"));
}

#[test]
fn only_plain_text_in_utf8_or_ascii_becomes_a_body() {
    let with = |headers: &str| from_cpim("", &format!("{headers}\r\n\r\nhello")).map(drop);
    assert_eq!(
        with("Content-Type: TEXT/PLAIN;\r\n charset=\"US-ASCII\""),
        Ok(())
    );
    for headers in [
        "Content-Type: text/html",
        "Content-Type: text/plain; charset=iso-8859-1",
        "Content-Type: text/plain\r\nContent-Transfer-Encoding: base64",
    ] {
        assert_eq!(
            with(headers),
            Err(SipMappingError::ContentType),
            "{headers}"
        );
    }
    assert!(matches!(
        from_cpim("", &format!("{TEXT}\u{1}")),
        Err(SipMappingError::Malformed(_))
    ));
}

#[test]
fn an_object_may_start_with_its_own_content_type_and_have_bare_line_feeds() {
    let object = "Content-type: Message/CPIM\n\nFrom: <sip:romeo@b.example>\nTo: <sip:juliet@a.example>\n\nContent-Type: text/plain\n\nhi";
    let message = CpimObject::parse(object.as_bytes())
        .unwrap()
        .to_message()
        .unwrap();
    assert_eq!(payload(&message), "<body>hi</body>");
}
