//! A client session: logs in, and sends and receives stanzas with reused buffers.

mod login;

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, ready};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf as _, BytesMut};
use rookery_xml::{FrameScanner, ScannedFrame, XmlLimits};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

pub(crate) use self::login::LoginContext;
use crate::accounts;
use crate::error::BenchError;
use crate::mechanism::{self, ChosenMechanism};
use crate::options::BenchOptions;
use crate::sasl::BenchSaslProfile;
use crate::scram::ClientScramExchange;
use crate::stanza;
use crate::stream_management::{self, ClientStreamManagement};
use crate::transport::BenchTransport;
use crate::websocket::ClientWebSocket;

/// The buffer space reserved for one socket read, in bytes.
const READ_BYTES: usize = 16 * 1024;
/// Maximum characters of an unexpected stanza that an error quotes.
const MAX_QUOTED_CHARS: usize = 200;

/// A client session.
#[derive(Debug)]
pub(crate) struct BenchSession {
    transport: BenchTransport,
    input: BytesMut,
    /// The bytes that the next [`flush`](Self::flush) sends.
    pub(crate) output: Vec<u8>,
    scanner: FrameScanner,
    limits: XmlLimits,
    /// Stream management, once it is enabled.
    management: Option<Box<ClientStreamManagement>>,
    /// The WebSocket framing, if used.
    web: Option<Box<ClientWebSocket>>,
    /// The bytes that wait for the socket, already encoded for this connection's transport.
    unsent: BytesMut,
    is_blocked: bool,
    /// The SASL mechanism that was used.
    pub(crate) mechanism: &'static str,
}

// === impl BenchSession ===

impl BenchSession {
    fn new(transport: BenchTransport) -> Self {
        let limits = XmlLimits {
            max_stanza_bytes: 1 << 20,
            ..XmlLimits::default()
        };
        Self {
            transport,
            input: BytesMut::new(),
            output: Vec::new(),
            scanner: FrameScanner::new(&limits),
            limits,
            management: None,
            web: None,
            unsent: BytesMut::new(),
            is_blocked: false,
            mechanism: "",
        }
    }

    /// Sends `output`, followed by an ack request if stream management is enabled.
    pub(crate) async fn flush(&mut self) -> Result<(), BenchError> {
        self.start_flush()?;
        poll_fn(|cx| self.poll_send(cx)).await
    }

    /// Like [`flush`](Self::flush), but does not wait for a server that has stopped reading. [`fill`](Self::fill) then
    /// sends the rest.
    pub(crate) async fn try_flush(&mut self) -> Result<(), BenchError> {
        self.start_flush()?;
        match poll_fn(|cx| Poll::Ready(self.poll_send(cx))).await {
            Poll::Ready(sent) => sent,
            Poll::Pending => Ok(()),
        }
    }

    /// Encodes `output` and its ack request for the next write.
    pub(crate) fn start_flush(&mut self) -> Result<(), BenchError> {
        if self.output.is_empty() {
            return Ok(());
        }
        if self.management.is_some() {
            self.output
                .extend_from_slice(stream_management::ACK_REQUEST);
        }
        match &mut self.web {
            Some(web) => web.wrap(&self.output, &mut self.unsent)?,
            None => self.unsent.extend_from_slice(&self.output),
        }
        self.output.clear();
        Ok(())
    }

