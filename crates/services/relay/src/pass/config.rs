//! The `[listener.pass]` settings.

use std::net::{IpAddr, Ipv4Addr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `[listener.pass]`: the historical Proxy Accept Socket Service (XEP-0003), which opens public TCP ports for users.
/// It is off unless `range` is set. Current clients use `[listener.relay]` instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ProxyAcceptSocketConfig {
    /// The first and the last port that the service may open, such as `[20000, 20099]`. Each registration takes one
    /// port, and each incoming connection takes another until the registered user has accepted it.
    pub range: Vec<u16>,
    /// The IP address to open the ports on.
    pub bind: IpAddr,
    /// The IP address that users are told, if it differs from `bind`. In a cluster, each node has its own.
    pub advertise: Option<IpAddr>,
    /// The longest time that a port stays open, in seconds. It also applies if the user asks for no expiry.
    pub max_seconds: u32,
    /// Maximum open ports per account.
    pub max_per_account: usize,
}

impl Default for ProxyAcceptSocketConfig {
    fn default() -> Self {
        Self {
            range: Vec::new(),
            bind: Ipv4Addr::LOCALHOST.into(),
            advertise: None,
            max_seconds: 3600,
            max_per_account: 4,
        }
    }
}

impl ProxyAcceptSocketConfig {
    /// Whether the service is on.
    pub fn is_enabled(&self) -> bool {
        !self.range.is_empty()
    }

    /// Checks the settings.
    ///
    /// # Errors
    /// A message that starts with the key of the first invalid setting.
    pub fn validate(&self) -> Result<(), &'static str> {
        let is_range = matches!(self.range[..], [first, last] if 0 < first && first < last);
        if self.is_enabled() && !is_range {
            Err(
                "listener.pass.range must be a first and a higher last port, such as [20000, 20099]",
            )
        } else if self.advertised().is_unspecified() {
            Err(
                "listener.pass.advertise must be set to the address that users connect to, since bind is a wildcard",
            )
        } else if self.max_seconds == 0 {
            Err("listener.pass.max_seconds must be at least 1")
        } else {
            Ok(())
        }
    }

    pub(super) fn advertised(&self) -> IpAddr {
        self.advertise.unwrap_or(self.bind)
    }
}
