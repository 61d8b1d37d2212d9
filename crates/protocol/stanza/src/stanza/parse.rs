//! Parses a stanza from the bytes of a stream.

use super::content::StanzaContent;
use super::payload::NO_LIMITS;
use super::{IqType, MessageType, PayloadName, PresenceType, Stanza, StanzaType};
use crate::{Condition, Jid, StanzaError, ns};
use bytes::Bytes;
use rookery_xml::{
    Element, ResolvedAttribute, ShallowParsedStanza, StreamNamespaces, XmlError, XmlLimits,
    read_outline, repair_names, write_normalised,
};
use std::ops::Range;

/// Why a stanza could not be parsed. Every variant except [`Stanza`](Self::Stanza) ends the stream.
#[derive(Debug, thiserror::Error)]
pub enum StanzaParseError {
    /// The XML is not well-formed, or is restricted in XMPP.
    #[error(transparent)]
    Xml(#[from] XmlError),
    /// A message, presence or iq of another namespace than `jabber:client` (RFC 6120 §4.9.3.10).
    #[error("the stanza is not in the namespace jabber:client")]
    InvalidNamespace,
    /// The element is not a message, presence or iq (RFC 6120 §4.9.3.24).
    #[error("the element is not a stanza")]
    UnsupportedStanzaType,
    /// The sender's address is not a valid JID (RFC 6120 §8.1.2.1, §4.9.3.9).
    #[error("the sender's address is malformed")]
    InvalidFrom,
    /// The stanza is invalid. The sender gets a stanza error, and the stream continues.
    #[error("invalid stanza: {}", .0.error)]
    Stanza(Box<InvalidStanza>),
}

/// An invalid stanza, as far as it could be parsed, and its error.
#[derive(Debug)]
pub struct InvalidStanza {
    /// The stanza's kind, id and valid addresses, without its payload. An unknown `type` is replaced by a valid one,
    /// so that an error reply can be built.
    pub stanza: Stanza,
    /// The error to reply with.
    pub error: StanzaError,
}

impl InvalidStanza {
    /// Builds the error reply, or `None` if the stanza must not be answered (RFC 6120 §8.3.1, rule
    /// 8).
    ///
    /// If the stanza's `to` was malformed, the reply has no `from` (rule 2), and the caller must
    /// set one.
    pub fn reply(&self) -> Option<Stanza> {
        self.stanza.error_reply(&self.error)
    }
}

impl Stanza {
    /// Parses one complete stanza of a stream.
    ///
    /// The payload keeps the bytes of `frame`, unless they depend on namespaces from the stream header. In that
    /// case they are rewritten with the namespaces declared where they are used. Unusual XML syntax is normalised:
    /// see [`write_normalised`].
    ///
    /// # Errors
    /// See [`StanzaParseError`].
    pub fn parse(
        frame: Bytes,
        namespaces: &StreamNamespaces,
        limits: &XmlLimits,
    ) -> Result<Self, StanzaParseError> {
        let top = read_outline(&frame, namespaces, limits)?;
        if top.is_self_contained && top.borrowed_prefixes.is_empty() {
            return read_normalised(&frame, &top, namespaces);
        }
        let written = Element::parse(&frame, namespaces, limits)?.to_bytes(ns::CLIENT);
        if written.len() > limits.max_stanza_bytes {
            // Rewriting copied namespace declarations from the stream header into the stanza, which
            // pushed it over the size limit.
            return Err(XmlError::TooLarge.into());
        }
        // Reparse without limits: the original passed them, and rewriting only added namespace declarations.
        Self::parse_trusted(written)
    }

