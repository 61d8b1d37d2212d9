//! Probes: how long a message takes to another node and until this one knows that it was settled, measured on one clock.

use std::time::Duration;

use futures_util::future::join_all;
use rookery_delivery::{Credit, Envelope, Load, NodeId, PeerMessage, Settlements, Stanzas};
use rookery_stanza::Jid;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::Forwarder;
use super::metrics::Probed;

/// How often each other node gets a probe.
const EACH: Duration = Duration::from_secs(5);

/// A probe that is not settled by then is lost.
const PATIENCE: Duration = Duration::from_secs(4);

/// The sender of a probe.
pub(super) const NOBODY: &str = "probe.invalid";

const NOTHING: Load = Load {
    stanzas: 0,
    bytes: 0,
};

/// A question for the presence of nobody, from nobody. It goes all the way that stanzas go, and any version of a node reads it and has
/// nothing to do for it.
fn probe() -> Option<PeerMessage> {
    let nobody = Jid::parse(NOBODY).ok()?;
    Some(PeerMessage::Stanzas(Stanzas::Probe(nobody, Vec::new())))
}

// === impl Forwarder ===

impl Forwarder {
    /// Sends a probe to each of the `others`, again and again.
    #[expect(clippy::infinite_loop, reason = "its scope ends it")]
    pub(crate) async fn probe_all(&self, others: impl Fn() -> Vec<NodeId>) {
        let mut rounds = interval(EACH);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            rounds.tick().await;
            join_all(others().into_iter().map(|node| self.probe(node))).await;
        }
    }

    /// Sends a probe to a node, and takes note of what became of it, unless the node is gone meanwhile.
    async fn probe(&self, node: NodeId) {
        let (Some(queue), Some(message)) = (self.queue(node), probe()) else {
            return;
        };
        let begun = Instant::now();
        // The credit of this message is given back when the other node has settled it.
        let settlements = Settlements::new();
        let permit = Credit::new(NOTHING).take(NOTHING, begun.into_std());
        let permit = Some(permit.settling(&settlements, 0..1));
        let posted = queue.post(Envelope {
            permit,
            ..message.into()
        });
        let is_settled = posted.is_ok() && timeout(PATIENCE, settlements.next()).await.is_ok();
        if queue.depth().is_none() {
            return;
        }
        if is_settled {
            queue.metrics.probe_time.observe(begun.elapsed());
        }
        let result = if is_settled { Probed::Ok } else { Probed::Lost };
        queue.metrics.probes.of(result).increment();
    }
}
