//! The extension point for notifying clients of pending messages.

use rookery_stanza::{Jid, Stanza, StanzaError};

use crate::account::AccountView;
use crate::order::Order;

/// A message that no attended client has received yet.
#[derive(Clone, Copy, Debug)]
pub struct WaitingMessage<'a> {
    /// The message, as it came for the account.
    pub stanza: &'a Stanza,
    /// The approximate number of pending messages with readable content, including this one.
    pub count: u64,
}

/// Is informed of pending messages, and may send push notifications.
pub trait WaitingMessageHandler: Send + Sync + 'static {
    /// Handles messages that no reachable client has, in arrival order. They are in the log or in a detached session.
    ///
    /// An incoming call is reported even if another client has it, because the user may be at another device. The
    /// orders run immediately. A logged message is not reported again once a feature has returned orders for it.
    fn waits(&self, messages: &[WaitingMessage<'_>], account: AccountView<'_>) -> Vec<Order>;

    /// A session that was in rooms has ended while it waited for its client.
    fn expired(&self, _session: &Jid, _account: AccountView<'_>) -> Vec<Order> {
        Vec::new()
    }

    /// Another entity has replied to an IQ that the account may have sent with [`Order::Send`]. The reply may be
    /// forged or meant for another feature, so check `from` and `id`.
    fn answered(
        &self,
        _from: &Jid,
        _id: &str,
        _answer: Result<(), &StanzaError>,
        _account: AccountView<'_>,
    ) -> Vec<Order> {
        Vec::new()
    }
}
