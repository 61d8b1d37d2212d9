//! SIP requests and responses as the gateway's logic sees them, independent of the SIP library.
//!
//! They are protobuf messages, because a node relays a request to the node that handles its domain.

use std::io::Read;

use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use prost::{Enumeration, Message};
use rookery_cpim::{HeaderValue, MimeEntity, SipMappingError, split_list, uri_to_jid};
use rookery_stanza::Jid;
use rookery_telemetry::MetricLabel;

/// The bytes that a SIP token cannot contain (RFC 3261 §25.1), and `%`.
const NOT_IN_TOKEN: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Maximum length of a stanza id, thread id or transaction id that is mapped between XMPP and SIP.
/// Longer ones are dropped, which keeps SIP requests within their size limit.
const MAX_ID_BYTES: usize = 128;

/// Maximum size of a body after decompression: about that of the largest uncompressed one.
const MAX_DECOMPRESSED_BYTES: u64 = 64 * 1024;

/// The methods that the gateway sends and handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Enumeration)]
#[repr(i32)]
pub(crate) enum SipMethod {
    Message = 0,
    Subscribe = 1,
    Notify = 2,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct SipHeader {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(string, tag = "2")]
    pub(crate) value: String,
}

/// A SIP request. The transport adds `Via`, `Contact`, `Max-Forwards` and `Content-Length` to an outgoing one.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct SipRequest {
    #[prost(enumeration = "SipMethod", tag = "1")]
    pub(crate) method: i32,
    #[prost(string, tag = "2")]
    pub(crate) uri: String,
    #[prost(message, repeated, tag = "3")]
    pub(crate) headers: Vec<SipHeader>,
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) body: Vec<u8>,
    /// Text to append to the `branch` parameter (the transaction id) of the `Via` header. Only
    /// outgoing requests use it.
    #[prost(string, tag = "5")]
    pub(crate) branch_suffix: String,
}

/// A final (not 1xx) SIP response. Before sending one, the transport copies `Via`, `From`, `To`,
/// `Call-ID` and `CSeq` from the request.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct SipResponse {
    #[prost(uint32, tag = "1")]
    pub(crate) status: u32,
    /// The reason phrase; empty for the standard one.
    #[prost(string, tag = "2")]
    pub(crate) reason: String,
    #[prost(message, repeated, tag = "3")]
    pub(crate) headers: Vec<SipHeader>,
}

/// Reads and adds the headers of a request or response.
pub(crate) trait SipHeaders: Sized {
    fn all_headers(&self) -> &[SipHeader];

    fn headers_mut(&mut self) -> &mut Vec<SipHeader>;

    /// Adds a header. Control characters become spaces, so that no value can start another header.
    fn with(mut self, name: &str, value: impl ToString) -> Self {
        let value = value.to_string().replace(char::is_control, " ");
        let name = name.to_owned();
        self.headers_mut().push(SipHeader { name, value });
        self
    }

    /// The first header with this name, unparsed.
    fn text(&self, name: &str) -> Option<&str> {
        let mut headers = self.all_headers().iter();
        Some(&headers.find(|it| it.name.eq_ignore_ascii_case(name))?.value)
    }

    fn header(&self, name: &str) -> Option<HeaderValue<'_>> {
        self.text(name).map(HeaderValue::parse)
    }

    /// The comma-separated items of all headers with this name.
    fn list(&self, name: &str) -> Vec<&str> {
        let named = self
            .all_headers()
            .iter()
            .filter(|it| it.name.eq_ignore_ascii_case(name));
        named.flat_map(|it| split_list(&it.value)).collect()
    }

    /// The number that a header such as `Expires` or `CSeq` starts with.
    fn number(&self, name: &str) -> Option<u32> {
        parse_number(self.header(name)?.value)
    }

    /// The `tag` parameter of the `From` or `To` header.
    fn tag(&self, name: &str) -> Option<&str> {
        self.header(name)?.parameter("tag")
    }
}

/// Parses the number at the start of `text`. A number that is too large is clamped to `u32::MAX`
/// (RFC 3261 §20.19).
pub(crate) fn parse_number(text: &str) -> Option<u32> {
    // In `Retry-After`, a comment may follow without a space.
    let digits = text.split('(').next()?.split_whitespace().next()?;
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| digits.parse().unwrap_or(u32::MAX))
}

/// Percent-encodes text as a SIP token; `None` if the result is empty or too long.
pub(crate) fn to_token(text: &str) -> Option<String> {
    let token = utf8_percent_encode(text, NOT_IN_TOKEN).to_string();
    (1..=MAX_ID_BYTES).contains(&token.len()).then_some(token)
}

/// A random tag or Call-ID (RFC 3261 §19.3).
pub(crate) fn random_id() -> String {
    format!("{:016x}", rand::random::<u64>())
}

/// Reads a compressed body. `None` if it is damaged or too large.
fn decompress(decoder: impl Read) -> Option<Vec<u8>> {
    let (mut limited, mut body) = (decoder.take(MAX_DECOMPRESSED_BYTES), Vec::new());
    limited.read_to_end(&mut body).ok()?;
    (limited.limit() > 0).then_some(body)
}

// === impl SipMethod ===

