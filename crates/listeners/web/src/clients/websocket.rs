//! RFC 7395: An Extensible Messaging and Presence Protocol (XMPP) Subprotocol for WebSocket.

use actix_http::ws::{CloseCode, Codec, Frame, Item, Message as Out, ProtocolError};
use bytes::{Bytes, BytesMut};
use bytestring::ByteString;
use memchr::memmem;
use rookery_stream::TransportFraming;
use tokio_util::codec::{Decoder, Encoder};

use super::translation::{
    FRAMING, STREAM_END, ServerOutputFrame, WebSocketMessageKind, XmppOutputFrameSplitter,
    root_element, write_attributes,
};

/// Maximum size of a frame header, in bytes (RFC 6455 §5.2).
const MAX_HEADER_BYTES: usize = 14;

/// WebSocket framing (RFC 6455) of one client. Each message is one element of the stream.
#[derive(Debug)]
pub(super) struct WebSocketFraming {
    codec: Codec,
    max_message_bytes: usize,
    /// Buffered bytes of an incomplete frame.
    received: BytesMut,
    /// The fragments of an incomplete message.
    fragments: Option<BytesMut>,
    from_server: XmppOutputFrameSplitter,
    /// Whether the client has sent `<open/>`, and the server's stream header has yet to follow.
    awaits_stream_header: bool,
    /// Whether a close frame was sent, after which nothing more may be sent (RFC 6455 §5.5.1).
    has_closed: bool,
}

// === impl WebSocketFraming ===

impl WebSocketFraming {
    /// Creates the framing. `received` holds any bytes that were already read after the client's
    /// WebSocket handshake.
    pub(super) fn new(longest_message: usize, received: BytesMut) -> Self {
        Self {
            codec: Codec::new().max_size(longest_message),
            max_message_bytes: longest_message,
            received,
            fragments: None,
            from_server: XmppOutputFrameSplitter::new(),
            awaits_stream_header: false,
            has_closed: false,
        }
    }

    /// Handles one WebSocket frame. On failure, returns the WebSocket close code to send.
    fn handle_frame(
        &mut self,
        frame: Frame,
        stream: &mut BytesMut,
        answer: &mut BytesMut,
    ) -> Result<(), CloseCode> {
        match frame {
            Frame::Text(text) => self.receive_message(&text, stream),
            Frame::Continuation(Item::FirstText(text)) => {
                self.fragments = Some(BytesMut::from(&*text));
                Ok(())
            }
            Frame::Continuation(Item::Continue(text)) => self.append_fragment(&text),
            Frame::Continuation(Item::Last(text)) => {
                self.append_fragment(&text)?;
                let whole = self.fragments.take().unwrap_or_default();
                self.receive_message(&whole, stream)
            }
            Frame::Ping(bytes) => {
                self.encode_message(Out::Pong(bytes), answer);
                Ok(())
            }
            Frame::Pong(_) => Ok(()),
            // RFC 7395 §3.2 allows only text messages.
            Frame::Binary(_) | Frame::Continuation(Item::FirstBinary(_)) => {
                Err(CloseCode::Unsupported)
            }
            Frame::Close(reason) => Err(reason.map_or(CloseCode::Normal, |reason| reason.code)),
        }
    }

    fn append_fragment(&mut self, text: &[u8]) -> Result<(), CloseCode> {
        let parts = self.fragments.get_or_insert_default();
        if parts.len().saturating_add(text.len()) > self.max_message_bytes {
            return Err(CloseCode::Size);
        }
        parts.extend_from_slice(text);
        Ok(())
    }

    /// Appends a client's complete WebSocket message to the XML stream (RFC 7395 §3.3.3).
    fn receive_message(&mut self, message: &[u8], stream: &mut BytesMut) -> Result<(), CloseCode> {
        let text = std::str::from_utf8(message).map_err(|_| CloseCode::Invalid)?;
        match WebSocketMessageKind::read(text) {
            WebSocketMessageKind::Open(header) => {
                self.awaits_stream_header = true;
                stream.extend_from_slice(&header);
            }
            // Some clients send white space as a keepalive.
            WebSocketMessageKind::Element if message.trim_ascii().is_empty() => {
                stream.extend_from_slice(message);
            }
            WebSocketMessageKind::Element => stream.extend_from_slice(root_element(message)),
            WebSocketMessageKind::Close => stream.extend_from_slice(STREAM_END),
        }
        Ok(())
    }

    fn encode_message(&mut self, message: Out, out: &mut BytesMut) {
        if self.has_closed {
            return;
        }
        self.has_closed = matches!(message, Out::Close(_));
        if let Err(error) = self.codec.encode(message, out) {
            tracing::warn!(%error, "cannot encode a WebSocket frame for a client; the frame is not sent");
        }
    }

