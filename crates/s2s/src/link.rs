//! What waits for one server, and what it has not acknowledged (XEP-0198).

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use rookery_delivery::{ForService, Unreachable};
use rookery_stanza::{IqType, Jid, Kind, MessageType, Stanza};
use tokio::sync::Notify;
use tokio::time::Instant as Moment;

use crate::header;
use crate::large_stanzas::{ALWAYS_ACCEPTED_BYTES, LargeStanzas};
use crate::received::Received;
use crate::said::Said;

/// About how much is written at once.
const PIECE: usize = 64 * 1024;

/// How often a server may end the stream over a stanza until that is given up.
const OBJECTIONS: u32 = 2;

/// The hold of a large stanza ends early when more stanzas than this were written, or more bytes are queued.
const MAX_HELD_STANZAS: usize = 256;
const MAX_HELD_BYTES: usize = 2 * 1024 * 1024;

/// XEP-0198 §4.
pub(crate) const ACK_REQUEST: &[u8] = b"<r xmlns='urn:xmpp:sm:3'/>";

/// Who takes up a stream whose connection has broken, and its name.
#[derive(Clone, Debug)]
pub(crate) enum Resumable {
    /// This server, which has opened it for this domain, and has taken these on it.
    ByUs {
        id: String,
        local: String,
        received: Arc<Mutex<Received>>,
    },
    /// The other one.
    ByThem(String),
}

/// What is written next.
#[derive(Debug, Default)]
pub(crate) struct Piece {
    pub(crate) bytes: Vec<u8>,
    /// Domains of ours for which the other server does not believe us yet. What they say waits.
    pub(crate) unbelieved: BTreeSet<String>,
    /// What it does not take.
    pub(crate) refused: Vec<ForService>,
}

/// The way to one server.
pub(crate) struct Link {
    waiting: VecDeque<ForService>,
    /// Written to it, and not acknowledged yet.
    sent: VecDeque<ForService>,
    /// How many of this stream it has acknowledged.
    acknowledged: u32,
    /// Bytes of all that is here.
    bytes: usize,
    pub(crate) resumable: Option<Resumable>,
    /// The other server may have something to say by the stream whose connection has broken.
    pub(crate) is_missed: bool,
    pub(crate) wake: Arc<Notify>,
    /// It was there a moment ago.
    pub(crate) is_there: bool,
    /// It could not be reached a moment ago.
    pub(crate) refused: Option<Unreachable>,
    /// The domains of ours that have written to it.
    speakers: BTreeSet<String>,
    /// Its own streams do not carry ours, since it does not believe all of our domains there.
    pub(crate) is_separate: bool,
    /// It sends its stanzas by our stream, too.
    pub(crate) is_two_way: bool,
    /// Where it is, while there is a stream.
    pub(crate) peer: Option<SocketAddr>,
    /// When something was last put here.
    used: Moment,
    /// The stream is to end as soon as nothing is left to say.
    pub(crate) is_dismissed: bool,
    /// How often the server has ended the stream over the first stanza that it has not acknowledged.
    objections: u32,
    /// How many of the next stanzas get an ack request each, to find the one that caused a stream error.
    suspects: usize,
    /// Whether the current stream has stream management.
    pub(crate) is_managed: bool,
    /// How many of `sent` the socket has taken, while they are held.
    flushed: usize,
    large: LargeStanzas,
    /// The peer's domain with A-labels, if it names itself that way.
    pub(crate) ascii_domain: Option<String>,
    said: Said,
}

// === impl Link ===

