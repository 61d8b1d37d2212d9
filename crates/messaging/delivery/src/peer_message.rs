//! Peer messages: how nodes exchange stanzas and session state with an account's or room's *home*, its one actor.
//!
//! On each node, one *shard* (a worker thread's actor) handles all traffic of an account. If the home is on another
//! node, the shard forwards the stanzas from and to the account there, and delivers the replies to the local sessions.
//!
//! The sender keeps a peer message until the receiver has acknowledged it as processed. A node that is not the
//! account's home returns the unprocessed messages ([`ReturnedPeerMessages`]). The sender resends them to the next home,
//! ahead of newer ones.

use std::fmt;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{BareJid, Jid, Stanza, StanzaDedupId, StanzaError, StoredMessageId};

use crate::block_updates::FederationBlockUpdate;
use crate::credit::FlowControlPermit;
use crate::home::{BindParams, BoundResource};
use crate::routed::RoutedPayload;
use crate::session::{
    BatchRejectReason, SessionCloseReason, SessionDelivery, SessionId, SessionKey,
};

/// Identifies a node from the start of its process to its exit. A restarted node gets a new id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct NodeId(pub u64);

/// The node and peer message that a stanza came from. Used to send the stanza back if another node
/// now handles its recipient.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StanzaSourceNode {
    /// The stanza originated on this node.
    #[default]
    Here,
    /// The stanza came from another node, in a numbered peer message that the node can resend.
    Node {
        /// The node that sent the stanza.
        node: NodeId,
        /// The number of the peer message.
        number: u64,
        /// The index of the stanza or recipient within the peer message.
        item: u32,
    },
}

impl StanzaSourceNode {
    /// The node that sent the stanza; `None` if the stanza originated on this node.
    pub fn node(self) -> Option<NodeId> {
        match self {
            Self::Here => None,
            Self::Node { node, .. } => Some(node),
        }
    }

    /// Returns this source with its item index set to `at`: the position of a stanza or recipient
    /// within the message that the other node sent.
    #[must_use]
    pub fn item(mut self, at: u32) -> Self {
        if let Self::Node { item, .. } = &mut self {
            *item = at;
        }
        self
    }
}

/// A peer message with its delivery metadata.
#[derive(Debug)]
pub struct PeerEnvelope {
    /// The peer message to deliver.
    pub message: PeerMessage,
    /// Counts the message's stanzas against their original sender's in-flight limit, until they are
    /// delivered, stored or bounced. Each receiving node creates its own permit.
    pub permit: Option<FlowControlPermit>,
    /// The message's sequence number between this sender and receiver; 0 until the message is sent.
    pub number: u64,
    /// For a message to several recipients that was split: the position of each remaining recipient
    /// in the original message.
    pub items: Option<Box<[u32]>>,
}

/// A message from one cluster node to another, such as routed stanzas or a session's state.
#[derive(Clone, Debug)]
pub enum PeerMessage {
    /// Stanzas for accounts that the receiving node handles.
    Stanzas(RoutedPayload),
    /// A stanza for a room, a pubsub service, a remote domain or a component.
    ForService(Stanza, Option<StanzaDedupId>),
    /// A notice for the federation service of the receiving node.
    Notice(FederationBlockUpdate),
    /// A message from a session on the sending node to the actor of its account.
    FromSession(SessionKey, SessionToAccountMessage),
    /// A message from the actor of an account to a session on the receiving node.
    ToSession(SessionKey, AccountToSessionMessage),
    /// Reports the sending node's sessions of an account to the node that has taken the account
    /// over.
    Register(BareJid, Vec<SessionRegistration>),
    /// The sending node has taken over this account, and asks the receiving node which sessions of
    /// the account it has. Answered by `Register`.
    AskToRegister(BareJid),
    /// An account, room or domain has moved, and the sender asks its former node to hand back the
    /// sender's unprocessed messages. Answered by [`ReturnedPeerMessages`].
    Recall(BareJid),
    /// Messages that a node hands back unprocessed, because it does not handle their recipient.
    Returned(ReturnedPeerMessages),
    /// The account was removed or its password changed: its sessions end, and its data are read again.
    CloseAccount(BareJid, SessionCloseReason),
    /// Sent by a node that is about to exit, to learn when it is safe to do so. The receiver
    /// acknowledges it once it has nothing in flight to that node, and takes no other action.
    Flush,
}

/// Peer messages for one account, room or domain that a node returns to their sender without processing them.
#[derive(Clone, Debug)]
pub struct ReturnedPeerMessages {
    /// The account, room or domain that the messages were for.
    pub key: BareJid,
    /// The unprocessed peer messages, in the order in which they were sent.
    pub unprocessed: Vec<UnprocessedPeerMessageRef>,
    /// The sequence number of the last peer message that the node has either processed or returned.
    pub last_examined: u64,
}

/// Identifies a returned peer message, or a part of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnprocessedPeerMessageRef {
    /// The sequence number of the peer message.
    pub number: u64,
    /// Indices of the returned stanzas or recipients. A message with a single item has index 0.
    pub items: Vec<u32>,
}

