//! Stream headers, the client's and ours (RFC 6120 §4.7, §4.8).

use std::sync::Arc;

use rookery_stanza::{BareJid, Jid, StreamCondition, StreamError, ns};
use rookery_xml::{StreamNamespaces, XmlStreamHeader, escape_attribute};

/// The language of all texts that the server writes (RFC 6120 §4.7.4).
const LANGUAGE: &str = "en";
/// Maximum accepted length of a language tag (RFC 5646 §4.4.1).
const MAX_LANGUAGE_BYTES: usize = 35;

/// The parsed stream header of a client.
#[derive(Debug)]
pub(crate) struct ClientStreamHeader {
    /// The normalised host that the client asks for in `to`.
    pub(crate) to: StreamHeaderToAddress,
    /// The `from` attribute. `None` if it is absent or not a valid JID.
    pub(crate) from: Option<Jid>,
    /// The default language of the client's stanzas, from `xml:lang`.
    pub(crate) lang: Option<Arc<str>>,
    /// The client's XMPP version.
    pub(crate) version: XmppVersion,
    /// The namespaces that the header declares.
    pub(crate) namespaces: StreamNamespaces,
}

/// The `to` of a header (RFC 6120 §4.7.2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StreamHeaderToAddress {
    /// The header has no `to`. RFC 3920 allowed that, and RFC 6120 §4.7.2 asks servers to tolerate it.
    Absent,
    /// The header's `to` is this normalised domain.
    Host(String),
    /// The header's `to` is not a valid domain.
    Malformed,
}

/// The `version` attribute of a stream header (RFC 6120 §4.7.5). Its parts are compared as numbers,
/// and a missing attribute means 0.9.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum XmppVersion {
    /// The header has no `version` attribute.
    Absent,
    /// Major and minor version.
    Numbers(u32, u32),
    /// The `version` attribute is not of the form `major.minor`.
    Malformed,
}

// === impl ClientStreamHeader ===

impl ClientStreamHeader {
    /// Parses a header, and also returns the first error in it.
    pub(crate) fn read(header: XmlStreamHeader) -> (Self, Option<StreamError>) {
        let from = header.attribute("from");
        let greeting = Self {
            to: StreamHeaderToAddress::read(header.attribute("to")),
            from: from.and_then(|from| Jid::parse(from).ok()),
            lang: header.attribute_ns("lang", ns::XML).and_then(language),
            version: XmppVersion::read(header.attribute("version")),
            namespaces: StreamNamespaces::default(),
        };
        let fault = check_names(&header).err().or_else(|| {
            let unsupported = StreamCondition::UnsupportedVersion;
            (!greeting.version.is_supported()).then_some(unsupported)
        });
        (
            Self {
                namespaces: header.namespaces,
                ..greeting
            },
            fault.map(StreamError::new),
        )
    }

    /// The account in the `from` of the client's stream header (RFC 6120 §4.7.1). A bare domain is ignored, because
    /// some alerting tools wrongly put their host name there.
    pub(crate) fn account(&self) -> Option<BareJid> {
        let from = self.from.as_ref().map(Jid::bare);
        from.filter(|from| from.local().is_some())
    }
}

/// Checks the name, prefix and namespaces of a stream header (RFC 6120 §4.8.1, §4.8.2, §4.8.5).
///
/// The root must be `stream` in the stream namespace. Its prefix is `stream`, or absent if the stream namespace is the
/// default. Otherwise the default namespace is `jabber:client`, or absent if each stanza declares its own.
fn check_names(header: &XmlStreamHeader) -> Result<(), StreamCondition> {
    if header.namespace != ns::STREAM {
        return Err(StreamCondition::InvalidNamespace);
    }
    if header.name != "stream" {
        return Err(StreamCondition::BadFormat);
    }
    if !matches!(header.prefix.as_str(), "stream" | "") {
        return Err(StreamCondition::BadNamespacePrefix);
    }
    match header.namespaces.default_namespace() {
        "" | ns::CLIENT => Ok(()),
        ns::STREAM if header.prefix.is_empty() => Ok(()),
        _ => Err(StreamCondition::InvalidNamespace),
    }
}

