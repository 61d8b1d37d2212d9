//! The extension point for stanzas between an account and addresses with which it has no subscription.

use rookery_stanza::{Stanza, StanzaError};

use crate::account::AccountView;
use crate::action::FeatureAction;
use crate::host::VirtualHosts;

/// Why a stanza from a stranger does not reach the account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StrangerRefusal {
    /// Drop the stanza silently.
    Ignore,
    /// Bounce the stanza with this error.
    Bounce(Box<StanzaError>),
    /// Keep the message with its sender's contact request, until the user approves that. If there is no request, or no
    /// room in it, bounce the message with this error.
    Hold(Box<StanzaError>),
}

/// Decides about first contacts. It runs after the [filters](crate::StanzaFilter), and unlike them only once for a
/// stanza, so it may count and store.
pub trait StrangerPolicy: Send + Sync + 'static {
    /// Decides about a stanza that the account sends.
    ///
    /// # Errors
    /// The error with which the stanza bounces.
    fn sent(
        &self,
        stanza: &Stanza,
        hosts: &VirtualHosts,
        account: AccountView<'_>,
    ) -> Result<Vec<FeatureAction>, Box<StanzaError>>;

    /// Decides about a stanza for the account, and may remove payloads from it.
    ///
    /// # Errors
    /// What to do instead of delivering the stanza.
    fn received(
        &self,
        stanza: &mut Stanza,
        hosts: &VirtualHosts,
        account: AccountView<'_>,
    ) -> Result<Vec<FeatureAction>, StrangerRefusal>;
}
