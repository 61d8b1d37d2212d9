//! Deduplication key of a stanza.

/// An id that identifies a stanza when it arrives a second time, so that the duplicate can be
/// dropped. Duplicates arise after a crash, through a second route, or when a database write times
/// out but still takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StanzaDedupId {
    /// Identifies the stream or session on which the stanza arrived. No other stream or session
    /// ever gets the same value.
    pub session: u64,
    /// The stanza's sequence number within that session.
    pub count: u64,
}

/// Bit of `StanzaDedupId::count` that marks a deduplication id as derived from the message's content, not from a session.
const CONTENT_FLAG: u64 = 1 << 63;

/// A message from another server counts as a duplicate only within this many milliseconds of an identical one.
const DUPLICATE_WINDOW_MS: u64 = 60_000;

// === impl StanzaDedupId ===

impl StanzaDedupId {
    /// Derives a deduplication id from the content of a message from another server. Every node computes the same id.
    ///
    /// `hash` is the content's hash, and `count` is how often that server has sent the same content before.
    pub fn of_content(hash: u64, count: u64) -> Self {
        Self {
            session: hash,
            count: count | CONTENT_FLAG,
        }
    }

    /// Whether the id was made by [`of_content`](Self::of_content).
    pub fn is_of_content(self) -> bool {
        self.count & CONTENT_FLAG != 0
    }

    /// Whether a stanza is a duplicate, given that the same id was seen `milliseconds` ago. Content-derived ids
    /// expire, because another server may legitimately send the same content again later.
    pub fn is_duplicate_after(self, milliseconds: u64) -> bool {
        !self.is_of_content() || milliseconds <= DUPLICATE_WINDOW_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identical_content_much_later_is_not_a_duplicate() {
        let (by_content, by_count) = (
            StanzaDedupId::of_content(7, 0),
            StanzaDedupId {
                session: 7,
                count: 0,
            },
        );
        assert!(by_content.is_duplicate_after(5_000) && !by_content.is_duplicate_after(600_000));
        assert!(by_count.is_duplicate_after(600_000));
    }
}
