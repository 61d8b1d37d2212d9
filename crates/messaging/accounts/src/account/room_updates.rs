//! Handles the updates that a room sends to its followers (`docs/architecture/followers.md`).

use rookery_delivery::MessageFate;
use rookery_delivery::{HookEvent, ReportedMessage, SessionDelivery, UndeliveredStanzaRecovery};
use rookery_extension::{AccountData as _, FeatureStateUpdate, RoomServices};
use rookery_stanza::payload::mucsub::{self, EventNode};
use rookery_stanza::payload::room_update::{RoomUpdate, RoomUpdateKind, follow_request};
use rookery_stanza::{BareJid, IqType, Jid, MessageType, Stanza};
use rookery_storage::AccountRecord;
use rookery_xml::Element;

use super::effect::{AccountEffect, AccountInputOutcome};
use super::events::MessageArrival;
use super::notices::without_delay;
use super::push::Notice;
use super::rooms::LoggedMessage;
use super::session::AccountSession;
use super::{Account, AccountExistence, AccountInputContext};
use crate::labels::RoutingOutcome;

/// A parsed update, whose stanzas are addressed to its recipient.
struct ReceivedUpdate {
    room: BareJid,
    header: RoomUpdate,
    stanzas: Vec<Stanza>,
}

impl ReceivedUpdate {
    fn parse(stanza: &Stanza, cx: &AccountInputContext<'_>) -> Option<Self> {
        let room = stanza
            .from
            .as_ref()
            .filter(|it| cx.env.services.has_rooms(it.domain()))?
            .bare();
        let (header, mut stanzas) = RoomUpdate::parse(stanza)?;
        for inner in &mut stanzas {
            inner.to.clone_from(&stanza.to);
        }
        Some(Self {
            room,
            header,
            stanzas,
        })
    }

    fn is_joined(&self, session: &AccountSession) -> bool {
        self.header
            .joined
            .iter()
            .any(|it| session.key.jid.resource() == Some(it))
    }
}

impl Account {
    /// Whether the account has ever subscribed to a room, so that it stores positions when a session ends.
    pub fn has_subscribed(&self) -> bool {
        self.rooms.is_in_use()
    }

    /// Handles a stanza that has the form of a room's update.
    pub(super) fn room_updated(
        &mut self,
        stanza: &Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let (Some(update), Some(to)) = (ReceivedUpdate::parse(stanza, cx), &stanza.to) else {
            return step.next_effects().ignore(stanza);
        };
        step.next_effects()
            .settled(stanza.kind, RoutingOutcome::Local);
        match update.header.kind {
            _ if !self.is_loaded() => {}
            RoomUpdateKind::Wake => self.wake_phone(to, &update, cx, step),
            _ if self.existence == AccountExistence::Missing => {
                self.unsubscribe_if_anonymous(&update.room, cx, step);
            }
            RoomUpdateKind::Event { node, is_stored } => {
                for event in &update.stanzas {
                    let wrapper =
                        node.wrap(event, stanza.id.as_deref().unwrap_or_default(), &self.jid);
                    if self.still_passes_filters(event, cx) {
                        self.deliver_event(wrapper, is_stored, &update, cx, step);
                    }
                }
            }
            RoomUpdateKind::Messages {
                previous,
                is_first,
                nodes,
            } => {
                self.remember_room_service(update.room.domain(), step);
                if is_first {
                    self.rooms.begin_at(&update.room, previous);
                }
                let is_wanted = |it: &Stanza| {
                    nodes.contains(EventNode::of_message(it)) && self.still_passes_filters(it, cx)
                };
                let messages: Vec<_> = update
                    .stanzas
                    .iter()
                    .filter_map(|it| LoggedMessage::of(it, is_wanted(it)))
                    .collect();
                self.notify_subscriber(&update, &messages, cx, step);
                self.room_feeds()
                    .feed_live(&update.room, previous, &messages, cx, step);
            }
        }
    }

    /// Passes the messages for a phone that is not in the room on to push.
    fn wake_phone(
        &mut self,
        phone: &Jid,
        update: &ReceivedUpdate,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if !self.is_phone(phone, cx) {
            return step
                .next_effects()
                .route(follow_request(phone, &update.room, false));
        }
        for message in &update.stanzas {
            if self.still_passes_filters(message, cx) {
                // A message from the room's history shows its position only without the stamp.
                let (message, nick) = (without_delay(message), update.header.nick.as_deref());
                self.add_notice(Notice::of_room(&message, nick), cx);
            }
        }
    }

