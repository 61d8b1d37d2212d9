//! Property tests: each payload parser either rejects an element or round-trips it.

use proptest::prelude::*;
use rookery_xml::Element;
use std::fmt::Debug;

use super::archive::{ArchiveMetadata, MamFin, MamPreferences, MamQuery, MamResult};
use super::carbon::{CarbonPayload, CarbonsToggle};
use super::client_state::ClientState;
use super::forwarded::ForwardedStanza;
use super::hint::ProcessingHint;
use super::result_set::{ResultSetReply, ResultSetRequest};
use super::retraction::{RetractionRequest, RetractionTombstone};
use super::stanza_id::{OriginId, StanzaId};
use crate::{BareJid, MessageType, Stanza, ns};

/// Names and namespaces of the payload elements to generate.
const ELEMENTS: &[(&str, &str)] = &[
    ("query", ns::ARCHIVE),
    ("fin", ns::ARCHIVE),
    ("result", ns::ARCHIVE),
    ("metadata", ns::ARCHIVE),
    ("start", ns::ARCHIVE),
    ("end", ns::ARCHIVE),
    ("prefs", ns::ARCHIVE),
    ("always", ns::ARCHIVE),
    ("never", ns::ARCHIVE),
    ("jid", ns::ARCHIVE),
    ("flip-page", ns::ARCHIVE),
    ("set", ns::RESULT_SET),
    ("max", ns::RESULT_SET),
    ("after", ns::RESULT_SET),
    ("before", ns::RESULT_SET),
    ("index", ns::RESULT_SET),
    ("first", ns::RESULT_SET),
    ("last", ns::RESULT_SET),
    ("count", ns::RESULT_SET),
    ("x", ns::DATA_FORMS),
    ("sent", ns::CARBONS),
    ("received", ns::CARBONS),
    ("enable", ns::CARBONS),
    ("forwarded", ns::FORWARD),
    ("delay", ns::DELAY),
    ("message", ns::CLIENT),
    ("stanza-id", ns::STANZA_ID),
    ("origin-id", ns::STANZA_ID),
    ("retract", ns::RETRACTION),
    ("retracted", ns::RETRACTION),
    ("store", ns::HINTS),
    ("inactive", ns::CLIENT_STATE),
];

const ATTRIBUTES: &[&str] = &[
    "id",
    "by",
    "queryid",
    "node",
    "default",
    "complete",
    "stable",
    "timestamp",
    "stamp",
    "index",
    "type",
    "from",
    "to",
];

const VALUES: &[&str] = &[
    "",
    "1",
    "0",
    "true",
    "false",
    "-1",
    " 7 ",
    "a@b",
    "A@B/c",
    "@",
    "always",
    "roster",
    "submit",
    "chat",
    "2010-07-10T23:08:25Z",
    "2010-07-10T23:08:25.1+01:00",
    "99999999999999999999",
];

const FIELDS: &[&str] = &[
    "with",
    "start",
    "end",
    "before-id",
    "after-id",
    "ids",
    "include-groupchat",
    "other",
];

fn one_of(list: &'static [&'static str]) -> impl Strategy<Value = &'static str> {
    prop::sample::select(list)
}

/// Generates a submitted data form for an archive query.
fn submitted_form() -> impl Strategy<Value = Element> {
    let field = (one_of(FIELDS), one_of(VALUES));
    prop::collection::vec(field, 0..4).prop_map(|fields| {
        let of = |name: &'static str, value: &'static str| {
            let value = Element::new("value", ns::DATA_FORMS).with_text(value);
            Element::new("field", ns::DATA_FORMS)
                .with_attribute("var", name)
                .with_child(value)
        };
        let form = Element::new("x", ns::DATA_FORMS)
            .with_attribute("type", "submit")
            .with_child(of("FORM_TYPE", ns::ARCHIVE));
        let add = |form: Element, (name, value)| form.with_child(of(name, value));
        fields.into_iter().fold(form, add)
    })
}

fn element() -> impl Strategy<Value = Element> {
    let leaf = (
        prop::sample::select(ELEMENTS),
        prop::collection::vec((one_of(ATTRIBUTES), one_of(VALUES)), 0..3),
        prop::option::of(one_of(VALUES)),
    )
        .prop_map(|((name, namespace), attributes, text)| {
            let mut element = Element::new(name, namespace);
            for (name, value) in attributes {
                element.set_attribute(name, value);
            }
            if let Some(text) = text {
                element.push_text(text);
            }
            element
        });
    leaf.prop_recursive(4, 24, 4, |inner| {
        let children = prop::collection::vec(inner.clone(), 0..4);
        (
            inner,
            children,
            prop::option::weighted(0.2, submitted_form()),
        )
            .prop_map(|(parent, children, form)| {
                let parent = children.into_iter().fold(parent, Element::with_child);
                form.into_iter().fold(parent, Element::with_child)
            })
    })
}

/// Checks that a parsed value survives writing and parsing again.
fn assert_round_trip<T: PartialEq + Debug, E: Debug>(
    element: &Element,
    parse: impl Fn(&Element) -> Result<T, E>,
    write: impl Fn(&T) -> Element,
) {
    if let Ok(read) = parse(element) {
        let written = write(&read).to_bytes("");
        let again = Element::parse_str(std::str::from_utf8(&written).unwrap()).unwrap();
        assert_eq!(parse(&again).unwrap(), read);
    }
}

/// Checks that a parsed value survives writing and parsing again, for a parser that returns an `Option`.
fn assert_round_trip_opt<T: PartialEq + Debug>(
    element: &Element,
    parse: impl Fn(&Element) -> Option<T>,
    write: impl Fn(&T) -> Element,
) {
    assert_round_trip(element, |element| parse(element).ok_or(()), write);
}

/// The first child of a message.
fn payload_of(carrier: &Stanza) -> Element {
    carrier.children().unwrap().swap_remove(0)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]
    #[test]
    fn parsed_payloads_round_trip(element in element()) {
        let account = BareJid::parse("a@b").unwrap();
        assert_round_trip(&element, ResultSetRequest::parse, ResultSetRequest::to_element);
        assert_round_trip(&element, ResultSetReply::parse, ResultSetReply::to_element);
        assert_round_trip(&element, StanzaId::parse, StanzaId::to_element);
        assert_round_trip(&element, OriginId::parse, OriginId::to_element);
        assert_round_trip(&element, RetractionRequest::parse, RetractionRequest::to_element);
        assert_round_trip(&element, RetractionTombstone::parse, RetractionTombstone::to_element);
        assert_round_trip(&element, MamQuery::parse, MamQuery::to_element);
        assert_round_trip(&element, MamFin::parse, MamFin::to_element);
        assert_round_trip(&element, ArchiveMetadata::parse, ArchiveMetadata::to_element);
        assert_round_trip(&element, MamPreferences::parse, MamPreferences::to_element);
        assert_round_trip(&element, MamResult::parse, |result| payload_of(&result.to_message()));
        assert_round_trip(&element, CarbonPayload::parse, |carbon| {
            payload_of(&carbon.clone().into_message(&account, MessageType::Chat))
        });
        assert_round_trip(&element, ForwardedStanza::parse, |forwarded| {
            let mut written = Vec::new();
            forwarded.write(&mut written);
            Element::parse_str(std::str::from_utf8(&written).unwrap()).unwrap()
        });
        assert_round_trip_opt(&element, ProcessingHint::parse, |hint| hint.to_element());
        assert_round_trip_opt(&element, CarbonsToggle::parse, |switch| switch.to_element());
        assert_round_trip_opt(&element, ClientState::parse, |state| state.to_element());
    }
}
