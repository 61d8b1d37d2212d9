//! Extra storage quota for PEP nodes that hold encryption keys. A device that cannot publish its keys receives no
//! messages, so these nodes may exceed the account's normal limits.

use super::PepFeature;

/// Name prefixes of the PEP nodes that hold keys for legacy OMEMO, XEP-0384 and XEP-0373.
const PREFIXES: [&str; 3] = [
    "eu.siacs.conversations.axolotl.",
    "urn:xmpp:omemo:",
    "urn:xmpp:openpgp:0:",
];

/// Storage for encryption keys beyond the account's quota. Enough for about 40 OMEMO bundles of 100 prekeys.
const RESERVED_BYTES: u64 = 512 * 1024;

/// Number of key nodes allowed beyond the account's node limit. Legacy OMEMO needs one node for each device.
const RESERVED_NODES: usize = 64;

// === impl PepFeature ===

impl PepFeature {
    /// Returns a copy of the PEP feature for a request to `node`, with raised quotas if that node holds encryption
    /// keys.
    pub(super) fn for_node(&self, node: Option<&str>) -> Self {
        let has_keys = |node: &str| PREFIXES.iter().any(|prefix| node.starts_with(prefix));
        if !node.is_some_and(has_keys) {
            return self.clone();
        }
        Self {
            records: self.records.with_reserve(RESERVED_BYTES),
            settings: self.settings.clone(),
            reserved_nodes: RESERVED_NODES,
        }
    }
}
