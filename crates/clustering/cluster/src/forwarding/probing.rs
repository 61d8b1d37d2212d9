//! Probes that measure the round-trip time of the forwarding path.

use std::time::Duration;

use futures_util::future::join_all;
use rookery_delivery::{
    HandledStanzaNotifier, NodeId, PeerEnvelope, PeerMessage, RoutedPayload, SenderCredit,
    StanzaAndByteCount,
};
use rookery_stanza::Jid;
use tokio::time::{Instant, sleep, timeout};

use super::PeerForwarder;
use super::metrics::ForwardingProbeResult;
use crate::monitor::poll_spacing;

/// Interval between the probes that measure the round-trip time to each other node.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// A probe that the peer has not acknowledged within this time counts as lost.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// The placeholder JID that probes carry as their sender.
pub(super) const PROBE_SENDER: &str = "probe.invalid";

const NO_LOAD: StanzaAndByteCount = StanzaAndByteCount {
    stanzas: 0,
    bytes: 0,
};

/// Builds the message that measures round-trip time: a presence probe without recipients.
///
/// It takes the same path as stanzas, and every node version decodes and ignores it.
fn probe() -> Option<PeerMessage> {
    let nobody = Jid::parse(PROBE_SENDER).ok()?;
    Some(PeerMessage::Stanzas(RoutedPayload::Probe(
        nobody,
        Vec::new(),
    )))
}

// === impl PeerForwarder ===

impl PeerForwarder {
    /// Periodically measures the round-trip time to each node that `others` returns.
    #[expect(clippy::infinite_loop, reason = "its scope ends it")]
    pub(crate) async fn probe_all(&self, others: impl Fn() -> Vec<NodeId>) {
        loop {
            let nodes = others();
            let pause = sleep(PROBE_INTERVAL * poll_spacing(nodes.len() + 1));
            join_all(nodes.into_iter().map(|node| self.probe(node))).await;
            pause.await;
        }
    }

    /// Probes a node and records the result, unless the node goes down meanwhile.
    async fn probe(&self, node: NodeId) {
        let (Some(queue), Some(message)) = (self.queue(node), probe()) else {
            return;
        };
        let begun = Instant::now();
        // Attach a drop guard (`permit`) to the probe. When the peer acknowledges the probe, the
        // queue drops the guard, which wakes this task.
        let settlements = HandledStanzaNotifier::new();
        let permit = SenderCredit::new(NO_LOAD).take(NO_LOAD, begun.into_std());
        let permit = Some(permit.report_when_settled(&settlements, 0..1));
        let posted = queue.post(PeerEnvelope {
            permit,
            ..message.into()
        });
        let is_settled = posted.is_ok() && timeout(PROBE_TIMEOUT, settlements.next()).await.is_ok();
        if queue.depth().is_none() {
            return;
        }
        if is_settled {
            queue.metrics.probe_time.observe(begun.elapsed());
        }
        let result = if is_settled {
            ForwardingProbeResult::Ok
        } else {
            ForwardingProbeResult::Lost
        };
        queue.metrics.probes.of(result).increment();
    }
}
