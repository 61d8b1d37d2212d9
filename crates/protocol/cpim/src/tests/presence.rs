//! RFC 3922 §5 and §6.3, RFC 8048 §6.

use rookery_stanza::{PresenceType, Stanza, StanzaType};

use super::{jid, payload, stanza};
use crate::{
    CpimObject, MimeEntity, PIDF, PresenceTuple, SipMappingError, UriScheme, parse_pidf, write_pidf,
};

const OPEN: &str = "<status><basic>open</basic></status>";

fn tuple(resource: &str, attributes: &str, children: &str) -> PresenceTuple {
    let xml =
        format!("<presence from='juliet@a.example/{resource}' {attributes}>{children}</presence>");
    PresenceTuple::from_stanza(&stanza(&xml)).unwrap()
}

fn document(tuples: &[PresenceTuple]) -> String {
    let entity = write_pidf(&jid("juliet@a.example").bare(), tuples, UriScheme::Im).unwrap();
    String::from_utf8(entity.content).unwrap()
}

fn to_pidf(attributes: &str, children: &str) -> String {
    document(&[tuple("balcony", attributes, children)])
}

fn from_cpim(
    headers: &str,
    content_type: &str,
    children: &str,
) -> Result<Vec<Stanza>, SipMappingError> {
    let object = format!(
        "From: Romeo <im:romeo@b.example>\r\nTo: Juliet <im:juliet@a.example>\r\n{headers}\r\n\
         Content-Type: {content_type}\r\nContent-ID: <7@b.example>\r\n\r\n<?xml version='1.0'?>\n<!-- <a> -->\
         <presence xmlns='urn:ietf:params:xml:ns:pidf' entity='pres:romeo@b.example'>{children}</presence>\n"
    );
    CpimObject::parse(object.as_bytes())?.to_presences()
}

/// Converts a PIDF document to a presence stanza, and returns the stanza's payload as XML. The document consists of one
/// `<tuple/>` that contains `children`, followed by the XML in `rest`.
fn from_tuple(children: &str, rest: &str) -> String {
    let stanzas = from_cpim(
        "",
        PIDF,
        &format!("<tuple id='orchard'>{children}</tuple>{rest}"),
    )
    .unwrap();
    payload(&stanzas[0]).to_owned()
}

#[test]
fn presence_is_a_pidf_document_in_utf8_inside_an_object_with_bare_addresses() {
    let (from, to) = (
        jid("juliet@a.example/balcony"),
        jid("romeo@b.example/orchard"),
    );
    let content = write_pidf(&from.bare(), &[tuple("balcony", "", "")], UriScheme::Im).unwrap();
    let object = CpimObject::new(&from, &to, UriScheme::Im, content)
        .unwrap()
        .to_entity();
    assert_eq!(
        String::from_utf8(object.content).unwrap(),
        "From: <im:juliet@a.example>\r\nTo: <im:romeo@b.example>\r\n\r\nContent-Type: application/pidf+xml; charset=utf-8\r\n\r\n\
         <?xml version='1.0' encoding='UTF-8'?>\n<presence xmlns='urn:ietf:params:xml:ns:pidf' entity='pres:juliet@a.example'>\
         <tuple id='ID-balcony'><status><basic>open</basic></status><contact>im:juliet@a.example</contact></tuple></presence>"
    );
}

#[test]
fn unavailable_presence_is_closed_and_other_types_have_no_tuple() {
    assert!(to_pidf("type='unavailable'", "").contains("<basic>closed</basic>"));
    assert_eq!(
        PresenceTuple::from_stanza(&stanza("<presence type='subscribe'/>")),
        None
    );
}

#[test]
fn the_id_and_extensions_of_presence_are_dropped() {
    assert_eq!(
        to_pidf(
            "id='1'",
            "<c xmlns='http://jabber.org/protocol/caps' ver='x'/>"
        ),
        to_pidf("", "")
    );
}