    /// Passes a subscriber's new messages on to push, and reports those that no session receives.
    fn notify_subscriber(
        &mut self,
        update: &ReceivedUpdate,
        messages: &[LoggedMessage],
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let nick = update.header.nick.as_ref();
        let known = self.rooms.updated(&update.room, nick, messages);
        let is_offline = cx.env.hooks.wants_events()
            && !self.sessions.iter().any(AccountSession::takes_messages);
        for (row, stanza) in messages
            .iter()
            .filter_map(|it| Some((it.row, it.stanza.as_ref()?)))
        {
            let notice = Notice::of_room(stanza, nick.map(String::as_str));
            if is_offline && row.order() > known && notice.is_some() {
                step.report(HookEvent::OfflineMessage(ReportedMessage {
                    stanza: stanza.clone(),
                    row: Some(row),
                    ingress: None,
                }));
            }
            if cx.env.traces.is_active()
                && !self.sessions.iter().any(AccountSession::takes_messages)
            {
                let own = stanza.clone().with_to(self.jid.to_jid());
                step.next_effects().trace(
                    &own,
                    MessageFate::Stored,
                    "it waits in the room's log",
                    cx,
                );
            }
            // An occupant's session reports the message itself.
            self.add_notice(notice.map(|it| it.except(&update.header.joined)), cx);
        }
    }

    /// Delivers an event to the sessions that are not in the room, or else stores it like any message.
    fn deliver_event(
        &mut self,
        wrapper: Stanza,
        is_stored: bool,
        update: &ReceivedUpdate,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let hidden = self.hidden_from(&wrapper, cx);
        let is_meant = |it: &AccountSession| {
            it.takes_messages() && !update.is_joined(it) && !hidden.contains(&it.key.id)
        };
        if !is_stored {
            for session in self
                .sessions
                .iter_mut()
                .filter(|it| is_meant(it) && !it.is_detached())
            {
                let recovery = UndeliveredStanzaRecovery::Copy(None);
                session.deliver(
                    SessionDelivery {
                        recovery,
                        ..wrapper.clone().into()
                    },
                    step.next_effects(),
                );
            }
            return;
        }
        let to: Vec<_> = self
            .sessions
            .iter()
            .filter(|it| is_meant(it))
            .map(|it| it.key.id)
            .collect();
        if !to.is_empty() {
            step.next_effects().push(AccountEffect::Accepted);
            self.message_for(to, wrapper, MessageArrival::Routed(None), cx, step);
        } else if update.header.joined.is_empty() {
            step.next_effects().push(AccountEffect::Accepted);
            self.message(
                wrapper,
                MessageType::Normal,
                MessageArrival::Routed(None),
                cx,
                step,
            );
        }
    }

    fn remember_room_service(&mut self, domain: &str, step: &mut AccountInputOutcome) {
        let known = self.feature_state.get::<RoomServices>();
        if known.is_none_or(|it| it.0.iter().all(|it| it != domain)) {
            let mut services = known.cloned().unwrap_or_default();
            services.0.push(domain.to_owned());
            step.write_records(&self.jid, services.writes().collect());
            self.set_room_services(Some(services));
        }
    }

    /// The stored services, or those in memory if their write has yet to be repeated.
    pub(super) fn room_services_after_load(
        &self,
        records: &[AccountRecord],
    ) -> Option<RoomServices> {
        if self.records.has_failed(RoomServices::KIND) {
            return self.feature_state.get().cloned();
        }
        RoomServices::read(records).unwrap_or_default()
    }

    pub(super) fn set_room_services(&mut self, services: Option<RoomServices>) {
        if services.is_some() {
            self.rooms.begin_use();
            self.feature_state.apply(FeatureStateUpdate::new(services));
        }
    }

    /// Ends the subscription of an anonymous login that has ended. No deletion tells the room.
    fn unsubscribe_if_anonymous(
        &self,
        room: &BareJid,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if self.host(cx).is_some_and(|it| it.anonymous) {
            let request = Stanza::iq(IqType::Set, "unsubscribe")
                .with_payload(Element::new("unsubscribe", mucsub::NAMESPACE));
            step.next_effects()
                .route(request.with_from(self.jid.to_jid()).with_to(room.to_jid()));
        }
    }
}
