//! Stream management (XEP-0198) for received stanzas: the counts for acks, and the resumable streams.
//!
//! A stanza is acknowledged only once it is delivered, stored or bounced. The code calls such a stanza *settled*.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_delivery::{InFlightCounter, WeakInFlightCounter};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::webhook_checks::CHECK_TIMEOUT;

/// How long a stream stays resumable after its connection has ended.
pub(crate) const RESUME_TIMEOUT: Duration = Duration::from_secs(300);

/// How often to check whether received stanzas have been delivered, stored or bounced.
pub(crate) const SETTLE_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a closing or resuming stream waits for received stanzas to be delivered, stored or bounced.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of resumable streams.
const MAX_RESUMABLE_STREAMS: usize = 100_000;

/// Counts of the stanzas received on one stream.
#[derive(Debug, Default)]
pub(crate) struct ReceivedStanzaCounts {
    /// Identifies this stream to the duplicate filter. A message that arrives again on another stream is a duplicate.
    pub(crate) stream_number: u64,
    /// Counts the received stanzas that wait for a webhook check.
    pub(crate) unchecked: InFlightCounter,
    /// Number of received stanzas that were passed on for routing.
    count: u32,
    /// Number of received stanzas that can be acknowledged: they and all earlier ones are
    /// delivered, stored or bounced.
    settled: u32,
    /// Batches of received stanzas that cannot be acknowledged yet. Each entry holds the stanza
    /// count to acknowledge, and handles that show whether the batch is still being delivered.
    pending: VecDeque<(u32, Vec<WeakInFlightCounter>)>,
    /// For each unanswered ack request (`<r/>`), the number of stanzas received before it.
    ack_requests: VecDeque<u32>,
    /// Whether another connection has resumed the stream. `resumed_elsewhere_signal` then notifies
    /// the old connection.
    is_resumed_elsewhere: bool,
    resumed_elsewhere_signal: Arc<Notify>,
    /// When the stream's connection ended; the resumption timeout starts then.
    disconnected_at: Option<Instant>,
}

/// The resumable streams, by id.
#[derive(Debug, Default)]
pub(crate) struct ResumableS2sStreams(Mutex<HashMap<String, ResumableS2sStream>>);

/// A resumable stream and its remote domain.
#[derive(Debug)]
struct ResumableS2sStream {
    remote: String,
    received: Arc<Mutex<ReceivedStanzaCounts>>,
}

// === impl ReceivedStanzaCounts ===

impl ReceivedStanzaCounts {
    pub(crate) fn of(number: u64) -> Self {
        Self {
            stream_number: number,
            ..Self::default()
        }
    }

    /// Whether another connection has resumed the stream.
    pub(crate) fn is_resumed_elsewhere(&self) -> bool {
        self.is_resumed_elsewhere
    }

    /// Counts a batch of received stanzas that is about to be routed. `settling` tracks their
    /// deliveries, which must finish before the batch is acknowledged. Returns false if another
    /// connection has resumed the stream.
    pub(crate) fn record_batch(
        &mut self,
        stanzas: usize,
        settling: Vec<WeakInFlightCounter>,
    ) -> bool {
        if self.is_resumed_elsewhere {
            return false;
        }
        let stanzas = u32::try_from(stanzas).unwrap_or(u32::MAX);
        self.count = self.count.wrapping_add(stanzas);
        self.pending.push_back((self.count, settling));
        // Drop the batches that are fully processed. Otherwise they would pile up if the peer never requests an ack.
        self.settled();
        true
    }

    /// Records an ack request from the peer (XEP-0198 §4). `held` is the number of stanzas that
    /// were read before the request but are not yet routed; the ack must cover them too.
    pub(crate) fn record_ack_request(&mut self, held: usize) {
        let held = u32::try_from(held).unwrap_or(u32::MAX);
        let count = self.count.wrapping_add(held);
        if self.ack_requests.back() != Some(&count) {
            self.ack_requests.push_back(count);
        }
    }

    /// The signal that another connection has resumed the stream.
    pub(crate) fn resumed_elsewhere_signal(&self) -> Arc<Notify> {
        Arc::clone(&self.resumed_elsewhere_signal)
    }

    /// Stops the current connection, because another one is about to resume the stream.
    pub(crate) fn release(&mut self) {
        self.is_resumed_elsewhere = true;
        self.resumed_elsewhere_signal.notify_one();
    }

    /// Returns the stanza counts for a new connection that resumes this stream, and stops the old connection.
    pub(crate) fn take_over(&mut self) -> Self {
        self.release();
        Self {
            stream_number: self.stream_number,
            count: self.count,
            // Report all routed stanzas as handled, even unfinished ones. The peer need not resend
            // them, because this node is still running and will finish them.
            settled: self.count,
            ..Self::default()
        }
    }

    pub(crate) fn has_ack_request(&self) -> bool {
        !self.ack_requests.is_empty()
    }

    /// Returns the `h` value for the next ack. `None` unless the peer has requested an ack and all
    /// stanzas received before that request are delivered, stored or bounced.
    pub(crate) fn count_to_acknowledge(&mut self) -> Option<u32> {
        let settled = self.settled();
        // Stanza counts wrap around at 2^32, so compare them by their difference.
        let is_settled = |asked: &u32| settled.wrapping_sub(*asked) <= u32::MAX / 2;
        let answered = self
            .ack_requests
            .iter()
            .take_while(|it| is_settled(it))
            .count();
        self.ack_requests.drain(..answered);
        (answered > 0).then_some(settled)
    }

    /// Number of stanzas that are delivered, stored or bounced, and so can be acknowledged without risk of loss.
    pub(crate) fn settled(&mut self) -> u32 {
        while let Some((count, settling)) = self.pending.front()
            && settling.iter().all(WeakInFlightCounter::is_drained)
        {
            self.settled = *count;
            self.pending.pop_front();
        }
        self.settled
    }

