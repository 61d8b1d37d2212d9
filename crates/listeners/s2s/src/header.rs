//! Reads and writes s2s stream headers (RFC 6120 §4.7), and stanzas in the namespaces that they declare.

use std::sync::Arc;

use bytes::Bytes;
use rookery_stanza::{BareJid, Stanza, StanzaParseError, StreamCondition, StreamError, ns};
use rookery_stream::stream_error;
use rookery_xml::{Element, StreamNamespaces, XmlLimits, escape_attribute, read_header};

use crate::dialback;

/// Maximum length of the header's `xml:lang`. Longer language tags are ignored (RFC 5646 §4.4.1).
const MAX_LANGUAGE_TAG_BYTES: usize = 35;

/// The peer's stream header.
#[derive(Debug)]
pub(crate) struct PeerStreamHeader {
    /// The peer's domain, normalised.
    pub(crate) from: Option<String>,
    /// The local domain, normalised.
    pub(crate) to: Option<String>,
    /// `from` and `to` in the peer's spelling (Unicode or punycode), for our reply: see [`wire_spelling`].
    pub(crate) wire_from: Option<String>,
    pub(crate) wire_to: Option<String>,
    pub(crate) id: Option<String>,
    /// Whether the peer's stream version is at least 1.0, so that it supports stream features (RFC 6120 §4.7.5).
    pub(crate) has_features: bool,
    lang: Option<Arc<str>>,
    declared: StreamNamespaces,
    /// The peer's namespace declarations, with `jabber:server` replaced by `jabber:client`. With
    /// these, an s2s stanza parses as a client stanza, and its bytes need no rewriting.
    client_namespaces: StreamNamespaces,
}

// === impl PeerStreamHeader ===

impl PeerStreamHeader {
    /// Parses a stream header.
    pub(crate) fn read(header: &[u8], limits: &XmlLimits) -> Result<Self, StreamError> {
        let header = read_header(header, limits).map_err(stream_error)?;
        let is_stream = header.namespace == ns::STREAM && header.name == "stream";
        if !is_stream || header.namespaces.default_namespace() != ns::SERVER {
            return Err(StreamCondition::InvalidNamespace.into());
        }
        if header.prefix != "stream" {
            return Err(StreamCondition::BadNamespacePrefix.into());
        }
        let domain = |name: &str| header.attribute(name).map(normalise_domain).transpose();
        let malformed = |_| StreamError::new(StreamCondition::ImproperAddressing);
        let client = StreamNamespaces::with_default(ns::CLIENT);
        let prefixes = header.namespaces.prefixes();
        let as_of_client = prefixes.fold(client, |all, (prefix, namespace)| {
            all.and_prefix(prefix, as_client(namespace))
        });
        Ok(Self {
            from: domain("from").map_err(malformed)?,
            to: domain("to").map_err(malformed)?,
            wire_from: header.attribute("from").and_then(wire_spelling),
            wire_to: header.attribute("to").and_then(wire_spelling),
            id: header.attribute("id").map(str::to_owned),
            has_features: header
                .attribute("version")
                .is_some_and(is_version_1_or_later),
            lang: header
                .attribute_ns("lang", ns::XML)
                .filter(|tag| (1..=MAX_LANGUAGE_TAG_BYTES).contains(&tag.len()))
                .map(Into::into),
            client_namespaces: as_of_client,
            declared: header.namespaces,
        })
    }

    /// Whether the header declares the dialback namespace (XEP-0220 §2.4).
    pub(crate) fn supports_dialback(&self) -> bool {
        self.declared.namespace_of("db") == Some(dialback::NAMESPACE)
    }

    pub(crate) fn element(&self, bytes: &[u8], limits: &XmlLimits) -> Result<Element, StreamError> {
        Element::parse(bytes, &self.declared, limits).map_err(stream_error)
    }

