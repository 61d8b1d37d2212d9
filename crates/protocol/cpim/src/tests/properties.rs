//! Round trips of arbitrary addresses, messages and presence.

use proptest::prelude::*;
use rookery_stanza::{Jid, MessageType, Stanza, ns};
use rookery_xml::Element;

use super::jid;
use crate::{
    Availability, CpimObject, LocalisedText, PresenceTuple, UriScheme, jid_to_uri, parse_pidf,
    uri_to_jid, write_pidf,
};

/// Text with the characters that are special in XML, MIME or CPIM.
const TEXT: &str = "[a-c<>&'\";:\\\\u0-9\t\r\n é🐦\\]-]{0,24}";

fn availability() -> impl Strategy<Value = Availability> {
    use Availability::{Available, Away, Chat, DoNotDisturb, ExtendedAway, Unavailable};
    prop::sample::select(vec![
        Chat,
        Available,
        Away,
        ExtendedAway,
        DoNotDisturb,
        Unavailable,
    ])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn a_jid_with_a_uri_comes_back(local in r"([a-c#%;?=(+.é]|\\|\\2[067f]|\\5c|5c){1,8}", resource in "[!-~é][ -~]{0,8}") {
        let address = Jid::from_parts(Some(&local), "a.example", Some(&resource)).unwrap();
        if let Ok(uri) = jid_to_uri(&address, UriScheme::Sip) {
            prop_assert!(uri.bytes().all(|it| it.is_ascii_graphic() && !b"<>\"".contains(&it)), "{}", uri);
            prop_assert_eq!(uri_to_jid(&uri), Ok(address));
        }
    }

    #[test]
    fn a_sip_user_name_comes_back(name in "([a-c&'/]|%5C|%40|%3A|27|5c|40){1,8}") {
        let uri = format!("sip:{name}@b.example");
        prop_assert_eq!(jid_to_uri(&uri_to_jid(&uri).unwrap(), UriScheme::Sip), Ok(uri));
    }

    #[test]
    fn a_message_comes_back(subject in TEXT, body in TEXT, language in prop::option::of("[a-z]{2}")) {
        let subject = LocalisedText::new(format!("s{subject}s"), language.as_deref()).to_element("subject");
        let message = Stanza::message(MessageType::Normal)
            .with_from(jid("juliet@a.example"))
            .with_to(jid("romeo@b.example"))
            .with_payloads(&[subject, Element::new("body", ns::CLIENT).with_text(body)]);
        let entity = CpimObject::from_message(&message, UriScheme::Im).unwrap().to_entity();
        let back = CpimObject::parse(&entity.content).unwrap().to_message().unwrap();
        prop_assert_eq!(back.to_element(), message.to_element());
    }

    #[test]
    fn presence_comes_back(
        resource in "[!-~é][ -~]{0,8}",
        availability in availability(),
        note in TEXT,
        priority in prop::option::of(0_u8..=127),
    ) {
        let tuple = PresenceTuple { priority, ..PresenceTuple::new(Some(resource), availability) };
        let tuples = [tuple.with_notes(vec![LocalisedText::new(note, None)])];
        let user = jid("juliet@a.example").bare();
        prop_assert_eq!(&parse_pidf(&write_pidf(&user, &tuples, UriScheme::Sip).unwrap()).unwrap(), &tuples);
        prop_assert_eq!(PresenceTuple::from_stanza(&tuples[0].to_stanza(&user)), Some(tuples[0].clone()));
    }
}
