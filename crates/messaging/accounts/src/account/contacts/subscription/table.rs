//! The subscription state tables of RFC 6121 Appendix A.2 and A.3.

use super::SubscriptionAction;
use super::state::RosterSubscriptionState;

/// How a subscription stanza from the user changes the subscription state (RFC 6121 Appendix A.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OutboundTransition {
    /// Whether the stanza is routed to the contact.
    pub(super) route: bool,
    /// The subscription state after the stanza.
    pub(super) state: RosterSubscriptionState,
    /// Whether the stanza is a subscription pre-approval (RFC 6121 §3.4).
    pub(super) is_pre_approval: bool,
}

/// How a subscription stanza from a contact changes the subscription state (RFC 6121 Appendix A.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InboundTransition {
    /// Whether the stanza is delivered to the user.
    pub(super) deliver: bool,
    /// The subscription state after the stanza.
    pub(super) state: RosterSubscriptionState,
    /// The server's automatic reply on behalf of the user.
    pub(super) reply: Option<SubscriptionAction>,
}

/// Looks up the transition for a subscription stanza that the user sends.
pub(super) fn sent(
    state: RosterSubscriptionState,
    action: SubscriptionAction,
) -> OutboundTransition {
    let to = |route: bool, state: RosterSubscriptionState| OutboundTransition {
        route,
        state,
        is_pre_approval: false,
    };
    match action {
        // RFC 6121 Appendix A, Table 2: outbound `subscribe`.
        SubscriptionAction::Subscribe => to(
            true,
            match state {
                RosterSubscriptionState::None => RosterSubscriptionState::NonePendingOut,
                RosterSubscriptionState::NonePendingIn => RosterSubscriptionState::NonePendingOutIn,
                RosterSubscriptionState::From => RosterSubscriptionState::FromPendingOut,
                other => other,
            },
        ),
        // RFC 6121 Appendix A, Table 3: outbound `unsubscribe`.
        SubscriptionAction::Unsubscribe => to(true, state.without_to()),
        // RFC 6121 Appendix A, Table 4: outbound `subscribed`.
        SubscriptionAction::Subscribed => match state {
            RosterSubscriptionState::NonePendingIn
            | RosterSubscriptionState::NonePendingOutIn
            | RosterSubscriptionState::ToPendingIn => to(true, state.with_from()),
            RosterSubscriptionState::None
            | RosterSubscriptionState::NonePendingOut
            | RosterSubscriptionState::To => OutboundTransition {
                route: false,
                state,
                is_pre_approval: true,
            },
            RosterSubscriptionState::From
            | RosterSubscriptionState::FromPendingOut
            | RosterSubscriptionState::Both => to(false, state),
        },
        // RFC 6121 Appendix A, Table 5: outbound `unsubscribed`.
        SubscriptionAction::Unsubscribed => {
            let after = state.without_from();
            to(after != state, after)
        }
    }
}

/// Looks up the transition for a subscription stanza that the contact sends.
pub(super) fn received(
    state: RosterSubscriptionState,
    action: SubscriptionAction,
) -> InboundTransition {
    let to = |after: RosterSubscriptionState, reply: Option<SubscriptionAction>| {
        let changed = after != state;
        InboundTransition {
            deliver: changed,
            state: after,
            reply: reply.filter(|_| changed),
        }
    };
    match action {
        // RFC 6121 Appendix A, Table 6: inbound `subscribe`.
        SubscriptionAction::Subscribe => match state {
            RosterSubscriptionState::None => to(RosterSubscriptionState::NonePendingIn, None),
            RosterSubscriptionState::NonePendingOut => {
                to(RosterSubscriptionState::NonePendingOutIn, None)
            }
            RosterSubscriptionState::To => to(RosterSubscriptionState::ToPendingIn, None),
            RosterSubscriptionState::NonePendingIn
            | RosterSubscriptionState::NonePendingOutIn
            | RosterSubscriptionState::ToPendingIn => to(state, None),
            RosterSubscriptionState::From
            | RosterSubscriptionState::FromPendingOut
            | RosterSubscriptionState::Both => InboundTransition {
                deliver: false,
                state,
                reply: Some(SubscriptionAction::Subscribed),
            },
        },
        // RFC 6121 Appendix A, Table 7: inbound `unsubscribe`.
        SubscriptionAction::Unsubscribe => {
            to(state.without_from(), Some(SubscriptionAction::Unsubscribed))
        }
        // RFC 6121 Appendix A, Table 8: inbound `subscribed`.
        SubscriptionAction::Subscribed => to(
            match state {
                RosterSubscriptionState::NonePendingOut => RosterSubscriptionState::To,
                RosterSubscriptionState::NonePendingOutIn => RosterSubscriptionState::ToPendingIn,
                RosterSubscriptionState::FromPendingOut => RosterSubscriptionState::Both,
                other => other,
            },
            None,
        ),
        // RFC 6121 Appendix A, Table 9: inbound `unsubscribed`.
        SubscriptionAction::Unsubscribed => to(state.without_to(), None),
    }
}

/// The transition for the automatic answer to the user's `unsubscribe`.
///
/// The user's side changed when it sent that stanza, so any request or subscription comes from a later `subscribe`. The
/// contact has yet to answer that one: an approval that has arrived meanwhile was for the subscription that has ended.
pub(super) fn unsubscribe_confirmed(state: RosterSubscriptionState) -> InboundTransition {
    let has_asked_again = state.without_to() != state;
    InboundTransition {
        deliver: false,
        state: if has_asked_again {
            sent(state.without_to(), SubscriptionAction::Subscribe).state
        } else {
            state
        },
        reply: None,
    }
}
