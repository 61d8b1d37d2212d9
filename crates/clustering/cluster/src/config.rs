//! The `[cluster]` settings.

use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use rookery_tls::NodeTlsConfig;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::FailureTimeout;

/// `[cluster]`: runs several nodes as one server. They share one store, so `store.kind` must be `"postgres"` or `"redis"`. All nodes
/// may use the same settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterConfig {
    /// Address to listen on for other nodes. If unset, the server runs as a single node.
    pub listen: Option<SocketAddr>,
    /// Address at which other nodes reach this one, as `host:port`. Defaults to `listen`. A name need not resolve yet:
    /// the node also announces its IP addresses in the store.
    pub advertise: Option<String>,
    /// Seed nodes, as `host:port`, which a new node contacts to find the cluster. The list may
    /// include this node. A name may resolve to several nodes, as a Kubernetes headless service
    /// does.
    pub peers: Vec<String>,
    /// Whether this node may create a new cluster. `auto`: yes, unless this node, one of its peers
    /// or the shared store already belongs to a cluster. `never`: it only joins an existing one.
    pub bootstrap: BootstrapMode,
    /// The id of a lost cluster, as an alternative to `rookery store adopt`. If the store was emptied, the nodes start
    /// anyway and continue as the same cluster. If the disks of all nodes were lost, or the store is a copy, they form a
    /// new cluster, unless the old one still uses this store.
    ///
    /// Remove or empty the setting afterwards: while it is set, a starting node does not notice
    /// that the store has been emptied.
    pub replaces: Option<String>,
    /// Mutual TLS between the nodes.
    pub tls: NodeTlsConfig,
    /// Allows running without `tls` although `listen` is reachable from other machines. Anyone who can reach that port
    /// can then read and change everything.
    pub plaintext: bool,
    /// Maximum number of Raft voters; further nodes are learners. Must be odd: 3 voters tolerate the loss of one, 5
    /// the loss of two.
    pub max_voters: NonZeroUsize,
    /// Interval between the leader's heartbeats, in milliseconds. After 10 to 12 missed heartbeats the other nodes
    /// elect a new leader.
    pub heartbeat_ms: NonZeroU32,
    /// Seconds without a sign of life after which the other nodes declare this one dead and take over: 5 to 15. Messages
    /// for its users wait that long. The node's lease is one second shorter, and at most 10 seconds: a longer pause
    /// disconnects its clients. The value may differ between nodes, so change it with a rolling restart.
    pub failure_timeout_seconds: u32,
    /// Moves resumable sessions to the emptier nodes, as `rookery cluster rebalance` does, whenever a node's share is more
    /// than 10% off the average. Each of their clients reconnects.
    #[schemars(extend("x-reload" = true))]
    pub auto_rebalance: bool,
    /// Seconds for which the cluster must be uneven, healthy and unchanged before `auto_rebalance` acts. Keep it above the
    /// pause between two nodes of a rolling restart.
    #[schemars(extend("x-reload" = true))]
    pub rebalance_wait_seconds: NonZeroU32,
}

/// Whether this node may found a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum BootstrapMode {
    /// Found a cluster if none exists.
    #[default]
    Auto,
    /// Only join an existing cluster.
    Never,
}

/// An invalid `[cluster]` setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} {what}")]
pub struct ClusterConfigError {
    /// Name of the invalid setting within `[cluster]`.
    pub key: &'static str,
    /// The problem with the setting, and how to fix it.
    pub what: String,
}

// === impl ClusterConfig ===

