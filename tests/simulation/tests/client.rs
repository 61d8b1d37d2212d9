//! Simulated client: its stream state and its handling of incoming data.

use std::collections::VecDeque;
use std::sync::Arc;

use rookery_delivery::SessionDelivery;
use rookery_session::stream_management::ResumptionId;
use rookery_stanza::{BareJid, Jid, PresenceType, Stanza, StanzaType, ns};
use rookery_xml::Element;

use crate::checker::StreamId;
use crate::connection::{ClientToServerItem, ServerToClientItem, management};
use crate::context::RunContext;
use crate::hazard::Hazard;
use crate::mutant::Mutant;
use crate::node::{PUBSUB, ROOMS, rooms};
use crate::{inspect, stanzas};

/// When a client acknowledges the stanzas that it receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AckPolicy {
    Never,
    Sometimes,
    WhenAsked,
    /// Not even when all connections are idle.
    Withheld,
}

/// A simulated XMPP client.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) context: Arc<RunContext>,
    pub(crate) account: BareJid,
    pub(crate) jid: Jid,
    /// Whether the client enables stream management (XEP-0198).
    pub(crate) uses_sm: bool,
    pub(crate) carbons: bool,
    pub(crate) priority: i8,
    pub(crate) acks: AckPolicy,
    /// Whether the client joins the rooms and subscribes to the pubsub node.
    pub(crate) joins_services: bool,
    /// Whether the client has stopped reading from its connection.
    pub(crate) is_stalled: bool,
    /// Whether the client has sent `<resume/>`. It sends nothing else until the server replies.
    pub(crate) is_resuming: bool,
    /// The current stream. A resumable stream is kept while the client is disconnected.
    pub(crate) stream: Option<ClientStream>,
}

/// Client-side state of a stream.
#[derive(Debug)]
pub(crate) struct ClientStream {
    pub(crate) id: StreamId,
    /// The id for `<resume/>`.
    resumption: Option<ResumptionId>,
    is_enabled: bool,
    /// Number of stanzas received.
    handled: u32,
    /// The `h` value that the client last sent.
    reported: u32,
    /// Sent stanzas that the server has not acknowledged.
    sent: VecDeque<Stanza>,
    /// The `h` value that the server last sent.
    acknowledged: u32,
    /// Number of stanzas that the client had received when it last answered an IQ request.
    answered: u32,
    /// The last stored message that the client received.
    last: Option<SessionDelivery>,
}

// === impl Client ===

impl Client {
    /// Whether the client can send stanzas.
    pub(crate) fn is_online(&self) -> bool {
        self.stream.is_some() && !self.is_resuming
    }

    /// Builds the client's available presence.
    pub(crate) fn presence(&self) -> Stanza {
        let priority = Element::new("priority", ns::CLIENT).with_text(self.priority.to_string());
        Stanza::presence(PresenceType::Available).with_payload(priority)
    }

    /// Joins the rooms and subscribes to the pubsub node, if the setup has them.
    fn join_services(&mut self, to_server: &mut VecDeque<ClientToServerItem>) {
        let setup = self.context.setup;
        for room in rooms().iter().filter(|_| setup.has_rooms) {
            self.send(stanzas::join(room, &self.jid), to_server);
            if let Some(stream) = &self.stream {
                self.context.checker().joins(room, stream.id, &self.jid);
            }
        }
        if setup.has_services {
            self.send(stanzas::subscribe(&self.jid), to_server);
        }
    }

    /// Sends a stanza.
    pub(crate) fn send(&mut self, stanza: Stanza, to_server: &mut VecDeque<ClientToServerItem>) {
        if let Some(stream) = &mut self.stream
            && self.uses_sm
        {
            stream.sent.push_back(stanza.clone());
        }
        to_server.push_back(ClientToServerItem::Stanza(stanza));
    }

