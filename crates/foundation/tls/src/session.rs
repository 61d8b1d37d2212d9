//! One TLS session of a server, without I/O (RFC 5246, RFC 8446).

use std::io::{BufRead, Write};
use std::sync::Arc;

use bytes::BytesMut;
use rustls::pki_types::CertificateDer;
use rustls::{HandshakeKind, ProtocolVersion, ServerConfig, ServerConnection};

use crate::client_identity::xmpp_addresses;
use crate::error::TlsError;
use crate::snapshot::CertificateSnapshot;

/// The server side of one TLS session. The owner of the socket does the I/O.
///
/// [`send`](Self::send) buffers ciphertext until [`take_output`](Self::take_output). To keep that buffer empty, take
/// the output after each batch and stop sending while the socket is blocked. An idle session holds only its keys and
/// a 4 KiB buffer.
#[derive(Debug)]
pub struct TlsSession {
    connection: ServerConnection,
    /// The certificates that this session chooses from, or `None` if the HTTP listener did the handshake.
    certificates: Option<Arc<CertificateSnapshot>>,
    /// Whether the pending output is only TLS session tickets, which can wait for the next write.
    can_defer_output: bool,
    peer_closed: bool,
}

/// The parameters negotiated in a TLS handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSessionInfo {
    /// The TLS version: `1.2` or `1.3`; `none` before the handshake.
    pub version: &'static str,
    /// The name of the cipher suite as the IANA registry has it.
    pub cipher: &'static str,
    /// The host that the client asked for, in lower case (RFC 6066 §3).
    pub sni: Option<String>,
    /// The application protocol that was agreed on (RFC 7301).
    pub alpn: Option<Vec<u8>>,
    /// Whether an earlier session was resumed.
    pub resumed: bool,
    /// The channel binding `tls-server-end-point` (RFC 5929 §4), where it is defined.
    pub server_end_point: Option<Vec<u8>>,
    /// The client's verified certificate chain as DER, its own certificate first; empty without one.
    pub peer_certificates: Vec<Vec<u8>>,
    /// The JIDs in the client's certificate (RFC 6120 §13.7.1.4), not yet normalised.
    pub peer_addresses: Vec<String>,
}

// === impl TlsSession ===

impl TlsSession {
    pub(crate) fn new(
        config: Arc<ServerConfig>,
        loaded: Arc<CertificateSnapshot>,
    ) -> Result<Self, TlsError> {
        let mut connection = ServerConnection::new(config)?;
        // Remove the limit on the send buffer of rustls, which would truncate a large write. The
        // caller already limits how much it sends.
        connection.set_buffer_limit(None);
        Ok(Self {
            connection,
            certificates: Some(loaded),
            can_defer_output: false,
            peer_closed: false,
        })
    }

    /// Takes over an established session. Appends any data that is already decrypted to `plaintext`.
    pub fn from_established(mut connection: ServerConnection, plaintext: &mut BytesMut) -> Self {
        connection.set_buffer_limit(None);
        let mut session = Self {
            connection,
            certificates: None,
            can_defer_output: false,
            peer_closed: false,
        };
        session.take_plaintext(plaintext);
        session
    }

    /// Processes bytes from the socket: advances the handshake and appends the decrypted data to `plaintext`.
    ///
    /// Bytes after the peer's `close_notify` are dropped. After an error the session is over; plaintext
    /// that came before the error has been appended all the same.
    pub fn receive(
        &mut self,
        mut ciphertext: &[u8],
        plaintext: &mut BytesMut,
    ) -> Result<(), TlsError> {
        let was_handshaking = self.is_handshaking();
        self.can_defer_output = false;
        while !ciphertext.is_empty() {
            // `read_tls` fails only if the plaintext buffer is full, and each iteration empties that buffer.
            match self.connection.read_tls(&mut ciphertext) {
                Ok(0) | Err(_) => break,
                Ok(_) => {}
            }
            let processed = self.connection.process_new_packets();
            self.take_plaintext(plaintext);
            self.peer_closed |= processed?.peer_has_closed();
        }
        // When a TLS 1.3 handshake completes, the server's only pending output is session tickets
        // (RFC 8446 §4.6.1), which can wait. In TLS 1.2 it is the server's Finished message, which
        // must be sent at once.
        let is_complete = was_handshaking && !self.is_handshaking();
        self.can_defer_output = is_complete && self.version() == "1.3";
        Ok(())
    }

