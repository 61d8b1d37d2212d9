//! Decides which of a client's stanzas may proceed.
//!
//! A request, which is an IQ or a join, reserves room for its answer in the client's queue. It waits while the unread
//! output and the reservations fill half of that queue. Later stanzas overtake it, unless RFC 6120 §10.1 orders them
//! behind it: see [`Barriers`].

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use rookery_delivery::StanzaAndByteCount;
use rookery_stanza::{IqType, Jid, Stanza, StanzaType, ns};
use tokio::time::Instant;

use super::is_join;
use super::open::{BACKEND, ExpectedAnswer, OpenRequests, Reservations, exchange_key, hash};
use crate::config::SessionConfig;

/// Maximum waiting stanzas. `session.max_in_flight_bytes` limits their size.
pub(super) const MAX_WAITING_STANZAS: usize = 8192;

/// The least reservation for an answer of unknown size: the default size limit of a stanza.
const LARGE_ANSWER_BYTES: usize = 256 * 1024;

/// The reservation for a request in one of [`SHORT_ANSWERS`].
const SHORT_ANSWER_BYTES: usize = 16 * 1024;

/// The reservation for the items of one of [`SHORT_NODES`]. It is generous, because their publisher chooses the size.
const SHORT_ITEMS_BYTES: usize = 64 * 1024;

/// Protocols whose answers are short, and whose users send many requests over slow routes.
const SHORT_ANSWERS: [&str; 7] = [
    ns::PING,
    ns::DISCO_INFO,
    ns::VERSION,
    "jabber:iq:last",
    "urn:xmpp:time",
    "urn:xmpp:jingle:1",
    "http://jabber.org/protocol/ibb",
];

/// The beginnings of the PEP nodes with short items that a client fetches from all its contacts.
const SHORT_NODES: [&str; 4] = [
    "eu.siacs.conversations.axolotl.",
    "urn:xmpp:omemo:",
    "urn:xmpp:avatar:metadata",
    "http://jabber.org/protocol/nick",
];

const PUBSUB: &str = "http://jabber.org/protocol/pubsub";

/// The pause between two searches of the whole queue, for each stanza in it. It bounds their CPU time.
const SEARCH_PAUSE: Duration = Duration::from_micros(10);

/// The waiting stanzas and the open requests of one client.
#[derive(Debug, Default)]
pub(super) struct RequestPacer {
    waiting: VecDeque<WaitingStanza>,
    bytes: usize,
    /// The number of waiting stanzas that are [urgent](WaitingStanza::is_urgent).
    urgent: usize,
    pub(super) open: OpenRequests,
    next_search: Option<Instant>,
}

/// A client's stanza that has not been submitted to its account.
#[derive(Debug)]
pub(super) struct WaitingStanza {
    pub(super) stanza: Stanza,
    /// Its XEP-0198 sequence number, until it counts as handled.
    pub(super) number: Option<u64>,
    role: Role,
    /// Hash of the recipient's bare JID; `None` for the client's own account and server.
    recipient: Option<u64>,
    /// `None` unless the stanza is a request.
    answer: Option<ExpectedAnswer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// A request without an effect: an IQ `get`, or an archive query.
    Query,
    /// Any other request.
    Change,
    Response,
    Message,
    Presence,
}

/// The state of a client's output, and how many stanzas may be submitted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Capacity {
    /// The output that the client has yet to read or acknowledge.
    pub(super) unread: StanzaAndByteCount,
    /// Whether only the client's `<a/>` reduces `unread`.
    pub(super) needs_acks: bool,
    pub(super) stanzas: usize,
}

/// The order that waiting stanzas impose on later ones (RFC 6120 §10.1).
#[derive(Debug, Default)]
struct Barriers {
    /// The recipients of waiting stanzas. The flag is false if this server answers all of those on the recipient's behalf.
    recipients: HashMap<Option<u64>, bool>,
    has_change: bool,
    has_non_request: bool,
    /// A stanza to the client's own account waits, and may affect all later ones.
    blocks_all: bool,
}

/// Whether a stanza needs room for an answer.
pub(super) fn is_paced(stanza: &Stanza) -> bool {
    stanza.is_request() || is_join(stanza)
}

