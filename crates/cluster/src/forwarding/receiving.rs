//! Peer messages that come from another node are handed in, in order and once.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use rookery_delivery::{Credit, Envelope, Load, NodeId, PeerMessage, Permit};
use rookery_telemetry::Tracer;
use rookery_wire::forwarding as wire;
use rookery_wire::{Caller, forwarding::forwarding_server::Forwarding};
use tokio::sync::{SetOnce, mpsc};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use super::answers::Record;
use super::metrics::PeerMetrics;
use super::{Forwarder, Shared, codec, load};
use crate::peer_api::Answers;

/// As many batches of one node wait at most; the others stay where they are.
const BATCHES: usize = 8;

/// Peer messages that were caused within this time have one age.
const ABOUT: Duration = Duration::from_millis(10);

/// Where other nodes hand in their peer messages. It is closed until this node has queues.
#[derive(Clone, Debug, Default)]
pub(crate) struct ForwardingService(Arc<SetOnce<Forwarder>>);

/// What comes from one run of another node.
#[derive(Clone, Debug)]
pub(super) struct Inbox {
    pub(super) batches: mpsc::Sender<wire::Batch>,
    pub(super) record: Arc<Record>,
}

/// Hands peer messages of one run of another node in.
struct Receiving {
    from: NodeId,
    record: Arc<Record>,
    metrics: PeerMetrics,
    credit: Arc<Credit>,
    tracer: Tracer,
}

// === impl ForwardingService ===

impl ForwardingService {
    /// Lets peer messages in.
    pub(crate) fn open(&self, forwarder: Forwarder) {
        if self.0.set(forwarder).is_err() {
            tracing::error!("this node has queues already");
        }
    }
}

#[tonic::async_trait]
impl Forwarding for ForwardingService {
    type ForwardStream = Answers;

    async fn forward(
        &self,
        request: Request<Streaming<wire::Batch>>,
    ) -> Result<Response<Answers>, Status> {
        let caller = request.extensions().get::<Caller>();
        let caller = caller.ok_or_else(|| Status::unauthenticated("who calls?"))?;
        let forwarder = self.0.get();
        let forwarder =
            forwarder.ok_or_else(|| Status::unavailable("this node has no homes yet"))?;
        let caller = caller.clone();
        let answers = forwarder.accept(&caller, request.into_inner().boxed())?;
        Ok(Response::new(answers))
    }
}

// === impl Shared ===

impl Shared {
    /// The inbox of whoever calls.
    pub(super) fn inbox(self: &Arc<Self>, caller: &Caller) -> Result<Inbox, Status> {
        let from = NodeId(caller.run_id.into());
        let mut inboxes = self.inboxes.lock();
        if let Some(inbox) = inboxes.get(&from) {
            return if inbox.batches.is_closed() {
                Err(over())
            } else {
                Ok(inbox.clone())
            };
        }
        let (batches, waiting) = mpsc::channel(BATCHES);
        let record = Arc::new(Record::new(self.run.0, Arc::clone(&self.silent)));
        let receiving = Receiving {
            from,
            record: Arc::clone(&record),
            metrics: self.metrics.peer(&caller.address),
            credit: Credit::new(Load {
                stanzas: usize::MAX,
                bytes: usize::MAX,
            }),
            tracer: self.tracer.clone(),
        };
        let task = receiving.run(waiting, Arc::clone(self));
        let spawned = self.scope.spawn("peer messages of another node", task);
        spawned.map_err(|closed| Status::unavailable(closed.to_string()))?;
        let inbox = Inbox { batches, record };
        inboxes.insert(from, inbox.clone());
        Ok(inbox)
    }
}

/// The caller has been given up by the others.
pub(super) fn over() -> Status {
    Status::failed_precondition("this run of the caller is over")
}

// === impl Receiving ===

impl Receiving {
    /// Hands peer messages in until the run is over. Not done by the stream that they come by: what is handed in must not end
    /// half way when that breaks.
    async fn run(self, mut batches: mpsc::Receiver<wire::Batch>, shared: Arc<Shared>) {
        let handler = shared.handler.wait().await;
        while let Some(batch) = batches.recv().await {
            shared.table.reaches(batch.table).await;
            // The table is as new as that of the sender was: if the run is not in it, it is over.
            if shared.table.address(self.from).is_none() {
                tracing::info!(
                    node = self.from.0,
                    "peer messages of a run that is over are refused"
                );
                shared.inboxes.lock().remove(&self.from);
                return;
            }
            if shared.silent.load(Ordering::SeqCst) {
                // Its sender will resend it elsewhere.
                continue;
            }
            let envelope = self.open(batch, &shared);
            if !envelope.is_empty() {
                handler.receive(self.from, envelope).await;
            }
        }
    }

    /// The peer messages of a batch that are new.
    fn open(&self, batch: wire::Batch, shared: &Arc<Shared>) -> Vec<Envelope> {
        let end = batch.first.saturating_add(batch.messages.len() as u64);
        let start = self.record.begin(end);
        if start == end {
            return Vec::new();
        }
        let now = Instant::now().into_std();
        let mut envelope = Vec::with_capacity(batch.messages.len());
        let mut stanzas = 0;
        let mut common: Option<Permit> = None;
        for (number, message) in (batch.first..).zip(batch.messages) {
            if number < start {
                continue;
            }
            let span = self.tracer.follow(&message.traceparent, "xmpp.route");
            let opened = codec::open(message, now);
            let since = opened.as_ref().map_or(now, |opened| opened.since);
            let permit = match common.take() {
                Some(permit) if is_about(permit.since(), since) => permit,
                _ => self.credit.take(NOTHING, since),
            };
            common = Some(permit.clone());
            let is_awaited = opened.as_ref().is_ok_and(|opened| opened.is_awaited);
            let permit = permit.traced(span);
            let permit = permit.of_letter(&self.record.settled, number, is_awaited);
            match opened {
                Ok(opened) if matches!(opened.message, PeerMessage::Flush) => {
                    let shared = Arc::clone(shared);
                    Forwarder { shared }.answer_flush(self.from, permit);
                }
                Ok(opened) => {
                    stanzas += load::stanzas(&opened.message);
                    envelope.push(Envelope {
                        permit: Some(permit),
                        number,
                        ..opened.message.into()
                    });
                }
                Err(error) => {
                    // It would make no more sense the next time, and all others wait behind it.
                    tracing::error!(node = self.from.0, number, %error, "a peer message is lost");
                    self.metrics.unreadable.increment();
                }
            }
        }
        self.metrics.received.add(stanzas);
        envelope
    }
}

/// Peer messages are bounded where they come from.
const NOTHING: Load = Load {
    stanzas: 0,
    bytes: 0,
};

fn is_about(one: std::time::Instant, other: std::time::Instant) -> bool {
    one.max(other).duration_since(one.min(other)) < ABOUT
}
