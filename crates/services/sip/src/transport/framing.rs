//! Finds the SIP messages in a datagram or a byte stream (RFC 3261 §18.3), without I/O.
//!
//! All users of a proxy share its connection. So a bad message is skipped, and the connection closes only if the end of
//! that message is unknown.

use bytes::{Buf, BytesMut};
use memchr::memmem;
use rsipstack::sip::{Header, SipMessage, Version};

/// Maximum size of a received SIP message: that of the largest datagram.
pub(super) const MAX_MESSAGE_BYTES: usize = 65_535;

/// Maximum size of a body that is skipped. A larger `Content-Length` is probably wrong.
const MAX_SKIPPED_BYTES: usize = 16 << 20;

const END_OF_HEADERS: &[u8] = b"\r\n\r\n";

/// A SIP message that could be parsed.
#[derive(Debug, PartialEq)]
pub(super) struct ParsedSipMessage {
    pub(super) message: SipMessage,
    /// The status code with which to refuse the request, if its size, method or version is not supported.
    pub(super) refusal: Option<u32>,
}

/// One unit read from a SIP connection over TCP or TLS: a message, a keep-alive ping or invalid input.
#[derive(Debug, PartialEq)]
pub(super) enum SipFrame {
    Message(Box<ParsedSipMessage>),
    /// A keep-alive ping (RFC 5626 §4.4.1).
    Ping,
    /// A message that could not be parsed, and was skipped.
    Malformed,
    /// A message whose end is unknown. The connection must be closed.
    Unbounded,
}

/// Splits the bytes of a TCP or TLS connection into SIP messages.
#[derive(Debug, Default)]
pub(super) struct SipFramer {
    /// Received bytes that are not framed yet.
    pub(super) buffer: BytesMut,
    /// The number of bytes of an oversized body that have yet to be discarded.
    to_skip: usize,
}

impl SipFramer {
    /// Takes the next item from the buffer. `None` if more bytes are needed.
    pub(super) fn next_frame(&mut self) -> Option<SipFrame> {
        let skipped = self.to_skip.min(self.buffer.len());
        self.buffer.advance(skipped);
        self.to_skip -= skipped;
        if self.buffer.starts_with(END_OF_HEADERS) {
            self.buffer.advance(END_OF_HEADERS.len());
            return Some(SipFrame::Ping);
        }
        // A single line break before a message is ignored (§7.5). It is also the reply to a ping.
        if self.buffer.starts_with(b"\r\n") {
            self.buffer.advance(2);
        }
        let Some(head) = head_length(&self.buffer) else {
            return (self.buffer.len() > MAX_MESSAGE_BYTES).then_some(SipFrame::Unbounded);
        };
        let body = content_length(self.buffer.get(..head)?);
        let Some(body) = body.filter(|length| *length <= MAX_SKIPPED_BYTES) else {
            return Some(SipFrame::Unbounded);
        };
        let parsed = if head + body > MAX_MESSAGE_BYTES {
            self.to_skip = body;
            let refusal = Some(513);
            parse(&self.buffer.split_to(head)).map(|it| ParsedSipMessage { refusal, ..it })
        } else if head + body <= self.buffer.len() {
            parse(&self.buffer.split_to(head + body))
        } else {
            return None;
        };
        Some(parsed.map_or(SipFrame::Malformed, |it| SipFrame::Message(Box::new(it))))
    }
}

/// Parses a UDP datagram. `None` if it is not a SIP message.
///
/// Without a `Content-Length` header, the body is the rest of the datagram.
pub(super) fn parse_datagram(datagram: &[u8]) -> Option<ParsedSipMessage> {
    let mut parsed = parse(datagram)?;
    let is_length = |header: &Header| matches!(header, Header::ContentLength(_));
    if let SipMessage::Request(request) = &mut parsed.message
        && !request.headers.iter().any(is_length)
    {
        request.body = datagram.get(head_length(datagram)?..)?.to_vec();
    }
    Some(parsed)
}

fn parse(bytes: &[u8]) -> Option<ParsedSipMessage> {
    let Ok(message) = SipMessage::try_from(bytes) else {
        return parse_unknown_method(bytes);
    };
    let is_other_version =
        matches!(&message, SipMessage::Request(request) if request.version != Version::V2);
    let refusal = is_other_version.then_some(505);
    Some(ParsedSipMessage { message, refusal })
}

/// Parses a request whose method `rsipstack` does not know, so that it can be refused with 501
/// (RFC 3261 §21.5.2). The method is replaced with `INFO` in the request line. `CSeq` keeps the
/// real method, for the response.
fn parse_unknown_method(bytes: &[u8]) -> Option<ParsedSipMessage> {
    let (method, rest) = bytes.split_at_checked(memchr::memchr(b' ', bytes)?)?;
    let is_token = |byte: &u8| byte.is_ascii_alphanumeric() || b"-.!%*_+`'~".contains(byte);
    if method.is_empty() || !method.iter().all(is_token) {
        return None;
    }
    let message = SipMessage::try_from([b"INFO", rest].concat().as_slice()).ok()?;
    let refusal = Some(501);
    Some(ParsedSipMessage { message, refusal })
}

/// The length of the start line and the headers, with the empty line after them.
fn head_length(bytes: &[u8]) -> Option<usize> {
    Some(memmem::find(bytes, END_OF_HEADERS)? + END_OF_HEADERS.len())
}

