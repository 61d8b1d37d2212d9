//! What clients do.

use std::cell::RefMut;
use std::collections::VecDeque;

use rookery_archive::{Copies, Side, Treatment};
use rookery_stanza::{IqType, Jid, MessageType, Stanza, ns};
use rookery_xml::Element;

use super::{ACCOUNTS, World, account};
use crate::client::{Acks, Client};
use crate::connection::{Up, management};
use crate::node::{COMPONENT, HOST, PUBSUB, REMOTE_USER, rooms};
use crate::promises::{Asked, Sent, StreamId};
use crate::stanzas;

impl World {
    /// Each account has a few clients.
    pub(super) fn begin(&mut self) {
        for account in ACCOUNTS {
            let count = 1 + self.random.below(3);
            for resource in &["one", "two", "three"][..count] {
                let client = self.client(account, resource);
                self.clients.push(client);
                self.links.push(None);
            }
        }
    }

    pub(super) fn client(&mut self, name: &str, resource: &str) -> Client {
        let account = account(name);
        Client {
            history: self.history.clone(),
            jid: account.with_resource(resource).unwrap(),
            account,
            manages: self.random.happens(750),
            carbons: self.random.happens(600),
            priority: self.random.pick(&[-1, 0, 0, 0, 1]),
            acks: self.random.pick(&[
                Acks::Never,
                Acks::Sometimes,
                Acks::WhenAsked,
                Acks::WhenAsked,
            ]),
            is_guest: true,
            is_stalled: false,
            is_resuming: false,
            stream: None,
        }
    }

    /// One that takes whatever is left for an account.
    pub(super) fn last_client(&mut self, account: &str) -> Client {
        Client {
            manages: true,
            carbons: false,
            priority: 10,
            acks: Acks::WhenAsked,
            is_guest: false,
            ..self.client(account, "last")
        }
    }

    pub(super) fn client_acts(&mut self, at: usize) {
        if self.links[at].is_none() {
            if self.random.happens(600) {
                self.connect(at);
            }
            return;
        }
        let setup = self.history.setup;
        if setup.has_rooms && self.random.happens(200) {
            let room = self.random.below(rooms().len());
            return self.speak(at, room);
        }
        if setup.has_services && self.random.happens(200) {
            let service = self.random.pick(&[REMOTE_USER, COMPONENT, PUBSUB]);
            return (0..=self.random.below(3)).for_each(|_| self.send_to_service(at, service));
        }
        match self.random.below(100) {
            0..=4 => self.cut(at),
            5 => self.log_out(at),
            6..=8 => self.clients[at].is_stalled = !self.clients[at].is_stalled,
            9..=12 => {
                let priority = self.random.pick(&[-1, 0, 0, 1, 5]);
                self.set_priority(at, priority);
            }
            13..=24 if self.clients[at].acks == Acks::Sometimes => {
                self.acknowledge(at);
            }
            25..=34 => self.request(at),
            35..=45 => self.ask(at),
            _ => {
                for _ in 0..=self.random.below(3) {
                    self.send(at);
                }
            }
        }
    }

    /// A client that can write, and what it has written.
    fn writer(&mut self, at: usize) -> Option<(&mut Client, RefMut<'_, VecDeque<Up>>)> {
        let connection = self.connections.get(&self.links[at]?)?;
        let client = &mut self.clients[at];
        let up = RefMut::map(connection.borrow_mut(), |connection| &mut connection.up);
        client.is_online().then_some((client, up))
    }

    pub(crate) fn log_out(&mut self, at: usize) {
        let Some((client, mut up)) = self.writer(at) else {
            return;
        };
        up.push_back(Up::End);
        client.has_ended();
        drop(up);
        self.links[at] = None;
    }

    pub(crate) fn set_priority(&mut self, at: usize, priority: i8) {
        if let Some((client, mut up)) = self.writer(at) {
            client.priority = priority;
            let presence = client.presence();
            client.say(presence, &mut up);
        }
    }

