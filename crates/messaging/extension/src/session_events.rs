//! The extension point for presence and other events of an account's sessions.

use rookery_stanza::{BareJid, Jid, Stanza, StanzaError};
use rookery_xml::Element;

use crate::account::AccountView;
use crate::action::FeatureAction;

/// A session has broadcast presence, or has become unavailable.
#[derive(Clone, Copy, Debug)]
pub struct PresenceEvent<'a> {
    /// The session's full JID.
    pub session: &'a Jid,
    /// The available or unavailable presence, as sent by the client or by the server on the client's behalf.
    pub stanza: &'a Stanza,
    /// Whether the session was not available before.
    pub initial: bool,
    /// When a client was last connected, in Unix milliseconds. It is in the past if a detached session has expired.
    pub last_seen: u64,
}

/// Reacts to events of an account's sessions.
pub trait SessionEventHandler: Send + Sync + 'static {
    /// Called after a session's presence was broadcast. The account view already reflects that presence: `available`
    /// is false if the last session has just gone offline.
    fn on_presence(
        &self,
        _event: PresenceEvent<'_>,
        _account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        Vec::new()
    }

    /// Called when a remote contact's client sends the account an IQ result, or available or
    /// unavailable presence. Applies only to contacts who are subscribed to the account's presence.
    fn on_remote_contact_stanza(
        &self,
        _stanza: &Stanza,
        _account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        Vec::new()
    }

    /// Called when the disco features (XEP-0030) of an available session's client or a contact's client become known.
    fn on_features_discovered(
        &self,
        _session: &Jid,
        _features: &[Box<str>],
        _account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        Vec::new()
    }

    /// Returns the messages to send to a new presence subscriber.
    fn on_subscriber_approved(&self, _contact: &Jid, _account: AccountView<'_>) -> Vec<Stanza> {
        Vec::new()
    }

    /// Called before a stanza from one of the account's clients is sent to another server.
    fn on_send_to_remote(&self, _stanza: &Stanza, _account: AccountView<'_>) -> Vec<FeatureAction> {
        Vec::new()
    }

    /// Handles a presence probe with a payload. `None` if the payload is not for this feature.
    fn on_probe(&self, _probe: &Stanza, _account: AccountView<'_>) -> Option<Vec<FeatureAction>> {
        None
    }

    /// Handles a subscription request from a non-subscriber. Returns `Some` if the request's payload, such as an
    /// invitation token, shows that the user has pre-approved it and wants a mutual subscription.
    fn on_subscription_request(
        &self,
        _request: &Stanza,
        _account: AccountView<'_>,
    ) -> Option<Vec<FeatureAction>> {
        None
    }

    /// Called when another account was removed. The feature must drop its data about that account, so that the next
    /// owner of the username inherits nothing.
    fn on_account_removed(
        &self,
        _somebody: &BareJid,
        _account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        Vec::new()
    }

    /// Called when a contact is removed from the account's roster.
    fn on_contact_removed(
        &self,
        _contact: &BareJid,
        _account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        Vec::new()
    }

    /// Called when a client replies to the [`IqToClient`](crate::IqToClient) query that has this
    /// `tag`. Every feature gets this call, so a handler must ignore the tags of other features.
    fn on_client_reply(
        &self,
        _session: &Jid,
        _tag: &str,
        _answer: &Result<Option<Element>, StanzaError>,
        _account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        Vec::new()
    }
}
