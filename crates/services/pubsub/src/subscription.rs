//! Subscriptions to a pubsub node (XEP-0060 §4.2).

use rookery_stanza::Jid;

/// A subscription to a pubsub node. Each JID has at most one per node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PubsubSubscription {
    /// The subscriber's bare or full JID.
    pub(crate) jid: Jid,
    /// Whether the subscription still awaits an owner's approval (§8.6).
    pub(crate) pending: bool,
}

impl PubsubSubscription {
    /// The value of the `subscription` attribute.
    pub(crate) fn state(&self) -> &'static str {
        if self.pending {
            "pending"
        } else {
            "subscribed"
        }
    }
}
