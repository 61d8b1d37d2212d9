//! The workload of room followers, which adds its actions between the usual random steps.
//!
//! Romeo subscribes to rooms, Juliet's phone joins them, and the nurse does both. The remote user owns the rooms.

use std::time::Duration;

use rookery_stanza::payload::data_form::{DataForm, FormField, FormType};
use rookery_stanza::payload::mucsub::{self, EventNode};
use rookery_stanza::{BareJid, IqType, Jid, MessageType, PresenceType, Stanza};
use rookery_xml::Element;

use super::{ACCOUNTS, Simulator, account};
use crate::checker::{Follower, MembershipChange, PHONE};
use crate::client::AckPolicy;
use crate::hazard::Hazard;
use crate::node::{REMOTE_USER, RESUME_TIMEOUT, followed_rooms};
use crate::stanzas;

const ADMIN: &str = "http://jabber.org/protocol/muc#admin";

/// Each round ends with an idle server and the checks.
const ROUNDS: usize = 2;
const STEPS_PER_ROUND: usize = 90;

#[derive(Clone, Copy)]
enum Sender {
    Client(usize),
    /// The remote user, through this node.
    Owner(usize),
}

impl Simulator {
    pub(super) async fn generate_followers(&mut self) {
        self.create_followed_rooms().await;
        self.create_clients();
        self.reconnect();
        self.settle(Duration::from_secs(1)).await;
        for _ in 0..3 * self.clients.len() {
            self.change_membership(false);
        }
        self.run_for(100).await;
        for _ in 0..ROUNDS {
            for _ in 0..STEPS_PER_ROUND {
                if self.has_violation() {
                    return;
                }
                self.follower_acts();
                self.step().await;
            }
            self.end_round().await;
        }
    }

    /// The owner joins all rooms but the first, so that one room is often empty.
    pub(crate) async fn create_followed_rooms(&mut self) {
        self.sleep(Duration::from_secs(1)).await;
        let (node, owner) = (&self.nodes[0], Jid::parse(REMOTE_USER).unwrap());
        let form = DataForm::of_kind(
            FormType::Submit,
            "http://jabber.org/protocol/muc#roomconfig",
        )
        .with_field(FormField::new("allow_subscription").with_value("1"));
        for (index, room) in followed_rooms().iter().enumerate() {
            let service = &node.services.rooms;
            service
                .create(room, Some(&owner.bare()), None, Some(&form), false)
                .await
                .unwrap();
            let stanza = if index == 0 {
                request(room, 0, payload(MembershipChange::Subscribe, &owner.bare()))
            } else {
                stanzas::join(room, &owner)
            };
            node.submit(stanza.with_from(owner.clone()));
        }
        self.sleep(Duration::from_secs(4)).await;
    }

    fn follower_acts(&mut self) {
        let room = followed_rooms()[self.random.below(followed_rooms().len())].clone();
        let account = account(self.random.pick(&ACCOUNTS));
        let client = Sender::Client(self.random.below(self.clients.len()));
        let nodes = self.open_nodes();
        if nodes.is_empty() {
            return;
        }
        let owner = Sender::Owner(self.random.pick(&nodes));
        match self.random.below(100) {
            0..=14 => self.post(owner, &room),
            15..=29 => self.post(client, &room),
            30..=41 => self.change_membership(true),
            42 => self.change(owner, &Follower { room, account }, MembershipChange::Kick),
            43 => self.change(owner, &Follower { room, account }, MembershipChange::Ban),
            44..=45 => self.fall_asleep(account),
            46 if self.context.setup.has_bursts => {
                (0..20 + self.random.below(60)).for_each(|_| self.post(owner, &room));
            }
            47..=66 => {
                self.pump_connections();
            }
            _ => {}
        }
    }

