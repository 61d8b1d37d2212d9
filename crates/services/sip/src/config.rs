//! The `[sip]` settings.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use rookery_lifecycle::AddressRange;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The size limit of a MESSAGE request that may travel over UDP at some hop (RFC 3428 §8).
const SAFE_MESSAGE_BYTES: usize = 1300;

/// The largest MESSAGE request that an operator may allow. A UDP datagram cannot be much larger.
const MAX_MESSAGE_BYTES: usize = 60_000;

/// The longest lifetime of a SIP subscription, in seconds.
pub(crate) const MAX_SUBSCRIPTION_SECONDS: u32 = 86_400;

/// `[sip]`: a gateway for chat and presence with the users of SIP domains. It is off unless there is a
/// `[[sip.domain]]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SipConfig {
    /// Addresses to listen on for SIP over UDP and TCP.
    pub address: Vec<SocketAddr>,
    /// Addresses to listen on for SIP over TLS, with the hosts' certificates.
    pub tls_address: Vec<SocketAddr>,
    /// The host name or IP address at which proxies reach this server, for the `Contact` header. Default: this node's
    /// own IP address.
    pub advertise: Option<String>,
    /// PEM file with the CAs that sign the proxies' TLS certificates. Default: the system's CAs.
    pub authorities: Option<PathBuf>,
    /// Maximum SIP requests per second that this node accepts. Further ones get `503`. 0 sets no limit.
    pub requests_per_second: u32,
    /// Maximum messages on this node that wait to be sent to SIP users. Further ones bounce.
    pub max_queued_messages: usize,
    /// Maximum presence subscriptions per SIP domain, in each direction.
    pub max_subscriptions: usize,
    /// Maximum presence subscriptions of one XMPP or SIP user, per SIP domain.
    pub max_subscriptions_per_user: usize,
    /// The lifetime of a SIP subscription between refreshes, in seconds. A SIP client that vanishes can appear online
    /// for this long.
    pub subscription_seconds: u32,
    /// Whether the `From` address of a message names the sender's XMPP resource, as `;gr=RESOURCE` (RFC 7572 §4).
    /// linphone then opens a conversation for each resource, and crashes on some.
    pub send_resource: bool,
    /// The SIP domains, one `[[sip.domain]]` table each.
    pub domain: Vec<SipDomainConfig>,
}

/// `[[sip.domain]]`: a SIP domain and its proxy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SipDomainConfig {
    /// The domain. XMPP users reach `sip:romeo@NAME` as `romeo@NAME`.
    pub name: String,
    /// The host and port of the proxy that gets all requests for this domain, such as `192.0.2.7:5060`.
    pub proxy: String,
    /// How to connect to the proxy: `udp`, `tcp` or `tls`.
    pub transport: SipTransport,
    /// The IP addresses or ranges that may send requests from this domain's users. Default: the address in `proxy`.
    /// Required if `proxy` is a host name.
    #[schemars(with = "Vec<String>")]
    pub trusted: Vec<AddressRange>,
    /// How to send messages: as plain `text`, or wrapped in `cpim`. Both are always accepted.
    pub format: SipBodyContentType,
    /// Maximum size of a MESSAGE request to this domain, with its headers. Larger messages bounce. Raise it only if
    /// no hop to the SIP users is UDP.
    pub max_message_bytes: usize,
}

/// The transport protocol of SIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SipTransport {
    /// UDP, with retransmissions.
    Udp,
    /// TCP.
    Tcp,
    /// TLS over TCP.
    Tls,
}

/// The content type of the MESSAGE requests that the gateway sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SipBodyContentType {
    /// `text/plain`, which every SIP client accepts.
    Text,
    /// `message/cpim` (RFC 3862).
    Cpim,
}

// === impl SipConfig ===

impl Default for SipConfig {
    fn default() -> Self {
        Self {
            address: vec![SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 5060)],
            tls_address: Vec::new(),
            advertise: None,
            authorities: None,
            requests_per_second: 2000,
            max_queued_messages: 10_000,
            max_subscriptions: 100_000,
            max_subscriptions_per_user: 1000,
            subscription_seconds: 600,
            send_resource: false,
            domain: Vec::new(),
        }
    }
}

impl SipConfig {
    /// Whether the gateway is on.
    pub fn is_enabled(&self) -> bool {
        !self.domain.is_empty()
    }

    /// Whether the gateway accepts or opens TLS connections.
    pub fn uses_tls(&self) -> bool {
        self.is_enabled() && !self.tls_address.is_empty()
    }

    /// The addresses to listen on for a transport.
    pub(crate) fn addresses(&self, transport: SipTransport) -> &[SocketAddr] {
        match transport {
            SipTransport::Udp | SipTransport::Tcp => &self.address,
            SipTransport::Tls => &self.tls_address,
        }
    }