    /// Converts the server's stream output into WebSocket messages. The caller must split the
    /// output at a stream restart, and pass each part separately.
    fn send_output(&mut self, written: &[u8], out: &mut BytesMut) {
        self.from_server.push(written);
        loop {
            let message = match self.from_server.next() {
                Ok(None) => return,
                Ok(Some(ServerOutputFrame::Open(attributes))) => {
                    let mut open = format!("<open xmlns='{FRAMING}'").into_bytes();
                    let attributes = attributes.iter();
                    write_attributes(attributes.map(|(a, b, c)| (&**a, &**b, &**c)), &mut open);
                    open.extend_from_slice(b"/>");
                    text(open)
                }
                Ok(Some(ServerOutputFrame::Element(element))) => text(element),
                // RFC 7395 §3.8 forbids whitespace keepalives, so send a WebSocket ping instead.
                Ok(Some(ServerOutputFrame::Space)) => Out::Ping(Bytes::new()),
                Ok(Some(ServerOutputFrame::End)) => {
                    Out::Text(format!("<close xmlns='{FRAMING}'/>").into())
                }
                Err(error) => {
                    tracing::debug!(%error, "closing the WebSocket: the client restarted the stream too early");
                    Out::Close(Some(CloseCode::Protocol.into()))
                }
            };
            self.encode_message(message, out);
        }
    }
}

impl TransportFraming for WebSocketFraming {
    fn receive(&mut self, received: &[u8], stream: &mut BytesMut, answer: &mut BytesMut) -> bool {
        self.received.extend_from_slice(received);
        loop {
            let taken = match self.codec.decode(&mut self.received) {
                Ok(Some(frame)) => self.handle_frame(frame, stream, answer),
                // Limit the size of an incomplete frame here, because the codec checks only complete frames.
                Ok(None)
                    if self.received.len()
                        > self.max_message_bytes.saturating_add(MAX_HEADER_BYTES) =>
                {
                    Err(CloseCode::Size)
                }
                Ok(None) => {
                    if self.received.is_empty() {
                        // Free the receive buffer, so that an idle connection holds no memory for it.
                        self.received = BytesMut::new();
                    }
                    return true;
                }
                Err(ProtocolError::Overflow) => Err(CloseCode::Size),
                Err(error) => {
                    tracing::debug!(%error, "WebSocket protocol error");
                    Err(CloseCode::Protocol)
                }
            };
            if let Err(code) = taken {
                self.encode_message(Out::Close(Some(code.into())), answer);
                return false;
            }
        }
    }

    fn send(&mut self, stream: &[u8], out: &mut BytesMut) {
        // If the client has restarted the stream, find where the server's new stream begins in this
        // output. It begins at `<?xml`, which can occur nowhere else (RFC 6120 §11.1).
        let header = self
            .awaits_stream_header
            .then(|| memmem::find(stream, b"<?xml"));
        let Some(at) = header.flatten() else {
            return self.send_output(stream, out);
        };
        let (before, new) = stream.split_at(at);
        self.send_output(before, out);
        self.awaits_stream_header = false;
        self.from_server.restart();
        self.send_output(new, out);
    }

    fn close(&mut self, out: &mut BytesMut) {
        self.encode_message(Out::Close(Some(CloseCode::Normal.into())), out);
    }
}

/// Builds a WebSocket text message. The UTF-8 check should never fail, because the server accepts
/// only valid UTF-8 as input.
fn text(message: Vec<u8>) -> Out {
    match ByteString::try_from(message) {
        Ok(message) => Out::Text(message),
        Err(_) => Out::Close(Some(CloseCode::Error.into())),
    }
}

#[cfg(test)]
mod tests {
    use actix_http::ws::CloseReason;

    use super::*;

    const OPEN: &str =
        "<open xmlns='urn:ietf:params:xml:ns:xmpp-framing' to='a.example' version='1.0'/>";
    const STREAM: &str = "<?xml version='1.0'?><stream:stream from='a.example' id='x' version='1.0' \
        xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'>";

    /// Encodes client messages as frames.
    fn frames(messages: impl IntoIterator<Item = Out>) -> BytesMut {
        let mut out = BytesMut::new();
        let mut client = Codec::new().client_mode();
        for message in messages {
            client.encode(message, &mut out).unwrap();
        }
        out
    }

    /// Decodes the frames that the client receives.
    fn decode_frames(mut bytes: BytesMut) -> Vec<Frame> {
        let mut client = Codec::new().client_mode();
        std::iter::from_fn(|| client.decode(&mut bytes).unwrap()).collect()
    }

