//! `[listener.c2s]`, `[listener.c2s_tls]` and `[limits]`: client listeners and connection limits.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use rookery_lifecycle::RefillRate;
use rookery_lifecycle::proxy::ProxyProtocolConfig;
use rookery_stream::StartTlsPolicy;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `[listener.c2s]`: the listener for clients that connect in plain text and upgrade with STARTTLS.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct StartTlsListenerConfig {
    /// Addresses to listen on. An empty list turns the listener off.
    pub address: Vec<SocketAddr>,
    /// `required`: clients must start TLS first. `optional`: clients may skip TLS, but then cannot use PLAIN.
    /// `off`: TLS is not offered. The last two are allowed only on loopback addresses, for tests or for a
    /// local proxy that terminates TLS.
    pub starttls: StartTlsPolicy,
    /// PROXY protocol settings, for load balancers in front of this listener.
    pub proxy_protocol: ProxyProtocolConfig,
}

/// `[listener.c2s_tls]`: the listener for clients that use direct TLS (XEP-0368).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DirectTlsListenerConfig {
    /// Addresses to listen on. An empty list turns the listener off.
    pub address: Vec<SocketAddr>,
    /// PROXY protocol settings, for load balancers in front of this listener.
    pub proxy_protocol: ProxyProtocolConfig,
}

/// `[limits]`: limits per node, per address and per connection. An address is an IPv4 address or an IPv6 /64
/// network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct ClientConnectionLimits {
    /// Maximum number of client connections. Further ones are closed as soon as they are accepted.
    pub connections: usize,
    /// Maximum number of unauthenticated connections; at least 16. Further ones wait to be accepted, so that a
    /// login storm is served in order of arrival.
    #[schemars(extend("x-reload" = false))]
    pub logins_in_progress: usize,
    /// Memory use, in bytes, at which the server rejects new connections and logins with `resource-constraint`.
    /// Existing sessions continue. 0 means 90 % of the machine's memory or of the cgroup's limit.
    pub memory_bytes: u64,
    /// Maximum number of client connections from one address. Further ones are closed as soon as they are accepted.
    pub connections_per_address: usize,
    /// Maximum number of unauthenticated connections from one IPv4 address or IPv6 /64 network. Further ones are
    /// closed as soon as they are accepted.
    pub unauthenticated_per_address: usize,
    /// Maximum number of connections that one address may open per minute. Further ones are closed as soon as they
    /// are accepted. 0 turns the limit off, which suits addresses shared by a proxy or a whole company.
    pub new_connections_per_address_and_minute: u32,
    /// Sustained read rate per client, in bytes per second, with bursts of two seconds' worth. The server pauses
    /// reading from a faster client, which slows it down. 0 turns the limit off.
    pub bytes_per_second: u32,
    /// Sustained read rate per client, in stanzas per second. Works like `bytes_per_second`.
    pub stanzas_per_second: u32,
}

// === impl StartTlsListenerConfig ===

impl Default for StartTlsListenerConfig {
    fn default() -> Self {
        Self {
            address: vec![loopback(5222)],
            starttls: StartTlsPolicy::Required,
            proxy_protocol: ProxyProtocolConfig::default(),
        }
    }
}

// === impl DirectTlsListenerConfig ===

impl Default for DirectTlsListenerConfig {
    fn default() -> Self {
        Self {
            address: vec![loopback(5223)],
            proxy_protocol: ProxyProtocolConfig::default(),
        }
    }
}

// === impl ClientConnectionLimits ===

impl Default for ClientConnectionLimits {
    fn default() -> Self {
        Self {
            connections: 100_000,
            logins_in_progress: 4096,
            memory_bytes: 0,
            connections_per_address: 20_000,
            unauthenticated_per_address: 256,
            new_connections_per_address_and_minute: 0,
            bytes_per_second: 4 * 1024 * 1024,
            stanzas_per_second: 10_000,
        }
    }
}

impl ClientConnectionLimits {
    pub(crate) fn bytes(&self) -> Option<RefillRate> {
        RefillRate::new(
            self.bytes_per_second,
            self.bytes_per_second.saturating_mul(2),
        )
    }

    pub(crate) fn stanzas(&self) -> Option<RefillRate> {
        RefillRate::new(
            self.stanzas_per_second,
            self.stanzas_per_second.saturating_mul(2),
        )
    }
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}