    /// Lets a random client subscribe to a room or join it, or sometimes do the opposite.
    fn change_membership(&mut self, may_leave: bool) {
        let at = self.random.below(self.clients.len());
        let room = followed_rooms()[self.random.below(followed_rooms().len())].clone();
        let (client, leaves) = (&self.clients[at], may_leave && self.random.happens(350));
        let follower = Follower {
            room,
            account: client.account.clone(),
        };
        let nick = follower.account.local().unwrap();
        if nick == "romeo" || nick == "nurse" && self.random.happens(700) {
            let change = if leaves {
                MembershipChange::Unsubscribe
            } else {
                MembershipChange::Subscribe
            };
            return self.change(Sender::Client(at), &follower, change);
        }
        self.send_phone_presence(&follower, leaves);
    }

    fn send_phone_presence(&mut self, follower: &Follower, leaves: bool) {
        let nick = follower.account.local().unwrap();
        let phone = follower.account.with_resource(PHONE).unwrap();
        let at = self.clients.iter().position(|it| it.jid == phone).unwrap();
        let is_online = self.clients[at].is_online() && self.links[at].is_some();
        let Some(stream) = self.clients[at].stream.as_ref().filter(|_| is_online) else {
            return;
        };
        let number = self.numbers + 1;
        let presence = match self
            .context
            .checker()
            .next_phone_presence(follower, stream.id, leaves, number)
        {
            Some(PresenceType::Available) => {
                stanzas::join(&follower.room, &phone).with_id(format!("join{number}"))
            }
            Some(kind) => Stanza::presence(kind),
            None => return,
        };
        self.send_numbered(at, |_| {
            presence.with_to(follower.room.with_resource(nick).unwrap())
        });
    }

    /// Sends a request with a message right behind it. Most bans are lifted at once.
    fn change(&mut self, sender: Sender, follower: &Follower, change: MembershipChange) {
        let Follower { room, account } = follower;
        if let Some(number) = self.send_as(sender, |it| request(room, it, payload(change, account)))
        {
            self.context
                .checker()
                .requests_change(follower, change, number, &self.stores.disk);
            self.post(sender, room);
        }
        if change == MembershipChange::Ban && self.random.happens(700) {
            self.send_as(sender, |it| request(room, it, affiliation(account, "none")));
        }
    }

    fn post(&mut self, sender: Sender, room: &BareJid) {
        let message =
            |it| stanzas::message(MessageType::Groupchat, format!("said{it}"), room.to_jid());
        let Some(number) = self.send_as(sender, message) else {
            return;
        };
        let mut checker = self.context.checker();
        for account in ACCOUNTS.map(account) {
            let mut connected = self.connections.values().map(|it| it.borrow().client);
            let is_offline = checker.followers.asleep.contains(&account)
                && connected.all(|it| self.clients[it].account != account);
            let room = room.clone();
            checker.sends_to_follower(&Follower { room, account }, number, is_offline);
        }
    }

    fn send_as(&mut self, sender: Sender, stanza: impl FnOnce(u64) -> Stanza) -> Option<u64> {
        match sender {
            Sender::Client(at) => self.send_numbered(at, stanza).map(|(_, number)| number),
            Sender::Owner(node) => {
                self.numbers += 1;
                let stanza = stanza(self.numbers).with_from(Jid::parse(REMOTE_USER).unwrap());
                self.context
                    .checker()
                    .remote_user_sends(self.numbers, &stanza);
                self.nodes[node].submit(stanza);
                Some(self.numbers)
            }
        }
    }

    /// Keeps an account's clients from connecting for the rest of the round, and usually cuts their connections.
    fn fall_asleep(&mut self, account: BareJid) {
        let cuts = self.random.happens(700);
        for at in 0..self.clients.len() {
            if cuts && self.clients[at].account == account {
                self.cut(at);
            }
        }
        let mut checker = self.context.checker();
        checker.log_event(|| format!("{account} falls asleep"));
        checker.followers.asleep.insert(account);
    }