    fn text_frame(text: &str) -> Frame {
        Frame::Text(Bytes::copy_from_slice(text.as_bytes()))
    }

    fn closed(code: CloseCode) -> Frame {
        Frame::Close(Some(CloseReason::from(code)))
    }

    /// Passes a client's WebSocket bytes to the framing. Returns the decoded XMPP stream, the reply frames, and whether
    /// the connection stays open.
    fn receive(socket: &mut WebSocketFraming, bytes: &[u8]) -> (String, Vec<Frame>, bool) {
        let (mut stream, mut answer) = (BytesMut::new(), BytesMut::new());
        let is_open = socket.receive(bytes, &mut stream, &mut answer);
        let stream = String::from_utf8(stream.to_vec()).unwrap();
        (stream, decode_frames(answer), is_open)
    }

    #[test]
    fn each_message_is_an_element_of_the_stream_rfc7395_s3_3() {
        let mut socket = WebSocketFraming::new(1000, BytesMut::new());
        let sent = [
            Out::Text(OPEN.into()),
            Out::Text("<a/>".into()),
            Out::Ping(Bytes::from_static(b"x")),
            Out::Continuation(Item::FirstText(Bytes::from_static(b"<b"))),
            Out::Continuation(Item::Last(Bytes::from_static(b"/>"))),
        ];
        let bytes = frames(sent);
        let (first, rest) = bytes.split_at(7);
        assert_eq!(receive(&mut socket, first).0, "");
        let (stream, answers, is_open) = receive(&mut socket, rest);
        assert!(stream.starts_with("<stream:stream") && stream.ends_with("><a/><b/>"));
        assert_eq!(answers, [Frame::Pong(Bytes::from_static(b"x"))]);
        assert!(is_open);
    }

    #[test]
    fn stream_may_restart_in_the_middle_of_one_write_rfc7395_s3_7() {
        let mut socket = WebSocketFraming::new(1000, BytesMut::new());
        let mut out = BytesMut::new();
        receive(&mut socket, &frames([Out::Text(OPEN.into())]));
        socket.send(STREAM.as_bytes(), &mut out);
        receive(&mut socket, &frames([Out::Text(OPEN.into())]));
        let piece = format!("<success xmlns='urn:ietf:params:xml:ns:xmpp-sasl'/>{STREAM}<a/> ");
        socket.send(piece.as_bytes(), &mut out);
        socket.close(&mut out);
        socket.send(b"<b/>", &mut out);
        let open = "<open xmlns='urn:ietf:params:xml:ns:xmpp-framing' from='a.example' id='x' version='1.0'/>";
        let expected = [
            text_frame(open),
            text_frame("<success xmlns='urn:ietf:params:xml:ns:xmpp-sasl'/>"),
            text_frame(open),
            text_frame("<a xmlns='jabber:client'/>"),
            Frame::Ping(Bytes::new()),
            closed(CloseCode::Normal),
        ];
        assert_eq!(decode_frames(out), expected);
    }

    #[test]
    fn protocol_violations_close_with_the_matching_status_code_rfc6455_s7_4_1() {
        let long = "x".repeat(200);
        let half = Bytes::from("x".repeat(60));
        let of = |messages: Vec<Out>| {
            let mut socket = WebSocketFraming::new(100, frames(messages));
            let (_, answers, is_open) = receive(&mut socket, b"");
            assert!(!is_open);
            answers
        };
        assert_eq!(of(vec![Out::Text(long.into())]), [closed(CloseCode::Size)]);
        let parts = vec![
            Out::Continuation(Item::FirstText(half.clone())),
            Out::Continuation(Item::Last(half)),
        ];
        assert_eq!(of(parts), [closed(CloseCode::Size)]);
        let endless = frames([Out::Text("x".repeat(1000).into())]);
        let mut socket = WebSocketFraming::new(100, BytesMut::new());
        assert!(receive(&mut socket, &endless[..100]).2);
        let (_, answers, is_open) = receive(&mut socket, &endless[100..200]);
        assert_eq!(
            (&*answers, is_open),
            (&[closed(CloseCode::Size)][..], false)
        );
        let binary = vec![Out::Binary(Bytes::from_static(b"x"))];
        assert_eq!(of(binary), [closed(CloseCode::Unsupported)]);
        let away = vec![Out::Close(Some(CloseCode::Away.into()))];
        assert_eq!(of(away), [closed(CloseCode::Away)]);
        let mut socket = WebSocketFraming::new(100, BytesMut::from(&b"\x81\x01x"[..]));
        let (_, answers, is_open) = receive(&mut socket, b"");
        assert_eq!(
            (&*answers, is_open),
            (&[closed(CloseCode::Protocol)][..], false)
        );
    }
}
