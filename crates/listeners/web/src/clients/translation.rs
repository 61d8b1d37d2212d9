//! Translates between a TCP-style XML stream and standalone elements (RFC 7395 §3.3).

use bytes::Bytes;
use rookery_stanza::ns;
use rookery_stream::{StreamFrame, StreamFramer};
use rookery_xml::{Element, StreamNamespaces, XmlError, XmlLimits, escape_attribute, read_header};

/// The namespace of `<open/>` and `<close/>`.
pub(super) const FRAMING: &str = "urn:ietf:params:xml:ns:xmpp-framing";

/// The closing tag of a TCP-style XML stream.
pub(super) const STREAM_END: &[u8] = b"</stream:stream>";

/// Limits for parsing the server's own output. They can be loose, because the server limited the stanzas when it
/// received them.
const OUTPUT_LIMITS: XmlLimits = XmlLimits {
    max_stanza_bytes: usize::MAX,
    max_depth: 1024,
    max_attributes: usize::MAX,
    max_namespaces: usize::MAX,
    max_name_bytes: usize::MAX,
};

/// Splits the server's output into standalone frames.
#[derive(Debug)]
pub(super) struct XmppOutputFrameSplitter(StreamFramer);

/// A frame of the server's output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ServerOutputFrame {
    /// The server's stream header: local name, namespace and value of each attribute.
    Open(Vec<(String, String, String)>),
    /// A first-level element with its own namespace declarations.
    Element(Vec<u8>),
    /// A whitespace keepalive.
    Space,
    /// The end of the server's stream.
    End,
}

/// The kind of a client's WebSocket message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WebSocketMessageKind {
    /// `<open/>`, converted to a stream header.
    Open(Vec<u8>),
    /// A stanza or other first-level element, to be passed on to the XMPP stream.
    Element,
    /// `<close/>`: the client ends its stream.
    Close,
}

// === impl XmppOutputFrameSplitter ===

impl XmppOutputFrameSplitter {
    pub(super) fn new() -> Self {
        Self(StreamFramer::new(&OUTPUT_LIMITS))
    }

    /// Expects a new stream header from the server, after the client's stream restart (RFC 6120 §4.3.3).
    pub(super) fn restart(&mut self) {
        self.0.restart(&OUTPUT_LIMITS);
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.0.push(bytes);
    }

    /// Returns the next frame of the server's output, if it is complete.
    pub(super) fn next(&mut self) -> Result<Option<ServerOutputFrame>, XmlError> {
        Ok(match self.0.next_frame()? {
            None => None,
            Some(StreamFrame::Header(bytes)) => Some(ServerOutputFrame::Open(attributes(&bytes)?)),
            Some(StreamFrame::Element(bytes)) => {
                Some(ServerOutputFrame::Element(standalone(&bytes)))
            }
            Some(StreamFrame::Whitespace) => Some(ServerOutputFrame::Space),
            Some(StreamFrame::End) => Some(ServerOutputFrame::End),
        })
    }
}

fn attributes(header: &Bytes) -> Result<Vec<(String, String, String)>, XmlError> {
    let header = read_header(header, &OUTPUT_LIMITS)?;
    let attributes = header.attributes.into_iter();
    Ok(attributes
        .map(|it| (it.name, it.namespace, it.value))
        .collect())
}

/// Adds the namespace declarations that an element inherits from the stream header.
fn standalone(element: &[u8]) -> Vec<u8> {
    let is_end = |byte: &u8| matches!(byte, b' ' | b'/' | b'>' | b'\t' | b'\r' | b'\n');
    let name = element.iter().position(is_end).unwrap_or(element.len());
    let (start, rest) = element.split_at(name);
    let has_prefix = start.contains(&b':');
    let mut out = Vec::with_capacity(element.len() + 80);
    out.extend_from_slice(start);
    if !has_prefix && !declares_default(rest) {
        declare(&mut out, "xmlns", ns::CLIENT);
    }
    if memchr::memmem::find(element, b"<stream:").is_some() {
        declare(&mut out, "xmlns:stream", ns::STREAM);
    }
    out.extend_from_slice(rest);
    out
}

