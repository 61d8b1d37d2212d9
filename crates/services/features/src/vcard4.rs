//! XEP-0292: vCard4 Over XMPP, and conversion to and from vcard-temp (§ "Mapping from vcard-temp to vCard4").
//!
//! `avatar_conversion.rs` converts photos.

use rookery_pubsub::{AccessModel, NODES, PUBSUB, PubsubNodeMap};
use rookery_stanza::{BareJid, Condition, StanzaError};
use rookery_storage::records::QuotaLimitedRecordStore;
use rookery_storage::{AccountDataStore, StoreError};
use rookery_xml::Element;

use crate::vcard::{self, NAMESPACE as TEMP};

/// The node where an account publishes its vCard.
pub(crate) const NODE: &str = "urn:xmpp:vcard4";
const VCARD4: &str = "urn:ietf:params:xml:ns:vcard-4.0";

/// How a single-valued vcard-temp property maps to vCard4. The fields are the element path in
/// vcard-temp, the vCard4 property name, the name of its value element, and a prefix for the value.
struct VCardPropertyMapping(
    &'static [&'static str],
    &'static str,
    &'static str,
    &'static str,
);

const PROPERTIES: &[VCardPropertyMapping] = &[
    VCardPropertyMapping(&["FN"], "fn", "text", ""),
    VCardPropertyMapping(&["NICKNAME"], "nickname", "text", ""),
    VCardPropertyMapping(&["BDAY"], "bday", "date", ""),
    VCardPropertyMapping(&["TEL", "NUMBER"], "tel", "uri", "tel:"),
    VCardPropertyMapping(&["EMAIL", "USERID"], "email", "text", ""),
    VCardPropertyMapping(&["JABBERID"], "impp", "uri", "xmpp:"),
    VCardPropertyMapping(&["TZ"], "tz", "text", ""),
    VCardPropertyMapping(&["TITLE"], "title", "text", ""),
    VCardPropertyMapping(&["ROLE"], "role", "text", ""),
    VCardPropertyMapping(&["ORG", "ORGNAME"], "org", "text", ""),
    VCardPropertyMapping(&["DESC"], "note", "text", ""),
    VCardPropertyMapping(&["NOTE"], "note", "text", ""),
    VCardPropertyMapping(&["REV"], "rev", "timestamp", ""),
    VCardPropertyMapping(&["UID"], "uid", "uri", ""),
    VCardPropertyMapping(&["URL"], "url", "uri", ""),
];

/// An element's name in vcard-temp and in vCard4.
type VCardElementNames = (&'static str, &'static str);

/// Maps vCard properties with sub-elements, such as `N`, between vcard-temp and vCard4. Each entry holds the property's
/// name in both formats, and then the names of its sub-elements.
const STRUCTURED: &[(VCardElementNames, &[VCardElementNames])] = &[
    (
        ("N", "n"),
        &[
            ("FAMILY", "surname"),
            ("GIVEN", "given"),
            ("MIDDLE", "additional"),
            ("PREFIX", "prefix"),
            ("SUFFIX", "suffix"),
        ],
    ),
    (
        ("ADR", "adr"),
        &[
            ("POBOX", "pobox"),
            ("EXTADD", "ext"),
            ("STREET", "street"),
            ("LOCALITY", "locality"),
            ("REGION", "region"),
            ("PCODE", "code"),
            ("CTRY", "country"),
        ],
    ),
];

/// Type flags of an address or a phone number, which are the same in both formats.
const TYPES: [&str; 8] = [
    "HOME",
    "WORK",
    "VOICE",
    "FAX",
    "CELL",
    "VIDEO",
    "PAGER",
    "TEXTPHONE",
];

/// Whether anyone may read the account's vCard, both as vcard-temp and as vCard4.
pub(crate) async fn is_public(
    store: &dyn AccountDataStore,
    account: &BareJid,
) -> Result<bool, StoreError> {
    let nodes = PubsubNodeMap::read(&store.read_data(account, NODES, Some(NODE)).await?)?;
    let configuration = nodes.get(NODE).map(|node| &node.configuration);
    Ok(configuration.is_none_or(|it| it.access() == AccessModel::Open && it.is_permanent()))
}

/// Builds the vCard4 items reply for an account that has only a vcard-temp.
pub(crate) async fn items(
    records: &QuotaLimitedRecordStore,
    account: &BareJid,
) -> Result<Option<Element>, StanzaError> {
    let vcard = vcard::read(records, account).await?;
    let vcard = vcard.ok_or(Condition::ItemNotFound)?;
    let item = Element::new("item", PUBSUB).with_attribute("id", "current");
    let items = Element::new("items", PUBSUB).with_attribute("node", NODE);
    let items = items.with_child(item.with_child(from_temp(&vcard)));
    Ok(Some(Element::new("pubsub", PUBSUB).with_child(items)))
}

