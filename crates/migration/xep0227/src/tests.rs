//! Tests of the reader, on documents with each server's quirks.

use std::fs;
use std::io::BufReader;

use data_encoding::BASE64;
use proptest::prelude::*;
use rookery_import_stream::{AccountData, FormOption, MemorySink, PubsubData, Record, xml_text};
use rookery_xml::Element;
use tempfile::TempDir;

use super::*;

const NAMESPACES: &str = "xmlns='urn:xmpp:pie:0' xmlns:xi='http://www.w3.org/2001/XInclude'";

fn export(users: &str) -> String {
    format!("<server-data {NAMESPACES}><host jid='h'>{users}</host></server-data>")
}

fn parsed(text: impl AsRef<[u8]>) -> MemorySink {
    let mut sink = MemorySink::default();
    read_bytes(text.as_ref(), &mut sink).unwrap();
    sink
}

fn user(children: &str) -> MemorySink {
    parsed(export(&format!("<user name='a'>{children}</user>")))
}

fn owners(sink: &MemorySink) -> Vec<&str> {
    sink.records.iter().map(|it| it.0.as_str()).collect()
}

/// Reads a directory that also has a `link` to `../outside.xml`.
fn directory(files: &[(&str, &str)]) -> Result<MemorySink, ReadError> {
    let parent = TempDir::new().unwrap();
    let root = parent.path().join("export");
    fs::create_dir_all(root.join("users")).unwrap();
    fs::write(root.join("../outside.xml"), "<user name='outside'/>").unwrap();
    std::os::unix::fs::symlink("../outside.xml", root.join("link")).unwrap();
    for (name, text) in files {
        fs::write(
            root.join(name),
            text.replace("PARENT", parent.path().to_str().unwrap()),
        )
        .unwrap();
    }
    assert!(is_export(&root));
    let mut sink = MemorySink::default();
    read(&root, &mut sink).map(|()| sink)
}

proptest! {
    #[test]
    fn payloads_survive_any_buffering_and_truncation_is_noticed(
        text in "[<>&'\"/\\]\r\nü-]{0,9}",
        capacity in 1..40usize,
        cut: prop::sample::Index,
    ) {
        let payload = Element::new("user", "urn:x").with_attribute("a", text.clone()).with_text(&text);
        let written = xml_text(&payload.clone().with_text("!")).replace('!', "<!-- </user> --><![CDATA[</user>]]]>");
        let xml = export(&format!("<user name='a'><query xmlns='jabber:iq:private'>{written}</query></user>"));
        let mut sink = MemorySink::default();
        let document = Document::new("", BufReader::with_capacity(capacity, xml.as_bytes()));
        Reader::new(Files::default(), 0, &mut sink).document(document, Parent::Export).unwrap();
        let expected = AccountData::PrivateXml(xml_text(&payload.with_text("</user>]")));
        prop_assert_eq!(&sink.records[1].1, &Record::Account(expected));
        prop_assert!(parsed(&xml.as_bytes()[..cut.index(xml.len())]).report.is_incomplete);
    }
}

#[test]
fn keys_are_told_by_their_length() {
    for (length, times) in [(20, 1), (32, 1), (20, 2), (64, 2)] {
        let encode =
            |text: &str| (0..times).fold(text.to_owned(), |it, _| BASE64.encode(it.as_bytes()));
        let [stored, server, salt] =
            [&*"a".repeat(length), &"b".repeat(length), "salt"].map(encode);
        let keys = AccountData::ScramKeys {
            salt: b"salt".into(),
            iterations: 10,
            stored_key: vec![b'a'; length],
            server_key: vec![b'b'; length],
        };
        assert_eq!(
            credentials::password(&format!("scram:{stored},{server},{salt},10")),
            keys
        );
        let sink = user(&format!(
            "<scram-credentials mechanism='SCRAM-SHA-1'><iter-count>10.0</iter-count><salt>{salt}</salt>\
             <server-key>{server}</server-key><stored-key>{stored}</stored-key></scram-credentials>"
        ));
        assert_eq!(sink.records[1].1, Record::Account(keys));
    }
    let lookalike = "scram:only,some,text,1";
    assert_eq!(
        credentials::password(lookalike),
        AccountData::Password(lookalike.into())
    );
}

#[test]
fn ejabberds_ban_is_not_lifted() {
    let sink = user(
        "<query xmlns='jabber:iq:private'><banned xmlns='jabber:ejabberd:banned'><reason>spam</reason></banned></query>",
    );
    assert_eq!(
        sink.records[1].1,
        Record::Account(AccountData::Ban {
            reason: Some("spam".into()),
            since: 0
        })
    );
}