    /// Whether the socket has not taken all that was flushed.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BenchError>> {
        self.is_blocked |= !self.unsent.is_empty();
        while !self.unsent.is_empty() {
            if ready!(pin!(self.transport.write_buf(&mut self.unsent)).poll(cx))? == 0 {
                return Poll::Ready(Err(BenchError::Closed));
            }
        }
        if self.is_blocked {
            ready!(pin!(self.transport.flush()).poll(cx))?;
            self.is_blocked = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Appends one element to `output`. With stream management, it counts as a stanza that awaits an ack.
    pub(crate) fn queue(&mut self, element: &str) {
        self.output.extend_from_slice(element.as_bytes());
        if let Some(management) = &mut self.management {
            management.sent = management.sent.wrapping_add(1);
        }
    }

    pub(crate) async fn send(&mut self, text: &str) -> Result<(), BenchError> {
        self.queue(text);
        self.flush().await
    }

    /// Waits for more input, and meanwhile sends acks and unsent output. Cancel-safe.
    pub(crate) async fn fill(&mut self) -> Result<(), BenchError> {
        if let Some(management) = &mut self.management
            && !management.pending_acks.is_empty()
        {
            let answers = management.pending_acks.split();
            match &mut self.web {
                Some(web) => web.wrap(&answers, &mut self.unsent)?,
                None => self.unsent.extend_from_slice(&answers),
            }
        }
        poll_fn(|cx| match self.poll_send(cx) {
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            _ => pin!(self.read()).poll(cx),
        })
        .await
    }

    /// Reads from the socket once. Cancel-safe.
    async fn read(&mut self) -> Result<(), BenchError> {
        let read = if let Some(web) = &mut self.web {
            web.fill(&mut self.transport, READ_BYTES, &mut self.input)
                .await?
        } else {
            self.input.reserve(READ_BYTES);
            self.transport.read_buf(&mut self.input).await?
        };
        match read {
            0 => Err(BenchError::Closed),
            _ => Ok(()),
        }
    }

    /// How many sent stanzas the server has acknowledged (XEP-0198 §4).
    pub(crate) fn acknowledged(&self) -> u32 {
        let management = self.management.as_ref();
        management.map_or(0, |management| management.acknowledged)
    }

    /// How many stanzas await the server's ack. Valid only if none was written to `output` directly.
    pub(crate) fn unacknowledged(&self) -> u32 {
        let management = self.management.as_ref();
        management.map_or(0, |it| it.sent.wrapping_sub(it.acknowledged))
    }

    /// Whether the server allows this stream to be resumed.
    pub(crate) fn is_resumable(&self) -> bool {
        self.management.as_ref().is_some_and(|it| it.is_resumable())
    }

    /// Drops the connection without closing the stream.
    pub(crate) fn disconnect(&mut self) {
        self.transport = BenchTransport::Disconnected;
    }

    /// Calls `see` with each complete stanza in the input buffer, and removes the stanza from the
    /// buffer.
    pub(crate) fn stanzas(
        &mut self,
        mut see: impl FnMut(&[u8]) -> Result<(), BenchError>,
    ) -> Result<(), BenchError> {
        while let Some(len) = self.next_stanza_length()? {
            see(self.input.get(..len).unwrap_or_default())?;
            self.input.advance(len);
        }
        Ok(())
    }

    /// Returns the length of the next complete stanza in the input buffer, if there is one. First
    /// consumes any stream header, whitespace and XEP-0198 acks before it.
    fn next_stanza_length(&mut self) -> Result<Option<usize>, BenchError> {
        while !self.input.is_empty() {
            match self.scanner.scan(&self.input)? {
                None => break,
                Some(ScannedFrame::Stanza { len }) => {
                    let element = self.input.get(..len).unwrap_or_default();
                    let management = self.management.as_mut();
                    if !management.is_some_and(|management| management.consume_ack(element)) {
                        return Ok(Some(len));
                    }
                    self.input.advance(len);
                }
                Some(ScannedFrame::End { .. }) => return Err(BenchError::Closed),
                Some(ScannedFrame::Header { len } | ScannedFrame::Whitespace { len }) => {
                    self.input.advance(len);
                }
            }
        }
        Ok(None)
    }

    /// The next stanza, as text.
    pub(crate) async fn stanza(&mut self) -> Result<String, BenchError> {
        loop {
            if let Some(len) = self.next_stanza_length()? {
                let bytes = self.input.split_to(len);
                return Ok(String::from_utf8_lossy(&bytes).into_owned());
            }
            self.fill().await?;
        }
    }

    /// Receives the next element, and fails unless its name starts with `name`.
    pub(crate) async fn expect(&mut self, name: &'static str) -> Result<String, BenchError> {
        let stanza = self.stanza().await?;
        let element = stanza.strip_prefix('<').unwrap_or_default();
        if element.starts_with(name) {
            Ok(stanza)
        } else {
            Err(BenchError::Unexpected(name, quote(&stanza)))
        }
    }

    /// Sends an IQ and returns the response with the same id. Earlier stanzas are discarded.
    pub(crate) async fn send_iq(&mut self, id: &str, request: &str) -> Result<String, BenchError> {
        self.send(request).await?;
        let quoted = [format!("id='{id}'"), format!("id=\"{id}\"")];
        loop {
            let stanza = self.stanza().await?;
            if stanza.starts_with("<iq") && quoted.iter().any(|id| stanza.contains(id)) {
                return Ok(stanza);
            }
        }
    }

    /// Like [`send_iq`](Self::send_iq), but an error response fails with a message that names `feature`.
    pub(crate) async fn require(
        &mut self,
        feature: &'static str,
        id: &str,
        request: &str,
    ) -> Result<String, BenchError> {
        let response = self.send_iq(id, request).await?;
        if stanza::is_error(response.as_bytes()) {
            return Err(BenchError::Refused(
                feature,
                quote(stanza::error_element(&response)),
            ));
        }
        Ok(response)
    }

    /// Acknowledges and discards incoming stanzas until `end` completes.
    pub(crate) async fn discard_until(&mut self, end: impl Future) -> Result<(), BenchError> {
        let mut end = pin!(end);
        loop {
            self.stanzas(|_| Ok(()))?;
            tokio::select! {
                _ = &mut end => return Ok(()),
                filled = self.fill() => filled?,
            }
        }
    }

    /// Enables stream management (XEP-0198 §3).
    async fn enable_management(&mut self) -> Result<(), BenchError> {
        self.send(stream_management::ENABLE).await?;
        let enabled = match self.expect("enabled").await {
            Err(BenchError::Unexpected(_, answer)) => {
                return Err(BenchError::Refused("stream management (XEP-0198)", answer));
            }
            other => other?,
        };
        self.management = Some(Box::new(ClientStreamManagement::of(&enabled)));
        Ok(())
    }

    /// Opens a stream, and returns the features.
    async fn open(&mut self, domain: &str) -> Result<String, BenchError> {
        self.scanner = FrameScanner::new(&self.limits);
        if let Some(web) = &mut self.web {
            web.restart();
        }
        self.send(&header(domain)).await?;
        self.expect("stream:features").await
    }

    /// Starts a connection to the baseline relay (`examples/relay.rs`) by sending the account
    /// index. The relay only forwards bytes, so no stream header is exchanged.
    async fn greet_relay(&mut self, index: u32) -> Result<(), BenchError> {
        self.scanner.scan(header("").as_bytes())?;
        self.send(&format!("{index:07}\n")).await
    }

    /// Closes the stream, and waits for the server to do the same.
    pub(crate) async fn close(mut self, options: &BenchOptions) -> Result<(), BenchError> {
        if options.is_relay() {
            return Ok(());
        }
        // Turn off stream management, so that no ack request (`<r/>`) is sent after the closing stream tag.
        if let Some(management) = self.management.take() {
            // Without a last ack, the server would redeliver or bounce the latest stanzas (XEP-0198 §4).
            self.queue(&management.ack());
        }
        let goodbye = async {
            self.send("</stream:stream>").await?;
            loop {
                self.stanzas(|_| Ok(()))?;
                self.fill().await?;
            }
        };
        match timeout(options.timeout(), goodbye).await {
            Ok(Err(BenchError::Closed | BenchError::Connection(_)) | Ok(())) => Ok(()),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(BenchError::Timeout),
        }
    }

    /// Authenticates with the given SASL profile.
    pub(crate) async fn authenticate(
        &mut self,
        login: &LoginContext,
        index: u32,
        features: &str,
        profile: BenchSaslProfile,
    ) -> Result<(), BenchError> {
        let options = &login.options;
        let exported = || self.transport.exporter();
        let chosen = mechanism::choose(options.mechanism, profile, features, exported)?;
        let ChosenMechanism {
            name,
            hash,
            exported,
        } = chosen;
        self.mechanism = name;
        let user = accounts::user(options, index);
        let Some(hash) = hash else {
            let message = format!("\0{user}\0{}", login.plain_password(index));
            self.send(&profile.begin(name, &message)).await?;
            return self.expect_success(&user, profile).await.map(drop);
        };
        let exchange = ClientScramExchange::new(hash, &user, &nonce()?).bound_to(exported);
        self.send(&profile.begin(name, &exchange.first())).await?;
        let challenge = self.expect("challenge").await?;
        let mut keys = login.accounts.keys(index);
        let last = exchange.prove(&decoded(&challenge)?, &options.password, &mut keys)?;
        login.accounts.insert(index, keys);
        self.send(&profile.respond(&last.message)).await?;
        let success = self.expect_success(&user, profile).await?;
        if last.verify_server_final(&decoded(&success)?) {
            Ok(())
        } else {
            Err(BenchError::Scram(
                "wrong server signature: the server does not know the password",
            ))
        }
    }

    /// The version of TLS that secures the connection.
    pub(crate) fn tls_version(&self) -> Option<&'static str> {
        self.transport.tls_version()
    }

