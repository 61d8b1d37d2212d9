//! The actix messages of a shard, the actor that runs the accounts of one worker thread.

use actix::Message;
use bytes::Bytes;
use rookery_accounts::{IqReplyPayload, StoreJobResults, UnackedMessageSummary};
use rookery_delivery::{
    BindRefused, BindRequest, BoundResource, FlowControlPermit, NodeId, PeerEnvelope,
    RoutedStanzas, SessionCloseReason, SessionDelivery, SessionId, SessionKey, SessionRegistration,
};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{BareJid, Jid, Stanza, StoredMessageId};
use rookery_storage::{OpenForWritingResult, StoreError};
use tokio::sync::oneshot;

use super::slots::AccountSlotIndex;

/// A batch of stanzas that a client has sent.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct SubmitStanzas {
    pub(crate) session: SessionKey,
    pub(crate) batch: Vec<Stanza>,
    pub(crate) permit: FlowControlPermit,
}

/// A client asks for a resource.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct BindSession {
    pub(crate) request: BindRequest,
    pub(crate) answer: oneshot::Sender<Result<BoundResource, BindRefused>>,
}

/// A session has ended.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct UnbindSession {
    pub(crate) session: SessionKey,
    pub(crate) undelivered: Vec<SessionDelivery>,
}

/// A session has lost its connection, or has received more messages while it waits to be resumed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct SessionDetached {
    pub(crate) session: SessionKey,
    pub(crate) waiting: Vec<SessionDelivery>,
}

/// The client of a session is connected, and is active or inactive (XEP-0352).
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct SessionConnected(pub(crate) SessionKey, pub(crate) ClientState);

/// A client has confirmed that it received these stored messages.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct ClientAcknowledgedMessages {
    pub(crate) session: SessionKey,
    pub(crate) rows: Vec<StoredMessageId>,
}

/// The result of persisting an account's delivery confirmations in the message log.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct DeliveryConfirmationsWritten {
    pub(super) account: BareJid,
    pub(super) rows: Vec<StoredMessageId>,
    /// Whether the write succeeded.
    pub(super) is_persisted: bool,
}

/// A batch of routed stanzas for accounts of the receiving shard, in order.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct ShardStanzaBatch(pub(crate) Vec<RoutedStanzas>);

/// Looks up the session that is bound to a full JID.
#[derive(Debug, Message)]
#[rtype(result = "Option<SessionId>")]
pub(crate) struct FindSessionByJid(pub(crate) Jid);

/// The result of loading an account: its data, the tail of its message log, and a summary of its unconfirmed messages.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct AccountLoaded {
    pub(crate) account: BareJid,
    pub(super) state: Result<(OpenForWritingResult, UnackedMessageSummary), StoreError>,
    /// Whether the host's directory was asked for the account first.
    pub(super) is_provisioned: bool,
}

/// The results of finished store jobs.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct StoreJobsFinished(pub(super) Vec<AccountStoreJobResult>);

/// The result of one store job.
#[derive(Debug)]
pub(super) struct AccountStoreJobResult {
    /// The index of the job's account in the table of loaded accounts.
    pub(super) slot_index: AccountSlotIndex,
    /// The job's unique number. It keeps the result from being applied to another account that has
    /// reused `slot_index` meanwhile.
    pub(super) number: u64,
    pub(super) answers: StoreJobResults,
}

/// A feature has answered a request.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct FeatureIqAnswered {
    pub(crate) request: Stanza,
    pub(crate) answer: IqReplyPayload,
    pub(crate) permit: Option<FlowControlPermit>,
}

/// Closes all sessions.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct CloseAllSessions(pub(crate) SessionCloseReason);

/// Closes the sessions of an account and reloads its data.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct CloseAccount(pub(crate) BareJid, pub(crate) SessionCloseReason);

/// Peer messages from another node.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct PeerMessageBatch {
    pub(crate) from: NodeId,
    pub(crate) messages: Vec<PeerEnvelope>,
}

/// A session is about to move to another node, so deliveries to it must stop.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct SuspendSession(pub(crate) SessionKey);

/// A session has moved to this node.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct SessionMovedHere {
    pub(crate) session: SessionKey,
    pub(crate) serialized: Bytes,
}

/// A session has moved to another node.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct SessionMovedAway(pub(crate) SessionKey);

/// Restores a session that was saved when this node stopped.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct RestoreSession {
    pub(crate) session: SessionKey,
    pub(crate) serialized: Bytes,
    /// The session's state, if an earlier version saved it in the account's legacy record.
    pub(crate) legacy_state: Option<SessionRegistration>,
    pub(crate) repeats_presence: bool,
}

/// An account has moved from this node to another.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct AccountLeftNode {
    pub(crate) account: BareJid,
    /// The lowest fencing token that the account can have after the move.
    pub(crate) epoch: u64,
}

/// The cluster membership has changed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct NodesChanged;

/// A node is down. Carries the messages for this actor's accounts that the node had not acknowledged, in order.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct NodeDown {
    pub(crate) node: NodeId,
    pub(crate) unsettled: Vec<PeerEnvelope>,
}

/// A session crashed with its node. The node that now owns its account must be informed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct ReportCrashedSession(pub(crate) Jid);

/// Asks a shard for the JIDs of this node's bound sessions.
#[derive(Debug, Message)]
#[rtype(result = "Vec<Jid>")]
pub(crate) struct ListSessions;

/// Tells a shard that stops to keep new push notifications for the next home. Returns whether an earlier one awaits its answer.
#[derive(Debug, Message)]
#[rtype(result = "bool")]
pub(crate) struct HoldNotifications;

/// Asks a shard that stops for the unfinished work of its accounts.
#[derive(Debug, Message)]
#[rtype(result = "Vec<(BareJid, Bytes)>")]
pub(crate) struct ListHandovers;

/// Gives an account the work that was unfinished when this node stopped.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct RestoreHandover(pub(crate) BareJid, pub(crate) Bytes);

/// Asks a shard for its number of bound sessions.
#[derive(Debug, Message)]
#[rtype(result = "usize")]
pub(crate) struct CountSessions;

/// Asks a shard (the actor for one thread's accounts) whether any stanza or account move is waiting
/// for another node.
#[derive(Debug, Message)]
#[rtype(result = "bool")]
pub(crate) struct HasPendingClusterWork;

impl ShardStanzaBatch {
    /// The number of `<message/>` stanzas in the batch.
    pub(crate) fn messages(&self) -> i64 {
        self.0.iter().map(RoutedStanzas::messages).sum()
    }
}

impl StoreJobsFinished {
    /// Creates the actor message that reports the results of a single store job.
    pub(super) fn one(place: AccountSlotIndex, number: u64, answers: StoreJobResults) -> Self {
        Self(vec![AccountStoreJobResult {
            slot_index: place,
            number,
            answers,
        }])
    }
}
