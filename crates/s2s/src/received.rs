//! XEP-0198 between servers: what has been taken from another server, so that a stream can go on where a connection broke.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_delivery::Settling;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// How long a stream can be taken up again after its connection has ended.
pub(crate) const RESUMABLE: Duration = Duration::from_secs(300);

/// How often is looked whether what was taken is settled, and how long at the end.
pub(crate) const SETTLING: Duration = Duration::from_millis(10);
const LAST_SETTLING: Duration = Duration::from_secs(2);

/// How many streams are remembered.
const STREAMS: usize = 100_000;

/// What has been taken on one stream.
#[derive(Debug, Default)]
pub(crate) struct Received {
    /// Which stream this is among all.
    pub(crate) number: u64,
    /// Stanzas that were handed over.
    count: u32,
    /// Those of them that are settled, from the first one on.
    settled: u32,
    /// The rest: up to which number, and what has to be over for that.
    pending: VecDeque<(u32, Vec<Settling>)>,
    /// How many there were each time that the other server asked what is settled, and has no answer yet.
    asked: VecDeque<u32>,
    /// Another connection goes on with the stream, and the one that had it is told.
    is_taken: bool,
    taken: Arc<Notify>,
    /// When its connection ended.
    left: Option<Instant>,
}

/// The streams that can be taken up again, by their names.
#[derive(Debug, Default)]
pub(crate) struct Streams(Mutex<HashMap<String, Kept>>);

/// A stream, and whose it is.
#[derive(Debug)]
struct Kept {
    remote: String,
    received: Arc<Mutex<Received>>,
}

// === impl Received ===

impl Received {
    pub(crate) fn of(number: u64) -> Self {
        Self {
            number,
            ..Self::default()
        }
    }

    /// Whether another connection goes on with the stream.
    pub(crate) fn is_taken(&self) -> bool {
        self.is_taken
    }

    /// So many stanzas are handed over, which are settled when all this is over; false if another connection has the stream.
    pub(crate) fn take(&mut self, stanzas: usize, settling: Vec<Settling>) -> bool {
        if self.is_taken {
            return false;
        }
        let stanzas = u32::try_from(stanzas).unwrap_or(u32::MAX);
        self.count = self.count.wrapping_add(stanzas);
        self.pending.push_back((self.count, settling));
        // Not every server asks.
        self.settled();
        true
    }

    /// The other server wants to know what is settled (§4). So many stanzas were read and are not handed over yet.
    pub(crate) fn ask(&mut self, held: usize) {
        let held = u32::try_from(held).unwrap_or(u32::MAX);
        let count = self.count.wrapping_add(held);
        if self.asked.back() != Some(&count) {
            self.asked.push_back(count);
        }
    }

    /// Wakes the connection that has the stream when another one takes it up.
    pub(crate) fn taken(&self) -> Arc<Notify> {
        Arc::clone(&self.taken)
    }

    /// Nothing more is taken here: another connection wants to go on with the stream.
    pub(crate) fn release(&mut self) {
        self.is_taken = true;
        self.taken.notify_one();
    }

    /// Another connection goes on with the stream.
    pub(crate) fn go_on(&mut self) -> Self {
        self.release();
        Self {
            number: self.number,
            count: self.count,
            // The node that took them lives: they are settled sooner or later.
            settled: self.count,
            ..Self::default()
        }
    }

    pub(crate) fn is_asked(&self) -> bool {
        !self.asked.is_empty()
    }

    /// How many stanzas are settled, once those are that there were when the other server asked.
    pub(crate) fn answer(&mut self) -> Option<u32> {
        let settled = self.settled();
        // Counts begin again at 0 behind the greatest.
        let is_settled = |asked: &u32| settled.wrapping_sub(*asked) <= u32::MAX / 2;
        let answered = self.asked.iter().take_while(|it| is_settled(it)).count();
        self.asked.drain(..answered);
        (answered > 0).then_some(settled)
    }

    /// How many stanzas are settled. What is acknowledged is not lost.
    pub(crate) fn settled(&mut self) -> u32 {
        while let Some((count, settling)) = self.pending.front()
            && settling.iter().all(Settling::is_over)
        {
            self.settled = *count;
            self.pending.pop_front();
        }
        self.settled
    }