impl MetricLabel for SipMethod {
    const NAME: &'static str = "method";
    const VALUES: &'static [Self] = &[Self::Message, Self::Subscribe, Self::Notify];

    fn value(self) -> &'static str {
        match self {
            Self::Message => "MESSAGE",
            Self::Subscribe => "SUBSCRIBE",
            Self::Notify => "NOTIFY",
        }
    }

    fn index(self) -> usize {
        self as usize
    }
}

// === impl SipRequest ===

impl SipRequest {
    pub(crate) fn new(method: SipMethod, uri: String, sequence: u32) -> Self {
        let request = Self {
            method: method.into(),
            uri,
            ..Self::default()
        };
        request.with("CSeq", format!("{sequence} {}", method.value()))
    }

    pub(crate) fn with_body(self, entity: MimeEntity) -> Self {
        let request = entity
            .headers()
            .fold(self, |it, (name, value)| it.with(name, value));
        Self {
            body: entity.content,
            ..request
        }
    }

    /// The decompressed body with its content headers.
    pub(crate) fn entity(&self) -> Result<MimeEntity, SipMappingError> {
        let body = self.body.as_slice();
        let body = match self
            .list("Content-Encoding")
            .join(",")
            .to_ascii_lowercase()
            .as_str()
        {
            "" | "identity" => Some(body.to_vec()),
            "gzip" => decompress(MultiGzDecoder::new(body)),
            // Some senders omit the zlib wrapper (RFC 9110 §8.4.1.2).
            "deflate" => {
                decompress(ZlibDecoder::new(body)).or_else(|| decompress(DeflateDecoder::new(body)))
            }
            _ => None,
        };
        let headers = self.headers.iter().map(|it| (&*it.name, &*it.value));
        MimeEntity::from_parts(headers, body.ok_or(SipMappingError::ContentType)?)
    }

    /// Whether the request has exactly one `From`, `To`, `Call-ID` and `CSeq` header, and `CSeq`
    /// names the request's method (RFC 3261 §8.1.1). With two `From` headers, the gateway could not
    /// tell which one the proxy has authenticated.
    pub(crate) fn is_unambiguous(&self) -> bool {
        let count = |name: &str| {
            let headers = self.headers.iter();
            headers
                .filter(|it| it.name.eq_ignore_ascii_case(name))
                .count()
        };
        let method = self
            .text("CSeq")
            .and_then(|it| it.split_whitespace().nth(1));
        ["From", "To", "Call-ID", "CSeq"].map(count) == [1; 4]
            && method == Some(self.method().value())
    }

    /// A key that identifies the sender and recipient of a MESSAGE request, used to keep their
    /// messages in order. `None` for other methods.
    pub(crate) fn conversation(&self) -> Option<String> {
        let from = self
            .header("From")
            .filter(|_| self.method() == SipMethod::Message)?;
        Some(format!("{} {}", from.value, self.uri))
    }

    /// The JID of the address in the `From` or `To` header.
    pub(crate) fn jid(&self, header: &str) -> Result<Jid, SipMappingError> {
        uri_to_jid(self.header(header).ok_or(SipMappingError::Address)?.value)
    }

    /// Embeds a stanza's id in this request's SIP transaction id, the `Via` branch (RFC 7572 §4).
    pub(crate) fn with_stanza_id(mut self, id: Option<&str>) -> Self {
        self.branch_suffix = id
            .and_then(to_token)
            .map(|id| format!(".{id}"))
            .unwrap_or_default();
        self
    }

    /// The original sender's transaction id: the `branch` parameter of the last `Via` header. The
    /// earlier `Via` headers were added by proxies.
    pub(crate) fn transaction_id(&self) -> Option<&str> {
        let branch = HeaderValue::parse(self.list("Via").last()?).parameter("branch");
        branch.filter(|it| {
            (1..=MAX_ID_BYTES).contains(&it.len()) && it.bytes().all(|byte| byte.is_ascii_graphic())
        })
    }

    /// The first language of the `Content-Language` header.
    pub(crate) fn language(&self) -> Option<&str> {
        let first = self.list("Content-Language").first().copied();
        first.filter(|it| rookery_cpim::is_language_tag(it))
    }

    pub(crate) fn with_language(self, language: Option<&str>) -> Self {
        match language.filter(|it| rookery_cpim::is_language_tag(it)) {
            Some(language) => self.with("Content-Language", language),
            None => self,
        }
    }
}

impl SipHeaders for SipRequest {
    fn all_headers(&self) -> &[SipHeader] {
        &self.headers
    }

    fn headers_mut(&mut self) -> &mut Vec<SipHeader> {
        &mut self.headers
    }
}

// === impl SipResponse ===

impl SipResponse {
    pub(crate) fn new(status: u32) -> Self {
        Self {
            status,
            ..Self::default()
        }
    }

    /// Creates a response with a custom reason phrase.
    pub(crate) fn because(status: u32, reason: &str) -> Self {
        Self {
            reason: reason.replace(char::is_control, " "),
            ..Self::new(status)
        }
    }

    pub(crate) fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }
}

impl SipHeaders for SipResponse {
    fn all_headers(&self) -> &[SipHeader] {
        &self.headers
    }

    fn headers_mut(&mut self) -> &mut Vec<SipHeader> {
        &mut self.headers
    }
}
