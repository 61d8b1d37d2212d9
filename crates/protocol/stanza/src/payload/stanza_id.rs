//! XEP-0359: Unique and Stable Stanza IDs.

use std::io::Write as _;

use crate::{BareJid, Jid, MessageType, PayloadName, Stanza, StanzaType, StoredMessageId, ns};
use rookery_xml::Element;

/// The id that an account or a room has assigned to a stanza (§2.1).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StanzaId {
    /// The stanza id, unique among those that `by` has assigned.
    pub id: Box<str>,
    /// The account or room that assigned the id.
    pub by: Jid,
}

/// The id that the sender has assigned to a stanza (§2.2). It can be forged, so it does not identify the sender
/// (§6).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OriginId(pub Box<str>);

/// Why a `<stanza-id/>` or `<origin-id/>` element is invalid (XEP-0359 §3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StanzaIdError {
    /// The element has the wrong name or namespace.
    #[error("expected a <stanza-id/> or <origin-id/> element")]
    OtherElement,
    /// The element has no `id` attribute.
    #[error("the <stanza-id/> or <origin-id/> element has no id")]
    NoId,
    /// `by` is missing or not a valid JID.
    #[error("in <stanza-id/>, the attribute 'by' is missing or not a valid JID")]
    BadBy,
    /// The element has children or text.
    #[error("a <stanza-id/> or <origin-id/> element must be empty")]
    NotEmpty,
}

impl StanzaId {
    /// The name of the `<stanza-id/>` element.
    pub const NAME: &'static str = "stanza-id";

    /// The `<stanza-id/>` element.
    pub fn to_element(&self) -> Element {
        Element::new(Self::NAME, ns::STANZA_ID)
            .with_attribute("id", self.id.to_string())
            .with_attribute("by", self.by.as_str().to_owned())
    }

    /// Appends a `<stanza-id/>` to a message. `by` is the JID that archives the message, and `row`
    /// is the message's id in that archive.
    pub fn add(stanza: &mut Stanza, row: StoredMessageId, by: &BareJid) {
        stanza.add_written(ns::STANZA_ID, Self::NAME, |out| {
            // Neither the id nor an account's address needs escaping (RFC 7622 §3.3.1), and writing to a `Vec`
            // cannot fail.
            let by = by.as_str();
            drop(write!(
                out,
                "<stanza-id xmlns='urn:xmpp:sid:0' id='{row}' by='{by}'/>"
            ));
        });
    }

    /// Returns the raw `<stanza-id/>` that a MUC room appended as the last child of a groupchat
    /// message. `None` for a message from the room's history, whose last child is a `<delay/>`.
    pub fn of_room(stanza: &Stanza) -> Option<&[u8]> {
        if stanza.kind != StanzaType::Message(MessageType::Groupchat) {
            return None;
        }
        let last = stanza.names().last()?;
        let id = last.is(Self::NAME, ns::STANZA_ID).then(|| last.range())?;
        stanza.payload().get(id)
    }

    /// Returns the id under which a room stored this groupchat message, from its `<stanza-id/>`. `None` unless that
    /// element has exactly the format that [`add`](Self::add) writes.
    pub fn row_of_room(stanza: &Stanza) -> Option<StoredMessageId> {
        let (id, _) = split_own_format(Self::of_room(stanza)?)?;
        std::str::from_utf8(id).ok()?.parse().ok()
    }

    /// Parses a `<stanza-id/>` element.
    ///
    /// # Errors
    /// See [`StanzaIdError`].
    pub fn parse(element: &Element) -> Result<Self, StanzaIdError> {
        Ok(Self {
            id: id(element, Self::NAME)?,
            by: assigned_by(element).ok_or(StanzaIdError::BadBy)?,
        })
    }

    /// Removes each `<stanza-id/>` that claims to come from `owner`, because a sender must have
    /// forged it (XEP-0359 §3, rule 2). Ids from other entities are kept (rule 3). The payload is
    /// parsed only if it has a `<stanza-id/>` other than a room's own.
    pub fn remove_forged(stanza: &mut Stanza, owner: &BareJid) {
        let is_by_sender = |child: &PayloadName| {
            let parts = stanza
                .payload()
                .get(child.range())
                .and_then(split_own_format);
            parts
                .zip(stanza.from.as_ref().map(Jid::bare_str))
                .is_some_and(|((_, by), sender)| {
                    by == sender.as_bytes() && sender != owner.as_str()
                })
        };
        let children = stanza.names().iter();
        if children
            .filter(|it| it.is(Self::NAME, ns::STANZA_ID))
            .all(is_by_sender)
        {
            return;
        }
        let Ok(ids) = stanza.children_named(Self::NAME, ns::STANZA_ID) else {
            return;
        };
        let by = ids.iter().map(|id| id.as_ref().and_then(assigned_by));
        let mut forged = by.map(|by| by.is_some_and(|by| by.is_bare() && by.bare() == *owner));
        stanza.retain(|_| !forged.next().unwrap_or(false));
    }
}

