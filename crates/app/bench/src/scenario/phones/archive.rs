//! Catch-up queries (XEP-0313), checked against the chat messages that the phone has received live.

use std::collections::VecDeque;

use crate::error::BenchError;
use crate::ledger::{DeliveryCounts, SequenceTracker};
use crate::stanza;

/// How many incoming messages a catch-up goes back.
const CATCH_UP_MESSAGES: usize = 10;
/// The maximum number of messages, incoming and outgoing, that a query asks for.
const PAGE_SIZE: u32 = 50;
/// The id of the IQ and of the query.
pub(super) const QUERY_ID: &str = "archive";

/// The latest chat messages that a phone has received.
#[derive(Debug, Default)]
pub(super) struct RecentMessages(VecDeque<ArchivedMessage>);

#[derive(Debug)]
struct ArchivedMessage {
    number: u64,
    archive_id: String,
}

/// Checks the incoming messages in the response to one query.
#[derive(Debug, Default)]
pub(super) struct PageCheck {
    /// The sequence number of the first expected message.
    first: u64,
    expected: u64,
    /// The number of expected messages up to the latest one in the page.
    covered: u64,
    has_results: bool,
    tracker: SequenceTracker,
}

/// Builds a query for the newest message of the archive.
pub(super) fn newest_message_query() -> String {
    query("<max>1</max><before/>")
}

fn query(page: &str) -> String {
    format!(
        "<iq type='set' id='{QUERY_ID}'><query xmlns='urn:xmpp:mam:2' queryid='{QUERY_ID}'>\
         <set xmlns='http://jabber.org/protocol/rsm'>{page}</set></query></iq>"
    )
}

// === impl RecentMessages ===

impl RecentMessages {
    /// Remembers a live message. Fails if it has no archive id (XEP-0313 §3.5).
    pub(super) fn push(&mut self, number: u64, message: &[u8]) -> Result<(), BenchError> {
        let id =
            stanza::descendant(message, "<stanza-id ").and_then(|it| stanza::attribute(it, "id"));
        let id = id.ok_or(BenchError::MissingPrerequisite(
            "a chat message has no <stanza-id/>; phones needs a server that archives messages by default (XEP-0313)",
        ))?;
        if self.0.back().is_none_or(|last| last.number < number) {
            self.0.push_back(ArchivedMessage {
                number,
                archive_id: id.to_owned(),
            });
        }
        if self.0.len() > CATCH_UP_MESSAGES + 1 {
            self.0.pop_front();
        }
        Ok(())
    }

    /// Builds a query for the page after the oldest remembered message, and the check for that page.
    pub(super) fn catch_up(&self) -> (String, PageCheck) {
        let Some((oldest, newest)) = self.0.front().zip(self.0.back()) else {
            return (newest_message_query(), PageCheck::default());
        };
        let check = PageCheck {
            first: oldest.number + 1,
            expected: newest.number - oldest.number,
            ..PageCheck::default()
        };
        let page = format!("<max>{PAGE_SIZE}</max><after>{}</after>", oldest.archive_id);
        (query(&page), check)
    }
}

// === impl PageCheck ===

impl PageCheck {
    /// Records a result. `incoming` is its sequence number, unless the account sent the message itself.
    pub(super) fn receive(&mut self, incoming: Option<u64>) {
        self.has_results = true;
        let offset = incoming.and_then(|number| number.checked_sub(self.first));
        if let Some(offset) = offset.filter(|offset| *offset < self.expected) {
            self.tracker.receive(offset);
            self.covered = self.covered.max(offset + 1);
        }
    }

    /// Returns the counts, given the IQ that ends the page. Messages on later pages do not count as lost.
    pub(super) fn finish(&self, response: &[u8]) -> DeliveryCounts {
        let complete =
            stanza::descendant(response, "<fin ").and_then(|it| stanza::attribute(it, "complete"));
        let has_more = self.has_results && !matches!(complete, Some("true" | "1"));
        let expected = if has_more {
            self.covered
        } else {
            self.expected
        };
        DeliveryCounts {
            refused: stanza::is_error(response).into(),
            ..self.tracker.final_counts(expected)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_missing_from_the_archive_count_as_lost() {
        let mut recent = RecentMessages::default();
        for number in 0..20 {
            let message = format!("<message id='x'><stanza-id id='a{number}'/></message>");
            recent.push(number, message.as_bytes()).unwrap();
        }
        let (query, mut check) = recent.catch_up();
        assert!(query.contains("<after>a9</after>"), "{query}");
        let partial = b"<iq><fin complete='false'/></iq>";
        assert_eq!(check.finish(partial).lost, 10);
        for result in [Some(10), None, Some(12)] {
            check.receive(result);
        }
        assert_eq!(check.finish(partial).lost, 1);
        assert_eq!(check.finish(b"<iq><fin complete='true'/></iq>").lost, 8);
        assert_eq!(check.finish(b"<iq type='error'/>").refused, 1);
    }

    #[test]
    fn unarchived_message_is_an_error() {
        assert!(
            RecentMessages::default()
                .push(0, b"<message id='x'/>")
                .is_err()
        );
    }
}