    pub(super) fn acknowledge(&mut self, at: usize) -> bool {
        self.writer(at)
            .is_some_and(|(client, mut up)| client.acknowledge(&mut up))
    }

    /// Asks how much the server has handled.
    fn request(&mut self, at: usize) {
        if let Some((client, mut up)) = self.writer(at)
            && client.manages
        {
            up.push_back(Up::Nonza(management("r")));
        }
    }

    /// Asks the host, or another client.
    fn ask(&mut self, at: usize) {
        let to = if self.random.happens(400) {
            Jid::parse(HOST).unwrap()
        } else {
            self.any_client()
        };
        self.ask_of(at, to);
    }

    pub(crate) fn ask_of(&mut self, at: usize, to: Jid) {
        let question = |number| {
            let question = Stanza::iq(IqType::Get, format!("m{number}")).with_to(to);
            question.with_payload(Element::new("ask", "test"))
        };
        if let Some((stream, number)) = self.say(at, question) {
            let mut promises = self.history.promises();
            promises.requests.insert(number, Asked::new(stream));
        }
    }

    /// Has a client send a stanza with the next number, if it can write.
    fn say(&mut self, at: usize, stanza: impl FnOnce(u64) -> Stanza) -> Option<(StreamId, u64)> {
        self.numbers += 1;
        let number = self.numbers;
        let (client, mut up) = self.writer(at)?;
        let stream = client.stream.as_ref()?.id;
        client.say(stanza(number), &mut up);
        Some((stream, number))
    }

    /// Sends a message to another account, to a client of one, or to its own account.
    pub(super) fn send(&mut self, at: usize) {
        let other = self.any_client();
        let to = if self.random.happens(750) {
            other.bare().to_jid()
        } else {
            other
        };
        let is_unstored = self.random.happens(80);
        self.send_to(at, &to, is_unstored);
    }

    pub(crate) fn send_to(&mut self, at: usize, to: &Jid, is_unstored: bool) {
        let text = "but soft".repeat(if is_unstored { 500 } else { 1 });
        let body = Element::new("body", ns::CLIENT).with_text(text);
        let message = Stanza::message(MessageType::Chat).with_to(to.clone());
        let mut message = message.with_payload(body);
        if is_unstored {
            message.append(Element::new("no-store", "urn:xmpp:hints"));
        }
        let treatment = Treatment::of(&message, Side::Recipient);
        let kept = (treatment.copies == Copies::Yes, treatment.owed);
        if let Some((stream, number)) = self.say(at, |it| message.with_id(format!("m{it}"))) {
            let sent = Sent::new(stream, (self.clients[at].jid.clone(), to.bare()), kept);
            self.history.promises().messages.insert(number, sent);
        }
    }

    /// Sends a message to one of the rooms.
    pub(crate) fn speak(&mut self, at: usize, room: usize) {
        let room = rooms()[room].clone();
        let kind = MessageType::Groupchat;
        let message = |number| stanzas::message(kind, format!("said{number}"), room.to_jid());
        if let Some((stream, number)) = self.say(at, message) {
            self.history.promises().speaks(room, stream, number);
        }
    }

    /// Publishes an item, or sends a message to the remote user or the component.
    pub(crate) fn send_to_service(&mut self, at: usize, service: &str) {
        if service == PUBSUB {
            if let Some((stream, number)) = self.say(at, stanzas::publish) {
                self.history.promises().publishes(stream, number);
            }
            return;
        }
        let to = Jid::parse(service).unwrap();
        let message = |it| stanzas::message(MessageType::Chat, format!("out{it}"), to.clone());
        if let Some((stream, number)) = self.say(at, message) {
            self.history.promises().sends_outside(stream, number, &to);
        }
    }

    fn any_client(&mut self) -> Jid {
        let at = self.random.below(self.clients.len());
        self.clients[at].jid.clone()
    }
}
