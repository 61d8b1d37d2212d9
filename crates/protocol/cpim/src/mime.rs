//! MIME entities (RFC 2045): content headers, an empty line, and the content.

use std::borrow::Cow;

use data_encoding::BASE64_MIME;
use rookery_xml::is_xml_text;

use crate::{HeaderValue, SipMappingError, decode_utf8_or_latin1};

const CONTENT_TYPE: &str = "Content-Type";
const TRANSFER_ENCODING: &str = "Content-Transfer-Encoding";

/// The MIME headers that an entity keeps: those that describe its content. All others are dropped.
const CONTENT_HEADERS: [&str; 4] = [
    CONTENT_TYPE,
    TRANSFER_ENCODING,
    "Content-Disposition",
    "Content-ID",
];

/// Content with its MIME headers: the body of a SIP request, or the inside of a CPIM object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MimeEntity {
    /// The content headers, as name and value. No value contains a line break or another control
    /// character.
    headers: Vec<(&'static str, String)>,
    /// The body bytes. A transfer encoding such as Base64 is not decoded.
    pub content: Vec<u8>,
}

impl MimeEntity {
    /// Creates an entity with only a `Content-Type` header.
    pub fn new(content_type: &'static str, content: Vec<u8>) -> Self {
        let headers = vec![(CONTENT_TYPE, content_type.to_owned())];
        Self { headers, content }
    }

    /// Creates a `text/plain` entity in UTF-8 (RFC 3922 §4.1).
    pub fn plain_text(text: &str) -> Self {
        Self::new("text/plain; charset=utf-8", text.as_bytes().to_vec())
    }

