//! Dispatches peer messages from another node, in order and exactly once.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use prost::Message as _;
use rookery_delivery::{
    FlowControlPermit, NodeId, PeerEnvelope, PeerMessage, SenderCredit, StanzaAndByteCount,
};
use rookery_telemetry::Tracer;
use rookery_wire::forwarding as wire;
use rookery_wire::{RpcCallerIdentity, forwarding::forwarding_server::Forwarding};
use tokio::sync::{SetOnce, mpsc};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use super::acks::PeerReceiveState;
use super::metrics::PeerForwardingMetrics;
use super::send_window::{MAX_BATCH_BYTES, MAX_BATCH_MESSAGES};
use super::{PeerForwarder, PeerForwarderState, codec, load};
use crate::peer_api::PeerAckStream;

/// Maximum number of queued batches per peer. Further batches are not read from the stream.
const MAX_QUEUED_BATCHES: usize = 8;

/// Consecutive messages from a peer whose timestamps differ by less than this are treated as equally old, so that they
/// can share one `FlowControlPermit` instead of creating one each.
const AGE_TOLERANCE: Duration = Duration::from_millis(10);

/// The gRPC service that receives messages from other nodes. It refuses calls until `open` is called at start-up.
#[derive(Clone, Debug, Default)]
pub(crate) struct ForwardingService(Arc<SetOnce<PeerForwarder>>);

/// The queue of message batches received from another node. If that node restarts, it gets a new
/// queue.
#[derive(Clone, Debug)]
pub(super) struct PeerInbox {
    pub(super) batches: mpsc::Sender<wire::Batch>,
    pub(super) receive_state: Arc<PeerReceiveState>,
}

/// The task that passes another node's messages to this node's accounts and rooms.
struct PeerMessageDispatcher {
    from: NodeId,
    receive_state: Arc<PeerReceiveState>,
    metrics: PeerForwardingMetrics,
    credit: Arc<SenderCredit>,
    tracer: Tracer,
}

// === impl ForwardingService ===

impl ForwardingService {
    /// Starts accepting peer messages.
    pub(crate) fn open(&self, forwarder: PeerForwarder) {
        if self.0.set(forwarder).is_err() {
            tracing::error!(
                "bug: the forwarding service was started twice; the second forwarder is ignored"
            );
        }
    }
}

#[tonic::async_trait]
impl Forwarding for ForwardingService {
    type ForwardStream = PeerAckStream;

    async fn forward(
        &self,
        request: Request<Streaming<wire::Batch>>,
    ) -> Result<Response<PeerAckStream>, Status> {
        let caller = request.extensions().get::<RpcCallerIdentity>();
        let caller = caller
            .ok_or_else(|| Status::unauthenticated("the RPC does not identify the calling node"))?;
        let forwarder = self.0.get();
        let forwarder = forwarder
            .ok_or_else(|| Status::unavailable("this node accepts no peer messages yet"))?;
        let caller = caller.clone();
        let answers = forwarder.accept(&caller, request.into_inner().boxed())?;
        Ok(Response::new(answers))
    }
}

// === impl PeerForwarderState ===

impl PeerForwarderState {
    /// Returns the queue for message batches from the calling node, and creates it on first use.
    pub(super) fn inbox(self: &Arc<Self>, caller: &RpcCallerIdentity) -> Result<PeerInbox, Status> {
        let from = NodeId(caller.run_id.into());
        let mut inboxes = self.inboxes.lock();
        if let Some(inbox) = inboxes.get(&from) {
            return if inbox.batches.is_closed() {
                Err(caller_dead_status())
            } else {
                Ok(inbox.clone())
            };
        }
        let (batches, waiting) = mpsc::channel(MAX_QUEUED_BATCHES);
        let record = Arc::new(PeerReceiveState::new(
            self.run.0,
            Arc::clone(&self.stopped_acknowledging),
        ));
        let receiving = PeerMessageDispatcher {
            from,
            receive_state: Arc::clone(&record),
            metrics: self.metrics.peer(&caller.address),
            credit: SenderCredit::new(StanzaAndByteCount {
                stanzas: usize::MAX,
                bytes: usize::MAX,
            }),
            tracer: self.tracer.clone(),
        };
        let task = receiving.run(waiting, Arc::clone(self));
        let spawned = self.scope.spawn("peer messages of another node", task);
        spawned.map_err(|closed| Status::unavailable(closed.to_string()))?;
        let inbox = PeerInbox {
            batches,
            receive_state: record,
        };
        inboxes.insert(from, inbox.clone());
        Ok(inbox)
    }
}

/// The gRPC error returned to a calling node that the cluster has declared dead.
pub(super) fn caller_dead_status() -> Status {
    Status::failed_precondition("the calling node was declared dead by the cluster")
}

// === impl PeerMessageDispatcher ===

