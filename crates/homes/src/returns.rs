//! The receiver's side of a home move: a node that does not have a home returns the unprocessed messages for it.

use std::collections::{BTreeMap, BTreeSet};

use rookery_delivery::{
    Envelope, NodeId, Nodes, PeerMessage, Permit, ReturnedMessages, Source, UnprocessedItems,
};
use rookery_stanza::BareJid;

/// Collects the unprocessed peer messages that this node returns to their senders.
#[derive(Debug, Default)]
pub struct Returns {
    /// The items to return, by sender and recipient, collected until the next [`post`](Self::post).
    batches: BTreeMap<(NodeId, BareJid), Batch>,
    /// Senders to which an item was returned, and that have not yet recalled their remaining items.
    unrecalled: BTreeSet<(NodeId, BareJid)>,
}

#[derive(Debug, Default)]
struct Batch {
    unstarted: Vec<UnprocessedItems>,
    /// The number of the last peer message that was examined.
    upto: u64,
    /// Delays the acknowledgement of the peer messages until their sender has received them back.
    permits: Vec<Permit>,
}

// === impl Returns ===

impl Returns {
    /// Whether all messages from `sender` for `key` must be returned, even if this node is the owner again. Otherwise
    /// they would overtake an item that was already returned.
    pub fn is_returning(&self, sender: NodeId, key: &BareJid) -> bool {
        !self.unrecalled.is_empty() && self.unrecalled.contains(&(sender, key.clone()))
    }

    /// Returns an item to the node that sent it.
    pub fn give_back(&mut self, key: &BareJid, source: Source, permit: Option<Permit>) {
        let Source::Node { node, number, item } = source else {
            return;
        };
        self.unrecalled.insert((node, key.clone()));
        let batch = self.batches.entry((node, key.clone())).or_default();
        batch.upto = batch.upto.max(number);
        batch.permits.extend(permit);
        match batch.unstarted.last_mut() {
            Some(last) if last.number == number => last.items.push(item),
            _ => batch.unstarted.push(UnprocessedItems {
                number,
                items: vec![item],
            }),
        }
    }

    /// Queues the answer to a recall. The caller must have processed or returned all earlier messages of its sender.
    pub fn answer_recall(&mut self, key: &BareJid, recall: Source) {
        if let Source::Node { node, number, .. } = recall {
            self.unrecalled.remove(&(node, key.clone()));
            let batch = self.batches.entry((node, key.clone())).or_default();
            batch.upto = batch.upto.max(number);
        }
    }

    /// Forgets a sender that is down.
    pub fn forget(&mut self, sender: NodeId) {
        self.unrecalled.retain(|(node, _)| *node != sender);
    }

    /// Sends the collected returns and recall answers to their nodes.
    pub fn post(&mut self, nodes: &dyn Nodes) {
        while let Some(((node, key), batch)) = self.batches.pop_first() {
            let message = PeerMessage::Returned(ReturnedMessages {
                key,
                unbegun: batch.unstarted,
                upto: batch.upto,
            });
            let envelope = Envelope {
                permit: Permit::of_all(batch.permits),
                ..message.into()
            };
            // The error is ignored: a sender that is down does not need its messages back.
            drop(nodes.post(node, envelope));
        }
    }
}