    pub(crate) fn has_any(&self) -> bool {
        self.count > 0
    }

    /// Whether everything is settled.
    pub(crate) fn is_settled(&mut self) -> bool {
        self.settled();
        self.pending.is_empty()
    }
}

/// Waits a little until everything is settled. What is not settled by then is not acknowledged.
pub(crate) async fn settled(received: &Mutex<Received>) {
    let settled = async {
        while !received.lock().is_settled() {
            tokio::time::sleep(SETTLING).await;
        }
    };
    if timeout(LAST_SETTLING, settled).await.is_err() {
        tracing::debug!("what another server has sent is not settled in time");
    }
}

// === impl Streams ===

impl Streams {
    /// Remembers a stream of the server of `remote`; false when there are too many.
    pub(crate) fn keep(&self, id: String, remote: String, received: Arc<Mutex<Received>>) -> bool {
        let mut streams = self.0.lock();
        if streams.len() >= STREAMS {
            streams.retain(|_, kept| {
                kept.received
                    .lock()
                    .left
                    .is_none_or(|left| left.elapsed() < RESUMABLE)
            });
        }
        let has_room = streams.len() < STREAMS;
        if has_room {
            streams.insert(id, Kept { remote, received });
        }
        has_room
    }

    /// The stream has ended in order, or its connection has broken. Another one may go on with it already.
    pub(crate) fn left(&self, id: &str, received: &Arc<Mutex<Received>>, is_over: bool) {
        let mut streams = self.0.lock();
        let kept = streams.get(id);
        if !kept.is_some_and(|kept| Arc::ptr_eq(&kept.received, received)) {
            return;
        }
        if is_over {
            streams.remove(id);
        } else {
            received.lock().left = Some(Instant::now());
        }
    }

    /// The stream of this name, if this server can still take it up: what was taken on it.
    pub(crate) fn resume(&self, id: &str, remote: &str) -> Option<Arc<Mutex<Received>>> {
        let mut streams = self.0.lock();
        if streams.get(id)?.remote != remote {
            return None;
        }
        let Kept { received, .. } = streams.remove(id)?;
        let left = received.lock().left;
        let is_late = left.is_some_and(|left| left.elapsed() > RESUMABLE);
        (!is_late).then_some(received)
    }
}

#[cfg(test)]
mod tests {
    use rookery_delivery::InFlight;

    use super::*;

    #[test]
    fn a_stream_goes_on_once_and_for_the_same_server_xep0198_s5() {
        let streams = Streams::default();
        let received = Arc::new(Mutex::new(Received::default()));
        streams.keep(
            "x".to_owned(),
            "a.example".to_owned(),
            Arc::clone(&received),
        );
        assert!(received.lock().take(3, Vec::new()));
        assert!(streams.resume("x", "b.example").is_none());
        let resumed = streams.resume("x", "a.example").unwrap();
        let mut resumed = resumed.lock().go_on();
        assert_eq!(resumed.settled(), 3);
        assert!(!received.lock().take(1, Vec::new()));
        assert!(streams.resume("x", "a.example").is_none());
        let resumed = Arc::new(Mutex::new(resumed));
        streams.keep("x".to_owned(), "a.example".to_owned(), resumed);
        streams.left("x", &received, true);
        assert!(
            streams.resume("x", "a.example").is_some(),
            "only the newer connection has it"
        );
    }

    #[test]
    fn an_answer_waits_for_what_there_was_when_it_was_asked_for_xep0198_s4() {
        let (mut received, later) = (Received::default(), InFlight::default());
        received.take(2, Vec::new());
        received.ask(0);
        received.take(1, vec![later.settling()]);
        assert_eq!((received.answer(), received.answer()), (Some(2), None));
        received.ask(0);
        received.take(1, Vec::new());
        received.ask(0);
        assert!(received.answer().is_none() && received.is_asked());
        drop(later);
        assert_eq!(received.answer(), Some(4));
    }

    #[test]
    fn nothing_is_acknowledged_before_it_is_settled() {
        let (mut received, way) = (Received::default(), InFlight::default());
        received.take(2, vec![way.settling()]);
        received.take(1, Vec::new());
        assert_eq!((received.settled(), received.is_settled()), (0, false));
        drop(way);
        assert_eq!((received.settled(), received.is_settled()), (3, true));
    }
}
