//! The latest IQ requests of a client, so that none is answered twice (RFC 6120 §8.2.3).
//!
//! After a node crash, a request may get a timeout error and its real answer, or the same answer again.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};

use rookery_stanza::{Jid, Stanza, StanzaType};

/// Number of IQ requests that are remembered. A response to an older request is always delivered.
const MAX_REQUESTS: usize = 64;

/// The latest IQ requests of one session's client, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentIqRequests {
    latest: VecDeque<RecentIqRequest>,
    /// Number of unanswered IQ requests that were evicted from the full list. This many apparent duplicates are still
    /// delivered, because each may answer an evicted request with the same id.
    forgotten: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RecentIqRequest {
    /// Hash of the IQ request's id.
    id: u32,
    /// Hash of the JID that answered the request, or 0 if none has. Only a second response from the
    /// same JID is a duplicate, so guessing the id is not enough to suppress the real response.
    answered_by: u32,
}

/// Hashes an id or JID to a non-zero value, because 0 marks an unanswered request.
fn hash(text: Option<&str>) -> u32 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    u32::try_from(hasher.finish() >> 32).map_or(1, |it| it.max(1))
}

// === impl RecentIqRequests ===

impl RecentIqRequests {
    /// Records a stanza from the client if it is an IQ request.
    pub(crate) fn record_request(&mut self, stanza: &Stanza) {
        if stanza.is_request() {
            if self.latest.len() >= MAX_REQUESTS {
                let is_open = self
                    .latest
                    .pop_front()
                    .is_some_and(|it| it.answered_by == 0);
                self.forgotten = self.forgotten.saturating_add(is_open.into());
            }
            let (id, answered_by) = (hash(stanza.id.as_deref()), 0);
            self.latest.push_back(RecentIqRequest { id, answered_by });
        }
    }

    /// Records a stanza for the client, and returns whether it is a second response to the same IQ request.
    pub(crate) fn is_duplicate(&mut self, stanza: &Stanza) -> bool {
        if !matches!(stanza.kind, StanzaType::Iq(kind) if !kind.is_request()) {
            return false;
        }
        // A response without `from` comes from the client's own account (RFC 6120 §8.1.2.1).
        let account = stanza.to.as_ref().map(Jid::bare_str);
        let answered_by = hash(stanza.from.as_ref().map(Jid::as_str).or(account));
        let id = hash(stanza.id.as_deref());
        let is_open = |it: &&mut RecentIqRequest| it.id == id && it.answered_by == 0;
        if let Some(request) = self.latest.iter_mut().find(is_open) {
            request.answered_by = answered_by;
            return false;
        }
        if let Some(left) = self.forgotten.checked_sub(1) {
            self.forgotten = left;
            return false;
        }
        self.latest.contains(&RecentIqRequest { id, answered_by })
    }

    /// Serialises the list for a saved session. Each request becomes the hashes of its id and its
    /// responder. The number of evicted requests follows, unless it is 0.
    pub(crate) fn to_numbers(&self) -> Vec<u32> {
        let latest = self.latest.iter().flat_map(|it| [it.id, it.answered_by]);
        let forgotten = Some(self.forgotten).filter(|it| *it > 0);
        latest.chain(forgotten).collect()
    }

    pub(crate) fn from_numbers(numbers: &[u32]) -> Self {
        let (pairs, rest) = numbers.as_chunks();
        let request = |&[id, answered_by]: &[u32; 2]| RecentIqRequest { id, answered_by };
        Self {
            latest: pairs.iter().map(request).collect(),
            forgotten: rest.first().copied().unwrap_or(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::IqType;

    use super::*;

    fn iq(kind: IqType, id: &str, from: Option<&str>) -> Stanza {
        let mut iq = Stanza::iq(kind, id).with_to(Jid::parse("romeo@example.com/one").unwrap());
        iq.from = from.map(|it| Jid::parse(it).unwrap());
        iq
    }

    fn asked(ids: &[&str]) -> RecentIqRequests {
        let mut requests = RecentIqRequests::default();
        for id in ids {
            requests.record_request(&iq(IqType::Get, id, None));
        }
        requests
    }

    #[test]
    fn duplicate_iq_replies_are_dropped_even_after_a_session_move() {
        let mut requests = asked(&["a"]);
        assert!(!requests.is_duplicate(&iq(IqType::Error, "a", Some("romeo@example.com"))));
        let mut moved = RecentIqRequests::from_numbers(&requests.to_numbers());
        assert!(moved.is_duplicate(&iq(IqType::Result, "a", None)));
    }

    #[test]
    fn an_id_that_is_used_twice_gets_two_answers() {
        let (mut requests, answer) = (asked(&["a", "a"]), iq(IqType::Result, "a", None));
        let dropped = [(); 3].map(|()| requests.is_duplicate(&answer));
        assert_eq!(dropped, [false, false, true]);
        requests.record_request(&iq(IqType::Set, "a", None));
        assert!(!requests.is_duplicate(&answer));
    }

    #[test]
    fn a_stranger_cannot_suppress_an_answer() {
        let mut requests = asked(&["a"]);
        assert!(!requests.is_duplicate(&iq(IqType::Result, "a", Some("tybalt@example.org"))));
        assert!(!requests.is_duplicate(&iq(IqType::Result, "a", Some("example.com"))));
    }

    #[test]
    fn every_request_of_a_long_burst_is_answered() {
        let mut requests = asked(&["a"; 10 * MAX_REQUESTS]);
        assert_eq!(requests.latest.len(), MAX_REQUESTS);
        let answer = iq(IqType::Result, "a", None);
        assert!((0..10 * MAX_REQUESTS).all(|_| !requests.is_duplicate(&answer)));
    }
}
