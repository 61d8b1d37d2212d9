//! Interface for transports that wrap the stream in their own framing, such as WebSocket (RFC 7395).

use std::fmt;

use bytes::BytesMut;

/// Converts between an XMPP stream and a transport's framing, without I/O.
pub trait TransportFraming: fmt::Debug + Send {
    /// Decodes input from the client. Appends stream bytes to `stream` and immediate replies to `answer`. Returns
    /// `false` if the client has closed the connection or must be disconnected.
    fn receive(&mut self, received: &[u8], stream: &mut BytesMut, answer: &mut BytesMut) -> bool;

    /// Frames a part of the server's stream and appends it to `out`.
    fn send(&mut self, stream: &[u8], out: &mut BytesMut);

    /// Appends the transport's close message to `out`.
    fn close(&mut self, out: &mut BytesMut);
}
