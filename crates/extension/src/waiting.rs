//! The extension point for messages that wait until a client of their account comes.

use rookery_stanza::{Jid, Stanza, StanzaError};

use crate::account::AccountView;
use crate::order::Order;

/// A message that waits for the account.
#[derive(Clone, Copy, Debug)]
pub struct WaitingMessage<'a> {
    /// The message, as it came for the account.
    pub stanza: &'a Stanza,
    /// About how many messages wait for the account that are something to read, this one included.
    pub count: u64,
}

/// Hears of messages that wait, and may call a client.
pub trait Waiting: Send + Sync + 'static {
    /// Messages wait, in the order in which they came: they are in the log, or with the session of a client that has lost
    /// its connection, and no session has them whose client can be reached; a call is told also when another client has it,
    /// since whoever is called may be elsewhere. The orders are carried out at once. A message that is in the log is not told
    /// again once a feature has ordered something for it.
    fn waits(&self, messages: &[WaitingMessage<'_>], account: AccountView<'_>) -> Vec<Order>;

    /// A session that was in rooms has ended while it waited for its client.
    fn expired(&self, _session: &Jid, _account: AccountView<'_>) -> Vec<Order> {
        Vec::new()
    }

    /// Somebody who is not of the account answered a request of this id that the account sent to him by
    /// [`Order::Send`], or pretends to: `from` and `id` are to be compared with what was sent. The request may be
    /// one of another feature.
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
