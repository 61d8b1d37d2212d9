//! What can be set about the cluster.

use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use rookery_tls::NodeConfig;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `[cluster]`: many nodes that behave as one server. All of them keep their data in one Redis, so `store.kind` has to
/// be `"redis"`, and all may have the same settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Where this node listens to the others. If it is left out, the server is alone.
    pub listen: Option<SocketAddr>,
    /// Where the others reach this node, as `host:port`; what `listen` says if it is left out. A name need not resolve yet: the node
    /// also announces its IP addresses in the store.
    pub advertise: Option<String>,
    /// Where some of the nodes are reached, as `host:port`; this one may be among them. A name may stand for several, such as
    /// that of a headless service of Kubernetes. A node that belongs to no cluster yet asks them for theirs.
    pub peers: Vec<String>,
    /// Who founds the cluster. `auto`: this node, if it belongs to none, none of its peers does, and no other node of this
    /// store was faster. `never`: not this node.
    pub bootstrap: Bootstrap,
    /// The id of a cluster that is lost for good, with the disks of all its nodes, as the log names it. Another one is founded
    /// in its place, with the same store, unless a node of it still runs. Remove the setting afterwards, or make it empty.
    pub replaces: Option<String>,
    /// How the nodes know each other.
    pub tls: NodeConfig,
    /// Whether the nodes go without `tls` although `listen` can be reached from other machines. Whoever reaches it can then
    /// read and change everything.
    pub plaintext: bool,
    /// How many nodes vote at most on what all of them agree on; the others only listen. An odd number: of 3 voters one
    /// may be lost, of 5 two.
    pub max_voters: NonZeroUsize,
    /// How often the leader says that it is there, in milliseconds. Without a word for 10 to 12 times as long the others
    /// elect another one.
    pub heartbeat_ms: NonZeroU32,
}

/// Who founds the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Bootstrap {
    /// This node, if nobody else can have.
    #[default]
    Auto,
    /// Another one.
    Never,
}

/// A value that is not allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} {what}")]
pub struct ConfigError {
    /// The key.
    pub key: &'static str,
    /// What is wrong, and what to do.
    pub what: String,
}

// === impl Config ===

impl Config {
    /// Checks what types cannot.
    ///
    /// # Errors
    /// The first value that is wrong.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let wrong = |key, what: String| Err(ConfigError { key, what });
        let named = self.advertise.iter().map(|at| ("advertise", at));
        let named = named.chain(self.peers.iter().map(|at| ("peers", at)));
        for (key, address) in named {
            if !is_address(address) {
                return wrong(
                    key,
                    format!("{address:?} is no address; write it like node-1.example.org:7280"),
                );
            }
        }
        if self.listen.is_none() && (self.advertise.is_some() || !self.peers.is_empty()) {
            let what = "is missing: without it this node is alone".to_owned();
            return wrong("listen", what);
        }
        if let Some(listen) = self.listen {
            if listen.ip().is_unspecified() && self.advertise.is_none() {
                return wrong(
                    "advertise",
                    format!("is missing: the others cannot reach this node at {listen}"),
                );
            }
            let open = !listen.ip().is_loopback() && self.tls.certificate.is_none();
            if open && !self.plaintext {
                return wrong(
                    "tls.certificate",
                    format!(
                        "is missing, and {listen} can be reached from other machines: name certificate, key and ca in \
                         [cluster.tls]; or set cluster.plaintext = true if nobody but the nodes can reach it"
                    ),
                );
            }
        }
        if self.max_voters.get().is_multiple_of(2) {
            return wrong(
                "max_voters",
                "must be odd: one more voter than an odd number makes nothing safer".to_owned(),
            );
        }
        Ok(())
    }

    /// How often the leader says that it is there.
    pub fn heartbeat(&self) -> Duration {
        Duration::from_millis(u64::from(self.heartbeat_ms.get()))
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            listen: None,
            advertise: None,
            peers: Vec::new(),
            bootstrap: Bootstrap::Auto,
            replaces: None,
            tls: NodeConfig::default(),
            plaintext: false,
            max_voters: NonZeroUsize::MIN.saturating_add(4),
            heartbeat_ms: NonZeroU32::MIN.saturating_add(249),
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

    fn said(change: impl FnOnce(&mut Config)) -> String {
        let mut config = Config::default();
        change(&mut config);
        let checked = config.validate();
        checked.map_or_else(|error| error.to_string(), |()| String::new())
    }

    #[test]
    fn values_that_are_not_allowed_are_named() {
        assert_eq!(said(|_| {}), "");
        let words = said(|config| config.peers = vec!["node-1".to_owned()]);
        assert!(
            words.starts_with("peers \"node-1\" is no address"),
            "{words}"
        );
        let words = said(|config| config.peers = vec!["[::1]:7".to_owned()]);
        assert!(words.starts_with("listen is missing"), "{words}");
        let words = said(|config| config.listen = "0.0.0.0:7280".parse().ok());
        assert!(words.starts_with("advertise is missing"), "{words}");
        let reachable = |config: &mut Config| config.listen = "192.0.2.1:7280".parse().ok();
        let words = said(reachable);
        assert!(words.starts_with("tls.certificate is missing"), "{words}");
        let words = said(|config| {
            reachable(config);
            config.plaintext = true;
        });
        assert_eq!(words, "");
        let words = said(|config| config.max_voters = NonZeroUsize::MIN.saturating_add(3));
        assert!(words.starts_with("max_voters must be odd"), "{words}");
    }
}