/// Returns the tag if it looks like a language tag (§4.7.4).
fn language(tag: &str) -> Option<Arc<str>> {
    let sensible = (1..=MAX_LANGUAGE_BYTES).contains(&tag.len())
        && tag
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    sensible.then(|| tag.into())
}

// === impl StreamHeaderToAddress ===

impl StreamHeaderToAddress {
    fn read(to: Option<&str>) -> Self {
        let Some(to) = to else { return Self::Absent };
        match BareJid::parse(to) {
            Ok(jid) if jid.local().is_none() => Self::Host(jid.domain().to_owned()),
            _ => Self::Malformed,
        }
    }
}

// === impl XmppVersion ===

impl XmppVersion {
    fn read(version: Option<&str>) -> Self {
        let Some(version) = version else {
            return Self::Absent;
        };
        let number = |digits: &str| {
            let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
            // Saturate a version number that overflows, so that it still counts as higher than the
            // server's.
            is_number.then(|| digits.parse().unwrap_or(u32::MAX))
        };
        version
            .split_once('.')
            .and_then(|(major, minor)| Some(Self::Numbers(number(major)?, number(minor)?)))
            .unwrap_or(Self::Malformed)
    }

    /// Whether the version is 1.x (§4.7.5). Other major versions get a stream error, as in the example of §4.9.3.25.
    fn is_supported(self) -> bool {
        matches!(self, Self::Numbers(1, _))
    }

    /// The version for the server's response header: the lower of the client's and 1.0 (§4.7.5, rules 2 and 4).
    fn response_version(self) -> Option<String> {
        match self {
            Self::Absent => None,
            Self::Numbers(0, minor) => Some(format!("0.{minor}")),
            Self::Numbers(..) | Self::Malformed => Some("1.0".to_owned()),
        }
    }
}

/// Appends the server's header (§4.7). `to` is the `from` of the client's header (§4.7.2).
pub(crate) fn write(
    from: &str,
    to: Option<&Jid>,
    id: &str,
    version: XmppVersion,
    out: &mut Vec<u8>,
) {
    let mut attribute = |name: &str, value: &str| {
        out.extend_from_slice(name.as_bytes());
        escape_attribute(value, out);
        out.push(b'\'');
    };
    attribute("<?xml version='1.0'?><stream:stream from='", from);
    attribute(" id='", id);
    if let Some(to) = to {
        attribute(" to='", to.bare().as_str());
    }
    if let Some(version) = version.response_version() {
        attribute(" version='", &version);
    }
    attribute(" xml:lang='", LANGUAGE);
    attribute(" xmlns='", ns::CLIENT);
    attribute(" xmlns:stream='", ns::STREAM);
    out.push(b'>');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers_s4_7_5() {
        for (version, supported, answer) in [
            (None, false, None),
            (Some("1.0"), true, Some("1.0")),
            (Some("1.13"), true, Some("1.0")),
            (Some("01.00"), true, Some("1.0")),
            (Some("2.0"), false, Some("1.0")),
            (Some("11.0"), false, Some("1.0")),
            (Some("99999999999.0"), false, Some("1.0")),
            (Some("0.9"), false, Some("0.9")),
            (Some("1"), false, Some("1.0")),
            (Some("+1.0"), false, Some("1.0")),
            (Some(""), false, Some("1.0")),
        ] {
            let read = XmppVersion::read(version);
            assert_eq!(read.is_supported(), supported, "{version:?}");
            assert_eq!(read.response_version().as_deref(), answer, "{version:?}");
        }
    }

    #[test]
    fn header_language_must_be_a_language_tag_s4_7_4() {
        assert_eq!(language("de-CH").as_deref(), Some("de-CH"));
        for bad in ["", "de CH", "'", &"x".repeat(36)] {
            assert_eq!(language(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn header_to_must_be_a_domainpart_s4_7_2() {
        assert_eq!(
            StreamHeaderToAddress::read(None),
            StreamHeaderToAddress::Absent
        );
        assert_eq!(
            StreamHeaderToAddress::read(Some("Im.Example.COM")),
            StreamHeaderToAddress::Host("im.example.com".into())
        );
        for bad in ["", "a@b", "a/b", "a b"] {
            assert_eq!(
                StreamHeaderToAddress::read(Some(bad)),
                StreamHeaderToAddress::Malformed,
                "{bad:?}"
            );
        }
    }
}
