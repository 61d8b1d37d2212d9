//! Stanza filter for blocked addresses (XEP-0191 §3.3).

use rookery_extension::{AccountView, FilterVerdict, SessionView, StanzaFilter};
use rookery_stanza::{Condition, Jid, MessageType, Stanza, StanzaError, StanzaType};
use rookery_telemetry::{CounterFamily, MetricRegistry, label};
use rookery_xml::Element;

use super::list::{UserBlockList, is_own};
use crate::privacy_lists::{self, replaces_block_list};

/// The namespace of `<blocked/>`, the application-specific error condition.
const ERRORS: &str = "urn:xmpp:blocking:errors";

const MUC_USER: &str = "http://jabber.org/protocol/muc#user";

/// Stops inbound and outbound stanzas that match an account's block list.
#[derive(Debug)]
pub(super) struct BlockListFilter {
    stopped: CounterFamily<BlockedStanzaDirection>,
}

label! {
    /// Direction of a blocked stanza.
    enum BlockedStanzaDirection("direction") {
        /// To the account.
        In = "in",
        /// From the account.
        Out = "out",
    }
}

// === impl BlockListFilter ===

impl BlockListFilter {
    pub(super) fn new(metrics: &MetricRegistry) -> Self {
        Self {
            stopped: metrics.counters(
                "blocked_stanzas_total",
                "Stanzas stopped by an account's block list. `in`: to the account. `out`: from the \
                 account.",
            ),
        }
    }
}

fn is_blocked(account: AccountView<'_>, jid: &Jid) -> bool {
    let list = account.feature_state.get::<UserBlockList>();
    list.is_some_and(|list| list.blocks(jid)) && !is_own(account.jid, jid)
}

/// Whether the stanza is an invitation that a room forwards on behalf of a blocked user (XEP-0045 §7.8.2).
fn has_blocked_inviter(stanza: &Stanza, account: AccountView<'_>) -> bool {
    let inviter = || {
        let payload = stanza.child("x", MUC_USER).ok()??;
        Jid::parse(payload.child("invite", MUC_USER)?.attribute("from")?).ok()
    };
    stanza.kind == StanzaType::Message(MessageType::Normal)
        && stanza.has("x", MUC_USER)
        && inviter().is_some_and(|inviter| is_blocked(account, &inviter))
}

impl StanzaFilter for BlockListFilter {
    fn rule(&self) -> &'static str {
        "the block list"
    }

    /// Bounces stanzas to blocked addresses (§3.3). Errors and IQ results cannot be bounced, so they are dropped.
    fn outbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> FilterVerdict {
        let Some(to) = &stanza.to else {
            return FilterVerdict::Pass; // Presence broadcasts are filtered by `shares_presence`.
        };
        if !is_blocked(account, to) || is_overridden(account, stanza.from.as_ref()) {
            return FilterVerdict::Pass;
        }
        self.stopped.of(BlockedStanzaDirection::Out).increment();
        match stanza.kind {
            kind if kind.is_error() => FilterVerdict::Ignore,
            StanzaType::Iq(_) if !stanza.is_request() => FilterVerdict::Ignore,
            _ => FilterVerdict::Refuse(blocked()),
        }
    }

    /// Makes the account appear offline to blocked senders (§3.3).
    fn inbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> FilterVerdict {
        let Some(from) = &stanza.from else {
            return FilterVerdict::Pass;
        };
        if has_blocked_inviter(stanza, account) {
            self.stopped.of(BlockedStanzaDirection::In).increment();
            return FilterVerdict::Ignore;
        }
        if !is_blocked(account, from)
            || is_overridden(account, stanza.to.as_ref())
            || privacy_lists::is_filtered_per_session(stanza, account)
        {
            return FilterVerdict::Pass;
        }
        self.stopped.of(BlockedStanzaDirection::In).increment();
        blocked_sender_verdict(stanza, account)
    }

    fn allows_delivery(
        &self,
        stanza: &Stanza,
        session: Option<SessionView<'_>>,
        account: AccountView<'_>,
    ) -> bool {
        let from = stanza.from.as_ref();
        session.is_some_and(|session| privacy_lists::active(&session).is_some())
            || !from.is_some_and(|from| is_blocked(account, from))
    }

    fn shares_presence(&self, with: &Jid, account: AccountView<'_>) -> bool {
        !is_blocked(account, with) || privacy_lists::is_any_active(account)
    }

    fn shows_presence(&self, of: SessionView<'_>, to: &Jid, account: AccountView<'_>) -> bool {
        !is_blocked(account, to) || privacy_lists::active(&of).is_some()
    }
}

/// Whether the session has activated a privacy list, which then applies instead of the block list
/// (XEP-0191 §5; XEP-0016 §2.2).
fn is_overridden(account: AccountView<'_>, session: Option<&Jid>) -> bool {
    session.is_some_and(|session| replaces_block_list(account, session))
}

/// Decides whether to bounce or drop a stanza from a blocked sender, so that the account appears to
/// be offline.
pub(crate) fn blocked_sender_verdict(stanza: &Stanza, account: AccountView<'_>) -> FilterVerdict {
    let is_from_room = || {
        let from = stanza.from.as_ref();
        from.is_some_and(|from| account.sessions.nickname_in(from).is_some())
    };
    match stanza.kind {
        // Drop a blocked occupant's private MUC message. A bounce would make the room remove our
        // user as unreachable (XEP-0045 §18.1.2).
        StanzaType::Message(_) if is_from_room() => FilterVerdict::Ignore,
        StanzaType::Message(MessageType::Normal | MessageType::Chat) => unavailable(),
        StanzaType::Iq(_) if stanza.is_request() => unavailable(),
        // Drop everything else from a blocked sender silently. Bouncing a groupchat message would get the account
        // kicked from the room, and headlines to offline users are dropped too (RFC 6121 §8.5.2.2).
        _ => FilterVerdict::Ignore,
    }
}

fn unavailable() -> FilterVerdict {
    FilterVerdict::Refuse(Condition::ServiceUnavailable.into())
}

/// Builds the error for a stanza that the user sent to an address they have blocked. The error type
/// follows the example in XEP-0191 §3.3.
fn blocked() -> StanzaError {
    StanzaError {
        error_type: rookery_stanza::StanzaErrorType::Cancel,
        application: Some(Box::new(Element::new("blocked", ERRORS))),
        ..StanzaError::new(Condition::NotAcceptable)
    }
}
