//! Checker of the server's guarantees. It runs on every output of the server, and at the end of a run.
//!
//! * P1: a message acknowledged with `<a h/>` has reached a client of its recipient, or is stored for later delivery
//!   ("owed"), or has bounced. Its id never changes. Each
//!   client gets it once, and never again after confirming it.
//! * P3: messages from one session to one account, whether to its bare or a full JID, are logged and seen by each
//!   session in sending order. Each session receives messages in log order.
//! * P4: each message is accounted for, and each request gets one answer.
//! * P7: the queue of a session is bounded.
//! * An occupant receives each room message once and in archive order; its sender gets the reflection or an error
//!   (see [`rooms`]).
//! * Pubsub, the remote domain and the component lose nothing and keep the order (see [`services`]).
//! * Every other client with carbons gets one copy (XEP-0280), and owed messages trigger a push (XEP-0357).
//!
//! A comment that starts with "Exception" marks an exception that `docs/architecture/guarantees.md` states.
//!
//! The checker sees only the server's interfaces: calls from sessions to their account's actor (its *home*),
//! deliveries, and the answers of the message log. It infers the state of that actor from these: see [`sessions`].

mod carbons;
mod crashes;
mod end;
mod faults;
mod followers;
mod log;
mod order;
mod presence;
mod push;
mod rooms;
mod services;
mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rookery_delivery::{SenderCredit, SessionDelivery};
use rookery_stanza::{BareJid, IqType, Jid, PresenceType, Stanza, StanzaType, StoredMessageId, ns};
use tokio::time::Instant;

use carbons::CarbonRecipients;
pub(crate) use faults::Excuse;
use faults::{Breach, FaultRecord};
pub(crate) use followers::{Follower, MembershipChange, PHONE};
pub(crate) use log::PendingLogMessage;
use order::ReceivedStanzaHistory;
pub(crate) use push::PHONE_DEVICE;
use rooms::{TrackedOccupant, TrackedRoomMessage};
use services::ServiceTraffic;
use sessions::TrackedSession;

use crate::disk::Disk;
use crate::hazard::Hazard;
use crate::inspect;

/// Identifies a client's stream by its session number, from binding through all resumptions to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StreamId(pub(crate) u64);

/// The stream id that represents the user of another server.
pub(crate) const REMOTE_STREAM: StreamId = StreamId(0);

/// A chat message that a client has sent.
#[derive(Debug)]
pub(crate) struct TrackedMessage {
    pub(crate) stream: StreamId,
    pub(crate) from: Jid,
    pub(crate) to: BareJid,
    is_to_bare: bool,
    /// Whether other clients get carbon copies of it (XEP-0280 §6.1).
    pub(crate) is_copied: bool,
    /// Whether the server must store the message until a client of the recipient has received it.
    pub(crate) is_owed: bool,
    pub(crate) at: Instant,
    /// The flow control counter of the sender's in-flight stanzas. It drops to zero once the message is stored,
    /// delivered or bounced.
    pub(crate) credit: Option<Arc<SenderCredit>>,
    /// Whether the server has acknowledged the message with `<a h/>`.
    pub(crate) is_counted: bool,
    /// Whether an error was delivered to the sender's session, even if the client never read it.
    is_bounced: bool,
    /// Whether the server has rejected the message. The error reply may have been lost in a crash.
    is_refused: bool,
    /// Whether storing the message in the sender's own archive failed.
    is_uncopied: bool,
    /// Whether a client of the recipient has read it.
    has_arrived: bool,
}

/// An IQ request that a client has sent.
#[derive(Debug)]
pub(crate) struct TrackedRequest {
    stream: StreamId,
    /// Whether the server has read the IQ request from the client's connection.
    is_read: bool,
    /// The session that the IQ request was delivered to.
    handed: Option<StreamId>,
    /// Whether the request reached a client and no answer was seen. The answer may have been lost
    /// with the connection.
    is_left_to_client: bool,
    /// Whether the IQ request was pending when all nodes stopped or a shutdown timed out. It may then stay unanswered.
    hit_full_stop: bool,
    is_answered: bool,
}