    pub(crate) fn has_any(&self) -> bool {
        self.count > 0
    }

    /// Whether all dispatched stanzas are delivered, stored or bounced.
    pub(crate) fn is_settled(&mut self) -> bool {
        self.settled();
        self.pending.is_empty()
    }
}

/// Waits until no received stanza waits for a webhook check. A resumption reports all received stanzas as handled.
pub(crate) async fn checked(received: &Mutex<ReceivedStanzaCounts>) {
    let deadline = Instant::now() + CHECK_TIMEOUT;
    while !received.lock().unchecked.is_drained() && Instant::now() < deadline {
        tokio::time::sleep(SETTLE_POLL_INTERVAL).await;
    }
}

/// Waits briefly until all received stanzas are delivered, stored or bounced. Any others stay unacknowledged.
pub(crate) async fn settled(received: &Mutex<ReceivedStanzaCounts>) {
    checked(received).await;
    let settled = async {
        while !received.lock().is_settled() {
            tokio::time::sleep(SETTLE_POLL_INTERVAL).await;
        }
    };
    if timeout(SETTLE_TIMEOUT, settled).await.is_err() {
        tracing::debug!(
            "timed out waiting for inbound s2s stanzas to be processed; they are not acknowledged, so the remote server may resend or bounce them"
        );
    }
}

// === impl ResumableS2sStreams ===

impl ResumableS2sStreams {
    /// Registers a resumable stream of `remote`; false if there are too many.
    pub(crate) fn register(
        &self,
        id: String,
        remote: String,
        received: Arc<Mutex<ReceivedStanzaCounts>>,
    ) -> bool {
        let mut streams = self.0.lock();
        if streams.len() >= MAX_RESUMABLE_STREAMS {
            streams.retain(|_, kept| {
                kept.received
                    .lock()
                    .disconnected_at
                    .is_none_or(|left| left.elapsed() < RESUME_TIMEOUT)
            });
        }
        let has_room = streams.len() < MAX_RESUMABLE_STREAMS;
        if has_room {
            streams.insert(id, ResumableS2sStream { remote, received });
        }
        has_room
    }

    /// Records that the stream was closed or its connection broke, unless another connection has resumed it.
    pub(crate) fn record_stream_end(
        &self,
        id: &str,
        received: &Arc<Mutex<ReceivedStanzaCounts>>,
        is_over: bool,
    ) {
        let mut streams = self.0.lock();
        let kept = streams.get(id);
        if !kept.is_some_and(|kept| Arc::ptr_eq(&kept.received, received)) {
            return;
        }
        if is_over {
            streams.remove(id);
        } else {
            received.lock().disconnected_at = Some(Instant::now());
        }
    }

    /// Removes and returns the stream with this id, if `remote` can still resume it.
    pub(crate) fn resume(
        &self,
        id: &str,
        remote: &str,
    ) -> Option<Arc<Mutex<ReceivedStanzaCounts>>> {
        let mut streams = self.0.lock();
        if streams.get(id)?.remote != remote {
            return None;
        }
        let ResumableS2sStream { received, .. } = streams.remove(id)?;
        let left = received.lock().disconnected_at;
        let is_late = left.is_some_and(|left| left.elapsed() > RESUME_TIMEOUT);
        (!is_late).then_some(received)
    }
}

#[cfg(test)]
mod tests {
    use rookery_delivery::InFlightCounter;

    use super::*;

    #[test]
    fn stream_can_be_resumed_once_and_only_by_the_same_server_xep0198_s5() {
        let streams = ResumableS2sStreams::default();
        let received = Arc::new(Mutex::new(ReceivedStanzaCounts::default()));
        streams.register(
            "x".to_owned(),
            "a.example".to_owned(),
            Arc::clone(&received),
        );
        assert!(received.lock().record_batch(3, Vec::new()));
        assert!(streams.resume("x", "b.example").is_none());
        let resumed = streams.resume("x", "a.example").unwrap();
        let mut resumed = resumed.lock().take_over();
        assert_eq!(resumed.settled(), 3);
        assert!(!received.lock().record_batch(1, Vec::new()));
        assert!(streams.resume("x", "a.example").is_none());
        let resumed = Arc::new(Mutex::new(resumed));
        streams.register("x".to_owned(), "a.example".to_owned(), resumed);
        streams.record_stream_end("x", &received, true);
        assert!(
            streams.resume("x", "a.example").is_some(),
            "only the newer connection has it"
        );
    }

    #[test]
    fn ack_waits_only_for_stanzas_received_before_the_request_xep0198_s4() {
        let (mut received, later) = (ReceivedStanzaCounts::default(), InFlightCounter::default());
        received.record_batch(2, Vec::new());
        received.record_ack_request(0);
        received.record_batch(1, vec![later.downgrade()]);
        assert_eq!(
            (
                received.count_to_acknowledge(),
                received.count_to_acknowledge()
            ),
            (Some(2), None)
        );
        received.record_ack_request(0);
        received.record_batch(1, Vec::new());
        received.record_ack_request(0);
        assert!(received.count_to_acknowledge().is_none() && received.has_ack_request());
        drop(later);
        assert_eq!(received.count_to_acknowledge(), Some(4));
    }

    #[test]
    fn nothing_is_acknowledged_before_it_is_settled() {
        let (mut received, tracker) = (ReceivedStanzaCounts::default(), InFlightCounter::default());
        received.record_batch(2, vec![tracker.downgrade()]);
        received.record_batch(1, Vec::new());
        assert_eq!((received.settled(), received.is_settled()), (0, false));
        drop(tracker);
        assert_eq!((received.settled(), received.is_settled()), (3, true));
    }
}
