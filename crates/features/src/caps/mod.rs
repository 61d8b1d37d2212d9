//! XEP-0115: Entity Capabilities.
//!
//! Clients announce a hash of their features in their presence. The server queries one client per hash
//! (`discovery`), and other features look the result up with [`of_session`]. The server announces its own
//! capabilities in the stream features (`own.rs`). Presence is forwarded unchanged.

mod announcement;
mod cache;
mod capabilities;
mod contacts;
mod discovery;
mod own;
mod record;
#[cfg(test)]
mod tests;
mod verification;

use rookery_extension::{Feature, Registry, Spec, Standard, Status};
use rookery_stanza::ns;
use rookery_storage::record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::capabilities::CapsBySession;
pub use self::capabilities::{Capabilities, of_session};
use self::contacts::ContactClients;
pub(crate) use self::contacts::knows_contact;
use self::discovery::Discovery;
use self::own::OwnCapabilities;
pub(crate) use self::own::node;
use crate::{ConfigError, FeatureContext};

/// Minimum size of the capabilities cache, chosen so that the largest accepted disco#info reply fits.
const MIN_CACHE_BYTES: usize = 64 * 1024;

/// `[features.caps]`: discovery of client capabilities (XEP-0115).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Approximate size limit of the capabilities cache, in bytes. Each kind of client takes about 4000. When the
    /// cache is full, the least recently used entry is evicted and the next client of that kind is queried again.
    pub cache_bytes: usize,
}

/// Learns the capabilities of clients, and announces the server's.
#[derive(Debug)]
pub struct Caps {
    discovery: Discovery,
}

// === impl Config ===

impl Default for Config {
    fn default() -> Self {
        Self {
            cache_bytes: 8 * 1024 * 1024,
        }
    }
}

impl Config {
    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        if self.cache_bytes < MIN_CACHE_BYTES {
            let text =
                format!("must be at least {MIN_CACHE_BYTES}, so that the largest answer fits");
            return Err(ConfigError::new("caps.cache_bytes", text));
        }
        Ok(())
    }
}

// === impl Caps ===

impl Caps {
    /// Creates the feature with an empty cache.
    pub(crate) fn new(config: &Config, parts: &FeatureContext) -> Self {
        let discovery = Discovery::new(config.cache_bytes, &parts.metrics);
        Self { discovery }
    }
}

// === impl Caps ===

impl Feature for Caps {
    fn spec(&self) -> Spec {
        Spec {
            name: "caps",
            source: "crates/features/src/caps",
            standards: &[Standard {
                document: "XEP-0115",
                title: "Entity Capabilities",
                version: "1.6.0",
                status: Status::Complete,
                note: "Without the optional caps optimization (§8.4). A reply whose hash could also stand for other features is trusted for that session only.",
            }],
            host_features: &[ns::CAPS],
            ..Spec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut Registry) {
        registry.stream_feature(OwnCapabilities);
        let cache = self.discovery.cache();
        registry.session_data(move |record| {
            Ok(CapsBySession::from_record(record)?.shared_with(&cache))
        });
        registry.session_data(ContactClients::from_record);
        registry.session_events(self.discovery);
    }
}
