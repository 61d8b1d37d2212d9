//! The extension point for messages and presence that are addressed to a host itself.

use std::sync::Arc;

use rookery_stanza::{Stanza, StanzaError};

use crate::account::AccountView;
use crate::host::Host;

/// Takes messages and presence that are addressed to a host.
pub trait HostHandler: Send + Sync + 'static {
    /// Handles a client's stanza. Returns the stanzas to send on the client's behalf, or an error for the sender.
    /// `None` if the handler does not understand it.
    fn handle(
        &self,
        _stanza: &Stanza,
        _host: &Arc<Host>,
        _account: AccountView<'_>,
    ) -> Option<Result<Vec<Stanza>, StanzaError>> {
        None
    }

    /// Handles a message from elsewhere, such as another server. Returns the messages that the host sends in its
    /// place. `None` if the handler does not understand it.
    fn receive(&self, _message: &Stanza, _host: &Arc<Host>) -> Option<Vec<Stanza>> {
        None
    }
}
