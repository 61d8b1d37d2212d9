//! The extension point for notifying clients of pending messages.

use rookery_stanza::{Jid, Stanza, StanzaError};

use crate::account::AccountView;
use crate::action::FeatureAction;

/// A message that has not yet reached any client that the user is actively using.
#[derive(Clone, Copy, Debug)]
pub struct UndeliveredMessage<'a> {
    /// The message as the account received it.
    pub stanza: &'a Stanza,
    /// Approximate number of the account's undelivered messages that have content for the user to read, including this
    /// one.
    pub count: u64,
}

/// Reacts to messages that no active client of the user has received, for example by sending push notifications.
pub trait UndeliveredMessageHandler: Send + Sync + 'static {
    /// Handles messages that no reachable client has received, in arrival order. Each is either
    /// stored offline or queued in a session that lost its connection.
    ///
    /// A message that starts a call is reported even if one client has received it, so that the
    /// user's other devices ring too. The returned actions run immediately. A stored message is not
    /// reported again once a feature has acted on it.
    fn on_messages_waiting(
        &self,
        messages: &[UndeliveredMessage<'_>],
        account: AccountView<'_>,
    ) -> Vec<FeatureAction>;

    /// Whether the handler can wake the device that has this full JID.
    fn can_wake(&self, _device: &Jid, _account: AccountView<'_>) -> bool {
        false
    }

    /// Called when a session that had joined MUC rooms ends because its client did not resume it in time.
    fn on_session_expired(&self, _session: &Jid, _account: AccountView<'_>) -> Vec<FeatureAction> {
        Vec::new()
    }

    /// Called for a reply to an IQ that a feature may have sent with [`FeatureAction::Send`]. The reply may be
    /// forged or meant for another feature, so check `from` and `id`.
    fn on_iq_reply(
        &self,
        _from: &Jid,
        _id: &str,
        _answer: Result<(), &StanzaError>,
        _account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        Vec::new()
    }
}