impl ClusterConfig {
    /// Checks the constraints that the types do not express.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn validate(&self) -> Result<(), ClusterConfigError> {
        let wrong = |key, what: String| Err(ClusterConfigError { key, what });
        let named = self.advertise.iter().map(|at| ("advertise", at));
        let named = named.chain(self.peers.iter().map(|at| ("peers", at)));
        for (key, address) in named {
            if !is_address(address) {
                return wrong(
                    key,
                    format!(
                        "{address:?} is not a valid address; use host:port, such as node-1.example.org:7280"
                    ),
                );
            }
        }
        if self.listen.is_none() && (self.advertise.is_some() || !self.peers.is_empty()) {
            let what = "is missing: cluster.advertise and cluster.peers require it".to_owned();
            return wrong("listen", what);
        }
        if let Some(listen) = self.listen {
            if listen.ip().is_unspecified() && self.advertise.is_none() {
                return wrong(
                    "advertise",
                    format!("is missing: other nodes cannot reach this node at {listen}"),
                );
            }
            let open = !listen.ip().is_loopback() && self.tls.certificate.is_none();
            if open && !self.plaintext {
                return wrong(
                    "tls.certificate",
                    format!(
                        "is missing, and {listen} is reachable from other machines: set certificate, key and ca in \
                         [cluster.tls], or set cluster.plaintext = true if only the nodes can reach that port"
                    ),
                );
            }
        }
        if !FailureTimeout::SECONDS.contains(&self.failure_timeout_seconds) {
            let (min, max) = FailureTimeout::SECONDS.into_inner();
            return wrong(
                "failure_timeout_seconds",
                format!("must be from {min} to {max}"),
            );
        }
        if self.max_voters.get().is_multiple_of(2) {
            return wrong(
                "max_voters",
                "must be odd: an even number of voters tolerates no more failures than one voter fewer".to_owned(),
            );
        }
        Ok(())
    }

    /// This node's failure timeout.
    pub fn failure_timeout(&self) -> FailureTimeout {
        FailureTimeout::from_seconds(self.failure_timeout_seconds)
    }

    /// The leader's heartbeat interval.
    pub fn heartbeat(&self) -> Duration {
        Duration::from_millis(u64::from(self.heartbeat_ms.get()))
    }
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            listen: None,
            advertise: None,
            peers: Vec::new(),
            bootstrap: BootstrapMode::Auto,
            replaces: None,
            tls: NodeTlsConfig::default(),
            plaintext: false,
            max_voters: NonZeroUsize::MIN.saturating_add(4),
            heartbeat_ms: NonZeroU32::MIN.saturating_add(249),
            failure_timeout_seconds: FailureTimeout::MAX.seconds(),
            auto_rebalance: false,
            rebalance_wait_seconds: NonZeroU32::MIN.saturating_add(29),
        }
    }
}

/// Whether a text is `host:port`.
fn is_address(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
        let message = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
        let port = port.parse::<u16>().is_ok_and(|port| port != 0);
        port && !host.is_empty() && host.bytes().all(message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_for(change: impl FnOnce(&mut ClusterConfig)) -> String {
        let mut config = ClusterConfig::default();
        change(&mut config);
        let checked = config.validate();
        checked.map_or_else(|error| error.to_string(), |()| String::new())
    }

    #[test]
    fn validation_errors_name_the_invalid_setting() {
        assert_eq!(error_for(|_| {}), "");
        let message = error_for(|config| config.peers = vec!["node-1".to_owned()]);
        assert!(
            message.starts_with("peers \"node-1\" is not a valid address"),
            "{message}"
        );
        let message = error_for(|config| config.peers = vec!["[::1]:7".to_owned()]);
        assert!(message.starts_with("listen is missing"), "{message}");
        let message = error_for(|config| config.listen = "0.0.0.0:7280".parse().ok());
        assert!(message.starts_with("advertise is missing"), "{message}");
        let reachable = |config: &mut ClusterConfig| config.listen = "192.0.2.1:7280".parse().ok();
        let message = error_for(reachable);
        assert!(
            message.starts_with("tls.certificate is missing"),
            "{message}"
        );
        let message = error_for(|config| {
            reachable(config);
            config.plaintext = true;
        });
        assert_eq!(message, "");
        let message = error_for(|config| config.max_voters = NonZeroUsize::MIN.saturating_add(3));
        assert!(message.starts_with("max_voters must be odd"), "{message}");
        for seconds in [0, 4, 16] {
            let message = error_for(|config| config.failure_timeout_seconds = seconds);
            assert_eq!(message, "failure_timeout_seconds must be from 5 to 15");
        }
    }
}