    /// Parses the output of [`write`](Self::write), without limits.
    ///
    /// The stanza was checked when it arrived. Limits are not applied again, because additions by the server, such as
    /// `from`, could exceed them. XML names that only an earlier server version accepted are repaired.
    ///
    /// # Errors
    /// See [`StanzaParseError`].
    pub fn parse_trusted(written: Bytes) -> Result<Self, StanzaParseError> {
        let namespaces = StreamNamespaces::with_default(ns::CLIENT);
        let again = |written: &Bytes| {
            read_normalised(
                written,
                &read_outline(written, &namespaces, &NO_LIMITS)?,
                &namespaces,
            )
        };
        match again(&written) {
            Err(StanzaParseError::Xml(error)) => {
                again(&repair_names(&written).ok_or(error)?.into())
            }
            read => read,
        }
    }

    /// Normalises the XML of a stored stanza, which an earlier server version may have written with unusual syntax.
    /// Returns empty bytes if it cannot be parsed.
    pub(crate) fn normalise_stored(written: &Bytes) -> Bytes {
        let namespaces = StreamNamespaces::with_default(ns::CLIENT);
        if read_outline(written, &namespaces, &NO_LIMITS).is_ok_and(|top| !top.is_unusual) {
            return written.clone();
        }
        let mut again = Vec::new();
        if let Ok(stanza) = Self::parse_trusted(written.clone()) {
            stanza.write(&mut again);
        }
        again.into()
    }
}

/// The raw attributes of a stanza.
#[derive(Default)]
struct RawStanzaAttributes<'a> {
    to: Option<&'a str>,
    from: Option<&'a str>,
    id: Option<&'a str>,
    type_name: Option<&'a str>,
    lang: Option<&'a str>,
    /// Byte ranges of all other attributes and of the prefix declarations, which are kept verbatim.
    others: Vec<Range<usize>>,
}

impl<'a> RawStanzaAttributes<'a> {
    fn of(top: &'a ShallowParsedStanza<'_>) -> Self {
        let mut all = Self::default();
        for attribute in &top.attributes {
            match all.field(attribute) {
                Some(field) => *field = Some(&attribute.value),
                None => all.others.push(attribute.range.clone()),
            }
        }
        // Keep `xmlns:prefix` declarations, because the payload may use them. Drop a plain `xmlns`,
        // because the stream supplies the default namespace.
        let prefixes = top
            .declarations
            .iter()
            .filter(|declaration| !declaration.prefix.is_empty());
        all.others
            .extend(prefixes.map(|declaration| declaration.range.clone()));
        all
    }

