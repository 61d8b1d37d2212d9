//! Stanza filter for privacy lists (XEP-0016 §2.14).

use rookery_extension::{AccountView, SessionView, StanzaFilter, Verdict};
use rookery_stanza::{Condition, ErrorType, Jid, Kind, PresenceType, Stanza, StanzaError};

use super::list::{Action, Traffic};
use super::rules::{Lists, active, decide};
use crate::blocking::{self, filter::keep_out};

/// Enforces an account's privacy lists.
#[derive(Debug)]
pub(super) struct Filter;

// === impl Filter ===

impl StanzaFilter for Filter {
    /// Bounces denied stanzas. Errors and IQ results cannot be bounced, so they are dropped.
    fn outbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> Verdict {
        let Some(to) = &stanza.to else {
            return Verdict::Pass; // Presence broadcasts are filtered by `shows_presence`.
        };
        let traffic = match stanza.kind {
            Kind::Presence(PresenceType::Available | PresenceType::Unavailable) => {
                Traffic::PresenceOut
            }
            _ => Traffic::Other,
        };
        if decide(traffic, to, stanza.from.as_ref(), account) == Action::Allow {
            return Verdict::Pass;
        }
        match stanza.kind {
            kind if kind.is_error() => Verdict::Ignore,
            Kind::Iq(_) if !stanza.is_request() => Verdict::Ignore,
            _ => Verdict::Refuse(StanzaError {
                error_type: ErrorType::Cancel,
                ..StanzaError::new(Condition::NotAcceptable)
            }),
        }
    }

    fn inbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> Verdict {
        let Some(from) = &stanza.from else {
            return Verdict::Pass;
        };
        if is_judged_later(stanza, account) {
            return Verdict::Pass;
        }
        match decide(incoming(stanza.kind), from, stanza.to.as_ref(), account) {
            Action::Allow => Verdict::Pass,
            Action::Deny => keep_out(stanza, account),
        }
    }

    fn judges_sessions(&self, _stanza: &Stanza, account: AccountView<'_>) -> bool {
        is_any_active(account)
    }

    /// Applies the session's active list, or else the default list (§2.2, rules 1 and 2).
    fn reaches(
        &self,
        stanza: &Stanza,
        session: Option<SessionView<'_>>,
        account: AccountView<'_>,
    ) -> bool {
        let Some(from) = &stanza.from else {
            return true;
        };
        let session = session.map(|session| session.jid);
        decide(incoming(stanza.kind), from, session, account) == Action::Allow
    }

    /// An account neither sends nor answers probes for an address that it denies entirely, unless a session has an
    /// active list, which may allow it.
    fn shares_presence(&self, with: &Jid, account: AccountView<'_>) -> bool {
        decide(Traffic::Other, with, None, account) == Action::Allow || is_any_active(account)
    }

    fn shows_presence(&self, of: SessionView<'_>, to: &Jid, account: AccountView<'_>) -> bool {
        let Some(lists) = account.kept.get::<Lists>() else {
            return true;
        };
        blocking::is_own(account.jid, to)
            || lists.applying(active(&of)).is_none_or(|list| {
                list.decide(Traffic::PresenceOut, to, account.roster) == Action::Allow
            })
    }
}

/// Classifies an inbound stanza.
fn incoming(kind: Kind) -> Traffic {
    match kind {
        Kind::Message(_) => Traffic::Message,
        Kind::Iq(_) => Traffic::Iq,
        Kind::Presence(PresenceType::Available | PresenceType::Unavailable) => Traffic::PresenceIn,
        Kind::Presence(_) => Traffic::Other,
    }
}

/// Whether filtering is deferred to each session: true for messages and presence to the account as a whole while
/// any session has an active list.
pub(crate) fn is_judged_later(stanza: &Stanza, account: AccountView<'_>) -> bool {
    let is_for_sessions = matches!(
        stanza.kind,
        Kind::Message(_) | Kind::Presence(PresenceType::Available | PresenceType::Unavailable)
    );
    let has_session = |to: &Jid| account.session(to).is_some();
    is_for_sessions && is_any_active(account) && !stanza.to.as_ref().is_some_and(has_session)
}

/// Whether a list is active in any session.
pub(crate) fn is_any_active(account: AccountView<'_>) -> bool {
    let mut any = false;
    account
        .sessions
        .each(&mut |session| any |= active(&session).is_some());
    any
}
