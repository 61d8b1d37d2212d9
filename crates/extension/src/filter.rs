//! The extension point for filters of stanzas at the home of an account.

use rookery_stanza::{Jid, Stanza, StanzaError};

use crate::account::AccountView;
use crate::sessions::SessionView;

/// A filter's decision about a stanza.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FilterVerdict {
    /// Pass the stanza on, with the filter's changes.
    Pass,
    /// Drop the stanza silently.
    Ignore,
    /// Bounce the stanza with this error.
    Refuse(StanzaError),
}

/// Filters the stanzas of an account. Filters run synchronously, in the order in which they were installed.
///
/// A filter that panics fails closed: the stanza is refused with `internal-server-error`.
pub trait StanzaFilter: Send + Sync + 'static {
    /// Filters a stanza from a client of the account, after `from` is stamped and before routing.
    fn outbound(&self, _stanza: &mut Stanza, _account: AccountView<'_>) -> FilterVerdict {
        FilterVerdict::Pass
    }

    /// Filters a stanza to the account's bare or full JID before it is delivered or stored, including those from its
    /// own clients.
    fn inbound(&self, _stanza: &mut Stanza, _account: AccountView<'_>) -> FilterVerdict {
        FilterVerdict::Pass
    }

    /// Whether the filter checks this message or presence to the bare JID for each session separately.
    ///
    /// If so, [`inbound`](Self::inbound) must pass the stanza, and [`allows_delivery`](Self::allows_delivery) decides.
    fn filters_per_session(&self, _stanza: &Stanza, _account: AccountView<'_>) -> bool {
        false
    }

    /// Whether a message or presence to the bare JID may be delivered to the session, or with `None`, be stored
    /// offline. Called only if some filter asked to check the stanza per session.
    fn allows_delivery(
        &self,
        _stanza: &Stanza,
        _session: Option<SessionView<'_>>,
        _account: AccountView<'_>,
    ) -> bool {
        true
    }

    /// Whether the account may exchange presence broadcasts and probes with this address.
    fn shares_presence(&self, _with: &Jid, _account: AccountView<'_>) -> bool {
        true
    }

    /// Whether this address gets the presence that a session broadcasts. Called only for addresses that the account
    /// shares presence with.
    fn shows_presence(&self, _of: SessionView<'_>, _to: &Jid, _account: AccountView<'_>) -> bool {
        true
    }
}