#[test]
fn prosodys_requests_nodes_and_archives_are_read() {
    let sink = user(
        "<presence from='b@h' type='subscribe'/><archive xmlns='urn:xmpp:pie:0#mam'><result id='r'><forwarded>\
         <delay stamp='1970-01-01T00:00:01Z'/><message>a\r\nb</message></forwarded></result></archive>\
         <pubsub xmlns='http://jabber.org/protocol/pubsub#owner'><configure node='n'><x xmlns='jabber:x:data'>\
         <field var='pubsub#access_model'/></x></configure><subscriptions node='n'>\
         <subscription jid='b@h' subscribed='subscribed'/></subscriptions></pubsub>",
    );
    assert!(format!("{:?}", sink.records[1]).contains("<presence xmlns='jabber:client'"));
    let Record::Pubsub(PubsubData::Node(node)) = &sink.records[2].1 else {
        panic!("{sink:?}")
    };
    assert_eq!(
        node.options,
        [FormOption::new("pubsub#access_model", "presence")]
    );
    assert_eq!(node.subscriptions, [("b@h".into(), "subscribed".into())]);
    let (_, time, message) = &sink.messages[0];
    assert_eq!(
        (*time, &*message.id, &*message.xml),
        (1000, "r", "<message xmlns='jabber:client'>a\nb</message>")
    );
}

#[test]
fn openfires_dates_are_repaired_and_its_placeholder_is_no_password() {
    let sink = parsed(export(
        r#"<user name="a" password="a"><offline-messages><message>
           <delay xmlns="urn:xmpp:delay" stamp="Sun Mar 01 10:00:00 CET 2020"/></message></offline-messages></user>"#,
    ));
    assert!(
        matches!(&sink.records[1].1, Record::Offline(it) if it.xml.contains("2020-03-01T09:00:00Z"))
    );
    assert_eq!(sink.report.omissions.len(), 1);
    assert!(matches!(
        directory(&[("a.xml", "<Openfire/>")]),
        Err(ReadError::Refused(_))
    ));
}

#[test]
fn damage_stays_in_its_element_and_entities_are_not_expanded() {
    let deep = "<a>".repeat(500) + &"</a>".repeat(500);
    for damage in ["&e;", "\0", "<FN>", "</FN>", "<FN a='>", "<vCard>", &deep] {
        let users = format!(
            "<user name='a'>\n<vCard xmlns='vcard-temp'>{damage}</vCard></user><user name='b'/>"
        );
        let sink = parsed(format!(
            "<!DOCTYPE d [<!ENTITY e '<FN/>'>]>{}",
            export(&users)
        ));
        assert_eq!(
            (owners(&sink), sink.report.damaged),
            (vec!["a@h", "b@h"], 1),
            "{damage}"
        );
        assert_eq!(sink.report.damage[0].place, "export:2");
    }
    assert!(parsed("<server-data>".repeat(10_000)).report.is_incomplete);
}

#[test]
fn each_file_is_read_once() {
    let host = format!(
        "<host {NAMESPACES} jid='h'><xi:include href='a%20a.xml'/><xi:include href='export/users/b.xml'/></host>"
    );
    let sink = directory(&[
        (
            "main.xml",
            &format!("<server-data {NAMESPACES}><xi:include href='host.xml'/></server-data>"),
        ),
        ("host.xml", &host),
        ("a a.xml", "<user name='a'/>"),
        (
            "users/b.xml",
            "<user xmlns='http://www.xmpp.org/extensions/xep-0227.html#ns' name='b'/>",
        ),
    ])
    .unwrap();
    assert_eq!(
        (
            owners(&sink),
            sink.report.damaged,
            sink.report.warnings.len()
        ),
        (vec!["a@h", "b@h"], 0, 1)
    );
    let same = export("<user name='a'/>");
    assert!(directory(&[("monday.xml", &same), ("friday.xml", &same)]).is_err());
}

#[test]
fn includes_stay_inside_the_export_and_out_of_users_hands() {
    for href in [
        "../outside.xml",
        "%2e%2e/outside.xml",
        "PARENT/outside.xml",
        "link",
        "main.xml",
        "users",
    ] {
        let sink = directory(&[(
            "main.xml",
            &export(&format!("<xi:include href='{href}'/><user name='a'/>")),
        )])
        .unwrap();
        assert_eq!(
            (owners(&sink), sink.report.is_incomplete),
            (vec!["a@h"], true),
            "{href}"
        );
    }
    let thief = export(
        "<user name='a'><query xmlns='jabber:iq:private'><xi:include href='users/b.xml'/></query></user>",
    );
    let sink = directory(&[("main.xml", &thief), ("users/b.xml", "<secret/>")]).unwrap();
    assert!(!format!("{sink:?}").contains("secret"));
}
