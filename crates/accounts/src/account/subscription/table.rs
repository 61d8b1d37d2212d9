//! The subscription state tables of RFC 6121 Appendix A.2 and A.3.

use super::Action;
use super::state::State;

/// The transition for a stanza from the user (A.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OutboundTransition {
    /// Whether the stanza is routed to the contact.
    pub(super) route: bool,
    /// The subscription state after the stanza.
    pub(super) state: State,
    /// Whether the stanza is a subscription pre-approval (RFC 6121 §3.4).
    pub(super) approves_ahead: bool,
}

/// The transition for a stanza from the contact (A.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InboundTransition {
    /// Whether the stanza is delivered to the user.
    pub(super) deliver: bool,
    /// The subscription state after the stanza.
    pub(super) state: State,
    /// The server's automatic reply on behalf of the user.
    pub(super) reply: Option<Action>,
}

/// Looks up the transition for a subscription stanza that the user sends.
pub(super) fn sent(state: State, action: Action) -> OutboundTransition {
    let to = |route: bool, state: State| OutboundTransition {
        route,
        state,
        approves_ahead: false,
    };
    match action {
        // Table 2
        Action::Subscribe => to(
            true,
            match state {
                State::None => State::NonePendingOut,
                State::NonePendingIn => State::NonePendingOutIn,
                State::From => State::FromPendingOut,
                other => other,
            },
        ),
        // Table 3
        Action::Unsubscribe => to(true, state.without_to()),
        // Table 4
        Action::Subscribed => match state {
            State::NonePendingIn | State::NonePendingOutIn | State::ToPendingIn => {
                to(true, state.with_from())
            }
            State::None | State::NonePendingOut | State::To => OutboundTransition {
                route: false,
                state,
                approves_ahead: true,
            },
            State::From | State::FromPendingOut | State::Both => to(false, state),
        },
        // Table 5
        Action::Unsubscribed => {
            let after = state.without_from();
            to(after != state, after)
        }
    }
}

/// Looks up the transition for a subscription stanza that the contact sends.
pub(super) fn received(state: State, action: Action) -> InboundTransition {
    let to = |after: State, reply: Option<Action>| {
        let changed = after != state;
        InboundTransition {
            deliver: changed,
            state: after,
            reply: reply.filter(|_| changed),
        }
    };
    match action {
        // Table 6
        Action::Subscribe => match state {
            State::None => to(State::NonePendingIn, None),
            State::NonePendingOut => to(State::NonePendingOutIn, None),
            State::To => to(State::ToPendingIn, None),
            State::NonePendingIn | State::NonePendingOutIn | State::ToPendingIn => to(state, None),
            State::From | State::FromPendingOut | State::Both => InboundTransition {
                deliver: false,
                state,
                reply: Some(Action::Subscribed),
            },
        },
        // Table 7
        Action::Unsubscribe => to(state.without_from(), Some(Action::Unsubscribed)),
        // Table 8
        Action::Subscribed => to(
            match state {
                State::NonePendingOut => State::To,
                State::NonePendingOutIn => State::ToPendingIn,
                State::FromPendingOut => State::Both,
                other => other,
            },
            None,
        ),
        // Table 9
        Action::Unsubscribed => to(state.without_to(), None),
    }
}