    /// Ends the faults and lets detached sessions expire. Checks the followers before and after one more message.
    pub(crate) async fn end_round(&mut self) {
        self.report_delays(Duration::ZERO);
        self.context.stop_failing();
        self.sleep(self.context.outage_left()).await;
        self.finish_planned_events().await;
        let policies: Vec<_> = self.clients.iter().map(|it| it.acks).collect();
        for client in &mut self.clients {
            (client.is_stalled, client.acks) = (false, AckPolicy::WhenAsked);
        }
        self.settle(RESUME_TIMEOUT + Duration::from_secs(5)).await;
        self.check_followers();
        for room in followed_rooms() {
            self.post(Sender::Owner(0), &room);
        }
        self.settle(Duration::from_secs(5)).await;
        self.check_followers();
        self.context.checker().followers.asleep.clear();
        for (client, acks) in self.clients.iter_mut().zip(policies) {
            client.acks = acks;
        }
    }

    pub(super) fn check_followers(&self) {
        let clients = self.clients.iter().zip(&self.links);
        let online = clients.filter(|(it, link)| link.is_some() && it.is_online());
        let streams = online.filter_map(|(it, _)| Some(it.stream.as_ref()?.id));
        let hazards = self
            .context
            .checker()
            .check_followers(&self.stores.disk, &streams.collect());
        self.context.record_all(hazards);
    }

    /// Tells the checker if a fault may delay the storing of positions during the coming `time`.
    pub(super) fn report_delays(&self, time: Duration) {
        let context = &self.context;
        if context.is_failing() {
            context
                .checker()
                .followers
                .positions
                .delay(time + context.setup.store_timeout());
        } else if !self.planned.is_empty() || !context.outage_left().is_zero() {
            context.checker().followers.positions.delay(time);
        }
    }
}

/// The steps of scripted scenarios, which use one room.
impl Simulator {
    fn follower(&self, client: usize) -> Follower {
        Follower {
            room: followed_rooms()[1].clone(),
            account: self.clients[client].account.clone(),
        }
    }

    pub(crate) async fn subscribe(&mut self, client: usize) {
        self.change(
            Sender::Client(client),
            &self.follower(client),
            MembershipChange::Subscribe,
        );
        self.settle(Duration::from_secs(15)).await;
    }

    pub(crate) async fn join_as_phone(&mut self, client: usize) {
        self.send_phone_presence(&self.follower(client), false);
        self.settle(Duration::from_secs(1)).await;
    }

    pub(crate) fn leave_as_phone(&mut self, client: usize) {
        self.send_phone_presence(&self.follower(client), true);
    }

    pub(crate) fn owner_posts(&mut self, node: usize) {
        self.post(Sender::Owner(node), &followed_rooms()[1]);
    }

    /// Keeps the clients of this client's account from reconnecting until the round ends.
    pub(crate) fn stay_offline(&self, client: usize) {
        let account = self.clients[client].account.clone();
        self.context.checker().followers.asleep.insert(account);
    }

    pub(crate) fn wrappers_read(&self) -> u64 {
        self.context.hazards().of(Hazard::WrapperRead)
    }
}

fn request(room: &BareJid, number: u64, payload: Element) -> Stanza {
    let request = Stanza::iq(IqType::Set, format!("change{number}"));
    request.with_to(room.to_jid()).with_payload(payload)
}

fn payload(change: MembershipChange, user: &BareJid) -> Element {
    let nick = user.local().unwrap().to_owned();
    let element = |name| Element::new(name, mucsub::NAMESPACE);
    match change {
        MembershipChange::Subscribe => element("subscribe")
            .with_attribute("nick", nick)
            .with_child(element("event").with_attribute("node", EventNode::Messages.as_str())),
        MembershipChange::Unsubscribe => element("unsubscribe"),
        MembershipChange::Kick => {
            let item = Element::new("item", ADMIN).with_attribute("nick", nick);
            Element::new("query", ADMIN).with_child(item.with_attribute("role", "none"))
        }
        MembershipChange::Ban => affiliation(user, "outcast"),
    }
}

fn affiliation(user: &BareJid, affiliation: &'static str) -> Element {
    let item = Element::new("item", ADMIN).with_attribute("jid", user.to_string());
    Element::new("query", ADMIN).with_child(item.with_attribute("affiliation", affiliation))
}
