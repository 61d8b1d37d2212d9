//! The extension point for what happens to the sessions of an account.

use rookery_stanza::{BareJid, Jid, Stanza, StanzaError};
use rookery_xml::Element;

use crate::account::AccountView;
use crate::order::Order;

/// A session broadcast presence, or lost it.
#[derive(Clone, Copy, Debug)]
pub struct PresenceEvent<'a> {
    /// The session's full JID.
    pub session: &'a Jid,
    /// Its presence: available or unavailable, as the client sent it or the server on its behalf.
    pub stanza: &'a Stanza,
    /// Whether the session was not available before.
    pub initial: bool,
}

/// Follows the sessions of an account.
pub trait SessionEvents: Send + Sync + 'static {
    /// Presence was broadcast. The view shows the account afterwards: not available when it was the last
    /// resource that became unavailable.
    fn presence(&self, _event: PresenceEvent<'_>, _account: AccountView<'_>) -> Vec<Order> {
        Vec::new()
    }

    /// A subscriber on another server sent the account available or unavailable presence from a client, or the result of a request.
    fn heard_from_contact(&self, _stanza: &Stanza, _account: AccountView<'_>) -> Vec<Order> {
        Vec::new()
    }

    /// It is known now that the client of an available session, or of a contact, has these features (XEP-0030), which was not known of it before.
    fn learned(
        &self,
        _session: &Jid,
        _features: &[Box<str>],
        _account: AccountView<'_>,
    ) -> Vec<Order> {
        Vec::new()
    }

    /// The messages that a contact gets since he sees the presence of the account from now on.
    fn admitted(&self, _contact: &Jid, _account: AccountView<'_>) -> Vec<Stanza> {
        Vec::new()
    }

    /// A client of the account sends this to another server.
    fn sent_to_other_server(&self, _stanza: &Stanza, _account: AccountView<'_>) -> Vec<Order> {
        Vec::new()
    }

    /// A presence probe came that has something in it. `None`: it is none of this feature, and a mere probe.
    fn probed(&self, _probe: &Stanza, _account: AccountView<'_>) -> Option<Vec<Order>> {
        None
    }

    /// Somebody asks to see the presence of the account, who does not see it yet. `Some`: the user has approved it with what the
    /// request has in it, and wants to see his in return.
    fn requested(&self, _request: &Stanza, _account: AccountView<'_>) -> Option<Vec<Order>> {
        None
    }

    /// The account of somebody is removed. Whoever gets his name next must find nothing that was his.
    fn removed(&self, _somebody: &BareJid, _account: AccountView<'_>) -> Vec<Order> {
        Vec::new()
    }

    /// The client of a session answered the [`Question`](crate::Question) with this tag, which may be one of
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
