//! MUC/Sub requests: subscribing, unsubscribing and listing, with the answers that ejabberd gives.

use rookery_archive::followers::FollowerRecord;
use rookery_stanza::payload::mucsub::{EventNode, EventNodes, NAMESPACE};
use rookery_stanza::payload::room_update::{RoomUpdate, RoomUpdateKind};
use rookery_stanza::{
    BareJid, Condition, IqType, Jid, Stanza, StanzaError, StanzaType, StoredMessageId,
};
use rookery_xml::Element;

use crate::affiliation::{Affiliation, Role};
use crate::room::join::is_visible;
use crate::room::step::{RoomEffect, RoomInputOutcome};
use crate::room::{IncomingRoomStanza, Room, StanzaHandlingResult, refuse};

/// Whether a stanza is a user's own valid subscription, which creates a missing room.
pub(crate) fn creates_room(stanza: &Stanza) -> bool {
    let request = stanza.child("subscribe", NAMESPACE).ok().flatten();
    let room = stanza.to.as_ref().filter(|it| it.is_bare());
    stanza.kind == StanzaType::Iq(IqType::Set)
        && request.zip(room).is_some_and(|(it, room)| {
            it.attribute("jid").is_none() && requested_nick(&it, &room.bare()).is_ok()
        })
}

/// Builds an item of a list of subscriptions; `None` for a follower without one.
pub(crate) fn subscription_element(
    record: &FollowerRecord,
    jid: Option<&BareJid>,
) -> Option<Element> {
    let mut item =
        Element::new("subscription", NAMESPACE).with_attribute("nick", record.nick.clone());
    if let Some(jid) = jid {
        item.set_attribute("jid", jid.to_string());
    }
    Some(with_events(item, EventNodes(record.nodes?).iter()))
}

fn with_events(parent: Element, nodes: impl Iterator<Item = EventNode>) -> Element {
    let events =
        nodes.map(|it| Element::new("event", NAMESPACE).with_attribute("node", it.as_str()));
    events.fold(parent, Element::with_child)
}

fn requested_nick(request: &Element, room: &BareJid) -> Result<String, Box<StanzaError>> {
    let Some(nick) = request.attribute("nick") else {
        return refuse(Condition::BadRequest);
    };
    match room
        .with_resource(nick)
        .ok()
        .as_ref()
        .and_then(Jid::resource)
    {
        Some(nick) if nick.chars().any(is_visible) => Ok(nick.to_owned()),
        _ => refuse(Condition::JidMalformed),
    }
}