/// Records what the server does, and checks it against the guarantees.
#[derive(Debug, Default)]
pub(crate) struct Checker {
    pub(crate) messages: BTreeMap<u64, TrackedMessage>,
    pub(crate) requests: BTreeMap<u64, TrackedRequest>,
    sessions: BTreeMap<StreamId, TrackedSession>,
    /// The account of every stream so far.
    accounts: BTreeMap<StreamId, BareJid>,
    /// The accounts of the sessions that have ended.
    ended: BTreeMap<StreamId, BareJid>,
    /// When a session of each account last ended.
    last_end: BTreeMap<BareJid, Instant>,
    /// For each account or room, the node that most recently opened its message log.
    owners: BTreeMap<BareJid, usize>,
    /// The IQ requests whose answer was delivered to the requester's session.
    handed_answers: BTreeSet<(StreamId, u64)>,
    seen: BTreeMap<StreamId, ReceivedStanzaHistory>,
    copied: BTreeMap<(BareJid, u64), CarbonRecipients>,
    /// The storage id of each message, by account and message number. `numbers` is the reverse map.
    ids: BTreeMap<(BareJid, u64), StoredMessageId>,
    numbers: BTreeMap<(BareJid, StoredMessageId), u64>,
    /// For each stored message, the sessions that it was addressed or first delivered to. Other sessions may receive it
    /// out of order.
    addressees: BTreeMap<(BareJid, StoredMessageId), Vec<StreamId>>,
    /// Stored messages that need no push notification, because the recipient had a connected client when they arrived.
    attended: BTreeSet<(BareJid, StoredMessageId)>,
    /// Messages that may arrive out of order, because reading them from the store failed, or writing them had an
    /// unknown outcome.
    late: BTreeSet<(BareJid, u64)>,
    /// Messages that the store has marked as delivered. `unpersisted` holds those for which that write failed.
    confirmed: BTreeSet<(BareJid, StoredMessageId)>,
    unpersisted: BTreeSet<(BareJid, StoredMessageId)>,
    /// Deliveries in flight to a session on another node, of messages that were unconfirmed when the home sent them.
    posted_unconfirmed: BTreeSet<(StreamId, StoredMessageId)>,
    /// Messages that the store has failed at least once to mark as delivered.
    ever_unpersisted: BTreeSet<(BareJid, StoredMessageId)>,
    /// The stored messages whose receipt each client has confirmed, by the client's full JID.
    client_has: BTreeSet<(Jid, StoredMessageId)>,
    /// The same by account, also after the client's session has ended.
    read: BTreeSet<(BareJid, StoredMessageId)>,
    presence: presence::KnownPresence,
    /// Confirmations that a session must retry, because the mailbox of its account's actor was full.
    refused_confirmations: BTreeSet<(StreamId, StoredMessageId)>,
    pushes: push::TrackedPushes,
    /// When each account's actor last moved to another node.
    moved: BTreeMap<BareJid, Instant>,
    /// Accounts whose actor has started at least once.
    begun: BTreeSet<BareJid>,
    /// Each client's membership of each room, with the room messages that it has received since it joined.
    occupancy: BTreeMap<(BareJid, StreamId), TrackedOccupant>,
    room_messages: BTreeMap<u64, TrackedRoomMessage>,
    traffic: ServiceTraffic,
    pub(crate) followers: followers::TrackedFollowers,
    /// The faults that can excuse an error.
    pub(crate) faults: FaultRecord,
    /// Whether the process of any node has ended.
    has_exited: bool,
    /// Whether a store operation has timed out, which takes 15 seconds.
    has_hung: bool,
    /// Whether there are several nodes.
    pub(crate) is_clustered: bool,
    /// The first violation of a guarantee.
    pub(crate) violation: Option<String>,
    /// Whether to print each event.
    pub(crate) is_verbose: bool,
    since: Option<Instant>,
    /// Hash of the events so far, for comparing runs.
    pub(crate) trace: u64,
}

// === impl TrackedMessage ===

