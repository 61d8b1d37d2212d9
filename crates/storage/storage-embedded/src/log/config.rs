//! Settings of the message log.

use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::EmbeddedDurability;

/// `[store.log]`: the message log, which consists of append-only files in `data_dir` and an index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct MessageLogConfig {
    /// Number of reader threads, each with its own index connection. At most 64.
    pub readers: NonZeroUsize,
    /// Maximum queued operations for the writer, and separately for the readers. At the limit, messages wait and the
    /// node stops reading from their senders; reads get a temporary error.
    pub queue: NonZeroUsize,
    /// Maximum bytes of messages queued for the writer. At least 64 KiB.
    pub queue_bytes: NonZeroU32,
    /// Maximum operations per write and sync.
    pub batch: NonZeroUsize,
    /// Approximate maximum bytes per write and sync. At most 64 MiB.
    pub batch_bytes: NonZeroUsize,
    /// Size of a log segment file, from 64 KiB to 1 GiB. Its disk space is reclaimed when retention has removed most
    /// of its messages.
    pub segment_bytes: NonZeroU32,
    /// How long the index may lag behind the log, in seconds, up to 60. A longer delay means fewer disk writes, but
    /// more memory and more to replay after a crash.
    pub index_delay_seconds: u32,
    /// Interval between checks for removable segments. Not available in the configuration file.
    #[serde(skip)]
    pub clearing: Duration,
    /// Approximate number of index pages written per SQLite checkpoint. Appends use the same disk,
    /// so they wait during a checkpoint. Not available in the configuration file.
    #[serde(skip)]
    pub checkpoint_pages: usize,
    /// Durability of acknowledged appends. For tests only: a server always syncs.
    #[serde(skip)]
    pub durability: EmbeddedDurability,
}

/// An invalid setting in `[store.log]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} must be {allowed}")]
pub struct MessageLogConfigError {
    /// Name of the setting.
    pub key: &'static str,
    /// The allowed values.
    pub allowed: &'static str,
}

// === impl MessageLogConfig ===

impl MessageLogConfig {
    /// Checks the constraints that the types cannot express.
    ///
    /// # Errors
    /// The first value that is out of bounds.
    pub fn validate(&self) -> Result<(), MessageLogConfigError> {
        let check = |holds: bool, key, allowed| {
            if holds {
                Ok(())
            } else {
                Err(MessageLogConfigError { key, allowed })
            }
        };
        check(self.readers.get() <= 64, "readers", "1 to 64")?;
        check(
            self.queue_bytes.get() >= 64 << 10,
            "queue_bytes",
            "at least 65536",
        )?;
        check(
            self.batch_bytes.get() <= 64 << 20,
            "batch_bytes",
            "1 to 67108864",
        )?;
        check(
            (64 << 10..=1 << 30).contains(&self.segment_bytes.get()),
            "segment_bytes",
            "65536 to 1073741824",
        )?;
        check(
            self.index_delay_seconds <= 60,
            "index_delay_seconds",
            "0 to 60",
        )
    }

    /// How long the index may lag behind the message log.
    pub(crate) fn index_delay(&self) -> Duration {
        Duration::from_secs(self.index_delay_seconds.into())
    }
}

impl Default for MessageLogConfig {
    fn default() -> Self {
        Self {
            readers: NonZeroUsize::MIN.saturating_add(1),
            queue: NonZeroUsize::MIN.saturating_add(4095),
            queue_bytes: NonZeroU32::MIN.saturating_add((32 << 20) - 1),
            batch: NonZeroUsize::MIN.saturating_add(1023),
            batch_bytes: NonZeroUsize::MIN.saturating_add((1 << 20) - 1),
            segment_bytes: NonZeroU32::MIN.saturating_add((64 << 20) - 1),
            index_delay_seconds: 10,
            clearing: Duration::from_secs(1),
            checkpoint_pages: 64,
            durability: EmbeddedDurability::Synced,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validation_errors_name_the_invalid_setting() {
        assert_eq!(MessageLogConfig::default().validate(), Ok(()));
        let small = MessageLogConfig {
            segment_bytes: NonZeroU32::MIN,
            ..MessageLogConfig::default()
        };
        let error = small.validate().map_err(|error| error.to_string());
        assert_eq!(
            error,
            Err("segment_bytes must be 65536 to 1073741824".to_owned())
        );
    }
}