    /// Parses a stanza into the `jabber:client` namespace.
    pub(crate) fn stanza(
        &self,
        bytes: Bytes,
        limits: &XmlLimits,
    ) -> Result<Stanza, StanzaParseError> {
        let names_content = |stanza: &Stanza| {
            let mut names = stanza.names().iter();
            names.any(|name| name.namespace() == ns::SERVER)
        };
        let mut stanza = match Stanza::parse(bytes.clone(), &self.client_namespaces, limits) {
            Ok(stanza) if !names_content(&stanza) => stanza,
            Ok(_) | Err(StanzaParseError::InvalidNamespace) => {
                let element = Element::parse(&bytes, &self.declared, limits)?;
                let element = element.with_namespace_replaced(ns::SERVER, ns::CLIENT);
                Stanza::parse_trusted(element.to_bytes(ns::CLIENT))?
            }
            Err(error) => return Err(error),
        };
        if stanza.lang.is_none() {
            stanza.lang.clone_from(&self.lang);
        }
        Ok(stanza)
    }
}

fn as_client(namespace: &str) -> &str {
    if namespace == ns::SERVER {
        ns::CLIENT
    } else {
        namespace
    }
}

fn is_version_1_or_later(version: &str) -> bool {
    let major = version.split('.').next().unwrap_or_default();
    major.parse::<u32>().is_ok_and(|major| major >= 1)
}

/// The peer's stanza size limit, if it advertises one (XEP-0478).
pub(crate) fn max_stanza_size(said: &Element) -> Option<usize> {
    let limits = said.child("limits", ns::STREAM_LIMITS)?;
    let most = limits.child("max-bytes", ns::STREAM_LIMITS)?;
    most.text().trim().parse().ok()
}

/// Normalises a domain for comparison.
pub(crate) fn normalise_domain(domain: &str) -> Result<String, rookery_stanza::JidError> {
    BareJid::parse(domain).map(|jid| jid.domain().to_owned())
}

/// Normalises a domain, but keeps it in punycode (A-labels) if the peer wrote it that way.
///
/// RFC 7622 §3.2.1 requires Unicode (U-labels). But Prosody and ejabberd do not convert between the
/// two, so a host that is configured there as `xn--…` accepts only that spelling.
pub(crate) fn wire_spelling(domain: &str) -> Option<String> {
    let prepared = normalise_domain(domain).ok()?;
    let has_a_labels = domain.is_ascii() && !prepared.is_ascii();
    Some(if has_a_labels {
        rookery_tls::to_ascii_host(&prepared)
    } else {
        prepared
    })
}

/// Serialises a stanza. If `to_domain` is given, it replaces the domain in `to`, for a peer that
/// expects punycode: see [`wire_spelling`].
pub(crate) fn write_stanza(stanza: &Stanza, to_domain: Option<&str>, out: &mut Vec<u8>) {
    let (Some(domain), Some(to)) = (to_domain, &stanza.to) else {
        return stanza.write(out);
    };
    let local = to.local().map(|local| format!("{local}@"));
    let resource = to.resource().map(|resource| format!("/{resource}"));
    let (local, resource) = (local.unwrap_or_default(), resource.unwrap_or_default());
    let mut attribute = b" to='".to_vec();
    escape_attribute(&format!("{local}{domain}{resource}"), &mut attribute);
    attribute.push(b'\'');
    let mut unaddressed = stanza.clone();
    unaddressed.to = None;
    let after_name = out.len() + 1 + stanza.kind.name().len();
    unaddressed.write(out);
    out.splice(after_name..after_name, attribute);
}

/// Serialises our stream header. `id` is `None` if we open the stream. The `version` attribute is omitted if the
/// peer's header had none (RFC 6120 §4.7.5).
pub(crate) fn write(
    from: Option<&str>,
    to: Option<&str>,
    id: Option<&str>,
    has_version: bool,
) -> Vec<u8> {
    let mut out = b"<?xml version='1.0'?><stream:stream".to_vec();
    for (name, value) in [("from", from), ("to", to), ("id", id)] {
        if let Some(value) = value {
            out.extend_from_slice(format!(" {name}='").as_bytes());
            escape_attribute(value, &mut out);
            out.push(b'\'');
        }
    }
    let version = if has_version { " version='1.0'" } else { "" };
    let rest = format!(
        "{version} xmlns='{}' xmlns:stream='{}' xmlns:db='{}'>",
        ns::SERVER,
        ns::STREAM,
        dialback::NAMESPACE
    );
    out.extend_from_slice(rest.as_bytes());
    out
}