fn declare(out: &mut Vec<u8>, name: &str, namespace: &str) {
    for text in [" ", name, "='", namespace, "'"] {
        out.extend_from_slice(text.as_bytes());
    }
}

/// Whether a start tag declares a default namespace. `tag` begins after the element's name.
fn declares_default(tag: &[u8]) -> bool {
    let mut quote = None;
    for (at, byte) in tag.iter().enumerate() {
        match (quote, *byte) {
            (None, b'>') => return false,
            (None, b'"' | b'\'') => quote = Some(*byte),
            (None, b'x') if tag.get(at..).is_some_and(|it| it.starts_with(b"xmlns=")) => {
                return true;
            }
            (Some(open), byte) if byte == open => quote = None,
            _ => {}
        }
    }
    false
}

// === impl WebSocketMessageKind ===

impl WebSocketMessageKind {
    /// Classifies a WebSocket message. Anything unrecognised is passed on for the stream to reject.
    pub(super) fn read(text: &str) -> Self {
        let text = std::str::from_utf8(root_element(text.as_bytes())).unwrap_or(text);
        let name = text.strip_prefix('<').unwrap_or_default();
        let is_end = |c: char| c.is_ascii_whitespace() || c == '/' || c == '>';
        let name = name.split(is_end).next().unwrap_or_default();
        let local = name.rsplit(':').next().unwrap_or_default();
        if !matches!(local, "open" | "close") {
            return Self::Element;
        }
        let none = StreamNamespaces::default();
        let Ok(element) = Element::parse(text.as_bytes(), &none, &XmlLimits::default()) else {
            return Self::Element;
        };
        match local {
            "close" if element.namespace() == FRAMING => Self::Close,
            // Convert `<open/>` without checking its namespace. A wrong one carries over to the
            // stream header, which the stream negotiation then rejects (RFC 7395 §3.3.2).
            "open" => Self::Open(header(&element)),
            _ => Self::Element,
        }
    }
}

/// Strips what an XML document may have around its root element: a byte order mark, a declaration and white space.
///
/// A WebSocket message (§3.3.3) and a BOSH request (XEP-0124 §6) are such documents.
pub(super) fn root_element(document: &[u8]) -> &[u8] {
    let document = document.strip_prefix(b"\xef\xbb\xbf").unwrap_or(document);
    let document = document.trim_ascii();
    let declaration = document.strip_prefix(b"<?xml");
    let declaration = declaration.filter(|it| it.first().is_some_and(u8::is_ascii_whitespace));
    let rest = declaration.and_then(|it| it.get(memchr::memmem::find(it, b"?>")? + 2..));
    rest.map_or(document, <[u8]>::trim_ascii_start)
}

/// Converts `<open/>` to a TCP-style stream header.
pub(super) fn header(open: &Element) -> Vec<u8> {
    let stream = match open.namespace() {
        FRAMING => ns::STREAM,
        other => other,
    };
    let attributes = open.attributes();
    header_with(stream, attributes)
}

/// Serialises a stream header. Each attribute is a local name, a namespace and a value.
pub(super) fn header_with<'a>(
    stream: &str,
    attributes: impl Iterator<Item = (&'a str, &'a str, &'a str)>,
) -> Vec<u8> {
    let mut out = b"<stream:stream".to_vec();
    declare(&mut out, "xmlns", ns::CLIENT);
    out.extend_from_slice(b" xmlns:stream='");
    escape_attribute(stream, &mut out);
    out.push(b'\'');
    write_attributes(attributes, &mut out);
    out.push(b'>');
    out
}

