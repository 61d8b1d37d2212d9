//! Detects duplicate messages across s2s streams.
//!
//! If a stream breaks and is not resumed, for example after a crash, the peer resends its
//! unacknowledged stanzas, although some of them had arrived. A message is a duplicate if an
//! earlier stream delivered the same addresses, `id` and payload.
//!
//! This filter sees only the streams of this cluster node. If the first copy arrived at another
//! node, the recipient's account or room detects the duplicate by its [`StanzaDedupId`].

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_delivery::{InFlightCounter, WeakInFlightCounter};
use rookery_stanza::{Stanza, StanzaDedupId, StanzaType};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::pair::{DomainPair, DomainPairSet};

/// Maximum number of received messages that are remembered per domain pair, to detect duplicates.
const MAX_MESSAGES_PER_PAIR: usize = 2048;
/// How long a resent message is recognised as a duplicate on this node. It must exceed the time
/// that a remote server needs to notice a broken stream and resend its stanzas.
const DUPLICATE_WINDOW: Duration = Duration::from_secs(180);
/// Maximum number of domain pairs whose recent messages are remembered.
const MAX_PAIRS: usize = 4096;

/// Recently received messages, by domain pair.
#[derive(Debug, Default)]
pub(crate) struct DuplicateMessageFilter {
    pairs: Mutex<HashMap<DomainPair, RecentMessages>>,
    next_stream_number: AtomicU64,
}

/// The inbound stream on which stanzas arrived, and the time of their arrival.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ArrivalStreamAndTime {
    pub(crate) stream_number: u64,
    pub(crate) at: Instant,
}

#[derive(Debug)]
struct RecentMessages {
    messages: HashMap<u64, SeenMessage>,
    order: VecDeque<u64>,
    last_used: Instant,
}

/// A received message as the duplicate filter remembers it: its last arrival, and whether it is still being processed.
#[derive(Clone, Debug)]
struct SeenMessage {
    at: Instant,
    stream_number: Option<u64>,
    times_sent_before: u64,
    in_flight: WeakInFlightCounter,
}

/// The result of removing duplicates from a batch of received stanzas.
///
/// The first list holds the new stanzas to route. The second has a handle to the first copy of each
/// dropped duplicate. The batch is acknowledged only after those first copies are delivered, stored
/// or bounced.
pub(crate) type DeduplicatedStanzas = (
    Vec<(Stanza, Option<StanzaDedupId>)>,
    Vec<WeakInFlightCounter>,
);

// === impl DuplicateMessageFilter ===

impl DuplicateMessageFilter {
    /// Allocates a unique number for a new stream. The filter needs it because a message counts as
    /// a duplicate only if it arrives again on a different stream.
    pub(crate) fn new_stream_number(&self) -> u64 {
        self.next_stream_number.fetch_add(1, Ordering::Relaxed)
    }

    /// Records that a stream was closed gracefully. The peer will not resend that stream's
    /// messages, so a later identical message is not treated as a duplicate.
    pub(crate) fn end(&self, stream: u64, of: &DomainPairSet) {
        let mut pairs = self.pairs.lock();
        for (local, remote) in of.iter() {
            if let Some(recent) = pairs.get_mut(&DomainPair::new(local, remote)) {
                let brought = recent.messages.values_mut();
                let its = brought.filter(|it| it.stream_number == Some(stream));
                its.for_each(|it| it.stream_number = None);
            }
        }
    }

    /// Drops duplicate messages from a batch. Each remaining message gets an id derived from its
    /// content, by which a duplicate is also recognised if it arrives at another cluster node.
    pub(crate) fn filter_batch(
        &self,
        stanzas: Vec<Stanza>,
        tracker: &InFlightCounter,
        arrival: ArrivalStreamAndTime,
    ) -> DeduplicatedStanzas {
        let now = arrival.at;
        let known = stanzas
            .into_iter()
            .map(|stanza| (message_key(&stanza), stanza));
        let known: Vec<_> = known.collect();
        let (mut pairs, mut earlier) = (self.pairs.lock(), Vec::new());
        let brought = known.into_iter().filter_map(|(known, stanza)| {
            let Some((pair, message)) = known else {
                return Some((stanza, None));
            };
            if pairs.len() >= MAX_PAIRS && !pairs.contains_key(&pair) {
                pairs.retain(|_, recent| {
                    now.saturating_duration_since(recent.last_used) < DUPLICATE_WINDOW
                });
                if pairs.len() >= MAX_PAIRS {
                    return Some((stanza, None));
                }
            }
            let recent = pairs
                .entry(pair)
                .or_insert_with(|| RecentMessages::new(now));
            match recent.record(message, tracker, arrival) {
                Ok(count) => Some((stanza, Some(StanzaDedupId::of_content(message, count)))),
                Err(settling) => {
                    earlier.push(settling);
                    None
                }
            }
        });
        (brought.collect(), earlier)
    }
}

/// The domain pair and content hash of a message that has an `id`.
fn message_key(stanza: &Stanza) -> Option<(DomainPair, u64)> {
    let (Some(from), Some(to), Some(id), StanzaType::Message(_)) =
        (&stanza.from, &stanza.to, &stanza.id, stanza.kind)
    else {
        return None;
    };
    let mut hash = Sha256::new();
    for part in [from.as_str(), to.as_str(), id] {
        hash.update(part);
        hash.update([0]);
    }
    hash.update(stanza.payload());
    let message = hash
        .finalize()
        .first_chunk()
        .copied()
        .map(u64::from_be_bytes)?;
    Some((DomainPair::new(to.domain(), from.domain()), message))
}