    /// Acknowledges received stanzas. Returns whether any were unacknowledged.
    pub(crate) fn acknowledge(&mut self, to_server: &mut VecDeque<ClientToServerItem>) -> bool {
        let stream = self.stream.as_mut().filter(|stream| stream.is_enabled);
        let has_unreported = self.acks != AckPolicy::Withheld
            && stream.is_some_and(|stream| stream.reported != stream.handled);
        if has_unreported {
            self.send_ack(to_server);
        }
        has_unreported
    }

    fn send_ack(&mut self, to_server: &mut VecDeque<ClientToServerItem>) {
        if let Some(stream) = &mut self.stream {
            stream.reported = stream.handled;
            let answer = management("a").with_attribute("h", stream.handled.to_string());
            to_server.push_back(ClientToServerItem::Nonza(answer));
        }
    }

    /// Returns the first request on a new connection: resume or bind.
    pub(crate) fn open(&mut self) -> ClientToServerItem {
        let stream = self.stream.as_ref();
        let resumable =
            stream.and_then(|stream| Some((stream.resumption.clone()?, stream.handled)));
        self.is_resuming = resumable.is_some();
        match resumable {
            Some((id, handled)) => ClientToServerItem::Resume(id, handled),
            None => ClientToServerItem::Bind,
        }
    }

    /// Handles the loss of the connection. Only a resumable stream survives.
    pub(crate) fn on_connection_lost(&mut self) {
        self.is_resuming = false;
        let stream = self.stream.as_ref();
        if stream.is_some_and(|stream| stream.resumption.is_none()) {
            self.stream = None;
        }
    }

    pub(crate) fn on_stream_end(&mut self) {
        self.is_resuming = false;
        if let Some(stream) = self.stream.take()
            && stream.answered > stream.reported
        {
            self.context.record(Hazard::AnsweredUnacknowledged);
        }
    }

    /// Handles one item from the server. Returns false if the connection has closed.
    pub(crate) fn read(
        &mut self,
        what: ServerToClientItem,
        on: Option<StreamId>,
        to_server: &mut VecDeque<ClientToServerItem>,
    ) -> bool {
        match what {
            ServerToClientItem::Bound => {
                self.stream = on.map(ClientStream::new);
                if self.uses_sm {
                    let enable = management("enable").with_attribute("resume", "true");
                    to_server.push_back(ClientToServerItem::Nonza(enable));
                }
                let presence = self.presence();
                self.send(presence, to_server);
                if self.joins_services {
                    self.join_services(to_server);
                }
            }
            ServerToClientItem::Stanza(delivery, _) => {
                self.receive(&delivery.stanza, to_server);
                if let Some(stream) = &mut self.stream
                    && delivery.recovery.row().is_some()
                {
                    stream.last = Some(delivery);
                }
            }
            ServerToClientItem::Nonza(bytes) => self.nonza(&bytes, to_server),
            ServerToClientItem::Resumed(handled) => self.on_resumed(handled, to_server),
            ServerToClientItem::NotResumed(failed) => {
                if let Some(handled) = failed.handled {
                    self.on_ack(handled);
                }
                self.on_stream_end();
                to_server.push_back(ClientToServerItem::Bind);
            }
            ServerToClientItem::End => {
                self.on_stream_end();
                return false;
            }
            ServerToClientItem::Lost => {
                self.on_connection_lost();
                return false;
            }
        }
        true
    }

    fn nonza(&mut self, bytes: &[u8], to_server: &mut VecDeque<ClientToServerItem>) {
        let element = Element::parse_str(str::from_utf8(bytes).unwrap()).unwrap();
        match element.name() {
            "enabled" => {
                if let Some(stream) = &mut self.stream {
                    stream.is_enabled = true;
                    stream.resumption = element.attribute("id").map(ResumptionId::new);
                }
            }
            "r" if self.acks == AckPolicy::WhenAsked => self.send_ack(to_server),
            "a" => self.on_ack(element.attribute("h").unwrap().parse().unwrap()),
            _ => {}
        }
    }