/// The reservation for a request whose answer is known to be short.
fn short_answer_bytes(request: &Stanza) -> Option<usize> {
    if SHORT_ANSWERS.contains(&request.names().first()?.namespace()) {
        return Some(SHORT_ANSWER_BYTES);
    }
    let pubsub = request.child("pubsub", PUBSUB).ok()??;
    let node = pubsub.child("items", PUBSUB)?.attribute("node")?;
    SHORT_NODES
        .iter()
        .any(|it| node.starts_with(it))
        .then_some(SHORT_ITEMS_BYTES)
}

// === impl WaitingStanza ===

impl WaitingStanza {
    /// Classifies a stanza of the client `own`. `has_rooms` recognises this server's room services.
    pub(super) fn new(
        stanza: Stanza,
        own: &Jid,
        config: &SessionConfig,
        has_rooms: impl Fn(&str) -> bool,
    ) -> Self {
        let payload = stanza.names().first();
        let is_archive_query = payload
            .is_some_and(|it| it.name() == "query" && it.namespace().starts_with("urn:xmpp:mam:"));
        let role = match stanza.kind {
            StanzaType::Iq(IqType::Get) => Role::Query,
            StanzaType::Iq(IqType::Set) if is_archive_query => Role::Query,
            _ if is_paced(&stanza) => Role::Change,
            StanzaType::Iq(_) => Role::Response,
            StanzaType::Message(_) => Role::Message,
            StanzaType::Presence(_) => Role::Presence,
        };
        let to = stanza.to.as_ref();
        let answer = matches!(role, Role::Query | Role::Change).then(|| {
            let (domain, is_iq) = (to.unwrap_or(own).domain(), stanza.is_request());
            let client = to.filter(|it| is_iq && it.is_full());
            let large = LARGE_ANSWER_BYTES.max(config.max_outgoing_bytes / 16);
            ExpectedAnswer {
                key: exchange_key(&stanza, to),
                responder: hash(client.map_or(domain, Jid::as_str)),
                is_local: client.is_none()
                    && (is_iq && domain == own.domain() || has_rooms(domain)),
                bytes: match role {
                    // The occupants, and the history.
                    Role::Change if !is_iq => 2 * large,
                    _ => short_answer_bytes(&stanza).unwrap_or(large),
                },
            }
        });
        let is_other = |to: &&str| *to != own.bare_str() && *to != own.domain();
        Self {
            recipient: to.map(Jid::bare_str).filter(is_other).map(hash),
            stanza,
            number: None,
            role,
            answer,
        }
    }

    /// Marks a request that the provider's backend answers. No other stanza waits for it.
    pub(super) fn assign_to_backend(&mut self) {
        if let Some(answer) = &mut self.answer {
            answer.responder = BACKEND;
        }
    }

    fn is_for_backend(&self) -> bool {
        self.answer.is_some_and(|it| it.responder == BACKEND)
    }

    pub(super) fn is_query(&self) -> bool {
        self.role == Role::Query
    }

    fn is_answered_here(&self) -> bool {
        self.is_query() && self.answer.is_some_and(|it| it.is_local)
    }

    /// Whether the stanza must not wait long for a silent responder, because it is no request or blocks all later stanzas.
    fn is_urgent(&self) -> bool {
        self.answer.is_none()
            || self.recipient.is_none() && !self.is_query() && !self.is_for_backend()
    }
}

// === impl Barriers ===

impl Barriers {
    fn add(&mut self, it: &WaitingStanza) {
        if it.is_for_backend() {
            return;
        }
        *self.recipients.entry(it.recipient).or_default() |= !it.is_answered_here();
        self.has_change |= it.role == Role::Change;
        self.has_non_request |= it.answer.is_none();
        self.blocks_all |= it.recipient.is_none() && !it.is_query();
    }

    fn blocks(&self, it: &WaitingStanza) -> bool {
        let is_own = it.recipient.is_none();
        if is_own && it.role == Role::Response && it.stanza.to.as_ref().is_none_or(Jid::is_bare) {
            // It answers a request of the server.
            return false;
        }
        let is_only_delivered = matches!(it.role, Role::Message | Role::Response);
        let same = self.recipients.get(&it.recipient);
        self.blocks_all
            || same.is_some_and(|is_delivered| *is_delivered || !is_only_delivered)
            // A broadcast or a new block affects earlier stanzas to others, and a ping confirms earlier messages.
            || is_own && (self.has_non_request || self.has_change && !it.is_query())
    }
}

// === impl RequestPacer ===

