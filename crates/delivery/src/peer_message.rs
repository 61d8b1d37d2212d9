//! The ports between the homes of one node and those of the others: peer messages.
//!
//! On each node, everything about an account goes through one shard. If the account's home is on another node, that shard
//! posts to it what the account's sessions here say and what anybody here sends to the account, and hands what comes back
//! to those sessions.
//!
//! A peer message stays with its sender until the other node has settled it. A node that is not the home of an account (any more)
//! gives back what it has not begun ([`Returned`]); the sender posts it to the next home, before anything later.

use std::fmt;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{BareJid, IngressId, Jid, RowId, Stanza, StanzaError};

use crate::credit::Permit;
use crate::home::{BindTerms, BoundResource};
use crate::notice::Notice;
use crate::routed::Stanzas;
use crate::session::{Close, Delivery, Refusal, SessionId, SessionKey};

/// One run of a node's process. None that ever was has the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct NodeId(pub u64);

/// Where an input came from, so that a node that is not its owner can return it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Source {
    /// From this node, without a number.
    #[default]
    Here,
    /// From the outbox of a node.
    Node {
        /// The sender.
        node: NodeId,
        /// The number of the peer message.
        number: u64,
        /// Which of its stanzas or recipients it is.
        item: u32,
    },
}

impl Source {
    /// The node whose outbox has sent the input.
    pub fn node(self) -> Option<NodeId> {
        match self {
            Self::Here => None,
            Self::Node { node, .. } => Some(node),
        }
    }

    /// The source of one stanza or recipient of the same peer message.
    #[must_use]
    pub fn item(mut self, at: u32) -> Self {
        if let Self::Node { item, .. } = &mut self {
            *item = at;
        }
        self
    }
}

/// A peer message on its way.
#[derive(Debug)]
pub struct Envelope {
    /// What it says.
    pub message: PeerMessage,
    /// The credit of whoever caused it, given back when it is settled: all that came of it is durable, handed over or
    /// answered. Each node that it comes to has one of its own.
    pub permit: Option<Permit>,
    /// Its number among the peer messages of its sender to its recipient; 0 before it is posted.
    pub number: u64,
    /// Which of its recipients are in it, where only some are.
    pub items: Option<Box<[u32]>>,
}

/// What the homes of one node send to another.
#[derive(Clone, Debug)]
pub enum PeerMessage {
    /// Stanzas for accounts whose homes are there. Older nodes also send stanzas for services like this, and cannot take those back.
    Stanzas(Stanzas),
    /// A stanza for a room, a pubsub service, a remote domain or a component.
    ForService(Stanza, Option<IngressId>),
    /// For the federation service.
    Notice(Notice),
    /// From a session that lives here, to the home of its account.
    FromSession(SessionKey, FromSession),
    /// From the home of an account, to a session that lives there.
    ToSession(SessionKey, ToSession),
    /// The sessions of an account that live here, to its new home.
    Register(BareJid, Vec<Registration>),
    /// From the new home of an account: the sessions that live there shall register.
    AskToRegister(BareJid),
    /// To the former owner of a key: what it has not started is wanted back. Answered by [`Returned`].
    Recall(BareJid),
    /// From a node that is not the owner of a key.
    Returned(Returned),
    /// The account was removed or its password changed: its sessions end, and its data are read again.
    CloseAccount(BareJid, Close),
    /// From a node that is about to exit. It is settled when nothing is in flight to that node, and reaches no home.
    Flush,
}

/// The peer messages for one key that a node has received and not started.
#[derive(Clone, Debug)]
pub struct Returned {
    /// The account, room or domain.
    pub key: BareJid,
    /// The peer messages, in order.
    pub unbegun: Vec<Unprocessed>,
    /// All peer messages up to this one have been looked at.
    pub upto: u64,
}

/// A peer message, or a part of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unprocessed {
    /// Its number.
    pub number: u64,
    /// Which of its stanzas or recipients, counted from 0. A peer message that has one thing to say has 0.
    pub items: Vec<u32>,
}