    /// Handles `<resumed/>`: resends the stanzas that the server has not handled.
    fn on_resumed(&mut self, handled: u32, to_server: &mut VecDeque<ClientToServerItem>) {
        self.is_resuming = false;
        self.on_ack(handled);
        let Some(stream) = &self.stream else {
            return;
        };
        if !stream.sent.is_empty() {
            self.context.record(Hazard::ClientSentAgain);
        }
        to_server.extend(stream.sent.iter().cloned().map(ClientToServerItem::Stanza));
        if self.context.has(Mutant::ResendAcknowledged)
            && let Some(last) = stream.last.clone()
        {
            self.receive(&last.stanza, to_server);
        }
    }

    /// Handles the server's count of handled stanzas.
    fn on_ack(&mut self, handled: u32) {
        let Some(stream) = &mut self.stream else {
            return;
        };
        let mut checker = self.context.checker();
        while stream.acknowledged != handled {
            stream.acknowledged = stream.acknowledged.wrapping_add(1);
            let Some(stanza) = stream.sent.pop_front() else {
                return checker.violate(|| format!("{handled} stanzas were not sent"));
            };
            checker.acknowledged_outgoing(&stanza);
            let number = inspect::number(&stanza);
            let message = number.and_then(|number| checker.messages.get_mut(&number));
            if let Some(message) = message {
                message.is_counted = true;
            }
        }
    }

    fn receive(&mut self, stanza: &Stanza, to_server: &mut VecDeque<ClientToServerItem>) {
        let Some(stream) = &mut self.stream else {
            return;
        };
        stream.handled += u32::from(stream.is_enabled);
        let id = stream.id;
        let number = inspect::number(stanza);
        let mut checker = self.context.checker();
        checker.log_event(|| format!("{} reads {}", self.jid, inspect::brief(stanza)));
        checker.trace_read(id, stanza);
        let hazard = match stanza.from.as_ref().map(Jid::domain) {
            Some(ROOMS) => Some(checker.reads_from_room(id, stanza)),
            Some(PUBSUB) => Some(checker.reads_from_pubsub(id, stanza)),
            _ => None,
        };
        if let Some(hazard) = hazard {
            return self.context.record_all(hazard.into_iter().collect());
        }
        checker.outgoing_bounced(stanza);
        match (stanza.kind, number) {
            (StanzaType::Message(_), _) if stanza.is_error() => {}
            (StanzaType::Message(_), number) => match (inspect::carbon(stanza), number) {
                (Some(is_sent), _) => {
                    if let Some(number) = inspect::number_in(stanza.payload()) {
                        let row = inspect::row_in(stanza.payload());
                        checker.copy(&self.account, id, (number, row), is_sent);
                    }
                }
                (None, Some(number)) => {
                    let row = inspect::row(stanza, &self.account);
                    let is_delayed = stanza.has("delay", ns::DELAY);
                    checker.message(&self.account, id, number, (row, is_delayed));
                }
                (None, None) => {}
            },
            (StanzaType::Iq(kind), number) if kind.is_request() => {
                if let Some(number) = number {
                    checker.requested(id, number);
                }
                stream.answered = stream.handled;
                drop(checker);
                self.send(stanza.result_reply(None), to_server);
            }
            (StanzaType::Presence(_), _) => checker.reads_presence(id, stanza),
            (StanzaType::Iq(_), Some(number)) => checker.answered(stream.id, number),
            _ => {}
        }
    }
}

// === impl ClientStream ===

impl ClientStream {
    fn new(id: StreamId) -> Self {
        Self {
            id,
            resumption: None,
            is_enabled: false,
            handled: 0,
            reported: 0,
            sent: VecDeque::new(),
            acknowledged: 0,
            answered: 0,
            last: None,
        }
    }
}