/// The state of a session, as sent to a node that takes over the session's account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionRegistration {
    /// The full JID and id of the session.
    pub key: SessionKey,
    /// The serialised [session state](AccountToSessionMessage::State), as last sent by the node that
    /// owned the account before.
    pub state: Bytes,
    /// Ids of the stored messages that were delivered to the session and that its client has not confirmed.
    pub unconfirmed: Vec<StoredMessageId>,
    /// Ids of the stored messages that the client has confirmed, but whose confirmation may not be persisted.
    pub confirmed: Vec<StoredMessageId>,
    /// The session is moving to another node, and accepts no deliveries until it has registered there.
    pub is_suspended: bool,
}

/// A client's stanza on its way to the node that owns the client's account.
#[derive(Clone, Debug)]
pub struct ClientStanza {
    /// The stanza that the client sent.
    pub stanza: Stanza,
    /// The deduplication id, which identifies the message if it is resent to another node after a
    /// crash.
    pub ingress: Option<StanzaDedupId>,
}

/// A message from a session to its account's actor on another node. It carries a call of
/// [`crate::AccountActors`], or the result of a call of [`crate::SessionDeliverySink`].
#[derive(Clone, Debug)]
pub enum SessionToAccountMessage {
    /// Binds the session's resource, which the cluster's routing table has already reserved for it.
    Bind(BindParams),
    /// Stanzas from the client, in order.
    Submit(Vec<ClientStanza>),
    /// The session has ended with these stanzas undelivered.
    Unbind(Vec<SessionDelivery>),
    /// The client has received the stored messages with these ids.
    Confirmed(Vec<StoredMessageId>),
    /// The session has lost its connection, and has these messages queued.
    Detached(Vec<SessionDelivery>),
    /// The client is connected, and is active or inactive (XEP-0352).
    Connected(ClientState),
    /// The session rejected these deliveries.
    Refused(BatchRejectReason, Vec<SessionDelivery>),
    /// Bytes queued for the client. Sent when the queue grows long, and when it has drained.
    Queued(usize),
    /// The session is about to move to another node.
    Suspend,
}

/// A message from an account's actor to a session on another node.
#[derive(Clone, Debug)]
pub enum AccountToSessionMessage {
    /// The result of the session's bind request.
    Bound(Result<BoundResource, StanzaError>),
    /// Stanzas for the session's client, in order.
    Deliver(Vec<SessionDelivery>),
    /// Closes the session.
    Close(SessionCloseReason),
    /// The account's actor has unbound the session, so the session's node may free its resource
    /// ([`ClusterPeerRouting::released`]).
    Released,
    /// The serialised state that the account keeps for the session. The session's node caches it,
    /// and passes it on if another node takes over the account.
    State(Bytes),
    /// The account's actor has paused deliveries, so the session may move to another node.
    Suspended,
}

/// The interface for looking up which node has an account, session or component, and for sending
/// messages to other nodes.
pub trait ClusterPeerRouting: Send + Sync + fmt::Debug {
    /// The id of this node.
    fn own_id(&self) -> NodeId;

    /// The ids of the other nodes that are serving clients.
    fn others(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// The node that runs the actor (home) of an account; `None` if it is this node.
    fn home(&self, account: &BareJid) -> Option<NodeId>;

    /// The fencing token (epoch) for this node's store writes to an account. The store rejects
    /// writes with an older token. `None` if another node handles the account.
    fn epoch(&self, account: &BareJid) -> Option<u64>;

    /// The bound sessions of an account, with their nodes.
    fn sessions(&self, account: &BareJid) -> Vec<(SessionKey, NodeId)>;

    /// Keeps the accounts that have a session. May also keep those whose node has just died.
    fn retain_online(&self, accounts: &mut Vec<&BareJid>) {
        accounts.retain(|it| !self.sessions(it).is_empty());
    }

    /// The sessions of an account that have moved between nodes.
    ///
    /// Only bound sessions move, so these are certainly bound. Any other session in the routing table may still be
    /// binding.
    fn moved_sessions(&self, account: &BareJid) -> Vec<SessionId>;

    /// Whether `node` ignores the confirmations that a session carries for moving ones. No supported peer does.
    fn ignores_move_confirmations(&self, _node: NodeId) -> bool {
        false
    }

    /// Whether any node of the cluster is serving clients. If none is, all are stopping or
    /// starting, and may have saved their sessions to disk.
    fn is_any_serving(&self) -> bool;

    /// Whether this node is serving, and so neither starting nor draining.
    fn is_serving(&self) -> bool;

    /// Whether the node process with this id has neither exited nor been declared dead.
    fn is_alive(&self, node: NodeId) -> bool;

    /// The node to which the component of `domain` is connected; `None` if it is on no other node.
    fn component(&self, domain: &str) -> Option<NodeId>;

    /// Sends a peer message and returns its sequence number. Messages arrive in order, exactly once.
    ///
    /// # Errors
    /// Returns the message if the node is down, or if the queue is full and the message may be refused.
    fn post(&self, to: NodeId, envelope: PeerEnvelope) -> Result<u64, Box<PeerEnvelope>>;

    /// Sends a request to the service of `domain` on another node, and waits for its answer. Unlike a peer message,
    /// the request is neither ordered nor resent. `None` if no answer comes.
    fn call_service(
        &self,
        node: NodeId,
        domain: &str,
        request: Bytes,
    ) -> BoxFuture<'static, Option<Bytes>> {
        let _ = (node, domain, request);
        Box::pin(std::future::ready(None))
    }