/// Writes attributes that have no namespace, and `xml:lang`.
pub(super) fn write_attributes<'a>(
    attributes: impl Iterator<Item = (&'a str, &'a str, &'a str)>,
    out: &mut Vec<u8>,
) {
    for (name, namespace, value) in attributes {
        let prefix = match namespace {
            "" => "",
            ns::XML => "xml:",
            _ => continue,
        };
        for text in [" ", prefix, name, "='"] {
            out.extend_from_slice(text.as_bytes());
        }
        escape_attribute(value, out);
        out.push(b'\'');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "<?xml version='1.0'?><stream:stream from='a.example' id='x&lt;y' version='1.0' xml:lang='en' \
        xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'>";

    fn pieces(written: &str) -> Vec<ServerOutputFrame> {
        let mut from_server = XmppOutputFrameSplitter::new();
        from_server.push(HEADER.as_bytes());
        from_server.push(written.as_bytes());
        std::iter::from_fn(|| from_server.next().unwrap()).collect()
    }

    fn element(text: &str) -> ServerOutputFrame {
        ServerOutputFrame::Element(text.as_bytes().to_vec())
    }

    #[test]
    fn each_element_is_a_standalone_xml_document_rfc7395_s3_3_3() {
        let written = "<stream:features><bind xmlns='urn:b'/></stream:features><message to=\"a>'\"><body>xmlns=</body></message>\
            <a xmlns='urn:xmpp:sm:3' h='1'/> <iq><stream:x/></iq></stream:stream>";
        let found = pieces(written);
        assert!(matches!(&found[0], ServerOutputFrame::Open(attributes) if attributes.len() == 4));
        assert_eq!(
            found[1..],
            [
                element(
                    "<stream:features xmlns:stream='http://etherx.jabber.org/streams'><bind xmlns='urn:b'/></stream:features>"
                ),
                element("<message xmlns='jabber:client' to=\"a>'\"><body>xmlns=</body></message>"),
                element("<a xmlns='urn:xmpp:sm:3' h='1'/>"),
                ServerOutputFrame::Space,
                element(
                    "<iq xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'><stream:x/></iq>"
                ),
                ServerOutputFrame::End,
            ]
        );
    }

    #[test]
    fn open_element_becomes_a_stream_header_rfc7395_s3_4() {
        let open = "<?xml version='1.0'?>\n<open xmlns='urn:ietf:params:xml:ns:xmpp-framing' to='a.example' version='1.0' xml:lang='de'/>";
        let WebSocketMessageKind::Open(header) = WebSocketMessageKind::read(open) else {
            panic!()
        };
        let header = read_header(&header, &XmlLimits::default()).unwrap();
        assert_eq!(header.attribute("to"), Some("a.example"));
        assert_eq!(header.attribute_ns("lang", ns::XML), Some("de"));
        assert_eq!(header.namespace, ns::STREAM);
    }

    #[test]
    fn xml_declaration_and_surrounding_white_space_are_stripped() {
        let open = "<open xmlns='urn:ietf:params:xml:ns:xmpp-framing'/>";
        let close = "<close xmlns='urn:ietf:params:xml:ns:xmpp-framing'/>";
        for before in [
            "",
            "\u{feff}",
            "\n",
            "<?xml version=\"1.0\" encoding='UTF-8'?>\r\n",
        ] {
            for after in ["", "\n", " \r\n"] {
                let document = |root: &str| format!("{before}{root}{after}");
                assert_eq!(root_element(document("<a> </a>").as_bytes()), b"<a> </a>");
                assert_eq!(
                    WebSocketMessageKind::read(&document(open)),
                    WebSocketMessageKind::read(open)
                );
                assert_eq!(
                    WebSocketMessageKind::read(&document(close)),
                    WebSocketMessageKind::Close
                );
            }
        }
        let instruction = b"<?xml-stylesheet href='a'?><a/>";
        assert_eq!(root_element(instruction), instruction);
    }

    #[test]
    fn open_element_in_a_wrong_namespace_keeps_it_in_the_header_rfc7395_s3_3_2() {
        let WebSocketMessageKind::Open(header) =
            WebSocketMessageKind::read("<open xmlns=\"urn:'x\" to='a'/>")
        else {
            panic!()
        };
        let header = read_header(&header, &XmlLimits::default()).unwrap();
        assert_eq!(header.namespace, "urn:'x");
    }

    #[test]
    fn messages_other_than_open_and_close_are_stream_elements() {
        let close = "<f:close xmlns:f='urn:ietf:params:xml:ns:xmpp-framing'/>";
        assert_eq!(
            WebSocketMessageKind::read(close),
            WebSocketMessageKind::Close
        );
        for text in [
            "<message/>",
            "<close xmlns='x'/>",
            "<open",
            "",
            "open",
            "<openly/>",
        ] {
            assert_eq!(
                WebSocketMessageKind::read(text),
                WebSocketMessageKind::Element,
                "{text}"
            );
        }
    }
}
