//! The client side of XMPP over WebSocket (RFC 7395).

use actix_http::ws::{Codec, Frame, Message};
use bytes::BytesMut;
use rookery_xml::{FrameScanner, ScannedFrame as Piece, XmlLimits};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_util::codec::{Decoder as _, Encoder as _};

use crate::error::BenchError;
use crate::session::header;
use crate::transport::BenchTransport;

const CLOSE: &str = "<close xmlns='urn:ietf:params:xml:ns:xmpp-framing'/>";

/// Converts between an XML stream and WebSocket messages.
pub(crate) struct ClientWebSocket {
    codec: Codec,
    /// Splits the client's output into elements.
    scanner: FrameScanner,
    limits: XmlLimits,
    domain: String,
    input: BytesMut,
}

impl std::fmt::Debug for ClientWebSocket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("WebSocket")
    }
}

// === impl ClientWebSocket ===

impl ClientWebSocket {
    /// Performs the opening handshake (RFC 6455 §4.1).
    pub(crate) async fn open(
        transport: &mut BenchTransport,
        domain: &str,
        limits: XmlLimits,
    ) -> Result<Self, BenchError> {
        let request = format!(
            "GET /xmpp-websocket HTTP/1.1\r\nHost: {domain}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\
             Sec-WebSocket-Protocol: xmpp\r\n\r\n"
        );
        transport.write_all(request.as_bytes()).await?;
        transport.flush().await?;
        let mut answer = Vec::new();
        while !answer.ends_with(b"\r\n\r\n") {
            answer.push(transport.read_u8().await?);
        }
        if !answer.starts_with(b"HTTP/1.1 101 ") {
            let answer = String::from_utf8_lossy(&answer).into_owned();
            return Err(BenchError::Unexpected("a WebSocket", answer));
        }
        Ok(Self {
            codec: Codec::new().client_mode().max_size(limits.max_stanza_bytes),
            scanner: FrameScanner::new(&limits),
            limits,
            domain: domain.to_owned(),
            input: BytesMut::new(),
        })
    }

    /// Resets the XML scanner that splits outgoing data into elements. Called when the XMPP stream restarts.
    pub(crate) fn restart(&mut self) {
        self.scanner = FrameScanner::new(&self.limits);
    }

    /// Wraps each element of the client's output in its own WebSocket message (RFC 7395 §3.3.3).
    pub(crate) fn wrap(&mut self, mut said: &[u8], out: &mut BytesMut) -> Result<(), BenchError> {
        while let Some(piece) = self.scanner.scan(said)? {
            let (text, len) = match piece {
                Piece::Header { len } => (self.opening(), len),
                Piece::End { len } => (CLOSE.to_owned(), len),
                Piece::Whitespace { len } => (String::new(), len),
                Piece::Stanza { len } => (standalone(said.get(..len).unwrap_or_default()), len),
            };
            said = said.get(len..).unwrap_or_default();
            if !text.is_empty() {
                let message = Message::Text(text.into());
                self.codec.encode(message, out).map_err(protocol_error)?;
            }
        }
        Ok(())
    }

    fn opening(&self) -> String {
        let domain = &self.domain;
        format!("<open xmlns='urn:ietf:params:xml:ns:xmpp-framing' to='{domain}' version='1.0'/>")
    }

    /// Reads WebSocket messages and appends their XML to `stream`. Cancel-safe.
    pub(crate) async fn fill(
        &mut self,
        transport: &mut BenchTransport,
        room: usize,
        stream: &mut BytesMut,
    ) -> Result<usize, BenchError> {
        self.input.reserve(room);
        let read = transport.read_buf(&mut self.input).await?;
        while let Some(frame) = self.codec.decode(&mut self.input).map_err(protocol_error)? {
            match frame {
                Frame::Text(text) if text.starts_with(b"<open") => {
                    stream.extend_from_slice(header("").as_bytes());
                }
                Frame::Text(text) if text.starts_with(b"<close") => {
                    stream.extend_from_slice(b"</stream:stream>");
                }
                Frame::Text(text) => stream.extend_from_slice(&text),
                Frame::Close(_) => return Ok(0),
                // Ignore pings and pongs, which the server is not expected to send. A full client would answer a ping.
                Frame::Ping(_) | Frame::Pong(_) => {}
                Frame::Binary(_) | Frame::Continuation(_) => {
                    return Err(BenchError::Unexpected("text", "other data".to_owned()));
                }
            }
        }
        Ok(read)
    }
}

/// Declares the stanza's namespace explicitly. Over WebSocket there is no enclosing stream element to inherit it from.
fn standalone(element: &[u8]) -> String {
    let text = String::from_utf8_lossy(element).into_owned();
    for name in ["<message", "<iq", "<presence"] {
        if let Some(rest) = text.strip_prefix(name) {
            return format!("{name} xmlns='jabber:client'{rest}");
        }
    }
    text
}

fn protocol_error(error: actix_http::ws::ProtocolError) -> BenchError {
    BenchError::Unexpected("a WebSocket", error.to_string())
}
