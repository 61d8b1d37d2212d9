//! The extension point for messages and presence that are addressed to a host itself.

use std::sync::Arc;

use rookery_stanza::{Stanza, StanzaError};

use crate::account::AccountView;
use crate::host::VirtualHost;

/// Handles messages and presence that are addressed to a host.
pub trait HostStanzaHandler: Send + Sync + 'static {
    /// Handles a client's stanza. Returns the stanzas to send on the client's behalf, or an error for the sender.
    /// `None` if the handler does not understand it.
    fn handle(
        &self,
        _stanza: &Stanza,
        _host: &Arc<VirtualHost>,
        _account: AccountView<'_>,
    ) -> Option<Result<Vec<Stanza>, StanzaError>> {
        None
    }

    /// Handles a message from a remote server or a component. Returns the messages that the host sends as a result,
    /// or `None` if the handler does not understand the message.
    fn receive(&self, _message: &Stanza, _host: &Arc<VirtualHost>) -> Option<Vec<Stanza>> {
        None
    }
}