impl TrackedMessage {
    pub(crate) fn new(
        stream: StreamId,
        (from, to): (Jid, &Jid),
        (is_copied, is_owed): (bool, bool),
    ) -> Self {
        Self {
            stream,
            from,
            to: to.bare(),
            is_to_bare: to.is_bare(),
            is_copied,
            is_owed,
            at: Instant::now(),
            credit: None,
            is_counted: false,
            is_bounced: false,
            is_refused: false,
            is_uncopied: false,
            has_arrived: false,
        }
    }

    /// Whether the server has finished processing the message: it is stored, delivered or bounced.
    fn is_settled(&self) -> bool {
        let credit = self.credit.as_ref();
        credit.is_none_or(|credit| credit.in_flight().stanzas == 0)
    }
}

// === impl TrackedRequest ===

impl TrackedRequest {
    pub(crate) fn new(stream: StreamId) -> Self {
        Self {
            stream,
            is_read: false,
            handed: None,
            is_left_to_client: false,
            hit_full_stop: false,
            is_answered: false,
        }
    }
}

// === impl Checker ===

impl Checker {
    pub(crate) fn violate(&mut self, what: impl FnOnce() -> String) {
        if self.violation.is_none() {
            self.violation = Some(what());
        }
    }

    fn require(&mut self, holds: bool, what: impl FnOnce() -> String) {
        if !holds {
            self.violate(what);
        }
    }

    pub(crate) fn log_event(&mut self, what: impl FnOnce() -> String) {
        if self.is_verbose && self.violation.is_none() {
            let at = self.since.get_or_insert_with(Instant::now).elapsed();
            println!("{:>7} {}", at.as_millis(), what());
        }
    }

    fn trace(&mut self, number: u64) {
        self.trace = (self.trace.rotate_left(5) ^ number).wrapping_mul(0x517c_c1b7_2722_0a95);
    }

    /// Adds the time, sender and recipient of a stanza that a client reads to the event hash, which detects
    /// nondeterminism.
    pub(crate) fn trace_read(&mut self, stream: StreamId, stanza: &Stanza) {
        let at = self.since.get_or_insert_with(Instant::now).elapsed();
        self.trace(u64::try_from(at.as_millis()).unwrap() ^ stream.0 << 48);
        let from = stanza.from.as_ref().map(Jid::as_str).unwrap_or_default();
        self.trace(from.bytes().map(u64::from).sum());
    }

    /// Inspects a stanza that leaves a node. If it is an error reply, marks the original message as
    /// rejected.
    pub(crate) fn may_be_refusal(&mut self, stanza: &Stanza) {
        if !stanza.is_error() {
            return;
        }
        self.outgoing_refused(stanza);
        if let Some(number) = inspect::numbered(stanza, "said") {
            self.room_message_refused(number);
            self.expect_no_push(number);
        }
        if let Some(message) = inspect::number(stanza).and_then(|it| self.messages.get_mut(&it)) {
            message.is_refused = true;
        }
    }

    /// Records stanzas that a session passes to its account's actor. `is_refused` means that the actor's queue was
    /// full.
    pub(crate) fn submitted(
        &mut self,
        batch: &[Stanza],
        credit: &Arc<SenderCredit>,
        is_refused: bool,
    ) {
        for stanza in batch {
            self.log_event(|| {
                let by = stanza.from.as_ref().map(Jid::as_str).unwrap_or_default();
                format!(
                    "   {by} sends {}, refused: {is_refused}",
                    inspect::brief(stanza)
                )
            });
            if matches!(stanza.kind, StanzaType::Presence(_)) && !is_refused {
                self.sends_presence(stanza);
            }
            let Some(number) = inspect::number(stanza) else {
                continue;
            };
            self.trace(number);
            let is_answer = matches!(stanza.kind, StanzaType::Iq(IqType::Result | IqType::Error));
            if let Some(request) = self.requests.get_mut(&number) {
                request.is_read = true;
                request.is_left_to_client &= !is_answer;
            }
            if let Some(message) = self.messages.get_mut(&number) {
                message.is_bounced |= is_refused;
                // A stanza that has waited behind a request proceeds on the credit of the client's latest write.
                message.credit = Some(Arc::clone(credit));
            }
        }
    }

