//! What a shard is told.

use actix::Message;
use bytes::Bytes;
use rookery_accounts::{Answered as Reply, Answers, Debt};
use rookery_delivery::{
    BindRefused, BindRequest, BoundResource, Close, Delivery, Envelope, NodeId, Permit,
    Registration, Routed, SessionId, SessionKey,
};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{BareJid, Jid, RowId, Stanza};
use rookery_storage::{Opening, StoreError};
use tokio::sync::oneshot;

use super::slots::SlotIndex;

/// A client sent a batch.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Submit {
    pub(crate) session: SessionKey,
    pub(crate) batch: Vec<Stanza>,
    pub(crate) permit: Permit,
}

/// A client asks for a resource.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Bind {
    pub(crate) request: BindRequest,
    pub(crate) answer: oneshot::Sender<Result<BoundResource, BindRefused>>,
}

/// A session has ended.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Unbind {
    pub(crate) session: SessionKey,
    pub(crate) undelivered: Vec<Delivery>,
}

/// A session has lost its connection, or was handed something while it has none.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Detached {
    pub(crate) session: SessionKey,
    pub(crate) waiting: Vec<Delivery>,
}

/// The client of a session has a connection, and this state.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Connected(pub(crate) SessionKey, pub(crate) ClientState);

/// A client has these rows.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Confirmed {
    pub(crate) session: SessionKey,
    pub(crate) rows: Vec<RowId>,
}

/// The log was asked to note that clients have these rows.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Noted {
    pub(super) account: BareJid,
    pub(super) rows: Vec<RowId>,
    /// Whether it has.
    pub(super) is_noted: bool,
}

/// Stanzas for accounts of the shard, in order.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Hop(pub(crate) Vec<Routed>);

/// Which session has a full JID here.
#[derive(Debug, Message)]
#[rtype(result = "Option<SessionId>")]
pub(crate) struct SessionAt(pub(crate) Jid);

/// The store's answer about an account that was not in memory: its data, the end of its log, and how many bytes it is owed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Loaded {
    pub(crate) account: BareJid,
    pub(super) state: Result<(Opening, Debt), StoreError>,
}

/// Jobs that the store has done, or has not.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Written(pub(super) Vec<Answered>);

/// The store's answers to a job.
#[derive(Debug)]
pub(super) struct Answered {
    /// Whose it is.
    pub(super) place: SlotIndex,
    /// Which job. Should another account have the place by now, it has none of this number.
    pub(super) number: u64,
    pub(super) answers: Answers,
}

/// A feature has answered a request.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Replied {
    pub(crate) request: Stanza,
    pub(crate) answer: Reply,
    pub(crate) permit: Option<Permit>,
}

/// All sessions shall end.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct CloseAll(pub(crate) Close);

/// The sessions of an account shall end, and its data are to be read again.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct CloseAccount(pub(crate) BareJid, pub(crate) Close);

/// Peer messages from another node.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct FromNode {
    pub(crate) from: NodeId,
    pub(crate) messages: Vec<Envelope>,
}

/// A session is about to go to another node.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Suspend(pub(crate) SessionKey);

/// A session of another node lives here from now on.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Arrives {
    pub(crate) session: SessionKey,
    pub(crate) written: Bytes,
}

/// A session lives on another node from now on.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Leaves(pub(crate) SessionKey);

/// A session that was written down when this node stopped goes on.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Wake {
    pub(crate) session: SessionKey,
    pub(crate) written: Bytes,
    /// What an earlier version has written down of it with its account.
    pub(crate) known: Option<Registration>,
}

/// The home of an account has left this node.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct HomeMoved(pub(crate) BareJid);

/// The nodes of the cluster are others now.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct NodesChanged;

/// A node is gone: what it has not settled of this shard's peer messages, in order.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct NodeFell {
    pub(crate) node: NodeId,
    pub(crate) unsettled: Vec<Envelope>,
}

/// A session fell with its node. The home of its account is to know, wherever that is now.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Departed(pub(crate) Jid);

/// How many sessions are bound?
#[derive(Debug, Message)]
#[rtype(result = "usize")]
pub(crate) struct CountSessions;

/// Does anything wait for other nodes?
#[derive(Debug, Message)]
#[rtype(result = "bool")]
pub(crate) struct WaitsForNodes;

impl Hop {
    /// How many messages it is.
    pub(crate) fn messages(&self) -> i64 {
        self.0.iter().map(Routed::messages).sum()
    }
}

impl Written {
    /// One job.
    pub(super) fn one(place: SlotIndex, number: u64, answers: Answers) -> Self {
        Self(vec![Answered {
            place,
            number,
            answers,
        }])
    }
}