impl PeerMessageDispatcher {
    /// Dispatches peer messages until the peer's process ends. This is a separate task, so that a broken stream cannot
    /// cancel a dispatch halfway.
    async fn run(self, mut batches: mpsc::Receiver<wire::Batch>, shared: Arc<PeerForwarderState>) {
        let handler = shared.handler.wait().await;
        while let Some(first) = batches.recv().await {
            let group = with_queued(first, &mut batches);
            let table = group.iter().map(|it| it.table).max().unwrap_or_default();
            shared.table.until_applied(table).await;
            // The local routing table is now at least as new as the sender's. If it does not list
            // the sending node, that node has stopped or was declared dead.
            if shared.table.address(self.from).is_none() {
                tracing::info!(
                    node = self.from.0,
                    "refusing peer messages from a node process that has stopped or was declared dead"
                );
                shared.inboxes.lock().remove(&self.from);
                return;
            }
            if shared.stopped_receiving.load(Ordering::SeqCst) {
                // This node is shutting down. The batch stays unacknowledged, so the sender reroutes it.
                continue;
            }
            let mut envelope = Vec::with_capacity(group.iter().map(|it| it.messages.len()).sum());
            for batch in group {
                self.decode_batch(batch, &shared, &mut envelope);
            }
            if !envelope.is_empty() {
                handler.receive(self.from, envelope).await;
            }
        }
    }

    /// Decodes a batch of peer messages, and skips those that were already received.
    fn decode_batch(
        &self,
        batch: wire::Batch,
        shared: &Arc<PeerForwarderState>,
        envelope: &mut Vec<PeerEnvelope>,
    ) {
        let end = batch.first.saturating_add(batch.messages.len() as u64);
        let start = self.receive_state.mark_received(end);
        if start == end {
            return;
        }
        let now = Instant::now().into_std();
        let mut stanzas = 0;
        let mut common: Option<FlowControlPermit> = None;
        for (number, message) in (batch.first..).zip(batch.messages) {
            if number < start {
                continue;
            }
            let span = self
                .tracer
                .continue_trace(&message.traceparent, "xmpp.route");
            let opened = codec::decode(message, now);
            let since = opened.as_ref().map_or(now, |opened| opened.since);
            let permit = match common.take() {
                Some(permit) if is_within_age_tolerance(permit.since(), since) => permit,
                _ => self.credit.take(NO_LOAD, since),
            };
            common = Some(permit.clone());
            let is_awaited = opened.as_ref().is_ok_and(|opened| opened.is_awaited);
            let permit = permit.traced(span);
            let permit = permit.for_peer_message(&self.receive_state.settled, number, is_awaited);
            match opened {
                Ok(opened) if matches!(opened.message, PeerMessage::Flush) => {
                    let shared = Arc::clone(shared);
                    PeerForwarder { shared }.answer_flush(self.from, permit);
                }
                Ok(opened) => {
                    stanzas += load::stanzas(&opened.message);
                    envelope.push(PeerEnvelope {
                        permit: Some(permit),
                        number,
                        ..opened.message.into()
                    });
                }
                Err(error) => {
                    // Skip the message: decoding it again would fail too, and would block all later
                    // messages.
                    tracing::error!(
                        node = self.from.0,
                        number,
                        %error,
                        "cannot decode a message from another node; any stanzas in it are lost"
                    );
                    self.metrics.unreadable.increment();
                }
            }
        }
        self.metrics.received.add(stanzas);
    }
}

/// Adds the batches that wait behind `first`. A dispatch waits for the worker threads, so a busy node would fall behind
/// on small batches.
fn with_queued(first: wire::Batch, batches: &mut mpsc::Receiver<wire::Batch>) -> Vec<wire::Batch> {
    let (mut group, mut messages, mut bytes, mut next) = (Vec::new(), 0, 0, Some(first));
    while let Some(batch) = next.take() {
        if !batches.is_empty() {
            messages += batch.messages.len();
            bytes += batch.encoded_len();
            let has_room = messages < MAX_BATCH_MESSAGES && bytes < MAX_BATCH_BYTES;
            next = has_room.then(|| batches.try_recv().ok()).flatten();
        }
        group.push(batch);
    }
    group
}

/// The flow-control cost of a message from another node. It is zero, because the sending node
/// already limits the number of such messages.
const NO_LOAD: StanzaAndByteCount = StanzaAndByteCount {
    stanzas: 0,
    bytes: 0,
};

fn is_within_age_tolerance(one: std::time::Instant, other: std::time::Instant) -> bool {
    one.max(other).duration_since(one.min(other)) < AGE_TOLERANCE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queued_batches_are_dispatched_together_up_to_the_size_of_a_full_one() {
        let (half_count, half_bytes) = (MAX_BATCH_MESSAGES / 2, MAX_BATCH_BYTES / 2);
        for (count, bytes, taken) in [(1, 0, 4), (half_count, 0, 2), (1, half_bytes, 2)] {
            let message = wire::PeerMessage {
                traceparent: "x".repeat(bytes),
                ..Default::default()
            };
            let batch = |first| wire::Batch {
                first,
                table: 0,
                messages: vec![message.clone(); count],
            };
            let (queue, mut batches) = mpsc::channel(3);
            (1..4).for_each(|it| queue.try_send(batch(it)).unwrap());
            let group = with_queued(batch(0), &mut batches);
            assert!(group.iter().map(|it| it.first).eq(0..taken));
            assert_eq!(group.len() + batches.len(), 4);
        }
    }
}
