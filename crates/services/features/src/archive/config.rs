//! The `[archive]` settings: message retention and page sizes.

use std::time::Duration;

use rookery_archive::query::ArchiveQueryLimits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// `[archive]`: per-account message archives (XEP-0313). Clients use them to fetch the messages that they missed
/// and those sent from the user's other clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct ArchiveConfig {
    /// Whether messages are archived. If not, only undelivered messages are stored. A host can
    /// override this with `archive` in `[[host]]`, and users can set preferences for their own
    /// messages (XEP-0441).
    #[schemars(extend("x-reload" = false))]
    pub enabled: bool,
    /// Days to keep messages; 0 keeps them forever. A year lets a client catch up after a long absence and still
    /// bounds the size of each archive.
    pub max_age_days: u32,
    /// Maximum number of messages per archive; the oldest are removed first. 0 means no limit.
    pub max_messages: usize,
    /// Days to keep an undelivered (offline) message before it is dropped; 0 keeps it forever. The limit on the
    /// number of offline messages is in `[router]`.
    pub max_offline_days: u32,
    /// Messages per page when the client does not specify a page size.
    pub page: usize,
    /// Maximum number of messages per page, even if the client asks for more.
    pub max_page: usize,
    /// Maximum number of message ids in one query. A query with more gets `not-acceptable`.
    pub max_ids: usize,
    /// Maximum number of addresses in an account's archiving preferences (XEP-0441). A request for more gets
    /// `resource-constraint`.
    pub max_preferences: usize,
}

/// An invalid setting in the `[archive]` section.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("archive.{key} {text}")]
pub struct ArchiveConfigError {
    /// The name of the setting within `[archive]`.
    pub key: &'static str,
    /// Why the setting's value is invalid.
    pub text: &'static str,
}

/// How long and how many archived and offline messages an account keeps before they are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MessageRetentionLimits {
    /// Maximum age of an archived message, in milliseconds.
    pub(super) max_archived_age_ms: u64,
    /// Maximum number of archived messages.
    pub(super) max_messages: usize,
    /// Maximum age of an undelivered message, in milliseconds.
    pub(super) max_undelivered_age_ms: u64,
}

// === impl ArchiveConfig ===

impl Default for ArchiveConfig {
    fn default() -> Self {
        let limits = ArchiveQueryLimits::default();
        Self {
            enabled: true,
            max_age_days: 365,
            max_messages: 1_000_000,
            max_offline_days: 0,
            page: limits.default_page,
            max_page: limits.largest_page,
            max_ids: limits.ids,
            max_preferences: 200,
        }
    }
}

impl ArchiveConfig {
    /// Checks the constraints that the field types cannot express.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn validate(&self) -> Result<(), ArchiveConfigError> {
        let refuse = |key, text| Err(ArchiveConfigError { key, text });
        match self {
            Self { page: 0, .. } => refuse("page", "must be at least 1"),
            Self { max_ids: 0, .. } => refuse("max_ids", "must be at least 1"),
            _ if self.page > self.max_page => refuse("page", "must be at most archive.max_page"),
            _ => Ok(()),
        }
    }

    pub(super) fn limits(&self) -> ArchiveQueryLimits {
        ArchiveQueryLimits {
            default_page: self.page,
            largest_page: self.max_page,
            ids: self.max_ids,
            ..ArchiveQueryLimits::default()
        }
    }

    pub(super) fn retention_limits(&self) -> MessageRetentionLimits {
        MessageRetentionLimits {
            max_archived_age_ms: days(self.max_age_days),
            max_messages: match self.max_messages {
                0 => usize::MAX,
                rows => rows,
            },
            max_undelivered_age_ms: days(self.max_offline_days),
        }
    }
}

/// Converts days to milliseconds; 0 means forever.
fn days(days: u32) -> u64 {
    match days {
        0 => u64::MAX,
        days => u64::try_from((DAY * days).as_millis()).unwrap_or(u64::MAX),
    }
}