impl OriginId {
    /// The name of the `<origin-id/>` element.
    pub const NAME: &'static str = "origin-id";

    /// The `<origin-id/>` element.
    pub fn to_element(&self) -> Element {
        Element::new(Self::NAME, ns::STANZA_ID).with_attribute("id", self.0.to_string())
    }

    /// Parses an `<origin-id/>` element.
    ///
    /// # Errors
    /// See [`StanzaIdError`].
    pub fn parse(element: &Element) -> Result<Self, StanzaIdError> {
        id(element, Self::NAME).map(Self)
    }
}

/// Returns the raw `id` and `by` of a `<stanza-id/>` in the format that [`StanzaId::add`] writes.
fn split_own_format(xml: &[u8]) -> Option<(&[u8], &[u8])> {
    let rest = xml.strip_prefix(b"<stanza-id xmlns='urn:xmpp:sid:0' id='")?;
    let (id, rest) = rest.split_at(rest.iter().position(|byte| *byte == b'\'')?);
    Some((id, rest.strip_prefix(b"' by='")?.strip_suffix(b"'/>")?))
}

/// Returns the `id` attribute, after checking that the element has this name and is empty.
fn id(element: &Element, name: &str) -> Result<Box<str>, StanzaIdError> {
    if !element.is(name, ns::STANZA_ID) {
        return Err(StanzaIdError::OtherElement);
    }
    if element.has_text() || element.children().next().is_some() {
        return Err(StanzaIdError::NotEmpty);
    }
    let id = element.attribute("id").ok_or(StanzaIdError::NoId)?;
    Ok(id.into())
}

