//! The extension point for presence and other events of an account's sessions.

use rookery_stanza::{BareJid, Jid, Stanza, StanzaError};
use rookery_xml::Element;

use crate::account::AccountView;
use crate::order::Order;

/// A session has broadcast presence, or has become unavailable.
#[derive(Clone, Copy, Debug)]
pub struct PresenceEvent<'a> {
    /// The session's full JID.
    pub session: &'a Jid,
    /// Its presence: available or unavailable, as the client sent it or the server on its behalf.
    pub stanza: &'a Stanza,
    /// Whether the session was not available before.
    pub initial: bool,
}

/// Reacts to events of an account's sessions.
pub trait SessionEvents: Send + Sync + 'static {
    /// Presence was broadcast. The view shows the account afterwards: not available when it was the last
    /// resource that became unavailable.
    fn presence(&self, _event: PresenceEvent<'_>, _account: AccountView<'_>) -> Vec<Order> {
        Vec::new()
    }

    /// A subscriber on another server sent the account available or unavailable presence from a client, or the result
    /// of a request.
    fn heard_from_contact(&self, _stanza: &Stanza, _account: AccountView<'_>) -> Vec<Order> {
        Vec::new()
    }

    /// The features (XEP-0030) of the client of an available session, or of a contact, have just been discovered.
    fn learned(
        &self,
        _session: &Jid,
        _features: &[Box<str>],
        _account: AccountView<'_>,
    ) -> Vec<Order> {
        Vec::new()
    }

    /// Returns the messages to send to a new presence subscriber.
    fn admitted(&self, _contact: &Jid, _account: AccountView<'_>) -> Vec<Stanza> {
        Vec::new()
    }

    /// A client of the account sends this to another server.
    fn sent_to_other_server(&self, _stanza: &Stanza, _account: AccountView<'_>) -> Vec<Order> {
        Vec::new()
    }

    /// Handles a presence probe with a payload. `None` if the payload is not for this feature.
    fn probed(&self, _probe: &Stanza, _account: AccountView<'_>) -> Option<Vec<Order>> {
        None
    }

    /// Handles a subscription request from a non-subscriber. `Some` if its payload shows that the user has
    /// pre-approved it and wants a mutual subscription.
    fn requested(&self, _request: &Stanza, _account: AccountView<'_>) -> Option<Vec<Order>> {
        None
    }

    /// Another account was removed. The feature must drop its data about it, so that the next owner of the name
    /// inherits nothing.
    fn removed(&self, _somebody: &BareJid, _account: AccountView<'_>) -> Vec<Order> {
        Vec::new()
    }

    /// The client of a session answered the [`ClientQuery`](crate::ClientQuery) with this tag, which may be one of
    /// another feature.
    fn answered(
        &self,
        _session: &Jid,
        _tag: &str,
        _answer: &Result<Option<Element>, StanzaError>,
        _account: AccountView<'_>,
    ) -> Vec<Order> {
        Vec::new()
    }
}
