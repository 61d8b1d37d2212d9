//! Indexes of the stanzas or recipients of a peer message that is returned in several parts.

use std::collections::BTreeMap;

use rookery_delivery::PeerMessage;

/// How many of an old peer's returned messages are tracked: the size of its queue.
const MAX_TRACKED_MESSAGES: usize = 65_536;

/// The items that have been returned from one message, as indexes into the message as it was first sent.
#[derive(Debug, Default)]
pub(super) struct ReturnedItems(Vec<u32>);

/// Rewrites the returns to a peer of revision `1ca6625`.
///
/// That revision applies each index to what is left of the message. Given an original index, it would take the wrong
/// recipient of a room broadcast, and drop the stanza.
#[derive(Debug, Default)]
pub(super) struct OldPeerReturns(BTreeMap<u64, ReturnedItems>);

// === impl ReturnedItems ===

impl ReturnedItems {
    /// Records further items, and returns their indexes among the items that were still left.
    pub(super) fn add(&mut self, items: &[u32]) -> Vec<u32> {
        let among_left = |item: &u32| {
            let before = self.0.iter().filter(|taken| *taken < item).count();
            item.saturating_sub(u32::try_from(before).unwrap_or(u32::MAX))
        };
        let indexes = items.iter().map(among_left).collect();
        self.0.extend(items);
        indexes
    }
}

// === impl OldPeerReturns ===

impl OldPeerReturns {
    /// Converts the indexes in a return. Call it once for each message, in sending order.
    pub(super) fn renumber(&mut self, message: &mut PeerMessage) {
        let PeerMessage::Returned(returned) = message else {
            return;
        };
        for part in &mut returned.unprocessed {
            part.items = self.0.entry(part.number).or_default().add(&part.items);
            if self.0.len() > MAX_TRACKED_MESSAGES {
                self.0.pop_first();
            }
        }
    }

    /// Whether a message must end its batch. The indexes depend on the order of the returns, and the peer handles the
    /// accounts of one batch in parallel.
    pub(super) fn ends_batch(message: &PeerMessage) -> bool {
        matches!(message, PeerMessage::Returned(it) if !it.unprocessed.is_empty())
    }
}