    /// The sequence number up to which the node `by` has acknowledged all peer messages as processed.
    fn settled_up_to(&self, by: NodeId) -> u64;

    /// Removes from the send queue the messages that node `from` has handed back unprocessed, and
    /// returns them so that the caller can resend them in order. That node will not acknowledge
    /// them.
    fn take_back(&self, from: NodeId, unbegun: &[UnprocessedPeerMessageRef]) -> Vec<PeerEnvelope>;

    /// Frees a local session's resource in the cluster's routing table. Called by this node's actor
    /// for the account, after the session has been unbound.
    fn released(&self, session: &SessionKey);
}

/// Handles cluster events, and messages from other nodes, for this node's accounts and services.
pub trait ClusterEventHandler: Send + Sync + fmt::Debug {
    /// Handles peer messages from a node, in order. Dropping a message's permit acknowledges it. The caller awaits the
    /// future before it passes more.
    fn receive(&self, from: NodeId, messages: Vec<PeerEnvelope>) -> BoxFuture<'_, ()>;

    /// Handles a node going down: reroutes, in order, the peer messages that the node has not acknowledged.
    fn node_down(&self, node: NodeId, unsettled: Vec<PeerEnvelope>) -> BoxFuture<'_, ()>;

    /// Restores a session that has moved to this node from its serialised state.
    fn session_arrived(&self, session: SessionKey, written: Bytes) -> BoxFuture<'_, ()>;

    /// Handles a local session having moved to another node.
    fn session_left(&self, session: SessionKey) -> BoxFuture<'_, ()>;

    /// Handles an account moving to another node. Called if this node owned the account, or has
    /// sessions of it.
    ///
    /// The account may be back by now. State that was loaded with a fencing token below `epoch` is stale either way.
    fn home_moved(&self, account: BareJid, epoch: u64) -> BoxFuture<'_, ()>;

    /// Handles a change of the cluster's nodes, after which accounts without sessions may belong to
    /// a different node.
    fn nodes_changed(&self) -> BoxFuture<'_, ()>;

    /// Has the accounts send unavailable presence for sessions that were lost when their node
    /// crashed.
    fn sessions_lost(&self, sessions: Vec<Jid>) -> BoxFuture<'_, ()>;
}

// === impl PeerMessage ===

impl PeerMessage {
    /// Splits off the stanzas or recipients at these indices. Also returns whether the remainder is empty.
    ///
    /// A message with a single item is taken whole.
    #[must_use]
    pub fn split_off(&mut self, items: &[u32]) -> (Self, bool) {
        fn divide<T>(all: &mut Vec<T>, items: &[u32]) -> Vec<T> {
            let mut at = 0_u32;
            let is_taken = |_: &mut T| {
                at += 1;
                items.contains(&(at - 1))
            };
            all.extract_if(.., is_taken).collect()
        }
        match self {
            Self::FromSession(session, SessionToAccountMessage::Submit(batch)) => {
                let taken = SessionToAccountMessage::Submit(divide(batch, items));
                (Self::FromSession(session.clone(), taken), batch.is_empty())
            }
            Self::Stanzas(RoutedPayload::Many(stanza, to)) => {
                let taken = RoutedPayload::Many(stanza.clone(), divide(to, items));
                (Self::Stanzas(taken), to.is_empty())
            }
            Self::Stanzas(RoutedPayload::Probe(from, to)) => {
                let taken = RoutedPayload::Probe(from.clone(), divide(to, items));
                (Self::Stanzas(taken), to.is_empty())
            }
            whole => (whole.clone(), true),
        }
    }
}

// === impl PeerEnvelope ===

impl From<PeerMessage> for PeerEnvelope {
    fn from(message: PeerMessage) -> Self {
        Self {
            message,
            permit: None,
            number: 0,
            items: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::{Jid, PresenceType};

    use super::*;

    #[test]
    fn take_splits_the_recipients_of_a_peer_message() {
        let jid = |number: u32| Jid::parse(&format!("user{number}@example.com")).unwrap();
        let presence = Stanza::presence(PresenceType::Available);
        let mut message =
            PeerMessage::Stanzas(RoutedPayload::Many(presence, (0..4).map(jid).collect()));
        let to = |message: &PeerMessage| match message {
            PeerMessage::Stanzas(RoutedPayload::Many(_, to)) => to.clone(),
            _ => Vec::new(),
        };
        let (taken, is_empty) = message.split_off(&[1, 3]);
        assert_eq!((to(&taken), is_empty), (vec![jid(1), jid(3)], false));
        assert_eq!(to(&message), [jid(0), jid(2)]);
        assert!(PeerMessage::Recall(jid(1).bare()).split_off(&[0]).1);
    }
}
