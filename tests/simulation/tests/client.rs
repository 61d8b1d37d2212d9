//! A client: what it has, and what it makes of what it reads.

use std::collections::VecDeque;
use std::sync::Arc;

use rookery_delivery::Delivery;
use rookery_session::stream_management::SmId;
use rookery_stanza::{BareJid, Jid, Kind, PresenceType, Stanza, ns};
use rookery_xml::Element;

use crate::connection::{Down, Up, management};
use crate::hazard::Hazard;
use crate::history::History;
use crate::mistake::Mistake;
use crate::node::{PUBSUB, ROOMS, rooms};
use crate::promises::StreamId;
use crate::{reading, stanzas};

/// When a client acknowledges what it was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Acks {
    Never,
    Sometimes,
    WhenAsked,
}

/// A client.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) history: Arc<History>,
    pub(crate) account: BareJid,
    pub(crate) jid: Jid,
    /// It uses stream management.
    pub(crate) manages: bool,
    pub(crate) carbons: bool,
    pub(crate) priority: i8,
    pub(crate) acks: Acks,
    /// It joins the rooms and subscribes to the pubsub node.
    pub(crate) is_guest: bool,
    /// It does not read now.
    pub(crate) is_stalled: bool,
    /// It has asked to resume its stream, and says nothing before it is answered.
    pub(crate) is_resuming: bool,
    /// What it takes for its stream; also while it has no connection, if it can be resumed.
    pub(crate) stream: Option<Stream>,
}

/// A stream, as the client sees it.
#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) id: StreamId,
    /// What it is resumed by.
    resumption: Option<SmId>,
    is_enabled: bool,
    /// Stanzas that it got.
    handled: u32,
    /// The count that it told.
    told: u32,
    /// What it sent and was not told of.
    sent: VecDeque<Stanza>,
    /// The count that it was told.
    acknowledged: u32,
    /// The last request that it answered, by the count of what it got.
    answered: u32,
    /// The last message that it got.
    last: Option<Delivery>,
}

// === impl Client ===

impl Client {
    /// Whether it can write.
    pub(crate) fn is_online(&self) -> bool {
        self.stream.is_some() && !self.is_resuming
    }

    /// Its presence.
    pub(crate) fn presence(&self) -> Stanza {
        let priority = Element::new("priority", ns::CLIENT).with_text(self.priority.to_string());
        Stanza::presence(PresenceType::Available).with_payload(priority)
    }

    /// Joins the rooms and subscribes to the pubsub node, as far as the world has them.
    fn enter(&mut self, up: &mut VecDeque<Up>) {
        let setup = self.history.setup;
        for room in rooms().iter().filter(|_| setup.has_rooms) {
            self.say(stanzas::join(room, &self.jid), up);
            if let Some(stream) = &self.stream {
                self.history.promises().joins(room, stream.id, &self.jid);
            }
        }
        if setup.has_services {
            self.say(stanzas::subscribe(&self.jid), up);
        }
    }

    /// Sends a stanza.
    pub(crate) fn say(&mut self, stanza: Stanza, up: &mut VecDeque<Up>) {
        if let Some(stream) = &mut self.stream
            && self.manages
        {
            stream.sent.push_back(stanza.clone());
        }
        up.push_back(Up::Stanza(stanza));
    }

    /// Acknowledges what it got, if it had not yet.
    pub(crate) fn acknowledge(&mut self, up: &mut VecDeque<Up>) -> bool {
        let stream = self.stream.as_mut().filter(|stream| stream.is_enabled);
        let is_news = stream.is_some_and(|stream| stream.told != stream.handled);
        if is_news {
            self.answer(up);
        }
        is_news
    }

    fn answer(&mut self, up: &mut VecDeque<Up>) {
        if let Some(stream) = &mut self.stream {
            stream.told = stream.handled;
            let answer = management("a").with_attribute("h", stream.handled.to_string());
            up.push_back(Up::Nonza(answer));
        }
    }

    /// What it begins a connection with.
    pub(crate) fn open(&mut self) -> Up {
        let stream = self.stream.as_ref();
        let resumable =
            stream.and_then(|stream| Some((stream.resumption.clone()?, stream.handled)));
        self.is_resuming = resumable.is_some();
        match resumable {
            Some((id, handled)) => Up::Resume(id, handled),
            None => Up::Bind,
        }
    }

    /// Its connection is lost.
    pub(crate) fn is_cut(&mut self) {
        self.is_resuming = false;
        let stream = self.stream.as_ref();
        if stream.is_some_and(|stream| stream.resumption.is_none()) {
            self.stream = None;
        }
    }

    /// Its stream is over.
    pub(crate) fn has_ended(&mut self) {
        self.is_resuming = false;
        if let Some(stream) = self.stream.take()
            && stream.answered > stream.told
        {
            self.history.met(Hazard::AnsweredUnacknowledged);
        }
    }