/// The announced length of the body: 0 without a `Content-Length` header, and `None` if that is no number.
fn content_length(head: &[u8]) -> Option<usize> {
    let value = head.split(|byte| *byte == b'\n').find_map(|line| {
        let (name, value) = line.split_at_checked(memchr::memchr(b':', line)?)?;
        let name = name.trim_ascii_end();
        let is_length =
            name.eq_ignore_ascii_case(b"Content-Length") || name.eq_ignore_ascii_case(b"l");
        value.get(1..).filter(|_| is_length)
    });
    value.map_or(Some(0), |it| str::from_utf8(it).ok()?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rsipstack::sip::Transport;
    use rsipstack::transaction::key::{TransactionKey, TransactionRole};
    use rsipstack::transport::SipConnection;

    use super::super::convert;
    use super::*;
    use crate::message::SipResponse;

    const REQUEST: &str = "MESSAGE sip:j%41@a.example:5060;transport=tcp?x=y SIP/2.0\r\n\
        Via: SIP/2.0/UDP [::1]:5060;rport;branch=z9hG4bK1, SIP/2.0/TCP b.example\r\n\
        From: \"R\" <sip:romeo@b.example>;tag=1\r\nTo: sip:juliet@a.example\r\nCall-ID: 1\r\n\
        CSeq: 1 MESSAGE\r\nContent-Type: text/plain;charset=utf-8\r\nContent-Length: 2\r\n\r\nhi";

    fn frames(bytes: &[u8], piece: usize) -> Vec<SipFrame> {
        let (mut framer, mut frames) = (SipFramer::default(), Vec::new());
        for piece in bytes.chunks(piece) {
            framer.buffer.extend_from_slice(piece);
            while let Some(frame) = framer.next_frame() {
                match frame {
                    SipFrame::Unbounded => return frames.into_iter().chain([frame]).collect(),
                    SipFrame::Ping => {}
                    frame => frames.push(frame),
                }
            }
        }
        frames
    }

    /// Converts a received message and builds a response to it, as the gateway does.
    fn process(message: SipMessage) {
        let source = "192.0.2.7:5060".parse().unwrap();
        match SipConnection::update_msg_received(message, source, Transport::Udp) {
            Ok(SipMessage::Request(request)) => {
                drop(TransactionKey::from_request(
                    &request,
                    TransactionRole::Server,
                ));
                if let Some(request) = convert::from_request(&request) {
                    drop((
                        request.jid("From"),
                        request.entity(),
                        request.conversation(),
                    ));
                }
                let response = convert::to_response(&request, SipResponse::new(400), "tag");
                let written = SipMessage::from(response).to_bytes();
                assert_eq!(head_length(&written), Some(written.len()));
            }
            Ok(SipMessage::Response(response)) => {
                drop(TransactionKey::from_response(
                    &response,
                    TransactionRole::Client,
                ));
                convert::from_response(&response);
            }
            Err(_) => {}
        }
    }

    /// A request or response in which a few ranges are replaced with SIP punctuation, digits or other bytes.
    fn damaged_message() -> impl Strategy<Value = Vec<u8>> {
        let noise = prop_oneof![
            r#"[<>;:,@%=?"\[\]\\/ \r\né0-9]{0,4}"#.prop_map(String::into_bytes),
            prop::collection::vec(any::<u8>(), 0..3),
        ];
        let edits = prop::collection::vec((any::<prop::sample::Index>(), 0..12_usize, noise), 0..4);
        (any::<bool>(), edits).prop_map(|(is_request, edits)| {
            let headers = REQUEST.split_once('\n').unwrap().1;
            let response = format!("SIP/2.0 200 OK\r\n{headers}");
            let mut bytes = Vec::from(if is_request { REQUEST } else { &response });
            for (at, length, noise) in edits {
                let at = at.index(bytes.len());
                bytes.splice(at..bytes.len().min(at + length), noise);
            }
            bytes
        })
    }

    #[test]
    fn unsupported_requests_are_refused_and_the_next_one_is_read() {
        let large = REQUEST.replace(
            "2\r\n\r\nhi",
            &format!("70000\r\n\r\n{}", "x".repeat(70_000)),
        );
        for (request, status) in [
            (large, 513),
            (REQUEST.replace("MESSAGE", "FOO"), 501),
            (REQUEST.replace(" SIP/2.0\r", " SIP/7.0\r"), 505),
        ] {
            let frames = frames((request + REQUEST).as_bytes(), 1000);
            let [SipFrame::Message(first), SipFrame::Message(next)] = &frames[..] else {
                panic!("{status}: {frames:?}");
            };
            assert_eq!((first.refusal, next.refusal), (Some(status), None));
        }
    }

    #[test]
    fn a_message_without_a_known_end_closes_the_connection() {
        for length in ["x", "-1", "99999999", "18446744073709551615"] {
            let request = REQUEST.replace("Length: 2", &format!("Length: {length}"));
            assert_eq!(frames(request.as_bytes(), 1000), [SipFrame::Unbounded]);
        }
        assert_eq!(frames(&vec![b'x'; 70_000], 1000), [SipFrame::Unbounded]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4000))]

        #[test]
        fn damaged_messages_cause_no_panic(bytes in damaged_message()) {
            if let Some(parsed) = parse_datagram(&bytes) {
                process(parsed.message);
            }
        }

        #[test]
        fn framing_does_not_depend_on_how_the_bytes_arrive(
            messages in prop::collection::vec(damaged_message(), 1..3),
            piece in 1..300_usize,
        ) {
            let bytes = messages.concat();
            prop_assert_eq!(frames(&bytes, piece), frames(&bytes, bytes.len()));
        }
    }
}
