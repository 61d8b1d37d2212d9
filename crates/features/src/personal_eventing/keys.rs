//! Nodes with encryption keys. They have a reserve beyond the account's limits, because a device that cannot
//! publish its keys receives no messages.

use super::PersonalEventing;

/// The nodes of legacy OMEMO, of XEP-0384 and of XEP-0373 begin with one of these.
const PREFIXES: [&str; 3] = [
    "eu.siacs.conversations.axolotl.",
    "urn:xmpp:omemo:",
    "urn:xmpp:openpgp:0:",
];

/// Enough for about 40 OMEMO bundles of 100 prekeys.
const RESERVED_BYTES: u64 = 512 * 1024;

/// Legacy OMEMO has one node for each device.
const RESERVED_NODES: usize = 64;

// === impl PersonalEventing ===

impl PersonalEventing {
    /// Returns a copy of the feature with the limits that apply to `node`.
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