/// Converts a vcard-temp to vCard4.
pub(crate) fn from_temp(vcard: &Element) -> Element {
    let mut newer = Element::new("vcard", VCARD4);
    for property in vcard.children() {
        let name = property.name();
        if let Some(((_, to), parts)) = STRUCTURED.iter().find(|((from, _), _)| *from == name) {
            let mut element = Element::new(*to, VCARD4);
            types(property, &mut element);
            for (from, to) in *parts {
                if let Some(part) = property.child(from, TEMP) {
                    element.push(Element::new(*to, VCARD4).with_text(part.text()));
                }
            }
            newer.push(element);
        } else if let Some(VCardPropertyMapping(path, to, kind, prefix)) =
            PROPERTIES.iter().find(|it| it.0.first() == Some(&name))
        {
            let inner = path.get(1).map(|inner| property.child(inner, TEMP));
            let Some(value) = inner.unwrap_or(Some(property)) else {
                continue;
            };
            let mut element = Element::new(*to, VCARD4);
            types(property, &mut element);
            let text = format!("{prefix}{}", value.text().trim());
            newer.push(element.with_child(Element::new(*kind, VCARD4).with_text(text)));
        }
    }
    newer
}

/// Converts vcard-temp type flags to a vCard4 `<type/>` parameter.
fn types(from: &Element, to: &mut Element) {
    let types = TYPES.iter().filter(|name| from.child(name, TEMP).is_some());
    let text = |name: &&str| Element::new("text", VCARD4).with_text(name.to_ascii_lowercase());
    let types: Vec<Element> = types.map(text).collect();
    if !types.is_empty() {
        let types = types
            .into_iter()
            .fold(Element::new("type", VCARD4), Element::with_child);
        to.push(Element::new("parameters", VCARD4).with_child(types));
    }
}

/// Converts a vCard4 to vcard-temp.
pub(crate) fn to_temp(vcard: &Element) -> Element {
    let mut older = Element::new("vCard", TEMP);
    for property in vcard.children() {
        let name = property.name();
        if let Some(((to, _), parts)) = STRUCTURED.iter().find(|((_, from), _)| *from == name) {
            let mut element = Element::new(*to, TEMP);
            older_types(property, &mut element);
            for (to, from) in *parts {
                if let Some(part) = property.child(from, VCARD4) {
                    element.push(Element::new(*to, TEMP).with_text(part.text()));
                }
            }
            older.push(element);
        } else if let Some(VCardPropertyMapping(path, _, _, prefix)) =
            PROPERTIES.iter().find(|it| it.1 == name)
        {
            let values = property.children().filter(|it| it.name() != "parameters");
            let Some(value) = values.map(|it| it.text().trim().to_owned()).next() else {
                continue;
            };
            let text = value.strip_prefix(prefix).unwrap_or(&value);
            let [outer, inner @ ..] = path else {
                continue;
            };
            let mut element = Element::new(*outer, TEMP);
            older_types(property, &mut element);
            match inner.first() {
                Some(inner) => element.push(Element::new(*inner, TEMP).with_text(text)),
                None => element.push_text(text),
            }
            older.push(element);
        }
    }
    older
}

fn older_types(from: &Element, to: &mut Element) {
    let types = from
        .child("parameters", VCARD4)
        .and_then(|it| it.child("type", VCARD4));
    let named = types.into_iter().flat_map(Element::children);
    for name in named.map(|it| it.text().to_ascii_uppercase()) {
        if let Some(name) = TYPES.iter().find(|known| **known == name) {
            to.push(Element::new(*name, TEMP));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLDER: &str = "<vCard xmlns='vcard-temp'><FN>Juliet</FN><N><FAMILY>Capulet</FAMILY><GIVEN>Juliet</GIVEN></N>\
        <TEL><HOME/><CELL/><NUMBER>+39 045</NUMBER></TEL><EMAIL><USERID>j@capulet.example</USERID></EMAIL>\
        <ORG><ORGNAME>Capulet</ORGNAME></ORG><JABBERID>juliet@capulet.example</JABBERID></vCard>";
    const NEWER: &str = "<vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'><fn><text>Juliet</text></fn>\
        <n><surname>Capulet</surname><given>Juliet</given></n>\
        <tel><parameters><type><text>home</text><text>cell</text></type></parameters><uri>tel:+39 045</uri></tel>\
        <email><text>j@capulet.example</text></email><org><text>Capulet</text></org>\
        <impp><uri>xmpp:juliet@capulet.example</uri></impp></vcard>";

    #[test]
    fn vcard_temp_and_vcard4_convert_in_both_directions() {
        let [older, newer] = [OLDER, NEWER].map(|it| Element::parse_str(it).unwrap());
        assert_eq!(from_temp(&older), newer);
        assert_eq!(to_temp(&newer), older);
    }
}