    /// Encrypts `plaintext`. The ciphertext waits for [`take_output`](Self::take_output).
    pub fn send(&mut self, plaintext: &[u8]) -> Result<(), TlsError> {
        if self.connection.is_handshaking() {
            return Err(TlsError::Handshaking);
        }
        self.connection
            .writer()
            .write_all(plaintext)
            .map_err(|error| TlsError::Protocol(rustls::Error::General(error.to_string())))
    }

    /// Appends the output that must be sent at once: handshake messages and alerts. Session tickets are held back
    /// and sent with the first application data.
    pub fn take_urgent_output(&mut self, out: &mut Vec<u8>) {
        if !self.can_defer_output {
            self.take_output(out);
        }
    }

    /// Appends all pending output: handshake messages, tickets, ciphertext and alerts.
    pub fn take_output(&mut self, out: &mut Vec<u8>) {
        while self.connection.wants_write() {
            if self.connection.write_tls(out).is_err() {
                break; // does not happen: a vector takes everything
            }
        }
    }

    /// Whether there is something for the socket to send.
    pub fn has_output(&self) -> bool {
        self.connection.wants_write()
    }

    /// Whether the handshake is not complete yet.
    pub fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    /// Whether the next bytes from the client may trigger the CPU-intensive part of the handshake:
    /// key exchange and signing. In TLS 1.3 only a `ClientHello` triggers it, including a retried
    /// one (RFC 8446 §4.1.4).
    pub fn awaits_key_exchange(&self) -> bool {
        use HandshakeKind::{Full, Resumed};
        let is_through = self.version() == "1.3"
            && matches!(self.connection.handshake_kind(), Some(Full | Resumed));
        self.is_handshaking() && !is_through
    }

    /// Queues `close_notify`: nothing is sent after it (RFC 8446 §6.1).
    pub fn close(&mut self) {
        self.connection.send_close_notify();
    }

    /// Whether the peer has sent `close_notify`. If the socket closes without it, the data may be
    /// truncated.
    pub fn peer_closed(&self) -> bool {
        self.peer_closed
    }

    /// The version of TLS: `1.2` or `1.3`; `none` before the handshake.
    pub fn version(&self) -> &'static str {
        match self.connection.protocol_version() {
            Some(ProtocolVersion::TLSv1_3) => "1.3",
            Some(ProtocolVersion::TLSv1_2) => "1.2",
            _ => "none",
        }
    }

    pub(crate) fn peer_certificates(&self) -> &[CertificateDer<'static>] {
        self.connection.peer_certificates().unwrap_or_default()
    }

    /// The parameters negotiated in the handshake.
    pub fn info(&self) -> TlsSessionInfo {
        let sni = self.connection.server_name();
        let peer = self.peer_certificates();
        TlsSessionInfo {
            version: self.version(),
            cipher: self
                .connection
                .negotiated_cipher_suite()
                .and_then(|suite| suite.suite().as_str())
                .unwrap_or("none"),
            sni: sni.map(str::to_owned),
            alpn: self.connection.alpn_protocol().map(<[u8]>::to_vec),
            resumed: self.connection.handshake_kind() == Some(HandshakeKind::Resumed),
            server_end_point: self
                .certificates
                .as_ref()
                .filter(|_| !self.is_handshaking())
                .and_then(|loaded| loaded.select(sni).end_point.clone()),
            peer_certificates: peer
                .iter()
                .map(|certificate| certificate.to_vec())
                .collect(),
            peer_addresses: peer
                .first()
                .map(|own| xmpp_addresses(own))
                .unwrap_or_default(),
        }
    }

    /// The channel binding `tls-exporter` (RFC 9266 §2); none before the handshake is complete.
    ///
    /// The value is unique to the session in TLS 1.3. In TLS 1.2 that needs the extended master secret extension,
    /// which this server requires.
    pub fn export_channel_binding(&self) -> Option<[u8; 32]> {
        self.connection
            .export_keying_material([0; 32], b"EXPORTER-Channel-Binding", Some(b""))
            .ok()
    }

    fn take_plaintext(&mut self, plaintext: &mut BytesMut) {
        let mut reader = self.connection.reader();
        // An error means that there is nothing to read now.
        while let Ok(chunk) = reader.fill_buf() {
            let length = chunk.len();
            if length == 0 {
                break;
            }
            plaintext.extend_from_slice(chunk);
            reader.consume(length);
        }
    }
}
