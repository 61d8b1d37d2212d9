//! The extension point for messages and presence that are addressed to a host itself.

use std::sync::Arc;

use rookery_stanza::{Stanza, StanzaError};

use crate::account::AccountView;
use crate::host::Host;

/// Takes messages and presence that are addressed to a host.
pub trait HostHandler: Send + Sync + 'static {
    /// A client sent this. The stanzas that are sent in its place, as if the client had sent them; an error for the sender;
    /// or `None`, when it is nothing that this handler understands.
    fn handle(
        &self,
        _stanza: &Stanza,
        _host: &Arc<Host>,
        _account: AccountView<'_>,
    ) -> Option<Result<Vec<Stanza>, StanzaError>> {
        None
    }

    /// This came from elsewhere, such as another server. The messages that the host sends in its place; or `None`, when it is
    /// nothing that this handler understands.
    fn receive(&self, _message: &Stanza, _host: &Arc<Host>) -> Option<Vec<Stanza>> {
        None
    }
}
