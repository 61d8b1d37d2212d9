//! Actions of the simulated clients.

use std::cell::RefMut;
use std::collections::VecDeque;

use rookery_archive::{CarbonEligibility, MessageClassification, SenderOrRecipient};
use rookery_stanza::{IqType, Jid, MessageType, Stanza, ns};
use rookery_xml::Element;

use super::{ACCOUNTS, Simulator, account};
use crate::checker::{StreamId, TrackedMessage, TrackedRequest};
use crate::client::{AckPolicy, Client};
use crate::connection::{ClientToServerItem, management};
use crate::hazard::Hazard;
use crate::node::{COMPONENT, HOST, PUBSUB, REMOTE_USER, rooms};
use crate::stanzas;

impl Simulator {
    /// Creates one to three clients for each account.
    pub(super) fn create_clients(&mut self) {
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
            context: self.context.clone(),
            jid: account.with_resource(resource).unwrap(),
            account,
            uses_sm: self.random.happens(750),
            carbons: self.random.happens(600),
            priority: self.random.pick(&[-1, 0, 0, 0, 1]),
            acks: self.random.pick(&[
                AckPolicy::Never,
                AckPolicy::Sometimes,
                AckPolicy::WhenAsked,
                AckPolicy::WhenAsked,
            ]),
            joins_services: true,
            is_stalled: false,
            is_resuming: false,
            stream: None,
        }
    }

    /// Creates the client that collects an account's remaining messages at the end of a run.
    pub(super) fn last_client(&mut self, account: &str) -> Client {
        Client {
            uses_sm: true,
            carbons: false,
            priority: 10,
            acks: AckPolicy::WhenAsked,
            joins_services: false,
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
        let setup = self.context.setup;
        if setup.has_bursts && self.random.happens(25) {
            return self.send_burst(at);
        }
        if setup.has_rooms && self.random.happens(200) {
            let room = self.random.below(rooms().len());
            return self.send_to_room(at, room);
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
            13..=24 if self.clients[at].acks == AckPolicy::Sometimes => {
                self.acknowledge(at);
            }
            25..=34 => self.request_ack(at),
            35..=45 => self.send_iq(at),
            _ => {
                for _ in 0..=self.random.below(3) {
                    self.send(at);
                }
            }
        }
    }

    /// Sends dozens of messages to one room or account.
    fn send_burst(&mut self, at: usize) {
        self.context.record(Hazard::Burst);
        let is_for_room = self.context.setup.has_rooms && self.random.happens(700);
        let (room, to) = (self.random.below(rooms().len()), self.any_client());
        for _ in 0..20 + self.random.below(60) {
            if is_for_room {
                self.send_to_room(at, room);
            } else {
                self.send_to(at, &to.bare().to_jid(), false);
            }
        }
    }

    /// Returns a client and its output buffer, if the client can send.
    fn writer(
        &mut self,
        at: usize,
    ) -> Option<(&mut Client, RefMut<'_, VecDeque<ClientToServerItem>>)> {
        let connection = self.connections.get(&self.links[at]?)?;
        let client = &mut self.clients[at];
        let to_server = RefMut::map(connection.borrow_mut(), |connection| {
            &mut connection.to_server
        });
        client.is_online().then_some((client, to_server))
    }

    pub(crate) fn log_out(&mut self, at: usize) {
        let Some((client, mut to_server)) = self.writer(at) else {
            return;
        };
        to_server.push_back(ClientToServerItem::End);
        client.on_stream_end();
        drop(to_server);
        self.links[at] = None;
    }

    pub(crate) fn set_priority(&mut self, at: usize, priority: i8) {
        if let Some((client, mut to_server)) = self.writer(at) {
            client.priority = priority;
            let presence = client.presence();
            client.send(presence, &mut to_server);
        }
    }

    pub(crate) fn acknowledge(&mut self, at: usize) -> bool {
        self.writer(at)
            .is_some_and(|(client, mut to_server)| client.acknowledge(&mut to_server))
    }

    /// Sends `<r/>`.
    fn request_ack(&mut self, at: usize) {
        if let Some((client, mut to_server)) = self.writer(at)
            && client.uses_sm
        {
            to_server.push_back(ClientToServerItem::Nonza(management("r")));
        }
    }

    /// Sends an IQ request to the host or to a random client.
    fn send_iq(&mut self, at: usize) {
        let to = if self.random.happens(400) {
            Jid::parse(HOST).unwrap()
        } else {
            self.any_client()
        };
        self.send_iq_to(at, to);
    }

    pub(crate) fn send_iq_to(&mut self, at: usize, to: Jid) {
        let question = |number| {
            let question = Stanza::iq(IqType::Get, format!("m{number}")).with_to(to);
            question.with_payload(Element::new("ask", "test"))
        };
        if let Some((stream, number)) = self.send_numbered(at, question) {
            let mut checker = self.context.checker();
            checker.requests.insert(number, TrackedRequest::new(stream));
        }
    }

    /// Builds a stanza with the simulation's next sequence number, and sends it from client `at` if that client is
    /// online.
    pub(super) fn send_numbered(
        &mut self,
        at: usize,
        stanza: impl FnOnce(u64) -> Stanza,
    ) -> Option<(StreamId, u64)> {
        self.numbers += 1;
        let number = self.numbers;
        let now = tokio::time::Instant::now();
        self.context.checker().faults.sent.insert(number, now);
        let (client, mut to_server) = self.writer(at)?;
        let stream = client.stream.as_ref()?.id;
        client.send(stanza(number), &mut to_server);
        Some((stream, number))
    }

    /// Sends a message to the bare or full JID of a random client, which may belong to the sender's own account.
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
        self.send_text_to(at, to, &text, is_unstored);
    }

    /// Sends a chat message with this body.
    pub(crate) fn send_text_to(&mut self, at: usize, to: &Jid, text: &str, is_unstored: bool) {
        let body = Element::new("body", ns::CLIENT).with_text(text);
        let message = Stanza::message(MessageType::Chat).with_to(to.clone());
        let mut message = message.with_payload(body);
        if is_unstored {
            message.append(Element::new("no-store", "urn:xmpp:hints"));
        }
        let treatment = MessageClassification::of(&message, SenderOrRecipient::Recipient);
        let kept = (
            treatment.copies == CarbonEligibility::Yes,
            treatment.stored_until_delivered,
        );
        if let Some((stream, number)) =
            self.send_numbered(at, |it| message.with_id(format!("m{it}")))
        {
            let sent = TrackedMessage::new(stream, (self.clients[at].jid.clone(), to), kept);
            self.context.checker().messages.insert(number, sent);
        }
    }

    /// Sends a message to one of the rooms.
    pub(crate) fn send_to_room(&mut self, at: usize, room: usize) {
        let room = rooms()[room].clone();
        let kind = MessageType::Groupchat;
        let message = |number| stanzas::message(kind, format!("said{number}"), room.to_jid());
        if let Some((stream, number)) = self.send_numbered(at, message) {
            self.context.checker().sends_to_room(room, stream, number);
        }
    }

    /// Publishes an item, or sends a message to the remote user or the component.
    pub(crate) fn send_to_service(&mut self, at: usize, service: &str) {
        if service == PUBSUB {
            if let Some((stream, number)) = self.send_numbered(at, stanzas::publish) {
                self.context.checker().publishes(stream, number);
            }
            return;
        }
        let to = Jid::parse(service).unwrap();
        let message = |it| stanzas::message(MessageType::Chat, format!("out{it}"), to.clone());
        if let Some((stream, number)) = self.send_numbered(at, message) {
            self.context.checker().sends_outside(stream, number, &to);
        }
    }

    fn any_client(&mut self) -> Jid {
        let at = self.random.below(self.clients.len());
        self.clients[at].jid.clone()
    }
}
