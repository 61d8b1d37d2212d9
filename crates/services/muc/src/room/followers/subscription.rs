//! MUC/Sub requests: subscribing, unsubscribing and listing, with the answers that ejabberd gives.

use rookery_archive::followers::FollowerRecord;
use rookery_stanza::payload::mucsub::{EventNode, EventNodes, NAMESPACE};
use rookery_stanza::payload::room_update::{RoomUpdate, RoomUpdateKind};
use rookery_stanza::{BareJid, Condition, IqType, Jid, Stanza, StanzaError, StanzaType};
use rookery_xml::Element;

use crate::room::access::Access;
use crate::room::guest_limit::GuestEvent;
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
            ("subscribe", true) => Some(self.subscribe(request, incoming, step)?),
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

    /// The requester, or the user whom a moderator names.
    fn requested_user(&self, request: &Element, from: &Jid) -> Result<BareJid, Box<StanzaError>> {
        match request.attribute("jid").map(Jid::parse) {
            None => Ok(from.bare()),
            Some(Ok(user)) if self.requester(from).moderates() => Ok(user.bare()),
            Some(Ok(_)) => refuse(Condition::Forbidden),
            Some(Err(_)) => refuse(Condition::BadRequest),
        }
    }

    fn subscribe(
        &mut self,
        request: &Element,
        incoming: IncomingRoomStanza<'_>,
        step: &mut RoomInputOutcome,
    ) -> Result<Element, Box<StanzaError>> {
        let (from, nick) = (incoming.from, requested_nick(request, &self.jid)?);
        if self.access.is_new && request.attribute("jid").is_none() {
            (
                self.access.is_locked,
                self.access.settings.access.allows_subscription,
            ) = (false, true);
            self.store_new(Some(&from.bare()), step);
        }
        let account = self.requested_user(request, from)?;
        let (by, password) = (self.requester(from), request.attribute("password"));
        let admit = request.attribute("admit") != Some("false");
        self.access
            .check_may_subscribe(&by, &account, password, admit)?;
        self.access.check_nick(&account, &nick, &self.occupants)?;
        // Apps repeat their subscriptions at each login.
        if self.access.followers.nick_owner(&nick).is_none()
            && let Ok(address) = self.jid.with_resource(&nick)
        {
            // The phrases apply to a nickname in the address.
            let request = incoming.stanza.clone().with_to(address);
            self.screen(&request, from, GuestEvent::Request, step)?;
        }
        let admission = self.access.admission(&account);
        self.access
            .check_has_space(admission.as_ref().map(|_| &account))?;
        if !self.admits_follower(&account, step) {
            return refuse(Condition::ResourceConstraint);
        }
        if let Some(entry) = admission {
            self.affiliate_directly(&account, entry, true, step);
        }
        let requested = || {
            let events = request.children().filter(|it| it.is("event", NAMESPACE));
            events.filter_map(|it| EventNode::from_name(it.attribute("node")?))
        };
        let nodes: EventNodes = requested().collect();
        let mut record = self.access.followers.record(&account);
        let (is_new, span) = (record.nodes.is_none(), record.spans().last());
        record.set_nodes(Some(nodes), self.sort_key());
        record.nick.clone_from(&nick);
        record.is_by_operator |= by.is_operator;
        if nodes.logged().is_some() && record.spans().last() != span {
            let update = RoomUpdate::new(RoomUpdateKind::Messages {
                previous: record.since,
                is_first: record.past.is_empty(),
                nodes,
            });
            let update = update.to_stanza(&self.jid, "subscribed", &[]);
            step.effects
                .push(RoomEffect::UpdateAccount(update.with_to(account.to_jid())));
        }
        self.access.write_follower(&account, record, step);
        if is_new {
            self.announce_subscription("subscribe", &account, step);
        }
        Ok(with_events(
            Element::new("subscribe", NAMESPACE).with_attribute("nick", nick),
            requested(),
        ))
    }

    fn unsubscribe(&mut self, account: &BareJid, step: &mut RoomInputOutcome) {
        if !self.access.followers.contains(account) {
            return;
        }
        let mut record = self.access.followers.record(account);
        self.announce_subscription("unsubscribe", account, step);
        record.set_nodes(None, self.sort_key());
        record
            .phones
            .retain(|it| self.absent_phone(account, it).is_none());
        self.access.write_follower(account, record, step);
        self.destroy_if_empty(account.as_jid(), step);
    }

    fn list_subscriptions(&self, from: &Jid) -> Result<Element, Box<StanzaError>> {
        let user = self.requester(from);
        if !Access::shows_subscribers(&user) {
            return refuse(Condition::Forbidden);
        }
        let sees_jids = self.access.shows_jids(&user);
        let items = self
            .access
            .followers
            .subscribers()
            .filter_map(|(account, it, _)| subscription_element(it, sees_jids.then_some(account)));
        Ok(items.fold(
            Element::new("subscriptions", NAMESPACE),
            Element::with_child,
        ))
    }
}