#[test]
fn show_becomes_an_extended_status_and_an_activity() {
    let document = to_pidf("", "<show>dnd</show>");
    assert!(
        document.contains("<basic>open</basic><show xmlns='jabber:client'>dnd</show></status>"),
        "{document}"
    );
    assert!(document.contains("<rpid:busy/>"), "{document}");
}

#[test]
fn status_texts_become_notes() {
    let document = to_pidf(
        "",
        "<status>&lt;/note></status><status xml:lang='de'>weg</status>",
    );
    assert!(
        document.contains("<note>&lt;/note&gt;</note><note xml:lang='de'>weg</note>"),
        "{document}"
    );
}

#[test]
fn priorities_are_scaled_and_negative_ones_dropped() {
    for (priority, contact) in [
        (0, " priority='0.000'"),
        (1, " priority='0.007'"),
        (13, " priority='0.102'"),
        (126, " priority='0.992'"),
        (127, " priority='1.000'"),
        (-1, ""),
    ] {
        let document = to_pidf("", &format!("<priority>{priority}</priority>"));
        assert!(
            document.contains(&format!("<contact{contact}>")),
            "{document}"
        );
    }
}

#[test]
fn all_resources_share_one_document_which_always_has_a_tuple() {
    let both = document(&[tuple("1 é", "", "<show>away</show>"), tuple("b", "", "")]);
    assert!(
        both.find("id='ID-b'").unwrap() < both.find("id='ID-1_20_C3_A9'").unwrap(),
        "{both}"
    );
    assert!(document(&[]).contains("<tuple id='ID-'><status><basic>closed</basic>"));
}

#[test]
fn each_tuple_becomes_presence_from_its_own_resource() {
    let tuples = format!(
        "<tuple id='orchard'>{OPEN}</tuple><tuple id='ID-7'><status><basic>closed</basic></status></tuple><tuple id='x'><status><basic>?</basic></status></tuple>"
    );
    let stanzas = from_cpim("", PIDF, &tuples).unwrap();
    let summary: Vec<_> = stanzas
        .iter()
        .map(|it| (it.from.as_ref().unwrap().as_str(), it.kind.type_name()))
        .collect();
    let unavailable = Some("unavailable");
    assert_eq!(
        summary,
        [
            ("romeo@b.example/orchard", None),
            ("romeo@b.example/7", unavailable),
            ("romeo@b.example/x", unavailable)
        ]
    );
    assert_eq!(
        (&stanzas[0].to, stanzas[0].id.as_deref()),
        (&Some(jid("juliet@a.example")), Some("7@b.example"))
    );
}

#[test]
fn other_content_types_never_become_presence() {
    assert_eq!(
        from_cpim("", "text/plain", "").err(),
        Some(SipMappingError::ContentType)
    );
}

#[test]
fn cpim_headers_the_contact_and_the_timestamp_are_not_passed_on() {
    let headers = "cc: <im:n@a.example>\r\nDateTime: 2026-03-01T10:00:00Z\r\nSubject: s\r\nNS: My <urn:x>\r\nRequire: My.Mood\r\n";
    let tuple = format!(
        "<tuple id='a'>{OPEN}<contact>tel:1</contact><timestamp>2026-03-01T10:00:00Z</timestamp></tuple>"
    );
    assert_eq!(payload(&from_cpim(headers, PIDF, &tuple).unwrap()[0]), "");
}

#[test]
fn extended_statuses_and_activities_become_show() {
    let status = |child: &str| format!("<status><basic>open</basic>{child}</status>");
    assert_eq!(
        from_tuple(&status("<show xmlns='jabber:client'>xa</show>"), ""),
        "<show>xa</show>"
    );
    assert_eq!(
        from_tuple(
            &status("<im xmlns='urn:ietf:params:xml:ns:pidf:im'>busy</im>"),
            ""
        ),
        "<show>dnd</show>"
    );
    let person = "<person xmlns='urn:ietf:params:xml:ns:pidf:data-model' id='p'>\
        <activities xmlns='urn:ietf:params:xml:ns:pidf:rpid'><away/></activities><note>out</note></person>";
    assert_eq!(
        from_tuple(OPEN, person),
        "<show>away</show><status>out</status>"
    );
}

