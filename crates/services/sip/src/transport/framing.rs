//! Finds the SIP messages in a datagram or a byte stream (RFC 3261 §18.3), without I/O.
//!
//! All users of a proxy share its connection. So a bad message is skipped, and the connection closes only if the end of
//! that message is unknown.

use bytes::{Buf, BytesMut};
use memchr::memmem;

use super::parser::{ContentLength, ParsedSipMessage, content_length, parse};

/// Maximum size of a received SIP message: that of the largest datagram.
pub(super) const MAX_MESSAGE_BYTES: usize = 65_535;

/// Maximum size of a body that is skipped. A larger `Content-Length` is probably wrong.
const MAX_SKIPPED_BYTES: usize = 16 << 20;

const END_OF_HEADERS: &[u8] = b"\r\n\r\n";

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
        let body = match content_length(self.buffer.get(..head)?) {
            ContentLength::Missing => 0,
            ContentLength::Bytes(length) if length <= MAX_SKIPPED_BYTES => length,
            ContentLength::Bytes(_) | ContentLength::Invalid => return Some(SipFrame::Unbounded),
        };
        let parsed = if head + body > MAX_MESSAGE_BYTES {
            self.to_skip = body;
            let refusal = Some(513);
            parse(&self.buffer.split_to(head), &[]).map(|it| ParsedSipMessage { refusal, ..it })
        } else if head + body <= self.buffer.len() {
            parse(&self.buffer.split_to(head), &self.buffer.split_to(body))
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
    let datagram = datagram.trim_ascii_start();
    let (head, rest) = datagram.split_at_checked(head_length(datagram)?)?;
    let body = match content_length(head) {
        ContentLength::Missing => Some(rest),
        ContentLength::Bytes(length) => rest.get(..length),
        ContentLength::Invalid => None,
    };
    let mut parsed = parse(head, body.unwrap_or_default())?;
    if body.is_none() {
        parsed.refusal = Some(400);
    }
    Some(parsed)
}

/// The length of the start line and the headers, with the empty line after them.
fn head_length(bytes: &[u8]) -> Option<usize> {
    Some(memmem::find(bytes, END_OF_HEADERS)? + END_OF_HEADERS.len())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rsipstack::sip::SipMessage;
    use rsipstack::transaction::key::{TransactionKey, TransactionRole};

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
        match message {
            SipMessage::Request(mut request) => {
                convert::record_source(&mut request, source);
                convert::transaction_key(&request, source, TransactionRole::Server);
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
            SipMessage::Response(response) => {
                let response = convert::with_key_headers(response, source);
                drop(TransactionKey::from_response(
                    &response,
                    TransactionRole::Client,
                ));
                convert::from_response(&response);
            }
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
        for length in ["x", "2\r\nl: 3", "-1", "99999999", "18446744073709551615"] {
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
