//! Sends requests to the proxy of one SIP domain.
//!
//! Every request goes to the configured proxy, whatever its Request-URI and `Route` headers say. So no SIP user can
//! make the gateway connect to an address of their choice.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rookery_cpim::HeaderValue;
use rookery_tls::to_ascii_host;
use rsipstack::sip::{Request, SipMessage};
use rsipstack::transaction::key::TransactionRole;
use rsipstack::transaction::transaction::Transaction;
use tokio::net::{TcpSocket, UdpSocket, lookup_host};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::connect::{first_success, probe_request};
use super::stream::SipConnectionHandle;
use super::{SipEndpoint, convert, udp_connection};
use crate::config::{SipDomainConfig, SipTransport, can_reach};
use crate::message::{SipHeaders, SipMethod, SipRequest, SipResponse, random_id};
use crate::metrics::{SipRequestDirection, SipResponseClass};

/// Timeout for resolving the proxy's name, and for connecting to each of its addresses.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for the probe of one UDP address. It allows for one retransmission.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long to wait for the final response to a SIP request. Must be below the 32 s timeout of `rsipstack` (RFC
/// 3261 §17.1.2.2), which reports its timeout as if the proxy had sent an error response.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(31_900);

/// How long to wait before reconnecting after a failed attempt. Requests fail at once meanwhile.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// For how long the address of a UDP proxy is used before its name is resolved again.
const ADDRESS_LIFETIME: Duration = Duration::from_secs(30);

/// Minimum time between warnings about failed requests to one proxy.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The proxy of one SIP domain.
pub(crate) struct SipProxy {
    pub(crate) config: SipDomainConfig,
    /// The XMPP host whose certificate is presented to the proxy.
    certificate_host: String,
    endpoint: Arc<SipEndpoint>,
    /// The outcome of the last attempt to connect, and its time.
    link: Mutex<Option<(Option<SipProxyConnection>, Instant)>>,
    last_warning: parking_lot::Mutex<Option<Instant>>,
}

/// An open connection or UDP socket to the SIP proxy, with the addresses of both ends.
#[derive(Clone)]
struct SipProxyConnection {
    proxy: SocketAddr,
    /// The address at which the proxy reaches this node's listener.
    local: SocketAddr,
    socket: ProxySocket,
}

#[derive(Clone)]
enum ProxySocket {
    Udp(Arc<UdpSocket>),
    Stream(SipConnectionHandle),
}

/// Why a request has no response from the proxy.
#[derive(Debug, PartialEq, Eq)]
enum SipSendFailure {
    /// The request was not sent, because it is invalid or too large. Holds the SIP status code and
    /// the reason to report.
    Unsent(u32, &'static str),
    Unreachable,
    Timeout,
}

impl SipProxy {
    pub(crate) fn new(
        config: SipDomainConfig,
        certificate_host: String,
        endpoint: Arc<SipEndpoint>,
    ) -> Self {
        Self {
            config,
            certificate_host,
            endpoint,
            link: Mutex::default(),
            last_warning: parking_lot::Mutex::default(),
        }
    }

    /// Sends a request and returns its final response. As in RFC 3261 §8.1.3.1, a timeout becomes 408, and a failed
    /// connection 503.
    pub(crate) async fn send(&self, request: SipRequest) -> SipResponse {
        let method = request.method();
        let (response, class) = match Box::pin(self.transact(request)).await {
            Ok(response) => {
                if matches!(response.status, 401 | 407) {
                    self.warn("the SIP proxy asks the gateway for a password; configure it to trust the gateway's address");
                }
                let class = SipResponseClass::of(response.status);
                (response, class)
            }
            Err(SipSendFailure::Unsent(status, reason)) => {
                return SipResponse::because(status, reason);
            }
            Err(SipSendFailure::Timeout) => {
                self.warn(
                    "a SIP request got no response; check that the proxy is running and reachable",
                );
                (
                    SipResponse::because(408, "No Response"),
                    SipResponseClass::None,
                )
            }
            Err(SipSendFailure::Unreachable) => (
                SipResponse::because(503, "Proxy Unreachable"),
                SipResponseClass::None,
            ),
        };
        self.endpoint
            .metrics
            .count_request(SipRequestDirection::Out, method, class);
        response
    }

    /// Logs a warning about this proxy, at most once per `WARNING_INTERVAL`.
    fn warn(&self, problem: &str) {
        let (now, mut last) = (self.endpoint.clock.now(), self.last_warning.lock());
        if last.is_none_or(|last| now >= last + WARNING_INTERVAL) {
            *last = Some(now);
            tracing::warn!(
                domain = self.config.name,
                proxy = self.config.proxy,
                "{problem}"
            );
        }
    }