    /// Waits for SASL `<success/>`, and returns the part of it that holds the mechanism's additional data.
    async fn expect_success(
        &mut self,
        user: &str,
        profile: BenchSaslProfile,
    ) -> Result<String, BenchError> {
        let success = match self.expect("success").await {
            Err(BenchError::Unexpected(_, answer)) => {
                return Err(BenchError::Login(user.to_owned(), answer));
            }
            other => other?,
        };
        if profile.binds() {
            self.expect("stream:features").await?;
        }
        profile.additional(success)
    }
}

/// Builds the client's stream header for `domain`.
pub(crate) fn header(domain: &str) -> String {
    format!(
        "<?xml version='1.0'?><stream:stream to='{domain}' version='1.0' xmlns='jabber:client' \
         xmlns:stream='http://etherx.jabber.org/streams'>"
    )
}

/// Generates a random SCRAM nonce.
pub(crate) fn nonce() -> Result<String, BenchError> {
    let mut bytes = [0; 18];
    getrandom::fill(&mut bytes).map_err(|error| std::io::Error::other(error.to_string()))?;
    Ok(STANDARD.encode(bytes))
}

/// Decodes the base64 text of an element without children.
pub(crate) fn decoded(element: &str) -> Result<String, BenchError> {
    let text = element
        .split_once('>')
        .and_then(|(_, rest)| rest.split_once('<'));
    let bytes = text.and_then(|(text, _)| STANDARD.decode(text.trim()).ok());
    let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    text.ok_or(BenchError::Scram("the server's message is not base 64"))
}

/// The beginning of a stanza, for an error message.
pub(crate) fn quote(stanza: &str) -> String {
    stanza.chars().take(MAX_QUOTED_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_challenge_is_decoded() {
        let text = decoded("<challenge xmlns='urn:ietf:params:xml:ns:xmpp-sasl'>cj0x</challenge>");
        assert_eq!(text.unwrap(), "r=1");
        assert!(decoded("<challenge/>").is_err());
    }

    #[test]
    fn long_reply_is_truncated_when_quoted() {
        assert_eq!(quote(&"ü".repeat(1000)).chars().count(), MAX_QUOTED_CHARS);
    }
}