impl Link {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            waiting: VecDeque::new(),
            sent: VecDeque::new(),
            acknowledged: 0,
            bytes: 0,
            resumable: None,
            is_missed: false,
            wake: Arc::default(),
            is_there: false,
            refused: None,
            speakers: BTreeSet::new(),
            is_separate: false,
            is_two_way: false,
            peer: None,
            used: now,
            is_dismissed: false,
            objections: 0,
            suspects: 0,
            is_managed: false,
            flushed: 0,
            large: LargeStanzas::default(),
            ascii_domain: None,
            said: Said::default(),
        }
    }

    /// Whether the server has this message of a room already.
    pub(crate) fn has_said(&self, stanza: &Stanza) -> bool {
        self.said.has(stanza)
    }

    /// Since when nothing is here, if so.
    pub(crate) fn idle_since(&self) -> Option<Moment> {
        (self.stanzas() == 0 && !self.is_dismissed).then_some(self.used)
    }

    /// Has its stream end when nothing is left to say.
    pub(crate) fn dismiss(&mut self) {
        self.is_dismissed = true;
        self.wake.notify_one();
    }

    /// How many stanzas are here.
    pub(crate) fn stanzas(&self) -> usize {
        self.waiting.len() + self.sent.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn push(&mut self, outward: ForService, now: Moment) {
        self.used = now;
        let speaker = sender(&outward);
        if !self.speakers.contains(speaker) {
            self.speakers.insert(speaker.to_owned());
        }
        self.said.add(&outward.stanza);
        self.bytes += outward.stanza.size();
        self.waiting.push_back(outward);
        self.wake.notify_one();
    }

    /// The next piece of what waits, of domains that the other server believes. It stays here until it is acknowledged.
    pub(crate) fn write(
        &mut self,
        is_believed: impl Fn(&str) -> bool,
        takes: impl Fn(usize) -> bool,
    ) -> Piece {
        let (mut piece, mut left) = (Piece::default(), Vec::new());
        while piece.bytes.len() < PIECE
            && let Some(mut outward) = self.waiting.pop_front()
        {
            let (sender, size) = (sender(&outward), outward.stanza.size());
            if !is_believed(sender) {
                if !piece.unbelieved.contains(sender) {
                    piece.unbelieved.insert(sender.to_owned());
                }
                left.push(outward);
                continue;
            }
            if self.large.must_wait(size) {
                left.push(outward);
                break;
            }
            let start = piece.bytes.len();
            let is_suspect = size > ALWAYS_ACCEPTED_BYTES || self.suspects > 0;
            if self.is_managed && is_suspect && start > 0 {
                piece.bytes.extend_from_slice(ACK_REQUEST);
            }
            let before = piece.bytes.len();
            let to_domain = self.ascii_domain.as_deref();
            header::write_stanza(&outward.stanza, to_domain, &mut piece.bytes);
            if !takes(piece.bytes.len() - before) || self.large.is_refused(size, self.used) {
                piece.bytes.truncate(start);
                piece.refused.push(outward);
                continue;
            }
            if !self.is_managed {
                self.large.written(size);
            }
            if is_answer(&outward.stanza) {
                // Else two servers that ask each other much would wait for each other.
                outward.permit = None;
            }
            self.sent.push_back(outward);
        }
        for outward in left.into_iter().rev() {
            self.waiting.push_front(outward);
        }
        self.forget(&piece.refused);
        piece
    }

    /// For which domain of ours something waits first.
    pub(crate) fn first_sender(&self) -> Option<String> {
        let mut all = self.sent.iter().chain(&self.waiting);
        let first = all.next().map(|outward| sender(outward).to_owned());
        first.or_else(|| self.speakers.first().cloned())
    }

    /// Each domain of ours that has written to the server, and how much of that is not through.
    pub(crate) fn speakers(&self) -> impl Iterator<Item = (&str, usize)> {
        let waiting = |speaker: &str| {
            let all = self.sent.iter().chain(&self.waiting);
            all.filter(|outward| sender(outward) == speaker).count()
        };
        let speakers = self.speakers.iter();
        speakers.map(move |speaker| (&**speaker, waiting(speaker)))
    }

    /// Whether there is no reason to talk with the server.
    pub(crate) fn is_quiet(&self) -> bool {
        self.stanzas() == 0 && !self.is_dismissed && !self.is_missed
    }

    /// What of one domain of ours is not written.
    pub(crate) fn take_of(&mut self, domain: &str) -> Vec<ForService> {
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        let (taken, left): (Vec<_>, Vec<_>) = waiting.partition(|it| sender(it) == domain);
        self.waiting = left.into();
        self.speakers.remove(domain);
        self.forget(&taken);
        taken
    }

    /// The stream that has broken before the other server has acknowledged everything, or said all.
    pub(crate) fn earlier(&mut self) -> Option<Resumable> {
        let resumable = self.resumable.clone()?;
        let is_needed = match resumable {
            Resumable::ByUs { .. } => self.stanzas() > 0 || self.is_missed,
            Resumable::ByThem(_) => self.has_unread(),
        };
        is_needed.then_some(resumable)
    }

    /// Whether something was written that is not acknowledged.
    pub(crate) fn has_unread(&self) -> bool {
        !self.sent.is_empty()
    }

    /// How many stanzas of this stream the server has read.
    pub(crate) fn acknowledged(&self) -> u32 {
        self.acknowledged
    }

    /// How many stanzas of this stream were written to it.
    pub(crate) fn written(&self) -> u32 {
        let unread = u32::try_from(self.sent.len()).unwrap_or(u32::MAX);
        self.acknowledged.wrapping_add(unread)
    }

    /// The server has read so many stanzas of this stream: those that are through. None if there were never so many.
    pub(crate) fn acknowledge(&mut self, count: u32) -> Option<Vec<ForService>> {
        let new = usize::try_from(count.wrapping_sub(self.acknowledged)).unwrap_or(usize::MAX);
        if new > self.sent.len() {
            return None;
        }
        self.acknowledged = count;
        self.suspects = self.suspects.saturating_sub(new);
        if new > 0 {
            self.objections = 0;
        }
        let through: Vec<_> = self.sent.drain(..new).collect();
        self.forget(&through);
        Some(through)
    }

    /// All that was written is through, where nobody acknowledges it.
    pub(crate) fn all_written(&mut self) -> Vec<ForService> {
        self.flushed = self.sent.len();
        self.release_flushed()
    }

    /// The socket has taken all that was written, on a stream without stream management. Returns the stanzas that count as
    /// delivered: none while a large one is held.
    pub(crate) fn flush(&mut self, now: Moment) -> Vec<ForService> {
        let has_room = self.sent.len() <= MAX_HELD_STANZAS && self.bytes <= MAX_HELD_BYTES;
        if !has_room || self.is_dismissed || !self.large.holds(now) {
            return self.all_written();
        }
        for outward in self.sent.iter_mut().skip(self.flushed) {
            // Holding a stanza must not slow its sender down.
            outward.permit = None;
        }
        self.flushed = self.sent.len();
        Vec::new()
    }

    /// Ends the hold. Returns the stanzas that the socket has taken.
    pub(crate) fn release_flushed(&mut self) -> Vec<ForService> {
        self.large.end_hold();
        let flushed = std::mem::take(&mut self.flushed).min(self.sent.len());
        let through: Vec<_> = self.sent.drain(..flushed).collect();
        self.forget(&through);
        through
    }

    pub(crate) fn held_until(&self) -> Option<Moment> {
        self.large.held_until()
    }

    /// A stream begins to carry this, on which the server has read so many stanzas before. What the last one did not bring over is sent again.
    pub(crate) fn begin(&mut self, resumable: Option<Resumable>, read: u32) {
        self.acknowledged = read;
        self.is_dismissed = false;
        self.resumable = resumable;
        self.send_again();
    }

    /// What is not acknowledged waits again, before the rest.
    pub(crate) fn send_again(&mut self) {
        self.flushed = 0;
        self.large.end_hold();
        for outward in std::mem::take(&mut self.sent).into_iter().rev() {
            self.waiting.push_front(outward);
        }
    }

    /// The peer has closed the stream because a stanza was too large. `None` if it is not certain which.
    ///
    /// Returns that stanza and the ones before it, which the peer has processed. The later ones are queued again.
    pub(crate) fn take_too_large(&mut self, now: Moment) -> Option<(ForService, Vec<ForService>)> {
        let sizes = self.sent.iter().map(|outward| outward.stanza.size());
        let (at, size) = sizes.enumerate().rev().max_by_key(|(_, size)| *size)?;
        // With stream management, the peer has acknowledged everything before it.
        if size <= ALWAYS_ACCEPTED_BYTES || self.is_managed && at > 0 {
            return None;
        }
        self.large.refuse(size, now);
        self.flushed = at;
        let through = self.release_flushed();
        Some((self.take_first()?, through))
    }

    /// The peer has closed the stream with an error that the first unacknowledged stanza may have caused. Returns that stanza if
    /// it happens again, because no later one would ever get through.
    pub(crate) fn objected(&mut self) -> Option<ForService> {
        self.suspects = self.sent.len();
        self.objections += 1;
        if self.objections < OBJECTIONS {
            return None;
        }
        self.take_first()
    }

    /// Removes the first unacknowledged stanza. The stream cannot be resumed then, because its count no longer fits.
    fn take_first(&mut self) -> Option<ForService> {
        self.send_again();
        (self.objections, self.resumable) = (0, None);
        let first = self.waiting.pop_front();
        self.forget(first.as_slice());
        first
    }

    /// Everything goes back.
    pub(crate) fn abandon(&mut self) -> Vec<ForService> {
        self.send_again();
        self.bytes = 0;
        self.resumable = None;
        (self.is_missed, self.is_there) = (false, false);
        std::mem::take(&mut self.waiting).into()
    }

    /// What was read before this moment, and still waits. Of what was sent, only the credit is returned.
    pub(crate) fn take_overdue(&mut self, before: Instant) -> Vec<ForService> {
        let overdue = ForService::take_overdue(&mut self.waiting, self.sent.iter_mut(), before);
        self.forget(&overdue);
        overdue
    }

    fn forget(&mut self, gone: &[ForService]) {
        let bytes: usize = gone.iter().map(|outward| outward.stanza.size()).sum();
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// Whether nothing follows from a stanza.
fn is_answer(stanza: &Stanza) -> bool {
    matches!(
        stanza.kind,
        Kind::Iq(IqType::Result | IqType::Error) | Kind::Message(MessageType::Error)
    )
}

/// Which domain of ours speaks.
fn sender(outward: &ForService) -> &str {
    let from = outward.stanza.from.as_ref();
    from.map(Jid::domain).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(ids: &[&str]) -> Link {
        let now = Moment::now();
        let mut link = Link::new(now);
        for id in ids {
            let stanza = Stanza::message(MessageType::Chat).with_id(*id);
            link.push(ForService::new(stanza, None, None), now);
        }
        link
    }

    fn ids(through: &[ForService]) -> Vec<String> {
        let ids = through
            .iter()
            .filter_map(|outward| outward.stanza.id.as_deref());
        ids.map(str::to_owned).collect()
    }

    #[test]
    fn what_is_not_acknowledged_is_sent_again_in_order_xep0198_s5() {
        let mut link = link(&["1", "2", "3"]);
        let first = link.write(|_| true, |_| true).bytes;
        assert_eq!(ids(&link.acknowledge(1).unwrap()), ["1"]);
        assert!(link.acknowledge(7).is_none(), "so many were never sent");
        link.send_again();
        let again = link.write(|_| true, |_| true).bytes;
        assert!(first.ends_with(&again) && again.len() < first.len());
        assert_eq!(ids(&link.acknowledge(3).unwrap()), ["2", "3"]);
        assert_eq!((link.stanzas(), link.bytes()), (0, 0));
    }

    #[test]
    fn a_new_stream_counts_anew_and_nothing_is_forgotten() {
        let mut link = link(&["1", "2"]);
        link.write(|_| true, |_| true);
        link.acknowledge(1);
        link.begin(None, 0);
        link.write(|_| true, |_| true);
        assert_eq!(ids(&link.acknowledge(1).unwrap()), ["2"]);
        let mut link = self::link(&["1", "2"]);
        link.write(|_| true, |_| true);
        assert_eq!(ids(&link.abandon()), ["1", "2"]);
    }

    #[test]
    fn a_stream_that_carries_a_way_again_counts_on_xep0198_s4() {
        let mut link = link(&["1", "2"]);
        link.begin(None, 5);
        link.write(|_| true, |_| true);
        assert_eq!(ids(&link.acknowledge(6).unwrap()), ["1"]);
        assert_eq!((link.acknowledged(), link.written()), (6, 7));
        assert!(link.acknowledge(8).is_none());
    }

    #[test]
    fn a_stanza_that_ends_every_stream_goes_back_and_the_rest_goes_on() {
        let mut link = link(&["1", "2", "3"]);
        link.write(|_| true, |_| true);
        link.acknowledge(1);
        assert!(link.objected().is_none(), "it may be about something else");
        link.begin(None, 0);
        link.write(|_| true, |_| true);
        assert_eq!(ids(link.objected().as_slice()), ["2"]);
        link.begin(None, 0);
        link.write(|_| true, |_| true);
        assert_eq!(ids(&link.acknowledge(1).unwrap()), ["3"]);
        assert_eq!((link.stanzas(), link.bytes()), (0, 0));
    }

    /// A link with messages whose bodies have these sizes. Their ids are their positions.
    fn link_with_sizes(sizes: &[usize], is_managed: bool) -> Link {
        let mut link = link(&[]);
        link.is_managed = is_managed;
        for (id, size) in sizes.iter().enumerate() {
            let body =
                rookery_xml::Element::new("body", "jabber:client").with_text("x".repeat(*size));
            let stanza = Stanza::message(MessageType::Chat).with_id(id.to_string());
            let outward = ForService::new(stanza.with_payload(body), None, None);
            link.push(outward, Moment::now());
        }
        link
    }

    /// Writes all that may be written. Returns the number of ack requests in it, and the ids of the refused stanzas.
    fn write_all(link: &mut Link) -> (usize, Vec<String>) {
        let pieces: Vec<_> = (0..8).map(|_| link.write(|_| true, |_| true)).collect();
        let bytes = pieces.iter().flat_map(|piece| piece.bytes.clone());
        let text = String::from_utf8(bytes.collect()).unwrap();
        let refused = pieces.iter().flat_map(|piece| ids(&piece.refused));
        (text.matches("<r ").count(), refused.collect())
    }

    #[test]
    fn an_ack_before_a_large_stanza_identifies_it_and_its_size_is_remembered() {
        let mut link = link_with_sizes(&[1, 1, 200_000, 1, 200_000, 1], true);
        assert_eq!(write_all(&mut link), (2, vec![]));
        assert!(link.take_too_large(Moment::now()).is_none());
        link.acknowledge(2);
        let (refused, through) = link.take_too_large(Moment::now()).unwrap();
        assert_eq!((ids(&[refused]), through.len()), (vec!["2".to_owned()], 0));
        link.begin(None, 0);
        assert_eq!(write_all(&mut link).1, ["4"]);
        assert_eq!(ids(&link.acknowledge(2).unwrap()), ["3", "5"]);
        assert_eq!((link.stanzas(), link.bytes()), (0, 0));
    }

    #[test]
    fn without_acks_a_large_stanza_is_held_for_a_stream_error() {
        let mut link = link_with_sizes(&[1, 20_000, 150_000, 1, 200_000, 1], false);
        write_all(&mut link);
        assert!(link.flush(Moment::now()).is_empty());
        let (refused, through) = link.take_too_large(Moment::now()).unwrap();
        assert_eq!(
            [ids(&[refused]), ids(&through)],
            [vec!["2"], vec!["0", "1"]]
        );
        assert_eq!(write_all(&mut link), (0, vec!["4".to_owned()]));
        assert_eq!(ids(&link.flush(Moment::now())), ["3", "5"]);
        assert_eq!((link.stanzas(), link.bytes()), (0, 0));
    }

    #[test]
    fn a_hold_ends_after_its_time_or_when_too_much_is_held() {
        let mut link = link_with_sizes(&[150_000, 1, 200_000], false);
        write_all(&mut link);
        assert!(link.flush(Moment::now()).is_empty());
        assert_eq!(ids(&link.flush(link.held_until().unwrap())), ["0", "1"]);
        let mut sizes = vec![1; MAX_HELD_STANZAS + 1];
        sizes[0] = 20_000;
        let mut link = link_with_sizes(&sizes, false);
        write_all(&mut link);
        assert_eq!(link.flush(Moment::now()).len(), sizes.len());
    }

    #[test]
    fn after_a_stream_error_each_unacknowledged_stanza_gets_an_ack_request() {
        let mut link = link_with_sizes(&[1, 1, 1, 1], true);
        assert_eq!(write_all(&mut link).0, 0);
        assert!(link.objected().is_none());
        link.begin(None, 0);
        assert_eq!(write_all(&mut link).0, 3);
    }

    #[test]
    fn who_is_not_believed_waits_and_holds_up_nobody_xep0220_s2_6() {
        let mut link = Link::new(Moment::now());
        for (id, from) in [("1", "a.example"), ("2", "b.example"), ("3", "a.example")] {
            let stanza = Stanza::message(MessageType::Chat).with_id(id);
            let stanza = stanza.with_from(Jid::parse(from).unwrap());
            let outward = ForService::new(stanza, None, None);
            link.push(outward, Moment::now());
        }
        let piece = link.write(|domain| domain == "a.example", |_| true);
        assert!(piece.unbelieved.into_iter().eq(["b.example"]));
        assert_eq!(ids(&link.acknowledge(2).unwrap()), ["1", "3"]);
        assert_eq!(ids(&link.take_of("b.example")), ["2"]);
        assert_eq!((link.stanzas(), link.bytes()), (0, 0));
    }
}