    async fn transact(&self, mut request: SipRequest) -> Result<SipResponse, SipSendFailure> {
        let link = self.link().await.ok_or(SipSendFailure::Unreachable)?;
        let is_message = request.method() == SipMethod::Message;
        if !is_message {
            let contact = self.contact_at(link.local, request.text("From").unwrap_or_default());
            request = request.with("Contact", contact);
        }
        let (transport, branch) = (self.transport_name().to_uppercase(), random_id());
        let via = format!(
            "SIP/2.0/{transport} {};rport;branch=z9hG4bK{branch}{}",
            link.local, request.branch_suffix
        );
        let request = convert::to_request(request, via).ok_or(SipSendFailure::Unsent(
            416,
            "Address Is Not A Valid SIP URI",
        ))?;
        if is_message && request.to_bytes().len() > self.config.max_message_bytes {
            return Err(SipSendFailure::Unsent(513, "Message Too Large"));
        }
        self.run_transaction(request, link).await
    }

    async fn run_transaction(
        &self,
        request: Request,
        link: SipProxyConnection,
    ) -> Result<SipResponse, SipSendFailure> {
        let key = convert::transaction_key(&request, link.proxy, TransactionRole::Client);
        let key = key.ok_or(SipSendFailure::Unsent(400, "Malformed Request"))?;
        let library = Arc::clone(&self.endpoint.transactions);
        let mut transaction = Transaction::new_client(key, request, library, None);
        transaction.destination = Some(link.proxy.into());
        match link.socket {
            ProxySocket::Udp(socket) => {
                let connection = udp_connection(&socket).await;
                transaction.connection = Some(connection.map_err(|_| SipSendFailure::Unreachable)?);
                final_response(transaction).await
            }
            ProxySocket::Stream(stream) => {
                transaction.connection = Some(stream.connection.clone());
                let reads = stream.reads();
                let response = Box::pin(final_response(transaction));
                let outcome = stream.closed.run_until_cancelled(response).await;
                if outcome == Some(Err(SipSendFailure::Timeout)) && stream.reads() == reads {
                    // Nothing has arrived during the whole timeout, so the connection is dead.
                    stream.closed.cancel();
                }
                outcome.unwrap_or(Err(SipSendFailure::Unreachable))
            }
        }
    }

    /// Builds the `Contact` header for an XMPP user. `user` is the `From` or `To` header that names
    /// the user. `None` if the proxy cannot be reached.
    pub(super) async fn contact(&self, user: &str) -> Option<String> {
        Some(self.contact_at(self.link().await?.local, user))
    }

    fn contact_at(&self, local: SocketAddr, user: &str) -> String {
        // After retargeting, the address may have no user part, as in a `tel:` URI.
        let name = HeaderValue::parse(user).value.split_once('@');
        let name = name
            .and_then(|(it, _)| it.split(':').nth(1))
            .unwrap_or("gateway");
        let address = match &self.endpoint.config.advertise {
            None => local.to_string(),
            Some(host) if host.contains(':') => format!("[{host}]:{}", local.port()),
            Some(host) => format!("{host}:{}", local.port()),
        };
        format!("<sip:{name}@{address};transport={}>", self.transport_name())
    }

    fn transport_name(&self) -> &'static str {
        match self.config.transport {
            SipTransport::Udp => "udp",
            SipTransport::Tcp => "tcp",
            SipTransport::Tls => "tls",
        }
    }

    /// Returns the connection or UDP socket to the proxy, and connects first if necessary.
    async fn link(&self) -> Option<SipProxyConnection> {
        let mut last = self.link.lock().await;
        let is_valid = |(link, since): &&(Option<SipProxyConnection>, Instant)| match link
            .as_ref()
            .map(|it| &it.socket)
        {
            None => since.elapsed() < RECONNECT_DELAY,
            Some(ProxySocket::Udp(_)) => since.elapsed() < ADDRESS_LIFETIME,
            Some(ProxySocket::Stream(stream)) => !stream.closed.is_cancelled(),
        };
        if let Some((link, _)) = last.as_ref().filter(is_valid) {
            return link.clone();
        }
        let connected = Box::pin(self.connect()).await;
        let link = connected.inspect_err(|error| {
            tracing::warn!(domain = self.config.name, proxy = self.config.proxy, %error, "cannot connect to the SIP proxy");
        });
        last.insert((link.ok(), self.endpoint.clock.now()))
            .0
            .clone()
    }

