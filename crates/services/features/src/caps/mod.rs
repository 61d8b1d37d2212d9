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

use rookery_extension::{Feature, FeatureRegistry, FeatureSpec, SupportStatus, SupportedStandard};
use rookery_stanza::ns;
use rookery_storage::record::VersionedRecord;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::capabilities::CapsBySession;
pub use self::capabilities::{ClientCapabilities, of_session};
use self::contacts::RemoteContactClients;
pub(crate) use self::contacts::knows_contact;
use self::discovery::CapsDiscovery;
use self::own::ServerCapsStreamFeature;
pub(crate) use self::own::node;
use crate::{FeatureDependencies, FeaturesConfigError};

/// Minimum size of the capabilities cache, chosen so that the largest accepted disco#info reply fits.
const MIN_CACHE_BYTES: usize = 64 * 1024;

/// `[features.caps]`: discovery of client capabilities (XEP-0115).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CapsConfig {
    /// Approximate size limit of the capabilities cache, in bytes. Each kind of client takes about 4000. When the
    /// cache is full, the least recently used entry is evicted and the next client of that kind is queried again.
    pub cache_bytes: usize,
}

/// Learns the capabilities of clients, and announces the server's.
#[derive(Debug)]
pub struct CapsFeature {
    discovery: CapsDiscovery,
}

// === impl CapsConfig ===

impl Default for CapsConfig {
    fn default() -> Self {
        Self {
            cache_bytes: 8 * 1024 * 1024,
        }
    }
}

impl CapsConfig {
    pub(crate) fn validate(&self) -> Result<(), FeaturesConfigError> {
        if self.cache_bytes < MIN_CACHE_BYTES {
            let text =
                format!("must be at least {MIN_CACHE_BYTES}, so that the largest answer fits");
            return Err(FeaturesConfigError::new("caps.cache_bytes", text));
        }
        Ok(())
    }
}

// === impl CapsFeature ===

impl CapsFeature {
    /// Creates the feature with an empty cache.
    pub(crate) fn new(config: &CapsConfig, parts: &FeatureDependencies) -> Self {
        let discovery = CapsDiscovery::new(config.cache_bytes, &parts.metrics);
        Self { discovery }
    }
}

// === impl CapsFeature ===

impl Feature for CapsFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "caps",
            source: "crates/services/features/src/caps",
            standards: &[SupportedStandard {
                document: "XEP-0115",
                title: "Entity Capabilities",
                version: "1.6.0",
                status: SupportStatus::Complete,
                note: "Without the optional caps optimization (§8.4). If a different feature list could produce the same hash, a client's reply is used for its own session only and is not cached.",
            }],
            host_features: &[ns::CAPS],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.stream_feature(ServerCapsStreamFeature);
        let cache = self.discovery.cache();
        registry.session_data(move |record| {
            Ok(CapsBySession::from_record(record)?.shared_with(&cache))
        });
        registry.session_data(RemoteContactClients::from_record);
        registry.session_events(self.discovery);
    }
}