impl Room {
    pub(in crate::room) fn handle_subscription_request(
        &mut self,
        request: &Element,
        incoming: IncomingRoomStanza<'_>,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let (from, is_set) = (
            incoming.from,
            incoming.stanza.kind == StanzaType::Iq(IqType::Set),
        );
        let answer = match (request.name(), is_set) {
            ("subscribe", true) => Some(self.subscribe(request, from, step)?),
            ("unsubscribe", true) => {
                self.unsubscribe(&self.requested_user(request, from)?, step);
                None
            }
            ("subscriptions", false) => Some(self.list_subscriptions(from)?),
            _ => return refuse(Condition::BadRequest),
        };
        step.send(incoming.stanza.result_reply(answer));
        Ok(())
    }

    fn moderates(&self, user: &Jid) -> bool {
        self.affiliation(user) >= Affiliation::Admin || self.role(user) == Role::Moderator
    }

    /// The requester, or the user whom a moderator names.
    fn requested_user(&self, request: &Element, from: &Jid) -> Result<BareJid, Box<StanzaError>> {
        match request.attribute("jid").map(Jid::parse) {
            None => Ok(from.bare()),
            Some(Ok(user)) if self.moderates(from) => Ok(user.bare()),
            Some(Ok(_)) => refuse(Condition::Forbidden),
            Some(Err(_)) => refuse(Condition::BadRequest),
        }
    }

    fn check_may_subscribe(
        &self,
        account: &BareJid,
        from: &Jid,
        password: Option<&str>,
    ) -> StanzaHandlingResult {
        // Rooms that subscribe to each other would exchange errors.
        if !self.settings.access.allows_subscription || account.domain() == self.jid.domain() {
            return refuse(Condition::NotAllowed);
        }
        // Anybody can moderate a room, and must not be able to flood other tenants or servers with it.
        if account.domain() != from.domain() && !self.is_operator(from) {
            return refuse(Condition::Forbidden);
        }
        if self.followers.subscription(account.as_jid()).is_some() {
            return Ok(());
        }
        let known = self
            .settings
            .access
            .password
            .as_deref()
            .filter(|_| self.is_operator(from));
        self.check_may_enter(account, known.or(password))
    }

    fn subscribe(
        &mut self,
        request: &Element,
        from: &Jid,
        step: &mut RoomInputOutcome,
    ) -> Result<Element, Box<StanzaError>> {
        let nick = requested_nick(request, &self.jid)?;
        if self.is_new && request.attribute("jid").is_none() {
            (self.is_locked, self.settings.access.allows_subscription) = (false, true);
            self.store_new(Some(&from.bare()), step);
        }
        let account = self.requested_user(request, from)?;
        self.check_may_subscribe(&account, from, request.attribute("password"))?;
        let before = self.followers.record(&account);
        self.check_nick_available(&account, &nick)?;
        if !self.admits_follower(&account, step) {
            return refuse(Condition::ResourceConstraint);
        }
        let requested = || {
            let events = request.children().filter(|it| it.is("event", NAMESPACE));
            events.filter_map(|it| EventNode::from_name(it.attribute("node")?))
        };
        let nodes: EventNodes = requested().collect();
        let mut record = FollowerRecord {
            nick: nick.clone(),
            nodes: Some(nodes.0),
            ..before.clone()
        };
        // A subscriber who adds the messages does not get those from before.
        let had = EventNodes(before.nodes.unwrap_or_default());
        if nodes.logged().is_some()
            && nodes.logged() != had.logged()
            && !had.contains(EventNode::Messages)
        {
            record.since = StoredMessageId::order_at(self.time);
            let update = RoomUpdate::new(RoomUpdateKind::Messages {
                previous: record.since,
                is_first: true,
                nodes,
            });
            step.effects.push(RoomEffect::UpdateAccount(
                update
                    .to_stanza(&self.jid, "subscribed", &[])
                    .with_to(account.to_jid()),
            ));
        }
        if record != before {
            self.write_follower(&account, record, step);
        }
        if before.nodes.is_none() {
            self.announce_subscription("subscribe", &account, step);
        }
        Ok(with_events(
            Element::new("subscribe", NAMESPACE).with_attribute("nick", nick),
            requested(),
        ))
    }

    fn unsubscribe(&mut self, account: &BareJid, step: &mut RoomInputOutcome) {
        let Some(mut record) = self.followers.list.get(account).cloned() else {
            return;
        };
        self.announce_subscription("unsubscribe", account, step);
        record.nodes = None;
        record
            .phones
            .retain(|it| self.absent_phone(account, it).is_none());
        self.write_follower(account, record, step);
        self.destroy_if_empty(account.as_jid(), step);
    }

    fn list_subscriptions(&self, from: &Jid) -> Result<Element, Box<StanzaError>> {
        let moderates = self.moderates(from);
        if !moderates && self.followers.subscription(from).is_none() {
            return refuse(Condition::Forbidden);
        }
        let sees_jids = moderates || self.settings.visibility.shows_jids;
        let items = self
            .followers
            .subscribers()
            .filter_map(|(account, it, _)| subscription_element(it, sees_jids.then_some(account)));
        Ok(items.fold(
            Element::new("subscriptions", NAMESPACE),
            Element::with_child,
        ))
    }
}
