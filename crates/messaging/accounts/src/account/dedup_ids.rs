//! Deduplication ids for the messages that an account sends.

use rookery_storage::message_log::StanzaDedupId;

/// Generates the deduplication ids of the messages that the account sends (see [`StanzaDedupId`]).
#[derive(Debug)]
pub struct DeduplicationIdGenerator {
    session: u64,
    count: u64,
    /// The deduplication id of the message that is being handled, if it arrived with one.
    pub(super) current: Option<StanzaDedupId>,
}

impl DeduplicationIdGenerator {
    /// Creates a generator with a globally unique prefix.
    pub fn new(session: u64) -> Self {
        Self {
            session,
            count: 0,
            current: None,
        }
    }

    /// The random prefix of all generated deduplication ids. It also identifies this instance of the account's actor.
    pub(super) fn home(&self) -> u64 {
        self.session
    }

    /// Returns the deduplication id that the current message arrived with, or else generates a new one.
    pub fn next_id(&mut self) -> StanzaDedupId {
        if let Some(given) = self.current.take() {
            return given;
        }
        self.count += 1;
        StanzaDedupId {
            session: self.session,
            count: self.count,
        }
    }
}
