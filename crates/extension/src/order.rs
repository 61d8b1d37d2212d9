//! Actions that a feature requests from the home of an account.

use rookery_delivery::Close;
use rookery_stanza::{ClientId, Jid, RowId, Stanza, StanzaError};
use rookery_storage::DataUpdate;
use rookery_xml::Element;

use crate::account::StateUpdate;

/// An action that a feature requests from the home of an account.
#[derive(Clone, Debug)]
pub enum Order {
    /// Update the feature's state for the account.
    Keep(StateUpdate),
    /// Update the feature's state for the requesting session, until that ends.
    KeepForSession(StateUpdate),
    /// Write records of the account; nothing waits for it. A failure is logged, and counted with the store's
    /// operations.
    Store(DataUpdate),
    /// Subscribe the requesting session to pushes about this topic, a namespace.
    Follow(&'static str),
    /// Unsubscribe the requesting session from this topic.
    Unfollow(&'static str),
    /// An IQ set with this payload for every session that follows the topic.
    Push {
        /// The topic.
        topic: &'static str,
        /// The payload.
        payload: Element,
    },
    /// An IQ set with this payload for every session.
    PushToAll(Element),
    /// Deliver a stanza to the session with this full JID, bypassing the inbound filters.
    Tell(Jid, Stanza),
    /// Tell these addresses that every available resource of the account is unavailable.
    Hide(Vec<Jid>),
    /// Send these addresses the presence of every available resource, as far as they may see it.
    Show(Vec<Jid>),
    /// Query the client of a session. The reply goes to [`SessionEvents::answered`](crate::SessionEvents).
    Ask(ClientQuery),
    /// Report the newly discovered features of a session's client.
    Learned(Jid, Vec<Box<str>>),
    /// Send a stanza of the account, with its `from` already set. A request for a subscription is noted in the
    /// roster, as if a client had sent it.
    Send(Stanza),
    /// Send a message or presence of the account, with its `from` already set, to each of these addresses.
    SendToMany(Stanza, Vec<Jid>),
    /// A client has displayed the messages from this address up to this row (XEP-0490).
    Displayed(Jid, RowId),
    /// A client has deleted these offline messages, of this total size in bytes (XEP-0013 §2.5).
    Removed(Vec<RowId>, u64),
    /// End all sessions of the account.
    End(Close),
    /// End the session with this full JID.
    EndSession(Jid, Close),
    /// End all sessions of the account except the requesting one, after a password change.
    EndOthers(Close),
    /// End the sessions of one client of the account.
    EndClient(ClientId, Close),
}

/// An IQ get to the client of a session. Nothing waits for the reply, which may never come.
#[derive(Clone, Debug)]
pub struct ClientQuery {
    /// The session's full JID.
    pub session: Jid,
    /// The payload of the IQ get.
    pub payload: Element,
    /// Identifies the reply to the feature, and starts with the feature's name. A query is not repeated while one
    /// with the same tag is unanswered.
    pub tag: String,
}

/// The result of a request that needed the store, with the orders that accompany it.
#[derive(Debug)]
pub struct Outcome {
    /// The payload of the result, if it has one, or an error.
    pub answer: Result<Option<Element>, StanzaError>,
    /// Orders to run before the answer is sent.
    pub before: Vec<Order>,
    /// Orders to run after the answer is sent.
    pub after: Vec<Order>,
}

// === impl Outcome ===

impl From<Result<Option<Element>, StanzaError>> for Outcome {
    fn from(answer: Result<Option<Element>, StanzaError>) -> Self {
        Self {
            answer,
            before: Vec::new(),
            after: Vec::new(),
        }
    }
}