// === impl RecentMessages ===

impl RecentMessages {
    fn new(now: Instant) -> Self {
        Self {
            messages: HashMap::new(),
            order: VecDeque::new(),
            last_used: now,
        }
    }

    /// Records a received message, and returns how often the user has sent an identical one before.
    ///
    /// Returns `Err` if the message is only a retransmission by the remote server. The error holds a handle that shows
    /// whether the first copy is still being processed.
    fn record(
        &mut self,
        message: u64,
        tracker: &InFlightCounter,
        arrival: ArrivalStreamAndTime,
    ) -> Result<u64, WeakInFlightCounter> {
        let (stream_number, now) = (arrival.stream_number, arrival.at);
        self.last_used = now;
        let earlier = self.messages.get_mut(&message);
        if let Some(earlier) = earlier {
            let is_recent = now.saturating_duration_since(earlier.at) < DUPLICATE_WINDOW;
            let is_repeat = is_recent
                && earlier
                    .stream_number
                    .is_some_and(|before| before != stream_number);
            (earlier.at, earlier.stream_number) = (now, Some(stream_number));
            if is_repeat {
                return Err(earlier.in_flight.clone());
            }
            earlier.times_sent_before += 1;
            earlier.in_flight = tracker.downgrade();
            return Ok(earlier.times_sent_before);
        }
        let brought = SeenMessage {
            at: now,
            stream_number: Some(stream_number),
            times_sent_before: 0,
            in_flight: tracker.downgrade(),
        };
        self.messages.insert(message, brought);
        self.order.push_back(message);
        if self.order.len() > MAX_MESSAGES_PER_PAIR
            && let Some(oldest) = self.order.pop_front()
        {
            self.messages.remove(&oldest);
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::{Jid, MessageType};

    use super::*;

    fn message(id: &str) -> Stanza {
        let jid = |text| Jid::parse(text).unwrap();
        let message = Stanza::message(MessageType::Chat).with_id(id);
        message
            .with_from(jid("romeo@montague.example"))
            .with_to(jid("juliet@capulet.example"))
    }

    #[test]
    fn message_resent_on_another_stream_is_filtered() {
        let (repeats, now) = (DuplicateMessageFilter::default(), Instant::now());
        let (mut pairs, tracker) = (DomainPairSet::default(), InFlightCounter::default());
        pairs.insert(DomainPair::new("capulet.example", "montague.example"));
        let left = |ids: &[&str], stream, now| {
            let stanzas = ids.iter().map(|id| message(id)).collect();
            let arrival = ArrivalStreamAndTime {
                stream_number: stream,
                at: now,
            };
            let (passed, _) = repeats.filter_batch(stanzas, &tracker, arrival);
            passed.len()
        };
        let [first, second, third] = [(); 3].map(|()| repeats.new_stream_number());
        let accepted = left(&["1", "1", "2"], first, now);
        assert_eq!(
            accepted, 3,
            "a repeat on the same stream is not a duplicate"
        );
        assert_eq!(left(&["2", "3"], second, now), 1);
        assert_eq!(
            left(&["2", "3"], third, now),
            0,
            "resent again after the second stream broke"
        );
        assert_eq!(left(&["2"], third, now), 1, "a repeat on the same stream");
        assert_eq!(left(&["3"], first, now + 2 * DUPLICATE_WINDOW), 1);
        repeats.end(third, &pairs);
        assert_eq!(
            left(&["2"], first, now),
            1,
            "ids may be reused after a stream has ended"
        );
        (0..4000).for_each(|id| assert_eq!(left(&[&format!("n{id}")], first, now), 1));
        assert!(
            repeats
                .pairs
                .lock()
                .values()
                .all(|it| it.messages.len() == MAX_MESSAGES_PER_PAIR)
        );
    }

    #[test]
    fn duplicate_settles_together_with_the_original() {
        let (repeats, tracker) = (
            DuplicateMessageFilter::default(),
            InFlightCounter::default(),
        );
        let bring = |tracker: &InFlightCounter| {
            let arrival = ArrivalStreamAndTime {
                stream_number: repeats.new_stream_number(),
                at: Instant::now(),
            };
            repeats.filter_batch(vec![message("1")], tracker, arrival)
        };
        bring(&tracker);
        let (passed, settling) = bring(&InFlightCounter::default());
        assert!(passed.is_empty() && !settling[0].is_drained());
        drop(tracker);
        assert!(settling[0].is_drained());
    }

    #[test]
    fn every_node_gives_a_message_the_same_id() {
        let ids = || {
            let (repeats, stanzas) = (
                DuplicateMessageFilter::default(),
                ["1", "1", "2"].map(message).to_vec(),
            );
            let arrival = ArrivalStreamAndTime {
                stream_number: repeats.new_stream_number(),
                at: Instant::now(),
            };
            let (passed, _) = repeats.filter_batch(stanzas, &InFlightCounter::default(), arrival);
            passed
                .into_iter()
                .map(|(_, id)| id.unwrap())
                .collect::<Vec<_>>()
        };
        assert_eq!(ids(), ids());
        assert!(ids()[0] != ids()[1] && ids()[0] != ids()[2]);
    }
}
