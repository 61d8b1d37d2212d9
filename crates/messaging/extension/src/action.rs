//! Actions that a feature asks an account's actor to perform, such as sending a stanza.

use rookery_delivery::SessionCloseReason;
use rookery_stanza::{ClientId, Jid, Stanza, StanzaError, StoredMessageId};
use rookery_storage::AccountRecordUpdate;
use rookery_xml::Element;

use crate::account::FeatureStateUpdate;

/// An action that a feature asks an account's actor to perform, such as sending a stanza.
#[derive(Clone, Debug)]
pub enum FeatureAction {
    /// Update the feature's state for the account.
    UpdateState(FeatureStateUpdate),
    /// Update the feature's state for the requesting session. The state is dropped when the session ends.
    UpdateSessionState(FeatureStateUpdate),
    /// Write records of the account in the background. A failure is only logged, and counted in the store's
    /// operation metrics.
    Store(AccountRecordUpdate),
    /// Subscribe the requesting session to a topic, so that it gets the IQ pushes for that topic,
    /// such as block list changes. A topic is named by an XML namespace.
    SubscribeToPushes(&'static str),
    /// Unsubscribe the requesting session from pushes about this topic.
    UnsubscribeFromPushes(&'static str),
    /// Send an IQ set with this payload to every session that is subscribed to the topic.
    Push {
        /// The XML namespace that sessions subscribe to in order to get this push.
        topic: &'static str,
        /// The payload of the IQ set.
        payload: Element,
    },
    /// Send an IQ set with this payload to every session of the account.
    PushToAll(Element),
    /// Deliver a stanza to the session with this full JID, bypassing the inbound filters.
    DeliverToSession(Jid, Stanza),
    /// Send unavailable presence to these addresses from every available resource of the account.
    HidePresence(Vec<Jid>),
    /// Send the current presence of every available resource to those of these addresses that may
    /// see it.
    ShowPresence(Vec<Jid>),
    /// Send an IQ get to a session's client. The reply goes to the [`SessionEventHandler`](crate::SessionEventHandler)
    /// handlers.
    QueryClient(IqToClient),
    /// Tell all server features, such as PEP, that the client at this JID supports these disco features (XEP-0030).
    FeaturesDiscovered(Jid, Vec<Box<str>>),
    /// Send a stanza from the account, with its `from` already set. A subscription request is recorded in the
    /// roster, as if a client had sent it.
    Send(Stanza),
    /// Send a message or presence of the account, with its `from` already set, to each of these addresses.
    SendToMany(Stanza, Vec<Jid>),
    /// Record that a client has displayed the messages from this JID up to this message id
    /// (XEP-0490), so that they no longer count as unread.
    Displayed(Jid, StoredMessageId),
    /// Stop waking the account's phones for this room, which the user has left on some device.
    UnfollowRoom(Jid),
    /// Record that a client has deleted these offline messages (XEP-0013 §2.5). The number is their
    /// total size in bytes.
    OfflineMessagesRemoved(Vec<StoredMessageId>, u64),
    /// End all sessions of the account.
    EndAllSessions(SessionCloseReason),
    /// End the session with this full JID.
    EndSession(Jid, SessionCloseReason),
    /// End all sessions of the account except the requesting one, after a password change.
    EndOtherSessions(SessionCloseReason),
    /// Give the requesting session this credential version, because it has changed the password itself.
    RenewSession(u64),
    /// End the sessions of one client of the account.
    EndClientSessions(ClientId, SessionCloseReason),
}

/// An IQ get to the client of a session. Nothing waits for the reply, which may never come.
#[derive(Clone, Debug)]
pub struct IqToClient {
    /// The session's full JID.
    pub session: Jid,
    /// The payload of the IQ get.
    pub payload: Element,
    /// A label that comes back with the client's reply, so that the feature can recognise it. It
    /// starts with the feature's name. The IQ is not sent while another with the same tag awaits
    /// its reply.
    pub tag: String,
}

/// An IQ answer, with the actions (such as state updates and pushes) that the account's actor
/// performs before and after sending it.
#[derive(Debug)]
pub struct IqAnswerWithActions {
    /// The payload of the result, if it has one, or an error.
    pub answer: Result<Option<Element>, StanzaError>,
    /// Actions that the account's actor performs before it sends the answer.
    pub before: Vec<FeatureAction>,
    /// Actions that the account's actor performs after it sends the answer.
    pub after: Vec<FeatureAction>,
}

// === impl IqAnswerWithActions ===

impl From<Result<Option<Element>, StanzaError>> for IqAnswerWithActions {
    fn from(answer: Result<Option<Element>, StanzaError>) -> Self {
        Self {
            answer,
            before: Vec::new(),
            after: Vec::new(),
        }
    }
}
