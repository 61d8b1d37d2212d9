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
        }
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

    /// Takes everything out of a link that has no stream yet. Another node owns its domain now.
    pub(crate) fn take_unstarted(&mut self) -> Vec<ForService> {
        // A stanza without a permit was written before, and its sender no longer keeps it.
        let is_unstarted = self.peer.is_none()
            && self.resumable.is_none()
            && self.sent.is_empty()
            && self.waiting.iter().all(|it| it.permit.is_some());
        if !is_unstarted {
            return Vec::new();
        }
        self.bytes = 0;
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
mod tests;
