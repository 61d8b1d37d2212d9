//! Stream headers of components (XEP-0114 §3; RFC 6120 §4.7, §4.8).

use std::sync::Arc;

use rookery_stanza::{BareJid, StreamCondition, ns};
use rookery_xml::{StreamNamespaces, XmlStreamHeader, escape_attribute};

/// The content namespace of streams opened by components.
pub(crate) const ACCEPT: &str = "jabber:component:accept";

/// Maximum length of the header's `xml:lang`. Longer language tags are ignored (RFC 5646 §4.4.1).
const MAX_LANGUAGE_TAG_BYTES: usize = 35;

/// A component's valid stream header.
#[derive(Debug)]
pub(crate) struct ComponentStreamHeader {
    /// The domain that the component claims, normalised.
    pub(crate) component: String,
    /// The default language of the component's stanzas, from the header's `xml:lang`.
    pub(crate) lang: Option<Arc<str>>,
    /// The namespaces that the header declares.
    pub(crate) declared: StreamNamespaces,
}

// === impl ComponentStreamHeader ===

impl ComponentStreamHeader {
    /// Validates a stream header.
    ///
    /// # Errors
    /// The stream error for an invalid header. The caller checks whether the component is configured.
    pub(crate) fn read(header: XmlStreamHeader) -> Result<Self, StreamCondition> {
        if header.namespace != ns::STREAM {
            return Err(StreamCondition::InvalidNamespace);
        }
        if header.name != "stream" {
            return Err(StreamCondition::BadFormat);
        }
        if header.prefix != "stream" {
            return Err(StreamCondition::BadNamespacePrefix);
        }
        if header.namespaces.default_namespace() != ACCEPT {
            return Err(StreamCondition::InvalidNamespace);
        }
        let name = header.attribute("to").map(BareJid::parse);
        let Some(Ok(name)) = name else {
            return Err(StreamCondition::HostUnknown);
        };
        if name.local().is_some() {
            return Err(StreamCondition::HostUnknown);
        }
        Ok(Self {
            component: name.domain().to_owned(),
            lang: header
                .attribute_ns("lang", ns::XML)
                .filter(|tag| (1..=MAX_LANGUAGE_TAG_BYTES).contains(&tag.len()))
                .map(Into::into),
            declared: header.namespaces,
        })
    }

    /// Returns the header's namespace declarations with `jabber:client` in place of
    /// `jabber:component:accept`, so that the client stanza parser can read the component's
    /// stanzas.
    pub(crate) fn client_namespaces(&self) -> StreamNamespaces {
        let client = StreamNamespaces::with_default(ns::CLIENT);
        let prefixes = self.declared.prefixes();
        prefixes.fold(client, |all, (prefix, namespace)| {
            let namespace = if namespace == ACCEPT {
                ns::CLIENT
            } else {
                namespace
            };
            all.and_prefix(prefix, namespace)
        })
    }
}

/// Appends the server's stream header to `out`.
pub(crate) fn write(from: Option<&str>, id: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(b"<?xml version='1.0'?><stream:stream");
    let mut attribute = |name: &str, value: &str| {
        out.extend_from_slice(name.as_bytes());
        escape_attribute(value, out);
        out.push(b'\'');
    };
    if let Some(from) = from {
        attribute(" from='", from);
    }
    attribute(" id='", id);
    attribute(" xmlns='", ACCEPT);
    attribute(" xmlns:stream='", ns::STREAM);
    out.push(b'>');
}