    /// Checks that a message always has the same id in an account's message log, and that no other message has that id.
    fn check_stable_id(&mut self, account: &BareJid, number: u64, row: StoredMessageId) {
        let id = *self.ids.entry((account.clone(), number)).or_insert(row);
        self.require(id == row, || {
            format!("message {number} of {account} is {id} and {row}")
        });
        let key = (account.clone(), row);
        let known = *self.numbers.entry(key).or_insert(number);
        self.require(known == number, || {
            format!("row {row} of {account} is message {known} and {number}")
        });
    }

    /// Records and checks a stanza that an account's actor delivers to the session `to`.
    pub(crate) fn handed(
        &mut self,
        to: StreamId,
        delivery: &SessionDelivery,
        disk: &Disk,
    ) -> Vec<Hazard> {
        let mut hazards = Vec::new();
        let stanza = &delivery.stanza;
        let Some(session) = self.sessions.get(&to) else {
            return self.handed_to_ended(to, delivery);
        };
        let account = session.jid.bare();
        if !session.is_bound() {
            hazards.push(Hazard::HandedWhileBinding);
        }
        self.log_event(|| {
            let row = delivery.recovery.row();
            format!("   {to:?} is handed {}, {row:?}", inspect::brief(stanza))
        });
        self.finish_move(to);
        self.may_be_refusal(stanza);
        if let StanzaType::Presence(PresenceType::Available) = stanza.kind {
            self.handed_presence(to, stanza);
        }
        let number = inspect::number(stanza);
        if inspect::carbon(stanza).is_some() && !inspect::is_of_error(stanza) {
            let number = inspect::number_in(stanza.payload()).unwrap_or_default();
            self.copied(&account, number, to);
            hazards.push(Hazard::CarbonCopy);
        }
        let Some(number) = number else {
            return hazards;
        };
        self.trace(number ^ to.0 << 32);
        let asked = self.requests.get_mut(&number);
        if let Some(asked) = asked.filter(|_| stanza.is_request()) {
            asked.handed = Some(to);
        }
        if let Some(row) = inspect::row(stanza, &account) {
            self.seen.entry(to).or_default().record_row(row);
        }
        let is_delayed = stanza.has("delay", ns::DELAY);
        if let Some(row) = delivery.recovery.row() {
            if is_delayed {
                self.handed_stored(&account, number, to);
                let is_new = self.is_addressee(&account, row, to);
                hazards.extend(is_new.then_some(Hazard::NewMessageDuringReplay));
            } else {
                self.handed_original(&account, number, to);
            }
            self.row_handed((&account, to), (number, row, is_delayed), disk);
            // A message to the full JID may have been routed before the session's latest presence took effect, and
            // still arrive after it: messages wait for the store, but presence does not.
            let is_early = stanza.to.as_ref().is_some_and(Jid::is_full)
                && self
                    .sessions
                    .get(&to)
                    .is_some_and(|it| number <= it.broadcast_after);
            self.classify_row(to, row, (is_delayed, is_early));
        }
        if is_delayed {
            hazards.push(Hazard::ReplayedWithDelay);
        }
        if stanza.is_error() {
            hazards.extend(self.failed(to, number));
        }
        hazards
    }

    /// Records a delivery to a session that has just ended, before its account's actor knows that. The session still
    /// counts as the message's first recipient.
    fn handed_to_ended(&mut self, to: StreamId, delivery: &SessionDelivery) -> Vec<Hazard> {
        if let (Some(account), Some(row)) = (self.ended.get(&to), delivery.recovery.row()) {
            self.addressees
                .entry((account.clone(), row))
                .or_insert_with(|| vec![to]);
        }
        Vec::new()
    }

    /// Records that a message has bounced. A message that must be stored may bounce only if the store has failed for
    /// its sender or its recipient since it was sent.
    fn failed(&mut self, to: StreamId, number: u64) -> Option<Hazard> {
        let message = self.messages.get_mut(&number)?;
        message.is_bounced = true;
        let is_late = message.at.elapsed().as_secs() >= 15;
        let (keys, since) = (
            [message.from.bare_str(), message.to.as_str()],
            Some(message.at),
        );
        let is_excused =
            !message.is_owed || self.faults.excuse(Breach::MessageBounced, &keys, since);
        self.require(is_excused, || {
            format!("{to:?} gets an error for message {number} without a fault")
        });
        is_late.then_some(Hazard::WaitedTooLong)
    }