#[test]
fn notes_become_status_texts_one_for_each_language() {
    let notes = "<note><![CDATA[<!--a-->]]></note><note>b</note><note xml:lang='de'>c</note>";
    assert_eq!(
        from_tuple(&format!("{OPEN}{notes}"), ""),
        "<status>&lt;!--a--&gt;</status><status xml:lang='de'>c</status>"
    );
}

#[test]
fn contact_priorities_are_scaled_and_never_negative() {
    for (pidf, xmpp) in [
        ("0", Some(0)),
        ("0.007", Some(1)),
        ("0.008", Some(2)),
        ("0.8", Some(102)),
        ("0.999", Some(126)),
        ("1", Some(127)),
        ("-0.5", None),
        ("2", None),
    ] {
        let children = from_tuple(
            &format!("{OPEN}<contact priority='{pidf}'>sip:a@b</contact>"),
            "",
        );
        assert_eq!(
            children,
            xmpp.map(|it| format!("<priority>{it}</priority>"))
                .unwrap_or_default(),
            "{pidf}"
        );
    }
}

#[test]
fn a_document_without_tuples_is_about_the_bare_jid_unless_it_has_a_note() {
    let stanzas = from_cpim("", PIDF, "").unwrap();
    assert_eq!(
        (&stanzas[0].from, stanzas[0].kind),
        (
            &Some(jid("romeo@b.example")),
            StanzaType::Presence(PresenceType::Unavailable)
        )
    );
    assert!(from_cpim("", PIDF, "<note>out</note>").unwrap().is_empty());
}

#[test]
fn entities_and_other_documents_are_refused() {
    for text in [
        "<!DOCTYPE p [<!ENTITY a 'b'>]><presence xmlns='urn:ietf:params:xml:ns:pidf'>&a;</presence>",
        "<presence/>",
        "<!--",
        "",
    ] {
        let parsed = parse_pidf(&MimeEntity::new(PIDF, text.into()));
        assert!(
            matches!(parsed, Err(SipMappingError::Malformed(_))),
            "{text}"
        );
    }
}

#[test]
fn every_person_is_read() {
    let person = |children| {
        format!("<person xmlns='urn:ietf:params:xml:ns:pidf:data-model'>{children}</person>")
    };
    let busy = "<activities xmlns='urn:ietf:params:xml:ns:pidf:rpid'><busy/></activities>";
    let persons = ["", busy, "<note>out</note>"].map(person).concat();
    assert_eq!(
        from_tuple(OPEN, &persons),
        "<show>dnd</show><status>out</status>"
    );
}

#[test]
fn a_document_is_decoded_by_its_mark_charset_or_declaration() {
    let document = |declared| {
        format!(
            "<?xml version='1.0' encoding = \"{declared}\"?><presence xmlns='urn:ietf:params:xml:ns:pidf'>\
         <tuple id='a'>{OPEN}<note>ü¤</note></tuple></presence>"
        )
    };
    let latin1 = |declared| -> Vec<u8> {
        document(declared)
            .chars()
            .map(|it| it.try_into().unwrap())
            .collect()
    };
    let marked = format!("\u{feff}{}", document("UTF-16"));
    let utf16 = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
    for (content_type, bytes, expected) in [
        (PIDF, latin1("ISO-8859-1"), Some("ü¤")),
        (PIDF, latin1("iso-8859-15"), Some("ü€")),
        (PIDF, document("ISO-8859-1").into(), Some("ü¤")),
        (PIDF, document("UTF-16").into(), Some("ü¤")),
        (PIDF, utf16, Some("ü¤")),
        (PIDF, latin1("UTF-8"), None),
        (
            "application/pidf+xml;charset=latin1",
            latin1("UTF-8"),
            Some("ü¤"),
        ),
        ("application/pidf+xml;charset=x", latin1("latin1"), None),
    ] {
        let tuples = parse_pidf(&MimeEntity::new(content_type, bytes)).ok();
        assert_eq!(tuples.as_ref().map(|it| &*it[0].notes[0].text), expected);
    }
}