    /// Connects to the first address of the proxy that works.
    async fn connect(&self) -> io::Result<SipProxyConnection> {
        let listeners = self.endpoint.config.addresses(self.config.transport);
        let mut attempts = Vec::new();
        for proxy in timeout(CONNECT_TIMEOUT, lookup_host(&self.config.proxy)).await?? {
            let mut listeners = listeners.iter().copied().enumerate();
            if let Some((index, listener)) = listeners.find(|(_, it)| can_reach(proxy.ip(), *it)) {
                attempts.push(Box::pin(self.connect_to(proxy, listener, index)));
            }
        }
        if self.config.transport != SipTransport::Udp || attempts.len() < 2 {
            return first_success(attempts, CONNECT_TIMEOUT).await;
        }
        // UDP has no handshake, so only a request shows which address works. A proxy may ignore that one.
        let (mut first, mut probes) = (None, Vec::new());
        for attempt in attempts {
            if let Ok(link) = attempt.await {
                first.get_or_insert_with(|| link.clone());
                probes.push(Box::pin(self.probe(link)));
            }
        }
        first_success(probes, PROBE_TIMEOUT)
            .await
            .or_else(|error| first.ok_or(error))
    }

    /// Returns `link` once the proxy has shown that it is in service at that address.
    async fn probe(&self, link: SipProxyConnection) -> io::Result<SipProxyConnection> {
        let request = probe_request(link.local, link.proxy);
        match self.run_transaction(request, link.clone()).await {
            Ok(response) if response.status != 503 => Ok(link),
            _ => Err(io::ErrorKind::HostUnreachable.into()),
        }
    }

    /// Connects to one address of the proxy. `listener` is the local listen address that the proxy
    /// can reach, and `index` is that address's position in the settings.
    async fn connect_to(
        &self,
        proxy: SocketAddr,
        listener: SocketAddr,
        index: usize,
    ) -> io::Result<SipProxyConnection> {
        let (endpoint, transport) = (&self.endpoint, self.config.transport);
        let local = SocketAddr::new(source_address(listener.ip(), proxy).await?, listener.port());
        if let (SipTransport::Udp, Some(socket)) = (transport, endpoint.udp.get(index)) {
            return Ok(SipProxyConnection {
                proxy,
                local,
                socket: ProxySocket::Udp(Arc::clone(socket)),
            });
        }
        let socket = if proxy.is_ipv4() {
            TcpSocket::new_v4()?
        } else {
            TcpSocket::new_v6()?
        };
        // The proxy recognises the gateway by the listener's address.
        socket.bind(SocketAddr::new(listener.ip(), 0))?;
        let socket = socket.connect(proxy).await?;
        socket.set_nodelay(true)?;
        let stream = match endpoint
            .tls
            .as_ref()
            .filter(|_| transport == SipTransport::Tls)
        {
            Some(tls) => {
                let host = self.config.proxy_host().unwrap_or_default();
                let domain = to_ascii_host(&self.config.name);
                let name = if host.parse::<IpAddr>().is_ok() {
                    &domain
                } else {
                    host
                };
                let (socket, certificate) = tls
                    .connect(socket, &self.certificate_host, name, false)
                    .await?;
                // Accept a certificate for either the proxy's host name or the SIP domain.
                // RFC 5922 §7 expects the SIP domain, but many proxies have only their own name.
                let verified = certificate
                    .verify_domain(host)
                    .or_else(|_| certificate.verify_domain(&domain));
                verified.map_err(io::Error::other)?;
                SipConnectionHandle::start(endpoint, socket, proxy).await?
            }
            None if transport == SipTransport::Tcp => {
                SipConnectionHandle::start(endpoint, socket, proxy).await?
            }
            None => {
                return Err(io::Error::other(
                    "the gateway has no listener for its transport",
                ));
            }
        };
        Ok(SipProxyConnection {
            proxy,
            local,
            socket: ProxySocket::Stream(stream),
        })
    }
}

/// Returns the local IP address at which `proxy` reaches a listener. For a listener on a wildcard
/// address, the kernel's routing table selects it.
async fn source_address(listener: IpAddr, proxy: SocketAddr) -> io::Result<IpAddr> {
    // Connecting a UDP socket sends no packet; it only makes the kernel select the source address.
    let socket = UdpSocket::bind((listener, 0)).await?;
    socket.connect(proxy).await?;
    Ok(socket.local_addr()?.ip())
}

async fn final_response(mut transaction: Transaction) -> Result<SipResponse, SipSendFailure> {
    let response = timeout(RESPONSE_TIMEOUT, async {
        transaction.send().await.ok()?;
        loop {
            if let SipMessage::Response(response) = transaction.receive().await?
                && response.status_code.code() >= 200
            {
                return Some(convert::from_response(&response));
            }
        }
    });
    let response = response.await.map_err(|_| SipSendFailure::Timeout)?;
    response.ok_or(SipSendFailure::Unreachable)
}