/// A session, as the node where it lives registers it with a new home of its account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The session.
    pub key: SessionKey,
    /// What the last home that knew it has [said](ToSession::State) of it.
    pub state: Bytes,
    /// Rows of the account's log that it was handed, and that its client has not confirmed.
    pub unconfirmed: Vec<RowId>,
    /// Rows that its client has confirmed, and the log may not have noted.
    pub confirmed: Vec<RowId>,
    /// It is about to go to another node, and takes nothing before it has registered there.
    pub is_suspended: bool,
}

/// What a client has sent, on its way to the home of its account.
#[derive(Clone, Debug)]
pub struct Sent {
    /// The stanza.
    pub stanza: Stanza,
    /// What a message is recognised by when it comes to another home, since the one that had it has fallen.
    pub ingress: Option<IngressId>,
}

/// What a session has to say to a home elsewhere: the calls of [`Homes`](crate::Homes), and what comes of those of
/// [`SessionPort`](crate::SessionPort).
#[derive(Clone, Debug)]
pub enum FromSession {
    /// It wants its resource, which is the one in its key: the routing table has granted it.
    Bind(BindTerms),
    /// Its client sent these, in order.
    Submit(Vec<Sent>),
    /// It has ended, and its client did not get these.
    Unbind(Vec<Delivery>),
    /// Its client has these rows of the account's log.
    Confirmed(Vec<RowId>),
    /// It has no connection, and these messages wait with it.
    Detached(Vec<Delivery>),
    /// Its client has a connection, and this state.
    Connected(ClientState),
    /// It did not take these.
    Refused(Refusal, Vec<Delivery>),
    /// So many bytes wait for its client. Said when that is much, and when it is little again.
    Queued(usize),
    /// It is about to go to another node.
    Suspend,
}

/// What a home has to say to a session elsewhere.
#[derive(Clone, Debug)]
pub enum ToSession {
    /// Whether it has its resource.
    Bound(Result<BoundResource, StanzaError>),
    /// Stanzas for its client, in order.
    Deliver(Vec<Delivery>),
    /// It shall end.
    Close(Close),
    /// The home has let it go: see [`Nodes::released`].
    Released,
    /// What the home knows of it: its node says so again to the next home.
    State(Bytes),
    /// Nothing more is handed to it until it goes on.
    Suspended,
}

/// The other nodes, as the homes of this one see them.
pub trait Nodes: Send + Sync + fmt::Debug {
    /// This node.
    fn own(&self) -> NodeId;

    /// The others that serve.
    fn others(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// Where the home of an account is; `None`: here.
    fn home(&self, account: &BareJid) -> Option<NodeId>;

    /// What fences earlier homes of an account: greater than theirs. `None`: its home is not here (any more).
    fn epoch(&self, account: &BareJid) -> Option<u64>;

    /// The sessions of an account that have their resources, and where they live.
    fn sessions(&self, account: &BareJid) -> Vec<(SessionKey, NodeId)>;

    /// The sessions of an account that have moved between nodes. These are certainly bound; another may still be binding.
    fn moved_sessions(&self, account: &BareJid) -> Vec<SessionId>;

    /// Whether any node serves. If none does, all stop or start, and sessions may be saved.
    fn is_any_serving(&self) -> bool;

    /// Whether the run of a node has not ended.
    fn is_alive(&self, node: NodeId) -> bool;

    /// The node that serves a domain beside the hosts; `None`: no other one does.
    fn component(&self, domain: &str) -> Option<NodeId>;

    /// Posts a peer message: its number among those to this node. They arrive in order, once.
    ///
    /// # Errors
    /// With the peer message, when too much waits and it is one that can be refused, or when that node is gone.
    fn post(&self, to: NodeId, envelope: Envelope) -> Result<u64, Box<Envelope>>;

    /// All peer messages to a node up to this number are settled.
    fn settled(&self, by: NodeId) -> u64;

    /// Takes out of the peer messages to a node what it has not begun, in order. It is not settled by that node any more.
    fn take_back(&self, from: NodeId, unbegun: &[Unprocessed]) -> Vec<Envelope>;

    /// The home of a session that lives here has let it go: its resource is free for others. Said by the shard of the account
    /// on the node where the session lives.
    fn released(&self, session: &SessionKey);
}

/// The homes of this node, as the others see them.
pub trait ClusterHandler: Send + Sync + fmt::Debug {
    /// Takes peer messages from a node, in order, each with a permit. Ends when there is room for more: the next are handed in
    /// only then.
    fn receive(&self, from: NodeId, messages: Vec<Envelope>) -> BoxFuture<'_, ()>;

