//! Splits a SIP message into its start line, headers and body (RFC 3261 §7).
//!
//! The parser of `rsipstack` stops at the first byte that is not UTF-8, and refuses some valid URIs.

use std::borrow::Cow;

use rookery_cpim::decode_utf8_or_latin1;
use rsipstack::sip::headers::make_header;
use rsipstack::sip::{Header, Headers, Method, Request, Response, SipMessage, Version};

use super::convert::verbatim_uri;

/// A SIP message that could be parsed.
#[derive(Debug, PartialEq)]
pub(super) struct ParsedSipMessage {
    pub(super) message: SipMessage,
    /// The status code with which to refuse the request, if it is malformed or not supported.
    pub(super) refusal: Option<u32>,
}

/// The value of a message's `Content-Length` headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ContentLength {
    Missing,
    Bytes(usize),
    /// Not a number, or several different ones.
    Invalid,
}

/// Parses a message. `None` if `head` does not start with a request line or a status line.
pub(super) fn parse(head: &[u8], body: &[u8]) -> Option<ParsedSipMessage> {
    let mut lines = lines(head);
    let start = lines.next()?;
    let (mut headers, mut is_malformed) = (Headers::default(), false);
    for line in lines {
        match parse_header(line) {
            Some(header) => headers.push(header),
            None => is_malformed = true,
        }
    }
    if start.get(..4)?.eq_ignore_ascii_case(b"SIP/") {
        let message = parse_response(&decode_utf8_or_latin1(start), headers)?.into();
        return Some(ParsedSipMessage {
            message,
            refusal: None,
        });
    }
    let start = String::from_utf8_lossy(start);
    let (method, rest) = start.split_once([' ', '\t'])?;
    let (uri, version) = rest.trim_ascii().rsplit_once([' ', '\t'])?;
    let (uri, version) = (uri.trim_ascii(), version.to_ascii_uppercase());
    let method = method.parse::<Method>().ok();
    let refusal = match version.strip_prefix("SIP/")? {
        "2.0" if is_malformed || uri.contains([' ', '\t']) => Some(400),
        "2.0" => method.is_none().then_some(501),
        _ => Some(505),
    };
    let message = SipMessage::Request(Request {
        // The library cannot represent an unknown method. `CSeq` keeps it for the refusal.
        method: method.unwrap_or(Method::Info),
        uri: verbatim_uri(uri.to_owned()),
        version: Version::V2,
        headers,
        body: body.to_vec(),
    });
    Some(ParsedSipMessage { message, refusal })
}

/// Builds a response without its body, which the gateway never reads.
fn parse_response(status_line: &str, headers: Headers) -> Option<Response> {
    let mut words = status_line.split_ascii_whitespace();
    let code: u16 = words.nth(1)?.parse().ok()?;
    let reason = words.collect::<Vec<_>>().join(" ");
    Some(Response {
        status_code: code.into(),
        wire_reason: Some(reason).filter(|it| !it.is_empty()),
        version: Version::V2,
        headers,
        body: Vec::new(),
    })
}

fn parse_header(line: &[u8]) -> Option<Header> {
    let (name, value) = split_header(line)?;
    // Guess the charset only of prose. In an address, a guess could turn one user's name into another's.
    let value = if name.eq_ignore_ascii_case("Subject") || name.eq_ignore_ascii_case("s") {
        decode_utf8_or_latin1(value)
    } else {
        String::from_utf8_lossy(value)
    };
    let unfolded: Vec<_> = value.lines().map(str::trim_ascii).collect();
    Some(make_header(&name, unfolded.join(" ")))
}

pub(super) fn content_length(head: &[u8]) -> ContentLength {
    let headers = lines(head).skip(1).filter_map(split_header);
    let mut lengths = headers
        .filter(|(name, _)| {
            name.eq_ignore_ascii_case("Content-Length") || name.eq_ignore_ascii_case("l")
        })
        .map(|(_, value)| str::from_utf8(value).ok()?.parse().ok());
    match lengths.next() {
        None => ContentLength::Missing,
        Some(Some(first)) if lengths.all(|it| it == Some(first)) => ContentLength::Bytes(first),
        Some(_) => ContentLength::Invalid,
    }
}

/// The start line and the headers, each with its continuation lines (§7.3.1).
fn lines(head: &[u8]) -> impl Iterator<Item = &[u8]> {
    head.trim_ascii()
        .chunk_by(|byte, next| *byte != b'\n' || matches!(next, b' ' | b'\t'))
}

fn split_header(line: &[u8]) -> Option<(Cow<'_, str>, &[u8])> {
    let (name, value) = line.split_at_checked(memchr::memchr(b':', line)?)?;
    Some((
        String::from_utf8_lossy(name.trim_ascii()),
        value.get(1..)?.trim_ascii(),
    ))
}