    /// Creates an entity from the content headers among `headers`.
    ///
    /// # Errors
    /// A content header has a control character.
    pub fn from_parts<'a>(
        headers: impl IntoIterator<Item = (&'a str, &'a str)>,
        content: Vec<u8>,
    ) -> Result<Self, SipMappingError> {
        let mut entity = Self {
            headers: Vec::new(),
            content,
        };
        for (name, value) in headers {
            let mut known = CONTENT_HEADERS.into_iter();
            let Some(name) = known.find(|it| it.eq_ignore_ascii_case(name.trim())) else {
                continue;
            };
            let value = value.trim().replace('\t', " ");
            if value.contains(char::is_control) {
                return Err(SipMappingError::Malformed(
                    "a MIME header has a control character",
                ));
            }
            if entity.header(name).is_none() {
                entity.headers.push((name, value));
            }
        }
        Ok(entity)
    }

    /// Parses an entity. Lines may end in CRLF or LF.
    ///
    /// # Errors
    /// The headers are malformed, or no empty line follows them.
    pub fn parse(bytes: &[u8]) -> Result<Self, SipMappingError> {
        let (lines, content) = split_header_lines(bytes)?;
        let mut headers: Vec<(&str, String)> = Vec::new();
        for line in &lines {
            match (headers.last_mut(), line.split_once(':')) {
                (Some((_, value)), _) if line.starts_with([' ', '\t']) => {
                    value.extend([" ", line.trim()]);
                }
                (_, Some((name, value))) => headers.push((name, value.to_owned())),
                (_, None) => return Err(SipMappingError::Malformed("a MIME header has no colon")),
            }
        }
        let headers = headers.iter().map(|(name, value)| (*name, value.as_str()));
        Self::from_parts(headers, content.to_vec())
    }

    /// Serialises the entity with its headers. The inverse of [`parse`](Self::parse).
    pub fn to_bytes(&self) -> Vec<u8> {
        let lines = self
            .headers()
            .flat_map(|(name, value)| [name, ": ", value, "\r\n"]);
        let head: String = lines.chain(["\r\n"]).collect();
        [head.as_bytes(), &self.content].concat()
    }

    /// The names and values of the headers.
    pub fn headers(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.headers
            .iter()
            .map(|(name, value)| (*name, value.as_str()))
    }

    pub(crate) fn header(&self, name: &str) -> Option<HeaderValue<'_>> {
        let (_, value) = self.headers().find(|(it, _)| *it == name)?;
        Some(HeaderValue::parse(value))
    }

    /// The content type. The default is plain text (RFC 2045 §5.2).
    pub fn content_type(&self) -> HeaderValue<'_> {
        let default = || HeaderValue::parse("text/plain");
        self.header(CONTENT_TYPE).unwrap_or_else(default)
    }

    /// The parts of a multipart entity (RFC 2046 §5.1.1). `None` if it has no boundary, or is malformed.
    pub fn parts(&self) -> Option<Vec<Self>> {
        let delimiter = format!("--{}", self.content_type().parameter("boundary")?);
        let (mut parts, mut current) = (Vec::new(), None::<Vec<u8>>);
        for line in self.content.split_inclusive(|byte| *byte == b'\n') {
            let suffix = line.trim_ascii_end().strip_prefix(delimiter.as_bytes());
            if let Some(suffix @ (b"" | b"--")) = suffix {
                if let Some(bytes) = current.replace(Vec::new()) {
                    let mut part = Self::parse(&bytes).ok()?;
                    // The last line break belongs to the delimiter.
                    part.content.pop();
                    part.content.pop_if(|byte| *byte == b'\r');
                    parts.push(part);
                }
                if !suffix.is_empty() {
                    return Some(parts);
                }
            } else if let Some(bytes) = &mut current {
                bytes.extend_from_slice(line);
            }
        }
        None
    }

    /// Whether the content has a transfer encoding, such as Base64, that must be decoded.
    pub(crate) fn is_encoded(&self) -> bool {
        let is_identity = |it: HeaderValue<'_>| it.is("7bit") || it.is("8bit") || it.is("binary");
        !self.header(TRANSFER_ENCODING).is_none_or(is_identity)
    }

    /// Sets the transfer encoding header to Base64, without changing the content.
    pub(crate) fn mark_base64(&mut self) {
        self.headers.retain(|(name, _)| *name != TRANSFER_ENCODING);
        self.headers.push((TRANSFER_ENCODING, "base64".to_owned()));
    }

    /// Encodes the content as Base64, unless it has a transfer encoding already.
    pub(crate) fn encode_base64(&mut self) {
        if !self.is_encoded() {
            self.content = BASE64_MIME.encode(&self.content).into_bytes();
            self.mark_base64();
        }
    }

    /// Returns the content as text that is valid in XML. The content type must be `media_type`.
    ///
    /// # Errors
    /// The entity has another type, a transfer encoding, or a charset other than UTF-8 and US-ASCII (RFC 3922
    /// §4.2.9); or the content is not valid text.
    pub fn text(&self, media_type: &str) -> Result<&str, SipMappingError> {
        let content_type = self.content_type();
        let charset = content_type.parameter("charset").map(HeaderValue::parse);
        let is_utf8 = charset.is_none_or(|it| it.is("utf-8") || it.is("us-ascii"));
        if !content_type.is(media_type) || !is_utf8 || self.is_encoded() {
            return Err(SipMappingError::ContentType);
        }
        // Strip trailing NUL bytes: some SIP clients send the terminator of a C string.
        let text = str::from_utf8(&self.content).map(|it| it.trim_end_matches('\0'));
        let text = text.ok().filter(|it| is_xml_text(it));
        text.ok_or(SipMappingError::Malformed(
            "the text is not UTF-8, or has control characters",
        ))
    }
}

/// Splits `bytes` at the first empty line, into the lines before it and the bytes after it.
pub(crate) fn split_header_lines(
    bytes: &[u8],
) -> Result<(Vec<Cow<'_, str>>, &[u8]), SipMappingError> {
    let (mut lines, mut rest) = (Vec::new(), bytes);
    loop {
        let split = memchr::memchr(b'\n', rest).and_then(|at| rest.split_at_checked(at + 1));
        let (line, after) =
            split.ok_or(SipMappingError::Malformed("no empty line ends the headers"))?;
        let Some(last) = line.iter().rposition(|byte| !b"\r\n".contains(byte)) else {
            return Ok((lines, after));
        };
        lines.extend(line.get(..=last).map(decode_utf8_or_latin1));
        rest = after;
    }
}
