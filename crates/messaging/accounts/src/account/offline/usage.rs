//! Counts an account's stored messages against the allowances of their senders (XEP-0160 §3).
//!
//! Only messages that arrived while no session accepted them count. What a slow client has not confirmed does not, or
//! else that client would miss the messages that arrive while it reconnects.

use std::collections::{BTreeMap, BTreeSet};

use rookery_stanza::{BareJid, Jid, StoredMessageId};
use rookery_storage::StoreError;
use rookery_storage::message_log::{MessageLog, MessageLogPagingExt as _, MessageStoragePurpose};

use super::PAGE_ROWS;
use crate::account::durable;
use crate::account::push::is_quiet;
use crate::config::OfflineStorageLimits;

/// Maximum messages in one read of a summary.
const READ_ROWS: usize = 2000;

/// A summary ends after this many bytes of messages that no allowance bounds, so that a long backlog does not delay a login.
const MAX_UNBOUNDED_BYTES: usize = 4 * 1024 * 1024;

/// How many allowances the senders who are not contacts may use together.
const SHARED_ALLOWANCES: u8 = 10;

/// The approximate number and size of each sender's offline messages, by bare JID.
#[derive(Clone, Debug, Default)]
pub(super) struct OfflineUsage(BTreeMap<Box<str>, SenderUsage>);

#[derive(Clone, Copy, Debug, Default)]
struct SenderUsage {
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

    /// Whether one more message of this size fits the sender's allowance.
    pub(super) fn has_room(&self, sender: &Jid, size: usize, limit: OfflineStorageLimits) -> bool {
        let used = self.0.get(sender.bare_str()).copied().unwrap_or_default();
        used.has_room(size, limit)
    }

    /// Whether it fits what all senders may leave together. No sender counts with more than its own allowance.
    pub(super) fn has_shared_room(&self, size: usize, limit: OfflineStorageLimits) -> bool {
        let mut all = SenderUsage::default();
        for used in self.0.values() {
            all.messages += used.messages.min(limit.messages);
            all.bytes += used.bytes.min(limit.bytes);
        }
        let shared = OfflineStorageLimits {
            messages: limit.messages.saturating_mul(SHARED_ALLOWANCES.into()),
            bytes: limit.bytes.saturating_mul(SHARED_ALLOWANCES.into()),
        };
        all.has_room(size, shared)
    }

    pub(super) fn add(&mut self, sender: &Jid, size: usize) {
        let used = self.0.entry(sender.bare_str().into()).or_default();
        used.messages += 1;
        used.bytes += size as u64;
    }

    pub(super) fn subtract(&mut self, sender: &Jid, size: usize) {
        let used = self.0.get_mut(sender.bare_str());
        if used.is_some_and(|it| !it.subtract(1, size as u64)) {
            self.0.remove(sender.bare_str());
        }
    }

    /// Subtracts messages whose senders are unknown from every sender.
    pub(super) fn subtract_from_all(&mut self, messages: usize, bytes: u64) {
        self.0.retain(|_, it| it.subtract(messages, bytes));
    }
}

// === impl SenderUsage ===

impl SenderUsage {
    fn has_room(self, size: usize, limit: OfflineStorageLimits) -> bool {
        self.messages < limit.messages && self.bytes.saturating_add(size as u64) <= limit.bytes
    }

    /// Returns whether any message is left.
    fn subtract(&mut self, messages: usize, bytes: u64) -> bool {
        self.messages = self.messages.saturating_sub(messages);
        self.bytes = self.bytes.saturating_sub(bytes);
        self.messages > 0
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
        let (mut summary, mut unbounded) = (Self::default(), 0);
        let mut left = usize::try_from(owed).unwrap_or(usize::MAX);
        let (are_few, mut after) = (left <= PAGE_ROWS, None);
        while left > 0 && unbounded < MAX_UNBOUNDED_BYTES {
            let rows = log.read_owed(account, after, left.min(READ_ROWS)).await?;
            let Some(last) = rows.last() else {
                break;
            };
            (after, left) = (Some(last.id), left.saturating_sub(rows.len()));
            for row in rows {
                let counts = OfflineUsage::counts(&row.purpose);
                if counts {
                    summary.usage.add(&row.with, row.payload.len());
                }
                if !counts || row.purpose.is_archived() {
                    unbounded += row.payload.len();
                }
                if are_few && durable::read(row.payload).is_ok_and(|it| is_quiet(&it)) {
                    summary.quiet.insert(row.id);
                }
            }
        }
        Ok(summary)
    }
}