    /// A node is gone. These are all peer messages to it that it has not settled, in order: they find another way.
    fn fell(&self, node: NodeId, unsettled: Vec<Envelope>) -> BoxFuture<'_, ()>;

    /// A session that lived on another node lives here from now on, as that has written it down.
    fn arrived(&self, session: SessionKey, written: Bytes) -> BoxFuture<'_, ()>;

    /// A session that lived here lives on another node from now on.
    fn left(&self, session: SessionKey) -> BoxFuture<'_, ()>;

    /// The home of an account has left this node, or has come to another one while sessions of the account live here.
    fn moved(&self, account: BareJid) -> BoxFuture<'_, ()>;

    /// The nodes are others now: what has no session may belong elsewhere.
    fn nodes_changed(&self) -> BoxFuture<'_, ()>;

    /// These sessions fell with their nodes. The homes of their accounts, wherever they are now, tell whoever saw their presence.
    fn departed(&self, sessions: Vec<Jid>) -> BoxFuture<'_, ()>;
}

// === impl PeerMessage ===

impl PeerMessage {
    /// Takes these stanzas or recipients out of it.
    ///
    /// Nothing is left of a peer message that has one thing to say.
    #[must_use]
    pub fn take(&mut self, items: &[u32]) -> (Self, bool) {
        fn divide<T>(all: &mut Vec<T>, items: &[u32]) -> Vec<T> {
            let mut at = 0_u32;
            let is_taken = |_: &mut T| {
                at += 1;
                items.contains(&(at - 1))
            };
            all.extract_if(.., is_taken).collect()
        }
        match self {
            Self::FromSession(session, FromSession::Submit(batch)) => {
                let taken = FromSession::Submit(divide(batch, items));
                (Self::FromSession(session.clone(), taken), batch.is_empty())
            }
            Self::Stanzas(Stanzas::Many(stanza, to)) => {
                let taken = Stanzas::Many(stanza.clone(), divide(to, items));
                (Self::Stanzas(taken), to.is_empty())
            }
            Self::Stanzas(Stanzas::Probe(from, to)) => {
                let taken = Stanzas::Probe(from.clone(), divide(to, items));
                (Self::Stanzas(taken), to.is_empty())
            }
            whole => (whole.clone(), true),
        }
    }
}

// === impl Envelope ===

impl From<PeerMessage> for Envelope {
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
    fn some_recipients_are_taken_out_of_a_letter_and_the_others_stay() {
        let jid = |number: u32| Jid::parse(&format!("user{number}@example.com")).unwrap();
        let presence = Stanza::presence(PresenceType::Available);
        let mut message = PeerMessage::Stanzas(Stanzas::Many(presence, (0..4).map(jid).collect()));
        let to = |message: &PeerMessage| match message {
            PeerMessage::Stanzas(Stanzas::Many(_, to)) => to.clone(),
            _ => Vec::new(),
        };
        let (taken, is_empty) = message.take(&[1, 3]);
        assert_eq!((to(&taken), is_empty), (vec![jid(1), jid(3)], false));
        assert_eq!(to(&message), [jid(0), jid(2)]);
        assert!(PeerMessage::Recall(jid(1).bare()).take(&[0]).1);
    }
}
