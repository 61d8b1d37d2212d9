//! The sender task of a queue: keeps a stream to the peer, and reconnects when it breaks.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::{Stream, StreamExt, TryStreamExt, future};
use rookery_wire::forwarding as wire;
use tokio::time::Instant;
use tonic::Status;

use super::PeerForwarderState;
use super::pace::SendPacer;
use super::peer_queue::{PeerQueue, PeerQueueDepth};

/// Delay before reconnecting after the first failure. It doubles after each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(20);

/// Maximum backoff.
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Interval between samples of the queue's metrics.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The gRPC request stream that yields the batches of one peer queue.
struct OutgoingBatchStream {
    queue: Arc<PeerQueue>,
    stream: u64,
    pace: SendPacer,
}

/// Periodic samples of a queue's newest sequence number, each with its time. They are used to
/// estimate how long the oldest message has been queued.
#[derive(Default)]
struct QueueAgeSamples(VecDeque<(u64, Instant)>);

/// Sends a queue's messages to the peer, and updates the queue's metrics, until the queue is closed.
pub(super) async fn run(queue: Arc<PeerQueue>, shared: Arc<PeerForwarderState>) {
    future::join(send(&queue, &shared), sample_metrics(&queue, &shared)).await;
}

async fn send(queue: &Arc<PeerQueue>, shared: &PeerForwarderState) {
    let mut pause = INITIAL_BACKOFF;
    let closed = queue.closed();
    tokio::pin!(closed);
    loop {
        let status = tokio::select! {
            biased;
            () = &mut closed => return,
            status = connect(queue, shared) => status,
        };
        let (node, address) = (queue.node.0, &queue.address);
        tracing::debug!(node, %address, %status, "the stream that forwards stanzas to another node failed; reconnecting");
        if queue.is_open() {
            pause = INITIAL_BACKOFF;
        }
        tokio::select! {
            biased;
            () = &mut closed => return,
            () = tokio::time::sleep(pause) => {}
        }
        pause = MAX_BACKOFF.min(pause * 2);
    }
}

/// Sends peer messages until the stream breaks, and returns the reason.
async fn connect(queue: &Arc<PeerQueue>, shared: &PeerForwarderState) -> Status {
    let stream = queue.new_stream();
    let batches = OutgoingBatchStream {
        queue: Arc::clone(queue),
        stream,
        pace: SendPacer::new(),
    };
    let talk = async {
        let connecting = shared.peers.forward(&queue.address, batches.boxed());
        let mut answers = connecting.await?;
        let ended = || Status::unavailable("the peer closed the forwarding stream");
        let first = answers.try_next().await?.ok_or_else(ended)?;
        if u64::from(first.run) != queue.node.0 {
            return Err(Status::failed_precondition(
                "the peer has restarted, or another node has its address",
            ));
        }
        queue.metrics.connected.increment();
        queue.progress(&first);
        queue.open(stream, &first);
        while let Some(progress) = answers.try_next().await? {
            queue.progress(&progress);
        }
        Err::<(), _>(ended())
    };
    talk.await.err().unwrap_or_else(|| Status::ok("ended"))
}

// === impl OutgoingBatchStream ===

impl Stream for OutgoingBatchStream {
    type Item = wire::Batch;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<wire::Batch>> {
        ready!(self.pace.poll(context));
        let filled = self.queue.poll_batch(self.stream, context);
        let filled = ready!(filled);
        if filled.as_ref().is_some_and(|filled| !filled.more_follows) {
            self.pace.start_pause();
        }
        Poll::Ready(filled.map(|filled| filled.batch))
    }
}

/// Samples the queue's size and age for the metrics, until the queue is closed.
async fn sample_metrics(queue: &PeerQueue, shared: &PeerForwarderState) {
    let mut marks = QueueAgeSamples::default();
    while let Some(depth) = queue.depth() {
        let gauge = |size: usize| i64::try_from(size).unwrap_or(i64::MAX);
        queue.metrics.messages.set(gauge(depth.messages));
        queue.metrics.bytes.set(gauge(depth.bytes));
        queue.metrics.oldest.set(marks.age(depth, Instant::now()));
        let spacing = match depth.messages {
            0 => crate::monitor::poll_spacing(shared.queues.read().len() + 1),
            _ => 1,
        };
        tokio::time::sleep(SAMPLE_INTERVAL * spacing).await;
    }
    queue.metrics.messages.set(0);
    queue.metrics.bytes.set(0);
    queue.metrics.oldest.set(Duration::ZERO);
}

// === impl QueueAgeSamples ===

impl QueueAgeSamples {
    /// Estimates the age of the oldest message from the samples.
    fn age(&mut self, depth: PeerQueueDepth, now: Instant) -> Duration {
        self.0.push_back((depth.last, now));
        // Drop the samples that were taken before the oldest unacknowledged message was queued.
        while self.0.front().is_some_and(|(last, _)| *last < depth.first) {
            self.0.pop_front();
        }
        self.0
            .front()
            .map_or(Duration::ZERO, |(_, since)| now.duration_since(*since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_of_a_queue_is_that_of_its_oldest_message() {
        let mut marks = QueueAgeSamples::default();
        let start = Instant::now();
        let mut look = |second, first, last| {
            let depth = PeerQueueDepth {
                messages: 0,
                bytes: 0,
                last,
                first,
            };
            marks
                .age(depth, start + Duration::from_secs(second))
                .as_secs()
        };
        assert_eq!(look(0, 1, 0), 0, "nothing was posted");
        assert_eq!(look(1, 1, 10), 0);
        assert_eq!(look(2, 1, 20), 1);
        assert_eq!(
            look(3, 11, 20),
            1,
            "message 11 arrived between the first two samples"
        );
        assert_eq!(look(9, 21, 20), 0, "all is settled");
    }
}
