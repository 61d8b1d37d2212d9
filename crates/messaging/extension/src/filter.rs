//! The extension point for filtering the stanzas that an account sends and receives.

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
    /// The filter's name in a trace.
    fn rule(&self) -> &'static str {
        "a feature's filter"
    }

    /// Filters a stanza from a client of the account, after `from` is stamped and before routing.
    fn outbound(&self, _stanza: &mut Stanza, _account: AccountView<'_>) -> FilterVerdict {
        FilterVerdict::Pass
    }

    /// Filters a stanza to the account's bare or full JID before it is delivered or stored, including those from its
    /// own clients.
    fn inbound(&self, _stanza: &mut Stanza, _account: AccountView<'_>) -> FilterVerdict {
        FilterVerdict::Pass
    }

    /// Whether this filter must check the stanza once per receiving session. The stanza is a
    /// message or presence to the account's bare JID.
    ///
    /// If so, [`inbound`](Self::inbound) must pass the stanza, and
    /// [`allows_delivery`](Self::allows_delivery) decides for each session.
    fn filters_per_session(&self, _stanza: &Stanza, _account: AccountView<'_>) -> bool {
        false
    }

    /// Whether a message or presence to the account's bare JID may reach the session. If the
    /// session is `None`, whether it may be stored offline. Called only if some filter's
    /// `filters_per_session` returned true.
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
