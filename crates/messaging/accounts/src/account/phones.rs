//! Tells local rooms which of the account's resources they wake by push while those are away.

use rookery_stanza::Jid;
use rookery_stanza::payload::room_update::follow_request;

use super::effect::AccountInputOutcome;
use super::session::AccountSession;
use super::{Account, AccountInputContext};

impl Account {
    /// Whether this resource has registered for push.
    pub(super) fn is_phone(&self, resource: &Jid, cx: &AccountInputContext<'_>) -> bool {
        self.is_stored() && cx.env.features.can_wake(resource, self.view(cx))
    }

    pub(super) fn unfollow_on_all_phones(
        &mut self,
        room: &Jid,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        self.push.forget_room(room, None);
        if cx.env.services.has_rooms(room.domain()) {
            step.next_effects()
                .route(follow_request(self.jid.as_jid(), &room.bare(), false));
        }
    }

    /// Starts or ends the following of `room`, if that is local and the resource is a phone.
    pub(super) fn follow_room(
        &self,
        resource: &Jid,
        room: &Jid,
        follows: bool,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if self.is_phone(resource, cx) && cx.env.services.has_rooms(room.domain()) {
            step.next_effects()
                .route(follow_request(resource, &room.bare(), follows));
        }
    }
}

impl AccountSession {
    /// Starts or ends the following of all local rooms that the session has joined.
    pub(super) fn follow_rooms(
        &self,
        follows: bool,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        for room in self
            .directed_recipients
            .iter()
            .filter(|it| cx.env.services.has_rooms(it.domain()))
        {
            step.next_effects()
                .route(follow_request(&self.key.jid, &room.bare(), follows));
        }
    }
}
