//! Indexes of the stanzas or recipients of a peer message that is returned in several parts.

/// The items that have been returned from one message, as indexes into the message as it was first sent.
#[derive(Debug, Default)]
pub(super) struct ReturnedItems(Vec<u32>);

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