    /// Returns the field of `self` that holds this attribute, if it is `to`, `from`, `id`, `type`
    /// or `xml:lang` (RFC 6120 §8.1).
    fn field(&mut self, attribute: &ResolvedAttribute<'_>) -> Option<&mut Option<&'a str>> {
        match (&*attribute.namespace, attribute.name) {
            ("", "to") => Some(&mut self.to),
            ("", "from") => Some(&mut self.from),
            ("", "id") => Some(&mut self.id),
            ("", "type") => Some(&mut self.type_name),
            (ns::XML, "lang") => Some(&mut self.lang),
            _ => None,
        }
    }
}

/// Builds a `Stanza` from its bytes (`frame`) and its parsed top level (`top`), after normalising
/// unusual XML syntax such as CDATA. The stanza must not use namespace prefixes declared in the
/// stream header.
fn read_normalised(
    frame: &Bytes,
    top: &ShallowParsedStanza<'_>,
    namespaces: &StreamNamespaces,
) -> Result<Stanza, StanzaParseError> {
    if !top.is_unusual {
        return read(frame, top);
    }
    let again = write_normalised(frame, namespaces, &NO_LIMITS)?.into();
    read(&again, &read_outline(&again, namespaces, &NO_LIMITS)?)
}

/// Builds a `Stanza` from its bytes (`frame`) and its parsed top level (`top`). The stanza must not
/// use namespace prefixes declared in the stream header.
fn read(frame: &Bytes, top: &ShallowParsedStanza<'_>) -> Result<Stanza, StanzaParseError> {
    let attributes = RawStanzaAttributes::of(top);
    let (kind, known_type) = kind(top, attributes.type_name)?;
    let mut stanza = Stanza::new(kind);
    stanza.id = attributes.id.map(Into::into);
    let lacks_id = matches!(kind, StanzaType::Iq(_)) && stanza.id.is_none();
    if lacks_id {
        // An IQ without an id is invalid, but its error reply must have one (RFC 6120 §8.2.3, rule 3): use "".
        stanza.id = Some("".into());
    }
    stanza.lang = attributes.lang.map(Into::into);
    let from = attributes.from.map(Jid::parse).transpose();
    stanza.from = from.map_err(|_| StanzaParseError::InvalidFrom)?;
    match attributes.to.map(Jid::parse).transpose() {
        Ok(to) => stanza.to = to,
        Err(error) => return Err(fault(stanza, Condition::JidMalformed, error.to_string())),
    }
    if !known_type {
        return Err(fault(
            stanza,
            Condition::BadRequest,
            "the type is missing or unknown",
        ));
    }
    if let StanzaType::Iq(iq_type) = kind {
        check_iq(&mut stanza, iq_type, lacks_id, top)?;
    }
    let payload = if top.content.is_empty() {
        Bytes::new()
    } else {
        frame.slice(top.content.clone())
    };
    let names = top
        .children
        .iter()
        .map(|child| {
            let offset = top.content.start;
            let range = child.range.start - offset..child.range.end - offset;
            PayloadName::new(&child.namespace, child.name, range)
        })
        .collect();
    stanza.content = StanzaContent::new(verbatim(frame, &attributes.others), payload, names);
    Ok(stanza)
}

/// Determines the `StanzaType` from the element name and the `type` attribute. The returned flag is false for a
/// presence or IQ whose `type` is invalid.
fn kind(
    top: &ShallowParsedStanza<'_>,
    type_name: Option<&str>,
) -> Result<(StanzaType, bool), StanzaParseError> {
    let kind = match top.name {
        "message" => Some(StanzaType::Message(
            type_name.map(MessageType::from_name).unwrap_or_default(),
        )),
        "presence" => match type_name {
            None => Some(StanzaType::Presence(PresenceType::Available)),
            Some(name) => PresenceType::from_name(name).map(StanzaType::Presence),
        },
        "iq" => type_name.and_then(IqType::from_name).map(StanzaType::Iq),
        _ => return Err(StanzaParseError::UnsupportedStanzaType),
    };
    if top.namespace != ns::CLIENT {
        return Err(StanzaParseError::InvalidNamespace);
    }
    let to_be_answered = if top.name == "iq" {
        StanzaType::Iq(IqType::Get)
    } else {
        StanzaType::Presence(PresenceType::Available)
    };
    Ok((kind.unwrap_or(to_be_answered), kind.is_some()))
}

/// RFC 6120 §8.2.3: an IQ has an id (rule 1), and a request exactly one child (rule 5).
fn check_iq(
    stanza: &mut Stanza,
    iq_type: IqType,
    lacks_id: bool,
    top: &ShallowParsedStanza<'_>,
) -> Result<(), StanzaParseError> {
    let text = if lacks_id {
        "an iq must have an id"
    } else if iq_type.is_request() && top.children.len() != 1 {
        "a request must have exactly one child element"
    } else {
        return Ok(());
    };
    Err(fault(
        std::mem::replace(stanza, Stanza::new(stanza.kind)),
        Condition::BadRequest,
        text,
    ))
}

/// Concatenates these byte ranges of the stanza's XML (`frame`), with a space before each.
fn verbatim(frame: &Bytes, ranges: &[Range<usize>]) -> Bytes {
    let mut out = Vec::new();
    for range in ranges {
        out.push(b' ');
        out.extend_from_slice(frame.get(range.clone()).unwrap_or_default());
    }
    out.into()
}

fn fault(
    stanza: Stanza,
    condition: Condition,
    text: impl Into<std::borrow::Cow<'static, str>>,
) -> StanzaParseError {
    let error = StanzaError::new(condition).with_text(text);
    StanzaParseError::Stanza(Box::new(InvalidStanza { stanza, error }))
}
