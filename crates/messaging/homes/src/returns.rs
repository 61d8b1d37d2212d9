//! Sends unprocessed stanzas back to the node that they came from, if this node does not own their account or room.

use std::collections::{BTreeMap, BTreeSet};

use rookery_delivery::{
    ClusterPeerRouting, FlowControlPermit, NodeId, PeerEnvelope, PeerMessage, ReturnedPeerMessages,
    StanzaSourceNode, UnprocessedPeerMessageRef,
};
use rookery_stanza::BareJid;

/// Collects the unprocessed peer messages that this node returns to their senders.
#[derive(Debug, Default)]
pub struct PeerMessagesToReturn {
    /// The items to return, by sender and recipient, collected until the next [`post`](Self::post).
    batches: BTreeMap<(NodeId, BareJid), ReturnedMessageBatch>,
    /// The (sending node, recipient) pairs for which this node has sent a stanza back. To preserve
    /// order, it sends back the pair's later stanzas too, until the sending node asks for all its
    /// unprocessed stanzas.
    unrecalled: BTreeSet<(NodeId, BareJid)>,
}

#[derive(Debug, Default)]
struct ReturnedMessageBatch {
    unprocessed: Vec<UnprocessedPeerMessageRef>,
    /// The sequence number of the last peer message that this node has either processed or sent back.
    last_examined: u64,
    /// Flow-control permits of the messages being sent back. Holding them delays the
    /// acknowledgement until the sending node has the messages again.
    permits: Vec<FlowControlPermit>,
}

// === impl PeerMessagesToReturn ===

impl PeerMessagesToReturn {
    /// Whether all messages from `sender` for the account or room `key` must be sent back, even if
    /// this node owns `key` again. Otherwise they would overtake a stanza that was already sent
    /// back.
    pub fn is_returning(&self, sender: NodeId, key: &BareJid) -> bool {
        !self.unrecalled.is_empty() && self.unrecalled.contains(&(sender, key.clone()))
    }

    /// Queues an unprocessed stanza to be sent back to the node that it came from, because this
    /// node does not own the account or room `key`.
    pub fn return_item(
        &mut self,
        key: &BareJid,
        source: StanzaSourceNode,
        permit: Option<FlowControlPermit>,
    ) {
        let StanzaSourceNode::Node { node, number, item } = source else {
            return;
        };
        self.unrecalled.insert((node, key.clone()));
        let batch = self.batches.entry((node, key.clone())).or_default();
        batch.last_examined = batch.last_examined.max(number);
        batch.permits.extend(permit);
        match batch.unprocessed.last_mut() {
            Some(last) if last.number == number => last.items.push(item),
            _ => batch.unprocessed.push(UnprocessedPeerMessageRef {
                number,
                items: vec![item],
            }),
        }
    }

    /// Queues the reply to a node that has asked to get back its unprocessed stanzas for the
    /// account or room `key`. The caller must already have processed or sent back that node's
    /// earlier messages.
    pub fn answer_recall(&mut self, key: &BareJid, recall: StanzaSourceNode) {
        if let StanzaSourceNode::Node { node, number, .. } = recall {
            self.unrecalled.remove(&(node, key.clone()));
            let batch = self.batches.entry((node, key.clone())).or_default();
            batch.last_examined = batch.last_examined.max(number);
        }
    }

    /// Forgets a sender that is down.
    pub fn forget(&mut self, sender: NodeId) {
        self.unrecalled.retain(|(node, _)| *node != sender);
    }

    /// Sends the collected unprocessed messages back to the nodes that they came from. This also
    /// serves as the reply to a node that has asked for them.
    pub fn post(&mut self, nodes: &dyn ClusterPeerRouting) {
        while let Some(((node, key), batch)) = self.batches.pop_first() {
            let message = PeerMessage::Returned(ReturnedPeerMessages {
                key,
                unprocessed: batch.unprocessed,
                last_examined: batch.last_examined,
            });
            let envelope = PeerEnvelope {
                permit: FlowControlPermit::merge(batch.permits),
                ..message.into()
            };
            // The error is ignored: a sender that is down does not need its messages back.
            drop(nodes.post(node, envelope));
        }
    }
}
