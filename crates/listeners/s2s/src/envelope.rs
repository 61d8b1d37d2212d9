//! Reads the routing attributes of a stanza that cannot be parsed as a whole, so that it can be answered with an
//! error.

use rookery_stanza::{
    Condition, IqType, Jid, JidPartProblem, Stanza, StanzaParseError, StanzaType, ns,
};
use rookery_xml::{Element, StreamNamespaces, XmlLimits};

use crate::header;

const ROUTING_ATTRIBUTES: [&[u8]; 4] = [b"from", b"to", b"id", b"type"];

/// Maximum length of an attribute read from a rejected stanza. It fits the longest JID (3071 bytes), fully escaped.
const MAX_ATTRIBUTE_BYTES: usize = 20 * 1024;

/// The addresses, id and type of a rejected stanza, without its payload.
#[derive(Debug)]
pub(crate) struct RejectedStanzaHeader {
    /// The stanza without payload. An address with an invalid localpart or resourcepart is reduced to its domain.
    pub(crate) stanza: Stanza,
    pub(crate) is_from_malformed: bool,
    pub(crate) is_to_malformed: bool,
}

impl RejectedStanzaHeader {
    /// Reads the start tag at the beginning of `bytes`. `None` if that is not the tag of a stanza.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let namespaces = StreamNamespaces::with_default(ns::CLIENT);
        let tag = routing_tag(bytes)?;
        let mut element = Element::parse(&tag, &namespaces, &XmlLimits::default()).ok()?;
        let mut address = |name| element.remove_attribute(name).and_then(|it| address(&it));
        let (from, to) = (address("from"), address("to"));
        let mut stanza = match Stanza::parse_trusted(element.to_bytes(ns::CLIENT)) {
            Ok(stanza) => stanza,
            Err(StanzaParseError::Stanza(fault)) => fault.stanza,
            Err(_) => return None,
        };
        let is_from_malformed = matches!(from, Some(Err(_)));
        let is_to_malformed = matches!(to, Some(Err(_)));
        stanza.from = from.map(|(Ok(jid) | Err(jid))| jid);
        stanza.to = to.map(|(Ok(jid) | Err(jid))| jid);
        Some(Self {
            stanza,
            is_from_malformed,
            is_to_malformed,
        })
    }

    /// Whether to answer the rejected stanza with a stanza error.
    ///
    /// A rejected presence is never answered. It may come from a MUC room, which would react to the
    /// error by kicking our user.
    pub(crate) fn gets_error_reply(&self) -> bool {
        !self.is_from_malformed && !matches!(self.stanza.kind, StanzaType::Presence(_))
    }

    /// Whether the rejected stanza is an IQ response for which a local requester is waiting.
    pub(crate) fn is_awaited_response(&self) -> bool {
        let is_response = matches!(
            self.stanza.kind,
            StanzaType::Iq(IqType::Result | IqType::Error)
        );
        is_response && !self.is_from_malformed && !self.is_to_malformed
    }
}

/// Builds an IQ error to replace an IQ response that cannot be delivered, so that the requester
/// still gets an answer (RFC 6120 §8.2.3).
pub(crate) fn error_in_place_of(response: &Stanza, condition: Condition) -> Stanza {
    let error = rookery_stanza::StanzaError::new(condition)
        .with_text("the IQ response could not be delivered between the two servers");
    let id = response.id.as_deref().unwrap_or_default();
    let mut stanza = Stanza::iq(IqType::Error, id).with_payload(error.to_element());
    stanza.from.clone_from(&response.from);
    stanza.to.clone_from(&response.to);
    stanza
}

/// Parses a JID that a remote server sent. Returns `None` if its domain is invalid or one of its
/// parts is empty.
///
/// Returns `Some(Err(domain))` if only the localpart or resourcepart breaks our rules. The remote
/// server may allow more characters than we do, for example in a nickname.
fn address(text: &str) -> Option<Result<Jid, Jid>> {
    let fault = match Jid::parse(text) {
        Ok(jid) => return Some(Ok(jid)),
        Err(error) => error.fault,
    };
    let bare = text.split_once('/').map_or(text, |(bare, _)| bare);
    let domain = bare.split_once('@').map_or(bare, |(_, domain)| domain);
    let domain = Jid::parse(&header::normalise_domain(domain).ok()?).ok()?;
    (fault != JidPartProblem::Empty).then_some(Err(domain))
}

/// Copies the start tag at the beginning of `bytes` as a self-closing tag, keeping only the
/// attributes needed for routing. The tag in `bytes` may be truncated.
fn routing_tag(bytes: &[u8]) -> Option<Vec<u8>> {
    let is_name_end = |byte: &u8| byte.is_ascii_whitespace() || matches!(byte, b'/' | b'>');
    let (name, mut rest) = bytes.split_at_checked(bytes.iter().position(is_name_end)?)?;
    let mut tag = name.to_vec();
    while let Some((attribute, after)) = split_attribute(rest) {
        let key = attribute.split(|byte| *byte == b'=').next()?.trim_ascii();
        if ROUTING_ATTRIBUTES.contains(&key) && attribute.len() <= MAX_ATTRIBUTE_BYTES {
            tag.extend_from_slice(attribute);
        }
        rest = after;
    }
    tag.extend_from_slice(b"/>");
    Some(tag)
}

/// Splits off the next attribute with the white space before it. `None` at the end of the tag.
fn split_attribute(rest: &[u8]) -> Option<(&[u8], &[u8])> {
    let is_delimiter = |byte: &u8| matches!(byte, b'\'' | b'"' | b'>');
    let open = rest.iter().position(is_delimiter)?;
    let (quote, value) = rest.get(open..)?.split_first()?;
    if *quote == b'>' {
        return None;
    }
    let length = value.iter().position(|byte| byte == quote)?;
    rest.split_at_checked(open + length + 2)
}
