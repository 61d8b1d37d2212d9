//! Progress reports: acknowledgements that tell another node which of its messages this node has received and handled.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use futures_util::future::{BoxFuture, Fuse};
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, Stream, TryStreamExt};
use parking_lot::Mutex;
use rookery_delivery::HandledStanzaNotifier;
use rookery_wire::forwarding as wire;
use tonic::Status;

use super::pace::SendPacer;
use super::progress::{CompletedSequenceRanges, merge_ranges};
use super::receiving::{PeerInbox, caller_dead_status};

/// Tracks which messages from another node were received and handled. The state survives a
/// reconnect, but not a restart of that node.
#[derive(Debug)]
pub(super) struct PeerReceiveState {
    /// This node's process id, which changes with every restart. The first acknowledgement carries it, so that the peer
    /// can detect a restart.
    run: u32,
    /// Sequence number of the last message from the peer that was dispatched on this node.
    received: AtomicU64,
    pub(super) settled: Arc<HandledStanzaNotifier>,
    reported: Mutex<PeerAckState>,
    /// Set when this node stops acknowledging peer messages, at shutdown.
    stopped_acknowledging: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
struct PeerAckState {
    settled: CompletedSequenceRanges,
    /// Sequence number of the newest gRPC stream from the peer. Only that stream carries acknowledgements.
    stream: u64,
}

/// Produces the acknowledgements for one incoming gRPC stream of messages from another node.
pub(super) struct PeerAckReporter {
    receive_state: Arc<PeerReceiveState>,
    stream: u64,
    has_sent_first_report: bool,
    /// The future that reads message batches from the peer's stream and queues them for dispatch.
    reading: Fuse<BoxFuture<'static, Result<(), Status>>>,
    pace: SendPacer,
}

// === impl PeerReceiveState ===

impl PeerReceiveState {
    pub(super) fn new(run: u32, silent: Arc<AtomicBool>) -> Self {
        Self {
            run,
            received: AtomicU64::new(0),
            settled: HandledStanzaNotifier::new(),
            reported: Mutex::default(),
            stopped_acknowledging: silent,
        }
    }

    /// Records that all peer messages with a sequence number below `end` have arrived. Returns the
    /// first number that is new, so that the caller can skip duplicates.
    pub(super) fn mark_received(&self, end: u64) -> u64 {
        let before = self
            .received
            .fetch_max(end.saturating_sub(1), Ordering::AcqRel);
        end.min(before + 1)
    }

    fn new_stream(&self) -> u64 {
        let mut told = self.reported.lock();
        told.stream += 1;
        told.stream
    }

    /// Polls for the next acknowledgement to send to the peer; `None` ends the gRPC stream. A
    /// stream's first acknowledgement lists all handled messages; later ones list only those
    /// handled since.
    fn poll(
        &self,
        stream: u64,
        has_greeted: bool,
        context: &Context<'_>,
    ) -> Poll<Option<wire::Progress>> {
        let mut told = self.reported.lock();
        if told.stream != stream {
            return Poll::Ready(None);
        }
        let settled = self.settled.poll(context);
        if has_greeted && settled.is_pending() {
            return Poll::Pending;
        }
        // Send no acknowledgements during shutdown: it drops messages unprocessed, and a dropped message counts as
        // handled. Check the flag after polling, because `settled` may already list such messages.
        if self.stopped_acknowledging.load(Ordering::SeqCst) {
            return Poll::Ready(None);
        }
        let settled = match settled {
            Poll::Ready(ranges) => ranges,
            Poll::Pending => Vec::new(),
        };
        for numbers in &settled {
            told.settled.add(numbers.clone());
        }
        let mut progress = wire::Progress::default();
        if has_greeted {
            progress.settled = merge_ranges(settled);
        } else {
            progress.settled = told.settled.all();
            progress.run = self.run;
            progress.original_indexes = true;
            progress.move_confirmations = true;
            progress.received = self.received.load(Ordering::Acquire);
        }
        Poll::Ready(Some(progress))
    }
}

// === impl PeerAckReporter ===

impl PeerAckReporter {
    pub(super) fn new(
        inbox: PeerInbox,
        mut messages: BoxStream<'static, Result<wire::Batch, Status>>,
    ) -> Self {
        let PeerInbox {
            batches,
            receive_state: record,
            ..
        } = inbox;
        let reading = async move {
            while let Some(batch) = messages.try_next().await? {
                batches
                    .send(batch)
                    .await
                    .map_err(|_| caller_dead_status())?;
            }
            Ok(())
        };
        Self {
            stream: record.new_stream(),
            receive_state: record,
            has_sent_first_report: false,
            reading: reading.boxed().fuse(),
            pace: SendPacer::new(),
        }
    }
}

impl Stream for PeerAckReporter {
    type Item = Result<wire::Progress, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Poll::Ready(ended) = self.reading.poll_unpin(context) {
            return Poll::Ready(ended.err().map(Err));
        }
        if self.has_sent_first_report {
            ready!(self.pace.poll(context));
        }
        let progress = self
            .receive_state
            .poll(self.stream, self.has_sent_first_report, context);
        let progress = ready!(progress);
        self.has_sent_first_report = true;
        self.pace.start_pause();
        Poll::Ready(progress.map(Ok))
    }
}