    /// Reads one thing. False: the connection is over.
    pub(crate) fn read(&mut self, what: Down, on: Option<StreamId>, up: &mut VecDeque<Up>) -> bool {
        match what {
            Down::Bound => {
                self.stream = on.map(Stream::new);
                if self.manages {
                    let enable = management("enable").with_attribute("resume", "true");
                    up.push_back(Up::Nonza(enable));
                }
                let presence = self.presence();
                self.say(presence, up);
                if self.is_guest {
                    self.enter(up);
                }
            }
            Down::Stanza(delivery, _) => {
                self.receive(&delivery.stanza, up);
                if let Some(stream) = &mut self.stream
                    && delivery.custody.row().is_some()
                {
                    stream.last = Some(delivery);
                }
            }
            Down::Nonza(bytes) => self.nonza(&bytes, up),
            Down::Resumed(handled) => self.goes_on(handled, up),
            Down::NotResumed(failed) => {
                if let Some(handled) = failed.handled {
                    self.is_acknowledged(handled);
                }
                self.has_ended();
                up.push_back(Up::Bind);
            }
            Down::End => {
                self.has_ended();
                return false;
            }
            Down::Lost => {
                self.is_cut();
                return false;
            }
        }
        true
    }

    fn nonza(&mut self, bytes: &[u8], up: &mut VecDeque<Up>) {
        let element = Element::parse_str(str::from_utf8(bytes).unwrap()).unwrap();
        match element.name() {
            "enabled" => {
                if let Some(stream) = &mut self.stream {
                    stream.is_enabled = true;
                    stream.resumption = element.attribute("id").map(SmId::new);
                }
            }
            "r" if self.acks == Acks::WhenAsked => self.answer(up),
            "a" => self.is_acknowledged(element.attribute("h").unwrap().parse().unwrap()),
            _ => {}
        }
    }

    /// Its stream is resumed: it sends again what was not handled.
    fn goes_on(&mut self, handled: u32, up: &mut VecDeque<Up>) {
        self.is_resuming = false;
        self.is_acknowledged(handled);
        let Some(stream) = &self.stream else {
            return;
        };
        if !stream.sent.is_empty() {
            self.history.met(Hazard::ClientSentAgain);
        }
        up.extend(stream.sent.iter().cloned().map(Up::Stanza));
        if self.history.has(Mistake::SendAgainTooMuch)
            && let Some(last) = stream.last.clone()
        {
            self.receive(&last.stanza, up);
        }
    }

    /// The server has handled so many stanzas.
    fn is_acknowledged(&mut self, handled: u32) {
        let Some(stream) = &mut self.stream else {
            return;
        };
        let mut promises = self.history.promises();
        while stream.acknowledged != handled {
            stream.acknowledged = stream.acknowledged.wrapping_add(1);
            let Some(stanza) = stream.sent.pop_front() else {
                return promises.break_with(|| format!("{handled} stanzas were not sent"));
            };
            promises.acknowledged_outgoing(&stanza);
            let number = reading::number(&stanza);
            let message = number.and_then(|number| promises.messages.get_mut(&number));
            if let Some(message) = message {
                message.is_counted = true;
            }
        }
    }

    fn receive(&mut self, stanza: &Stanza, up: &mut VecDeque<Up>) {
        let Some(stream) = &mut self.stream else {
            return;
        };
        stream.handled += u32::from(stream.is_enabled);
        let id = stream.id;
        let number = reading::number(stanza);
        let mut promises = self.history.promises();
        promises.note(|| format!("{} reads {}", self.jid, reading::brief(stanza)));
        promises.trace_read(id, stanza);
        let hazard = match stanza.from.as_ref().map(Jid::domain) {
            Some(ROOMS) => Some(promises.room_says(id, stanza)),
            Some(PUBSUB) => Some(promises.pubsub_says(id, stanza)),
            _ => None,
        };
        if let Some(hazard) = hazard {
            return self.history.met_all(hazard.into_iter().collect());
        }
        promises.outgoing_bounced(stanza);
        match (stanza.kind, number) {
            (Kind::Message(_), _) if stanza.is_error() => {}
            (Kind::Message(_), number) => match (reading::carbon(stanza), number) {
                (Some(is_sent), _) => {
                    if let Some(number) = reading::number_in(stanza.payload()) {
                        let row = reading::row_in(stanza.payload());
                        promises.copy(&self.account, id, (number, row), is_sent);
                    }
                }
                (None, Some(number)) => {
                    let row = reading::row(stanza, &self.account);
                    let is_delayed = stanza.has("delay", ns::DELAY);
                    promises.message(&self.account, id, number, (row, is_delayed));
                }
                (None, None) => {}
            },
            (Kind::Iq(kind), number) if kind.is_request() => {
                if let Some(number) = number {
                    promises.requested(id, number);
                }
                stream.answered = stream.handled;
                drop(promises);
                self.say(stanza.result_reply(None), up);
            }
            (Kind::Iq(_), Some(number)) => promises.answered(stream.id, number),
            _ => {}
        }
    }
}

// === impl Stream ===

impl Stream {
    fn new(id: StreamId) -> Self {
        Self {
            id,
            resumption: None,
            is_enabled: false,
            handled: 0,
            told: 0,
            sent: VecDeque::new(),
            acknowledged: 0,
            answered: 0,
            last: None,
        }
    }
}
