//! Counts an account's stored messages against its offline storage limits (XEP-0160 §3).
//!
//! Only messages that arrived while no session accepted them count. What a slow client has not confirmed does not, or
//! else that client would miss the messages that arrive while it reconnects.

use std::collections::BTreeSet;

use rookery_stanza::{BareJid, StoredMessageId};
use rookery_storage::StoreError;
use rookery_storage::message_log::{MessageLog, MessageLogPagingExt as _, MessageStoragePurpose};

use super::PAGE_ROWS;
use crate::account::durable;
use crate::account::push::is_quiet;
use crate::config::OfflineStorageLimits;

/// Maximum messages in one read of a summary.
const READ_ROWS: usize = 2000;

/// A summary ends after this many bytes of messages that do not count, so that a long backlog does not delay a login.
const MAX_SKIPPED_BYTES: usize = 4 * 1024 * 1024;

/// The approximate number and size of the messages that count against the limits.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OfflineUsage {
    messages: usize,
    bytes: u64,
}

/// A summary of an account's unconfirmed stored messages, read when the account is loaded.
#[derive(Debug, Default)]
pub struct UnackedMessageSummary {
    pub(super) usage: OfflineUsage,
    /// The unconfirmed messages that are known to have no readable content.
    pub(in crate::account) quiet: BTreeSet<StoredMessageId>,
}

// === impl OfflineUsage ===

impl OfflineUsage {
    /// Whether a message that was stored for this purpose counts.
    pub(super) fn counts(purpose: &MessageStoragePurpose) -> bool {
        purpose.routed().is_some_and(<[String]>::is_empty)
    }

    /// Whether one more message of this size fits.
    pub(super) fn has_room(self, size: usize, limit: OfflineStorageLimits) -> bool {
        self.messages < limit.messages && self.bytes.saturating_add(size as u64) <= limit.bytes
    }

    pub(super) fn add(&mut self, size: usize) {
        self.messages = self.messages.saturating_add(1);
        self.bytes = self.bytes.saturating_add(size as u64);
    }

    pub(super) fn subtract(&mut self, messages: usize, bytes: u64) {
        self.messages = self.messages.saturating_sub(messages);
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

// === impl UnackedMessageSummary ===

impl UnackedMessageSummary {
    /// Reads the account's `owed` unconfirmed messages. Their content is examined only if they are few.
    pub(crate) async fn read(
        log: &dyn MessageLog,
        account: &BareJid,
        owed: u64,
    ) -> Result<Self, StoreError> {
        let (mut summary, mut skipped) = (Self::default(), 0);
        let mut left = usize::try_from(owed).unwrap_or(usize::MAX);
        let (are_few, mut after) = (left <= PAGE_ROWS, None);
        while left > 0 && skipped < MAX_SKIPPED_BYTES {
            let rows = log.read_owed(account, after, left.min(READ_ROWS)).await?;
            let Some(last) = rows.last() else {
                break;
            };
            (after, left) = (Some(last.id), left.saturating_sub(rows.len()));
            for row in rows {
                if OfflineUsage::counts(&row.purpose) {
                    summary.usage.add(row.payload.len());
                } else {
                    skipped += row.payload.len();
                }
                if are_few && durable::read(row.payload).is_ok_and(|it| is_quiet(&it)) {
                    summary.quiet.insert(row.id);
                }
            }
        }
        Ok(summary)
    }
}