    /// Returns one error message per invalid setting. Each message starts with the setting's key.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for (key, limit) in [
            ("max_queued_messages", self.max_queued_messages),
            ("max_subscriptions", self.max_subscriptions),
            (
                "max_subscriptions_per_user",
                self.max_subscriptions_per_user,
            ),
        ] {
            problems.extend((limit == 0).then(|| format!("sip.{key} must be at least 1")));
        }
        if !(2..=MAX_SUBSCRIPTION_SECONDS).contains(&self.subscription_seconds) {
            problems.push(format!(
                "sip.subscription_seconds must be from 2 to {MAX_SUBSCRIPTION_SECONDS}"
            ));
        }
        if self.advertise.as_deref().is_some_and(|host| !is_host(host)) {
            problems.push(
                "sip.advertise must be a host name or an IP address, without a port".to_owned(),
            );
        }
        if self
            .tls_address
            .iter()
            .any(|it| it.port() != 0 && self.address.contains(it))
        {
            problems.push("sip.tls_address must differ from sip.address".to_owned());
        }
        for (index, domain) in self.domain.iter().enumerate() {
            let problem = domain.validate(self.addresses(domain.transport)).err();
            problems.extend(problem.map(|problem| format!("sip.domain.{index}.{problem}")));
        }
        problems
    }
}

// === impl SipDomainConfig ===

impl Default for SipDomainConfig {
    fn default() -> Self {
        Self {
            name: String::new(),
            proxy: String::new(),
            transport: SipTransport::Udp,
            trusted: Vec::new(),
            format: SipBodyContentType::Text,
            max_message_bytes: SAFE_MESSAGE_BYTES,
        }
    }
}

impl SipDomainConfig {
    /// The proxy's host name or IP address; `None` unless the setting has both a host and a port.
    pub(crate) fn proxy_host(&self) -> Option<&str> {
        let (host, port) = self.proxy.rsplit_once(':')?;
        let bracketed = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        let host = bracketed.or(Some(host).filter(|it| !it.contains(':')))?;
        (is_host(host) && port.parse::<u16>().is_ok_and(|port| port != 0)).then_some(host)
    }

    fn proxy_ip(&self) -> Option<IpAddr> {
        self.proxy_host()?.parse().ok()
    }

    /// Whether the IP address `source` is trusted to send requests on behalf of this SIP domain's
    /// users.
    pub(crate) fn trusts(&self, source: IpAddr) -> bool {
        if self.trusted.is_empty() {
            return self.proxy_ip() == Some(source);
        }
        self.trusted.iter().any(|range| range.contains(source))
    }

    fn validate(&self, listeners: &[SocketAddr]) -> Result<(), String> {
        if self.proxy_host().is_none() {
            return Err("proxy must be a host and a port, such as 192.0.2.7:5060".to_owned());
        }
        if self.proxy_ip().is_none() && self.trusted.is_empty() {
            return Err("trusted is missing; since proxy is a host name, list the IP addresses that its requests come from".to_owned());
        }
        if !(SAFE_MESSAGE_BYTES..=MAX_MESSAGE_BYTES).contains(&self.max_message_bytes) {
            return Err(format!(
                "max_message_bytes must be from {SAFE_MESSAGE_BYTES} to {MAX_MESSAGE_BYTES}"
            ));
        }
        if self
            .proxy
            .parse()
            .is_ok_and(|proxy| listeners.contains(&proxy))
        {
            return Err(
                "proxy is the gateway's own address; set it to that of the SIP proxy".to_owned(),
            );
        }
        let is_reachable = |listener| self.proxy_ip().is_none_or(|ip| can_reach(ip, listener));
        if !listeners.iter().copied().any(is_reachable) {
            let key = match self.transport {
                SipTransport::Udp | SipTransport::Tcp => "sip.address",
                SipTransport::Tls => "sip.tls_address",
            };
            return Err(format!(
                "proxy cannot reach any SIP listener; add a reachable local address to {key}"
            ));
        }
        Ok(())
    }
}

/// Whether a SIP proxy at this IP address can reach `listener`. Both must use the same IP version,
/// and a loopback listener needs a loopback proxy.
pub(crate) fn can_reach(proxy: IpAddr, listener: SocketAddr) -> bool {
    proxy.is_ipv4() == listener.is_ipv4() && (proxy.is_loopback() || !listener.ip().is_loopback())
}

fn is_host(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    text.parse::<IpAddr>().is_ok() || !text.is_empty() && text.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(proxy: &str, transport: SipTransport) -> Option<String> {
        let domain = vec![SipDomainConfig {
            proxy: proxy.to_owned(),
            transport,
            ..SipDomainConfig::default()
        }];
        SipConfig {
            domain,
            ..SipConfig::default()
        }
        .problems()
        .pop()
    }

    #[test]
    fn a_proxy_needs_a_port_a_trusted_address_and_a_listener_that_it_can_reach() {
        assert_eq!(problem("127.0.0.1:5070", SipTransport::Udp), None);
        for (proxy, transport, expected) in [
            ("127.0.0.1", SipTransport::Udp, "must be a host and a port"),
            ("::1:5060", SipTransport::Udp, "must be a host and a port"),
            (
                "sip:proxy.example:5060",
                SipTransport::Udp,
                "must be a host and a port",
            ),
            (
                "proxy.example:5060",
                SipTransport::Udp,
                "trusted is missing",
            ),
            (
                "127.0.0.1:5060",
                SipTransport::Udp,
                "the gateway's own address",
            ),
            ("192.0.2.7:5060", SipTransport::Tcp, "to sip.address"),
            ("[::1]:5060", SipTransport::Udp, "to sip.address"),
            ("127.0.0.1:5061", SipTransport::Tls, "to sip.tls_address"),
        ] {
            let problem = problem(proxy, transport).unwrap();
            assert!(problem.contains(expected), "{proxy}: {problem}");
        }
    }
}