/// Parses the `by` attribute as a normalised JID, so that different spellings compare equal
/// (XEP-0359 §3, rule 7).
fn assigned_by(element: &Element) -> Option<Jid> {
    Jid::parse(element.attribute("by")?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ROOM_ID: &str =
        "<stanza-id xmlns='urn:xmpp:sid:0' id='de305d54' by='room@muc.example.com'/>";

    fn juliet() -> BareJid {
        BareJid::parse("juliet@capulet.lit").unwrap()
    }

    fn without_forged(payload: &str) -> String {
        let xml = format!("<message>{payload}</message>");
        let mut stanza = Stanza::parse_trusted(xml.into()).unwrap();
        StanzaId::remove_forged(&mut stanza, &juliet());
        // Check that the payload still parses after the removal, with one child for each recorded child name.
        assert_eq!(stanza.children().unwrap().len(), stanza.names().len());
        String::from_utf8(stanza.payload().to_vec()).unwrap()
    }

    #[test]
    fn ids_of_s2_read_and_write() {
        let id = StanzaId {
            id: "de305d54".into(),
            by: Jid::parse("room@muc.example.com").unwrap(),
        };
        assert_eq!(id.to_element().to_bytes(""), ROOM_ID.as_bytes());
        assert_eq!(
            StanzaId::parse(&Element::parse_str(ROOM_ID).unwrap()),
            Ok(id)
        );
        let xml = "<origin-id xmlns='urn:xmpp:sid:0' id='de305d54'/>";
        let origin = OriginId("de305d54".into());
        assert_eq!(origin.to_element().to_bytes(""), xml.as_bytes());
        assert_eq!(
            OriginId::parse(&Element::parse_str(xml).unwrap()),
            Ok(origin)
        );
    }

    #[test]
    fn adding_a_row_id_equals_appending_a_stanza_id_element() {
        let row = StoredMessageId::from_halves(7, u64::MAX);
        let body = "<message><body>Call me but love</body></message>";
        let mut added = Stanza::parse_trusted(body.into()).unwrap();
        let mut appended = added.clone();
        StanzaId::add(&mut added, row, &juliet());
        let id = StanzaId {
            id: row.to_string().into(),
            by: juliet().to_jid(),
        };
        appended.append(id.to_element());
        assert_eq!(added.payload(), appended.payload());
        assert_eq!(StanzaId::parse(&added.children().unwrap()[1]), Ok(id));
    }

    #[test]
    fn stanza_id_requires_id_and_by_and_no_content_s3() {
        let parse = |attributes: &str, content: &str| {
            let xml =
                format!("<stanza-id xmlns='urn:xmpp:sid:0' {attributes}>{content}</stanza-id>");
            StanzaId::parse(&Element::parse_str(&xml).unwrap()).unwrap_err()
        };
        assert_eq!(parse("by='a@b'", ""), StanzaIdError::NoId);
        assert_eq!(parse("id='1'", ""), StanzaIdError::BadBy);
        assert_eq!(parse("id='1' by='@'", ""), StanzaIdError::BadBy);
        assert_eq!(parse("id='1' by='a@b'", "x"), StanzaIdError::NotEmpty);
        assert_eq!(
            parse("id='1' by='a@b'", "<x xmlns='y'/>"),
            StanzaIdError::NotEmpty
        );
        let origin = Element::parse_str("<origin-id xmlns='urn:xmpp:sid:0' id='1'/>").unwrap();
        assert_eq!(StanzaId::parse(&origin), Err(StanzaIdError::OtherElement));
    }

    #[test]
    fn ids_that_claim_to_be_by_the_account_are_removed_s3() {
        let forged = "<stanza-id xmlns='urn:xmpp:sid:0' id='1' by='juliet@capulet.lit'/>";
        let shouted = "<stanza-id xmlns='urn:xmpp:sid:0' by='JULIET@Capulet.LIT' id='1'/>";
        let odd =
            "<stanza-id xmlns='urn:xmpp:sid:0' by='juliet@capulet.lit'>without id</stanza-id>";
        let body = "<body>Call me but love</body>";
        let rows = [
            (format!("{forged}{body}"), body.to_owned()),
            (format!("{body}{shouted}{odd}"), body.to_owned()),
            (
                format!("{forged}{ROOM_ID}{body}{forged}"),
                format!("{ROOM_ID}{body}"),
            ),
        ];
        for (payload, expected) in rows {
            assert_eq!(without_forged(&payload), expected);
        }
    }

    #[test]
    fn stanza_ids_from_other_entities_are_kept_s3() {
        for payload in [
            ROOM_ID,
            "<origin-id xmlns='urn:xmpp:sid:0' id='1'/>",
            "<stanza-id xmlns='urn:xmpp:sid:0' id='1' by='juliet@capulet.lit/balcony'/>",
            "<stanza-id xmlns='urn:xmpp:sid:0' id='1'/>",
            "<stanza-id xmlns='urn:example:other' id='1' by='juliet@capulet.lit'/>",
            "<forwarded xmlns='urn:xmpp:forward:0'><stanza-id xmlns='urn:xmpp:sid:0' id='1' by='juliet@capulet.lit'/></forwarded>",
        ] {
            assert_eq!(without_forged(payload), payload);
        }
    }

    #[test]
    fn an_id_of_the_sender_does_not_hide_a_forged_one_s3() {
        let start = "<stanza-id xmlns='urn:xmpp:sid:0' id='1' by=";
        for from in ["room@muc.example.com/nick", "juliet@capulet.lit/balcony"] {
            for by in [
                "'juliet@capulet.lit'",
                "'&#106;uliet@capulet.lit'",
                "'juliet@capulet.lit' x='room@muc.example.com'",
            ] {
                for kept in ["", ROOM_ID] {
                    let xml = format!("<message from='{from}'>{start}{by}/>{kept}</message>");
                    let mut stanza = Stanza::parse_trusted(xml.into()).unwrap();
                    StanzaId::remove_forged(&mut stanza, &juliet());
                    assert_eq!(stanza.payload(), kept.as_bytes(), "{from} {by}");
                }
            }
        }
    }

    #[test]
    fn ids_with_a_prefix_are_removed_as_well() {
        let payload =
            "<s:stanza-id xmlns:s='urn:xmpp:sid:0' id='1' by='juliet@capulet.lit'/><body/>";
        assert_eq!(without_forged(payload), "<body/>");
    }

    proptest! {
        #[test]
        fn stanza_and_origin_ids_round_trip(id in "[ -~äé€]{0,40}") {
            let given = StanzaId { id: id.as_str().into(), by: juliet().to_jid() };
            prop_assert_eq!(StanzaId::parse(&given.to_element()), Ok(given));
            let origin = OriginId(id.into());
            prop_assert_eq!(OriginId::parse(&origin.to_element()), Ok(origin));
        }
    }
}
