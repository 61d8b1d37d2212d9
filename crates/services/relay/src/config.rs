//! The `[listener.relay]` settings.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `[listener.relay]`: a SOCKS5 proxy for file transfers between clients that cannot connect directly (XEP-0065).
/// It is advertised only if other machines can reach it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RelayConfig {
    /// Addresses to listen on. An empty list turns the relay off.
    pub address: Vec<SocketAddr>,
    /// The host name or IP address that clients connect to, if it differs from their XMPP domain. In a cluster, each
    /// node has its own.
    pub host: Option<String>,
    /// Maximum number of concurrent transfers; further ones are refused.
    pub max_streams: usize,
    /// Maximum bytes per second for one transfer, in each direction; 0 sets no limit.
    #[schemars(extend("x-reload" = true))]
    pub bytes_per_second: u32,
}

// === impl RelayConfig ===

impl Default for RelayConfig {
    fn default() -> Self {
        Self {
            address: vec![SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7777)],
            host: None,
            max_streams: 1000,
            bytes_per_second: 10 << 20,
        }
    }
}
