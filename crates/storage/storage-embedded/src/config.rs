//! Settings of the embedded store.

use std::num::NonZeroUsize;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `[store.embedded]`: one SQLite file in `data_dir`, synced on every commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EmbeddedStoreConfig {
    /// Number of reader threads, each with its own connection.
    pub readers: NonZeroUsize,
    /// Maximum queued operations for the writer, and separately for the readers. Further operations are rejected, and
    /// the client gets a temporary error.
    pub queue: NonZeroUsize,
    /// Maximum operations per write transaction.
    pub batch: NonZeroUsize,
    /// Durability of acknowledged writes. For tests only: a server always syncs.
    #[serde(skip)]
    pub durability: EmbeddedDurability,
}

/// Which failures an acknowledged write survives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EmbeddedDurability {
    /// Survives a power loss: each transaction is synced before its operations are acknowledged.
    #[default]
    Synced,
    /// Writes are not synced, so they survive a process crash but not a power loss. Used by a full
    /// restore, which syncs at the end, and to prove that the power-loss test detects a missing
    /// sync.
    Unsynced,
}

// === impl EmbeddedStoreConfig ===

impl Default for EmbeddedStoreConfig {
    fn default() -> Self {
        Self {
            readers: NonZeroUsize::MIN.saturating_add(3),
            queue: NonZeroUsize::MIN.saturating_add(1023),
            batch: NonZeroUsize::MIN.saturating_add(255),
            durability: EmbeddedDurability::Synced,
        }
    }
}

impl EmbeddedDurability {
    /// The value of SQLite's `synchronous` pragma for this durability.
    pub(crate) fn pragma(self) -> &'static str {
        match self {
            Self::Synced => "FULL",
            Self::Unsynced => "OFF",
        }
    }
}
