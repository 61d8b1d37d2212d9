//! Stanza filter for privacy lists (XEP-0016 §2.14).

use rookery_extension::{AccountView, FilterVerdict, SessionView, StanzaFilter};
use rookery_stanza::{
    Condition, Jid, PresenceType, Stanza, StanzaError, StanzaErrorType, StanzaType,
};

use super::list::{PrivacyAction, PrivacyTrafficKind};
use super::rules::{StoredPrivacyLists, active, decide};
use crate::blocking::{self, filter::blocked_sender_verdict};

/// Enforces an account's privacy lists.
#[derive(Debug)]
pub(super) struct PrivacyListFilter;

// === impl PrivacyListFilter ===

impl StanzaFilter for PrivacyListFilter {
    fn rule(&self) -> &'static str {
        "a privacy list"
    }

    /// Bounces denied stanzas. Errors and IQ results cannot be bounced, so they are dropped.
    fn outbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> FilterVerdict {
        let Some(to) = &stanza.to else {
            return FilterVerdict::Pass; // Presence broadcasts are filtered by `shows_presence`.
        };
        let traffic = match stanza.kind {
            StanzaType::Presence(PresenceType::Available | PresenceType::Unavailable) => {
                PrivacyTrafficKind::PresenceOut
            }
            _ => PrivacyTrafficKind::Other,
        };
        if decide(traffic, to, stanza.from.as_ref(), account) == PrivacyAction::Allow {
            return FilterVerdict::Pass;
        }
        match stanza.kind {
            kind if kind.is_error() => FilterVerdict::Ignore,
            StanzaType::Iq(_) if !stanza.is_request() => FilterVerdict::Ignore,
            _ => FilterVerdict::Refuse(StanzaError {
                error_type: StanzaErrorType::Cancel,
                ..StanzaError::new(Condition::NotAcceptable)
            }),
        }
    }

    fn inbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> FilterVerdict {
        let Some(from) = &stanza.from else {
            return FilterVerdict::Pass;
        };
        if is_filtered_per_session(stanza, account) {
            return FilterVerdict::Pass;
        }
        match decide(incoming(stanza.kind), from, stanza.to.as_ref(), account) {
            PrivacyAction::Allow => FilterVerdict::Pass,
            PrivacyAction::Deny => blocked_sender_verdict(stanza, account),
        }
    }

    fn filters_per_session(&self, _stanza: &Stanza, account: AccountView<'_>) -> bool {
        is_any_active(account)
    }

    /// Applies the session's active list, or else the default list (§2.2, rules 1 and 2).
    fn allows_delivery(
        &self,
        stanza: &Stanza,
        session: Option<SessionView<'_>>,
        account: AccountView<'_>,
    ) -> bool {
        let Some(from) = &stanza.from else {
            return true;
        };
        let session = session.map(|session| session.jid);
        decide(incoming(stanza.kind), from, session, account) == PrivacyAction::Allow
    }

    /// Whether the account may exchange presence probes with a JID. False only if the default
    /// privacy list blocks all traffic with the JID and no session has an active list, which might
    /// allow it.
    fn shares_presence(&self, with: &Jid, account: AccountView<'_>) -> bool {
        decide(PrivacyTrafficKind::Other, with, None, account) == PrivacyAction::Allow
            || is_any_active(account)
    }

    fn shows_presence(&self, of: SessionView<'_>, to: &Jid, account: AccountView<'_>) -> bool {
        let Some(lists) = account.feature_state.get::<StoredPrivacyLists>() else {
            return true;
        };
        blocking::is_own(account.jid, to)
            || lists.effective_list(active(&of)).is_none_or(|list| {
                list.decide(PrivacyTrafficKind::PresenceOut, to, account.roster)
                    == PrivacyAction::Allow
            })
    }
}

/// Maps the type of an inbound stanza to the kind of traffic that privacy list items match.
fn incoming(kind: StanzaType) -> PrivacyTrafficKind {
    match kind {
        StanzaType::Message(_) => PrivacyTrafficKind::Message,
        StanzaType::Iq(_) => PrivacyTrafficKind::Iq,
        StanzaType::Presence(PresenceType::Available | PresenceType::Unavailable) => {
            PrivacyTrafficKind::PresenceIn
        }
        StanzaType::Presence(_) => PrivacyTrafficKind::Other,
    }
}

/// Whether privacy lists must be checked for each receiving session separately. That is so for messages and presence
/// to the bare JID when a session has chosen its own (active) list.
pub(crate) fn is_filtered_per_session(stanza: &Stanza, account: AccountView<'_>) -> bool {
    let is_for_sessions = matches!(
        stanza.kind,
        StanzaType::Message(_)
            | StanzaType::Presence(PresenceType::Available | PresenceType::Unavailable)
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
