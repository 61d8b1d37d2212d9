//! Opens sessions: connects, authenticates, and binds a resource or resumes a stream.

use std::net::SocketAddr;

use memchr::memmem;
use tokio::time::timeout;

use super::{BenchSession, quote};
use crate::accounts::ScramKeyCache;
use crate::error::BenchError;
use crate::options::{BenchOptions, BenchTransportMode, LoginProtocol};
use crate::sasl::BenchSaslProfile;
use crate::transport::{BenchTlsConnector, BenchTransport};
use crate::websocket::ClientWebSocket;

/// The options, TLS settings and SCRAM key cache that all logins of a benchmark share.
#[derive(Debug)]
pub(crate) struct LoginContext {
    pub(crate) options: BenchOptions,
    /// The resource that a login with `--login sasl` binds.
    pub(crate) resource: &'static str,
    tls: Option<BenchTlsConnector>,
    pub(crate) accounts: ScramKeyCache,
    /// The lines of `--login-tokens`, by account index.
    tokens: Vec<String>,
}

// === impl LoginContext ===

impl LoginContext {
    pub(crate) fn new(options: BenchOptions) -> Result<Self, BenchError> {
        let tls = match options.mode {
            BenchTransportMode::Plain => None,
            BenchTransportMode::Starttls
            | BenchTransportMode::Tls
            | BenchTransportMode::Websocket => Some(BenchTlsConnector::new(&options)?),
        };
        let tokens = crate::accounts::tokens(&options)?;
        Ok(Self {
            options,
            resource: "bench",
            tls,
            accounts: ScramKeyCache::new(),
            tokens,
        })
    }

    /// The token or password that an account sends with PLAIN.
    pub(crate) fn plain_password(&self, index: u32) -> &str {
        let token = usize::try_from(index)
            .ok()
            .and_then(|it| self.tokens.get(it));
        token.unwrap_or(&self.options.password).as_str()
    }

    /// Connects, authenticates and binds.
    pub(crate) async fn log_in(&self, index: u32) -> Result<BenchSession, BenchError> {
        self.log_in_at(self.options.node(index), index).await
    }

    /// Connects to `server`, authenticates and binds.
    pub(crate) async fn log_in_at(
        &self,
        server: SocketAddr,
        index: u32,
    ) -> Result<BenchSession, BenchError> {
        let attempt = async {
            let mut session = self.attempt(server, index).await?;
            if self.options.stream_management {
                session.enable_management().await?;
            }
            Ok(session)
        };
        timeout(self.options.timeout(), attempt)
            .await
            .map_err(|_| BenchError::Timeout)?
    }

    /// Resumes a disconnected session's stream at `server`.
    pub(crate) async fn resume(
        &self,
        server: SocketAddr,
        index: u32,
        lost: &BenchSession,
    ) -> Result<BenchSession, BenchError> {
        let management = lost.management.as_ref();
        let management =
            management.ok_or(BenchError::Options("travel needs --stream-management"))?;
        let attempt = async {
            let mut session = self.authenticated(server, index).await?;
            session.open(&self.options.domain).await?;
            session.send(&management.resume()).await?;
            let resumed = session.expect("resumed").await?;
            session.management = Some(Box::new(management.resumed(&resumed)));
            Ok(session)
        };
        timeout(self.options.timeout(), attempt)
            .await
            .map_err(|_| BenchError::Timeout)?
    }

    async fn attempt(&self, server: SocketAddr, index: u32) -> Result<BenchSession, BenchError> {
        let options = &self.options;
        let mut session = self.authenticated(server, index).await?;
        if options.is_relay() || options.login == LoginProtocol::Sasl2 {
            return Ok(session);
        }
        session.open(&options.domain).await?;
        let request = format!(
            "<iq type='set' id='bind'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'>\
             <resource>{}</resource></bind></iq>",
            self.resource
        );
        let answer = session.send_iq("bind", &request).await?;
        if memmem::find(answer.as_bytes(), b"<jid>").is_none() {
            return Err(BenchError::Unexpected("a bound resource", quote(&answer)));
        }
        Ok(session)
    }

    /// Connects and authenticates; SASL2 also binds a resource.
    async fn authenticated(
        &self,
        server: SocketAddr,
        index: u32,
    ) -> Result<BenchSession, BenchError> {
        let options = &self.options;
        let mut transport = BenchTransport::connect(server, options.source(index)).await?;
        if options.mode != BenchTransportMode::Starttls
            && let Some(tls) = &self.tls
        {
            transport = tls.secure(transport).await?;
        }
        let mut session = BenchSession::new(transport);
        if options.mode == BenchTransportMode::Websocket {
            let opened =
                ClientWebSocket::open(&mut session.transport, &options.domain, session.limits);
            session.web = Some(Box::new(opened.await?));
        }
        if options.is_relay() {
            session.greet_relay(index).await?;
            return Ok(session);
        }
        let mut features = session.open(&options.domain).await?;
        if options.mode == BenchTransportMode::Starttls
            && let Some(tls) = &self.tls
        {
            session
                .send("<starttls xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>")
                .await?;
            session.expect("proceed").await?;
            let transport = std::mem::replace(&mut session.transport, BenchTransport::Disconnected);
            session.transport = tls.secure(transport).await?;
            features = session.open(&options.domain).await?;
        }
        let profile = match options.login {
            LoginProtocol::Sasl2 => BenchSaslProfile::Sasl2,
            LoginProtocol::Sasl => BenchSaslProfile::Sasl,
        };
        session
            .authenticate(self, index, &features, profile)
            .await?;
        Ok(session)
    }
}
