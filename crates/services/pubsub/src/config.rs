//! The `[pubsub]` settings.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `[pubsub]`: the publish-subscribe service (XEP-0060) for shared nodes such as blogs and feeds, on its own domains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct PubsubConfig {
    /// The domains of the service, such as `news.example.org`. By default each host gets `pubsub.` followed by its
    /// name, unless a component uses that domain. An empty list turns the service off.
    #[schemars(extend("x-reload" = false))]
    pub domains: Option<Vec<String>>,
    /// Who may create nodes.
    pub create: NodeCreationPolicy,
    /// Maximum number of pubsub nodes per domain.
    pub max_nodes: usize,
    /// Maximum number of items per node. A further item replaces the oldest.
    pub max_items: u32,
    /// Maximum size of an item, in bytes.
    pub max_item_bytes: u32,
}

/// Who may create nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NodeCreationPolicy {
    /// The users of the host whose direct subdomain the service is. All hosts share any other domain, and also a domain
    /// that is the only one in `domains`.
    #[default]
    Host,
    /// Any user with a local account.
    Accounts,
    /// No user may create pubsub nodes.
    Nobody,
}

/// An invalid `[pubsub]` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("pubsub.{0} must be at least 1")]
pub struct PubsubConfigError(&'static str);

/// The server's limits for pubsub nodes.
#[derive(Clone, Copy, Debug)]
pub struct PubsubLimits {
    /// Maximum items per node.
    pub items: u32,
    /// Maximum bytes per item.
    pub item_bytes: u32,
    /// Maximum nodes per account or service.
    pub nodes: usize,
    /// Maximum subscriptions, and maximum affiliations, per node.
    pub affiliates_or_subscribers: usize,
}

// === impl PubsubConfig ===

impl PubsubConfig {
    /// Checks the constraints that the types cannot express.
    ///
    /// # Errors
    /// Returns an error that names the first limit that is zero.
    pub fn validate(&self) -> Result<(), PubsubConfigError> {
        let limits = [
            ("max_nodes", self.max_nodes),
            ("max_items", self.max_items as usize),
            ("max_item_bytes", self.max_item_bytes as usize),
        ];
        let none = limits.iter().find(|(_, limit)| *limit == 0);
        none.map_or(Ok(()), |(key, _)| Err(PubsubConfigError(key)))
    }
}

impl Default for PubsubConfig {
    fn default() -> Self {
        Self {
            domains: None,
            create: NodeCreationPolicy::default(),
            max_nodes: 10_000,
            max_items: 1000,
            max_item_bytes: 256 * 1024,
        }
    }
}

// === impl PubsubLimits ===

impl PubsubLimits {
    pub(crate) fn of(&self, name: &str) -> u64 {
        match name {
            "max_items" => self.items.into(),
            "max_payload_size" => self.item_bytes.into(),
            _ => u64::MAX,
        }
    }
}
