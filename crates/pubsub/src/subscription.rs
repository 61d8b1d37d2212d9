//! §4.2: subscriptions to a node.

use rookery_stanza::Jid;

/// A subscription to a node. An address has one at most.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Subscription {
    /// The subscriber's bare or full JID.
    pub(crate) jid: Jid,
    /// Whether an owner has yet to approve it (§8.6).
    pub(crate) pending: bool,
}

impl Subscription {
    /// The state on the wire.
    pub(crate) fn state(&self) -> &'static str {
        if self.pending {
            "pending"
        } else {
            "subscribed"
        }
    }
}
