//! Sends the push notifications (XEP-0357) that are due, and reports their messages to the hooks.

use rookery_delivery::MessageFate;
use std::collections::BTreeMap;

use rookery_delivery::{HookEvent, ReportedMessage};
use rookery_extension::{FeatureAction, NOTIFICATION_ID_PREFIX, UndeliveredMessage};
use rookery_stanza::{
    Condition, IqType, Jid, Stanza, StanzaError, StanzaType, StoredMessageId, ns,
};

use super::effect::{AccountEffect, AccountInputOutcome};
use super::push::{Device, Due, Notice, Reach, SentRequest, is_call};
use super::rooms::can_be_fed;
use super::session::AccountSession;
use super::{Account, AccountInputContext};

impl Account {
    /// Applies the push rule. It runs after every input, and nothing else starts a notification.
    ///
    /// `ended` is a session that the input has removed.
    #[inline]
    pub(super) fn notify_devices(
        &mut self,
        ended: Option<&AccountSession>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if self.push.has_work() && self.is_loaded() {
            let mut push = std::mem::take(&mut self.push);
            let due = push.due(&self.devices(ended, cx), |it| self.reach(it, cx), cx.now);
            self.push = push;
            self.send_due(due, cx, step);
        }
    }

    fn devices<'a>(
        &'a self,
        ended: Option<&'a AccountSession>,
        cx: &AccountInputContext<'_>,
    ) -> Vec<Device<'a>> {
        let registered = cx.env.features.devices(self.view(cx)).into_iter();
        let mut devices: Vec<_> = registered
            .map(|it| Device::registered(it, &self.sessions))
            .collect();
        if cx.env.hooks.wants_events() {
            devices.push(Device::OF_HOOKS);
            devices.extend(self.sessions.iter().map(|it| Device::of_session(it, false)));
            devices.extend(ended.map(|it| Device::of_session(it, true)));
        }
        devices
    }

    /// Whether a client in active use gets a message. A call rings on the other devices even so.
    fn reach(&self, notice: &Notice, cx: &AccountInputContext<'_>) -> Reach {
        let attended = || self.sessions.iter().filter(|it| it.is_attended(cx));
        match (notice.own_row(), notice.stanza.from.as_ref()) {
            (Some(row), _) if attended().next().is_some() && !is_call(&notice.stanza) => {
                self.reach_of_row(row, cx)
            }
            (_, Some(from)) if notice.is_room_message() => {
                let present = || attended().filter(|it| !it.is_absent_after_move());
                // A subscriber's update names the occupants. A session may not know that the room has removed it.
                let is_occupant = |it: &AccountSession| match notice.recipient() {
                    Some(phone) => *phone != it.key.jid && it.nickname_in(from).is_some(),
                    None => it
                        .key
                        .jid
                        .resource()
                        .is_some_and(|it| notice.is_not_for(it)),
                };
                let readers =
                    || present().filter(|it| notice.recipient().is_none() && can_be_fed(it));
                let has_it = |it: &AccountSession| {
                    notice
                        .room_position()
                        .is_some_and(|(room, order)| self.rooms.has_passed(it.key.id, room, order))
                };
                if self.sessions.have_joined_as(from)
                    || present().any(is_occupant)
                    || readers().any(has_it)
                {
                    Reach::Sent
                } else if readers().next().is_some() {
                    Reach::Expected
                } else {
                    Reach::None
                }
            }
            _ => Reach::None,
        }
    }

    fn reach_of_row(&self, row: StoredMessageId, cx: &AccountInputContext<'_>) -> Reach {
        let attended = || self.sessions.iter().filter(|it| it.is_attended(cx));
        let is_assigned = self.sessions.have_row(row);
        let gets_it = |it: &AccountSession| {
            if is_assigned {
                it.has(row)
            } else {
                it.takes_messages() && !it.is_held()
            }
        };
        if attended().any(|it| it.was_sent(row) && !it.is_held()) {
            Reach::Sent
        } else if attended().any(gets_it) {
            Reach::Expected
        } else {
            Reach::None
        }
    }

    /// Sends each device one notification for all its messages.
    fn send_due(
        &mut self,
        mut due: Vec<Due>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        due.retain(|it| it.notice.is_new || self.is_unblocked(&it.notice, cx));
        let mut by_device = BTreeMap::<_, Vec<_>>::new();
        for Due { notice, devices } in &due {
            for device in devices {
                by_device.entry(*device).or_default().push(notice);
            }
        }
        by_device.retain(|device, notices| self.wake(*device, notices, cx, step));
        if cx.env.hooks.wants_events() {
            for Due { notice, devices } in due.iter().filter(|it| it.notice.is_message()) {
                self.report_pending(
                    notice,
                    devices.iter().any(|it| by_device.contains_key(it)),
                    step,
                );
            }
        }
    }

    /// Whether a message that has waited is still wanted. Its sender may have been blocked since.
    fn is_unblocked(&self, notice: &Notice, cx: &AccountInputContext<'_>) -> bool {
        !notice.is_message() || self.still_passes_filters(&notice.stanza, cx)
    }

    /// Asks the features to notify a device, for the first time or again. Returns whether one has acted.
    fn wake(
        &mut self,
        device: u64,
        notices: &[&Notice],
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) -> bool {
        let messages = || notices.iter().filter(|it| it.is_message());
        let unlogged = messages().filter(|it| it.row.is_none() && !it.is_room_message());
        let count = self.unread.count(self.owed.rows(), &self.sessions)
            + self.push.room_messages(device)
            + unlogged.count() as u64;
        let waiting = messages().map(|it| UndeliveredMessage {
            stanza: &it.stanza,
            count: count.max(1),
        });
        let orders = (cx.env.features).wake(device, &waiting.collect::<Vec<_>>(), self.view(cx));
        let request = orders.iter().find_map(|it| match it {
            FeatureAction::Send(iq) if iq.is_request() => Some(SentRequest {
                id: iq.id.as_deref()?.into(),
                is_remote: !cx.env.hosts.is_local_domain(iq.to.as_ref()?.domain()),
            }),
            _ => None,
        });
        self.push.sent(device, notices, request, cx.now);
        let has_acted = !orders.is_empty();
        for notice in messages().filter(|_| has_acted) {
            step.next_effects()
                .trace(&notice.stanza, MessageFate::Pushed, "", cx);
        }
        self.run_orders(orders, None, cx, step);
        has_acted
    }

    /// Reports a message that is due. `is_pushed` means that it has caused a notification.
    ///
    /// The provider may know devices that have not registered for push. So a message is also reported without a
    /// notification, unless no session is detached and a client in the foreground gets it.
    fn report_pending(&mut self, notice: &Notice, is_pushed: bool, step: &mut AccountInputOutcome) {
        let connected = || {
            self.sessions
                .iter()
                .filter(|it| !it.is_detached() && it.presence.is_some())
        };
        let is_in_foreground = connected()
            .any(|it| it.takes_messages() && it.is_active() && !it.is_away())
            && !self.sessions.iter().any(AccountSession::is_detached);
        if is_pushed || !is_in_foreground || is_call(&notice.stanza) {
            let count = connected().count();
            let message = ReportedMessage {
                stanza: notice.stanza.clone(),
                row: notice.row,
                ingress: None,
            };
            step.report(HookEvent::PendingMessage(message, count));
            if count == 0 {
                self.push.cover_sessions(notice);
            }
        }
    }

    /// Repeats the notifications that no service has taken, and stores the badges and positions.
    pub(super) fn repeat_notifications(
        &mut self,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if !self.is_loaded() {
            return;
        }
        self.notify_devices(None, cx, step);
        let (retries, abandoned) = self.push.take_retries(cx.now);
        for (device, notice) in retries {
            if self.is_unblocked(&notice, cx) {
                self.wake(device, &[&notice], cx, step);
            } else {
                self.push.sent(device, &[&notice], None, cx.now);
            }
        }
        if abandoned > 0 {
            step.next_effects()
                .push(AccountEffect::NotificationsAbandoned(abandoned));
        }
        let devices = cx.env.features.devices(self.view(cx));
        let devices: Vec<_> = devices.iter().map(|it| it.key).collect();
        let owes_chats = self.offline().has_unconfirmed();
        let write = self.push.take_write(&devices, owes_chats, cx.now);
        // The account may have been deleted since the notification.
        let write = write.filter(|_| self.is_stored());
        step.write_records(&self.jid, Vec::from_iter(write));
    }

    /// Lets the next [`AccountInput::DeadlinePassed`](super::AccountInput::DeadlinePassed) store the devices' positions.
    /// Returns whether they have changed.
    pub fn hasten_push_write(&mut self) -> bool {
        self.push.hasten_write()
    }

    /// The number of push notifications that no service has taken yet.
    pub fn untaken_notifications(&self) -> usize {
        self.push.untaken()
    }

    /// Whether a push service has yet to answer a notification.
    pub fn awaits_push_service(&self) -> bool {
        self.push.awaits_answer()
    }

    /// Passes an IQ reply from another account, service or server to push and to the features.
    pub(super) fn handle_external_reply(
        &mut self,
        stanza: &Stanza,
        from: &Jid,
        id: &str,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let error = match stanza.kind {
            StanzaType::Iq(IqType::Result) => None,
            _ => match stanza.child("error", ns::CLIENT) {
                Ok(Some(error)) => Some(StanzaError::parse(&error)),
                _ => Some(Condition::UndefinedCondition.into()),
            },
        };
        if is_notification_id(id) {
            self.push.answered(id, error.is_none(), cx.now);
            let (fate, reason) = error.as_ref().map_or((MessageFate::PushTaken, ""), |it| {
                (MessageFate::PushRefused, it.condition.as_str())
            });
            step.next_effects().trace(stanza, fate, reason, cx);
        }
        let answer = error.as_ref().map_or(Ok(()), Err);
        let orders = cx.env.features.on_iq_reply(from, id, answer, self.view(cx));
        self.run_orders(orders, None, cx, step);
    }
}

/// Whether a stanza is a push service's result or error.
pub(super) fn is_notification_answer(stanza: &Stanza) -> bool {
    matches!(stanza.kind, StanzaType::Iq(kind) if !kind.is_request())
        && stanza.to.as_ref().is_some_and(Jid::is_bare)
        && stanza.id.as_deref().is_some_and(is_notification_id)
}

fn is_notification_id(id: &str) -> bool {
    id.starts_with(NOTIFICATION_ID_PREFIX) && id.len() <= 64
}
