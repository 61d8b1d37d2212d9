//! Decides whether the user is *attending* (actively using) a client, so that other devices need no push notification
//! (XEP-0357).
//!
//! Some clients report this (XEP-0352). Most desktop clients do not, and stay connected while the user is gone, so
//! they count as attended only for a while after the user has written. A client that is `away` or `xa` is never
//! attended.

use rookery_delivery::SessionId;
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{Stanza, ns};

use super::effect::{AccountEffect, AccountInputOutcome};
use super::session::AccountSession;
use super::{Account, AccountInputContext};

/// Payloads that show user activity. Clients send others, such as receipts, automatically.
const ACTIVITY_ELEMENTS: [&str; 4] = ["body", "encrypted", "composing", "displayed"];

/// The evidence that the user is actively using a client.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClientActivityState {
    /// The client has sent `<inactive/>` (XEP-0352) at least once, so it is trusted to report whether it is in use.
    pub(super) reports_state: bool,
    /// Until when the user counts as active on the client, in unix milliseconds.
    pub(super) until: u64,
}

impl ClientActivityState {
    /// Records user activity.
    pub(super) fn record_activity(&mut self, cx: &AccountInputContext<'_>) {
        let seconds = cx.env.config.get().active_client_seconds;
        let until = cx.now.saturating_add(seconds.saturating_mul(1000));
        self.until = self.until.max(until);
    }
}

// === impl AccountSession ===

impl AccountSession {
    /// Whether the user is actively using this session's client, and so sees its messages.
    pub(super) fn is_attended(&self, cx: &AccountInputContext<'_>) -> bool {
        let ClientActivityState {
            reports_state,
            until,
        } = self.attention;
        let is_trusted = reports_state && cx.env.config.get().active_client_seconds > 0;
        let is_seen = is_trusted || cx.now < until;
        is_seen && self.is_active() && !self.is_away()
    }

    /// Whether the client has yet to come back to a session that has moved.
    pub(super) fn is_absent_after_move(&self) -> bool {
        self.has_moved && !self.is_resuming
    }

    /// Whether the session's presence is `away` or `xa` (RFC 6121 §4.7.2.1).
    pub(super) fn is_away(&self) -> bool {
        let presence = self.presence.as_ref().map(|presence| &presence.stanza);
        let show = presence.and_then(|stanza| stanza.child_text("show", ns::CLIENT).ok().flatten());
        show.is_some_and(|show| matches!(show.trim(), "away" | "xa"))
    }
}

// === impl Account ===

impl Account {
    /// Records user activity if a message from the client shows any.
    pub(super) fn record_message_activity(
        &mut self,
        id: SessionId,
        message: &Stanza,
        cx: &AccountInputContext<'_>,
    ) {
        let mut children = message.names().iter();
        if children.any(|child| ACTIVITY_ELEMENTS.contains(&child.name()))
            && let Some(session) = self.sessions.get_mut(id)
        {
            session.attention.record_activity(cx);
        }
    }

    /// Updates a session after its client has resumed it, or has become active or inactive (XEP-0352).
    pub(super) fn connected(
        &mut self,
        id: SessionId,
        state: ClientState,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let Some(session) = self.sessions.get_mut(id) else {
            return;
        };
        match state {
            ClientState::Active => session.attention.record_activity(cx),
            ClientState::Inactive => session.attention.reports_state = true,
        }
        let has_resumed = session.detached || session.suspended;
        (session.detached, session.client_state) = (false, state);
        session.detached_at = None;
        (session.suspended, session.has_moved, session.is_resuming) = (false, false, false);
        step.next_effects()
            .push(AccountEffect::State(id, session.state()));
        if has_resumed {
            self.rooms.start_timer(step);
        }
    }

    /// Notes that a session has resumed, although its report is still queued, so that no new session inherits its
    /// messages. The client's confirmations of those may be queued too.
    pub fn expect_resumption(&mut self, id: SessionId) {
        if let Some(session) = self.sessions.get_mut(id) {
            session.is_resuming = true;
        }
    }
}