    fn row_handed(
        &mut self,
        (account, to): (&BareJid, StreamId),
        (number, row, is_delayed): (u64, StoredMessageId, bool),
        disk: &Disk,
    ) {
        self.check_stable_id(account, number, row);
        let key = (account.clone(), row);
        self.attended.remove(&key);
        self.require(disk.has(account, row), || {
            format!("message {number} is delivered as {row}, which is not in the log")
        });
        // In a cluster, a client on another node may have confirmed the message before this
        // delivery.
        let has_moved = self.moved.contains_key(account);
        let is_its = self.is_addressee(account, row, to);
        let may_be = self.is_clustered && (!is_delayed || has_moved || is_its);
        // A delivery counts from when the home sent it: a later confirmation cannot recall it.
        let was_in_flight = self.posted_unconfirmed.remove(&(to, row));
        let is_confirmed = self.confirmed.contains(&key) && !was_in_flight;
        self.require(
            !is_confirmed || may_be || self.member_crash_excuses(Breach::HandedTwice, number),
            || format!("message {number} ({row}) is delivered again although it was confirmed"),
        );
        let jid = self.sessions.get(&to).map(|session| session.jid.clone());
        let client_has = jid.is_some_and(|jid| self.client_has.contains(&(jid, row)));
        // Exception: a client may get a message again if the store failed to mark it as delivered, and the account's
        // actor has since moved or restarted.
        let is_unpersisted = self.ever_unpersisted.contains(&key) && (has_moved || self.has_exited);
        self.require(
            !client_has || is_unpersisted || self.member_crash_excuses(Breach::HandedTwice, number),
            || format!("{to:?} is handed message {number} ({row}), which its client has confirmed"),
        );
        self.addressees.entry(key).or_insert_with(|| vec![to]);
    }

    /// Records that `client` has confirmed receipt of these stored messages.
    pub(crate) fn client_confirms(&mut self, client: &Jid, rows: &[StoredMessageId]) {
        self.log_event(|| format!("   {client} has {rows:?}"));
        self.confirms_positions(client, rows);
        self.read
            .extend(rows.iter().map(|row| (client.bare(), *row)));
        let rows = rows.iter().map(|row| (client.clone(), *row));
        self.client_has.extend(rows);
    }

    /// Records that a client has read an IQ request, and checks that the request is in order.
    pub(crate) fn requested(&mut self, stream: StreamId, number: u64) {
        if let Some(asked) = self.requests.get_mut(&number) {
            asked.is_left_to_client = true;
            let from = asked.stream;
            self.request_in_order(stream, from, number);
        }
    }

    /// Checks that a session gets only one response to an IQ request. After a crash it may get a second one, which it
    /// drops.
    pub(crate) fn answer_handed(&mut self, stream: StreamId, number: u64) {
        let is_new = self.handed_answers.insert((stream, number));
        self.require(
            is_new || self.member_crash_excuses(Breach::HandedTwice, number),
            || format!("{stream:?} is handed two answers to request {number}"),
        );
    }

    /// Checks that an IQ response that a client reads is the first one to its request.
    pub(crate) fn answered(&mut self, stream: StreamId, number: u64) {
        let Some(asked) = self.requests.get_mut(&number) else {
            return self.violate(|| format!("request {number} was never sent"));
        };
        // A later session with the same full JID may get the response to an earlier session's IQ request.
        let is_allowed = asked.stream != stream || !std::mem::replace(&mut asked.is_answered, true);
        self.require(is_allowed, || {
            format!("request {number} was answered twice")
        });
    }

    pub(crate) fn check_bound(&mut self, what: &str, queued: usize, limit: usize) {
        self.require(queued <= limit, || {
            format!("{queued} bytes are queued for {what}, whose limit is {limit}")
        });
    }
}