impl RequestPacer {
    pub(super) fn push(&mut self, it: WaitingStanza) {
        self.bytes += it.stanza.size();
        self.urgent += usize::from(it.is_urgent());
        self.waiting.push_back(it);
    }

    pub(super) fn waiting(&self) -> &VecDeque<WaitingStanza> {
        &self.waiting
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the server must stop reading from the client.
    pub(super) fn is_full(&self, config: &SessionConfig) -> bool {
        self.waiting.len() >= MAX_WAITING_STANZAS || self.bytes >= config.max_in_flight_bytes
    }

    /// Removes and returns all waiting stanzas, in order.
    pub(super) fn take_all(&mut self) -> VecDeque<WaitingStanza> {
        (self.bytes, self.urgent) = (0, 0);
        std::mem::take(&mut self.waiting)
    }

    /// Removes and returns the waiting requests for the backend.
    pub(super) fn take_for_backend(&mut self) -> Vec<Stanza> {
        let (taken, kept): (Vec<_>, Vec<_>) = self
            .take_all()
            .into_iter()
            .partition(WaitingStanza::is_for_backend);
        for it in kept {
            self.push(it);
        }
        taken.into_iter().map(|it| it.stanza).collect()
    }

    /// Keeps only the queries that no other stanza must follow. Returns the rest in order, and takes the kept ones' numbers.
    pub(super) fn release_without_connection(&mut self) -> (Vec<WaitingStanza>, Vec<u64>) {
        let (mut followed, mut kept, mut released) = (HashSet::new(), Vec::new(), Vec::new());
        for it in self.take_all().into_iter().rev() {
            if it.is_answered_here() || it.is_query() && !followed.contains(&it.recipient) {
                kept.push(it);
            } else {
                followed.insert(it.recipient);
                released.push(it);
            }
        }
        released.reverse();
        let numbers = kept.iter_mut().filter_map(|it| it.number.take()).collect();
        kept.into_iter().rev().for_each(|it| self.push(it));
        (released, numbers)
    }

    /// Removes and returns the stanzas that may proceed, in order.
    pub(super) fn release(
        &mut self,
        mut capacity: Capacity,
        config: &SessionConfig,
        now: Instant,
    ) -> Vec<WaitingStanza> {
        if self.is_full(config) && capacity.needs_acks {
            // The acknowledgements are among the input that is not read, so waiting for them would never end.
            capacity.unread = StanzaAndByteCount::default();
        }
        let may_search = self.next_search.is_none_or(|at| at <= now);
        let mut reserved = self.open.reservations(self.urgent > 0, now);
        let mut barriers = Barriers::default();
        let (mut released, mut passed_over) = (Vec::new(), Vec::new());
        while released.len() < capacity.stanzas
            && let Some(next) = self.waiting.pop_front()
        {
            let may_proceed = !barriers.blocks(&next)
                && next.answer.is_none_or(|answer| {
                    let silent = reserved.overdue(answer.responder).silent;
                    if has_room(answer, &reserved, capacity.unread, config) {
                        reserved.add_new(answer);
                        self.open.insert(answer, now);
                        return true;
                    }
                    silent >= config.max_outgoing_bytes / 2
                });
            if may_proceed {
                self.bytes -= next.stanza.size();
                self.urgent -= usize::from(next.is_urgent());
                released.push(next);
                continue;
            }
            barriers.add(&next);
            passed_over.push(next);
            if !may_search {
                break;
            }
        }
        if may_search {
            let count = u32::try_from(passed_over.len()).unwrap_or(u32::MAX);
            self.next_search = Some(now + SEARCH_PAUSE * count);
        }
        for it in passed_over.into_iter().rev() {
            self.waiting.push_front(it);
        }
        released
    }
}

/// Whether the client's queue has room for an answer. Short answers may use more of it, so that a download delays no ping.
fn has_room(
    answer: ExpectedAnswer,
    reserved: &Reservations,
    unread: StanzaAndByteCount,
    config: &SessionConfig,
) -> bool {
    let quarters = if answer.bytes == SHORT_ANSWER_BYTES {
        3
    } else {
        2
    };
    let bytes = unread.bytes + reserved.recent + reserved.overdue(answer.responder).all;
    bytes <= (config.max_outgoing_bytes / 4 * quarters).saturating_sub(1)
        && unread.stanzas < config.max_unacknowledged_stanzas / 4 * quarters
}
