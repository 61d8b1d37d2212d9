//! Records the stanzas of chosen accounts for a limited time, without their content.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rookery_lifecycle::Clock;
use rookery_stanza::{BareJid, Jid, Stanza, StanzaError, StanzaType, StoredMessageId, ns};

use crate::SessionDelivery;

/// Maximum accounts with a trace. An ended trace can be read until a new one needs its place.
pub const MAX_TRACES: usize = 16;
/// Maximum stanzas in a trace. The oldest are dropped.
const MAX_STANZAS: usize = 1000;
/// Maximum child elements that are named for one stanza.
const MAX_PAYLOADS: usize = 16;
/// Maximum characters of an id or of an element's name.
const MAX_TEXT_CHARS: usize = 100;

/// The stanza traces of this node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct StanzaTraces(Arc<TraceState>);

#[derive(Debug, Default)]
struct TraceState {
    /// Whether a trace may be running. It keeps sessions away from the lock.
    is_active: AtomicBool,
    traces: Mutex<HashMap<BareJid, StanzaTrace>>,
}

#[derive(Debug)]
struct StanzaTrace {
    until: u64,
    stanzas: VecDeque<TracedStanza>,
}

/// The outcome of one step on a message's route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageFate {
    /// A session has it. No confirmation is tracked, because it is not stored for delivery.
    Delivered,
    /// A session has it, and its client has yet to confirm it.
    Unconfirmed,
    /// The client has acknowledged it (XEP-0198).
    Confirmed,
    /// It was written to the socket of a client that acknowledges nothing.
    Written,
    /// It waits in the store.
    Stored,
    /// It has caused a push notification.
    Pushed,
    /// A push service has taken a notification.
    PushTaken,
    /// A push service has refused a notification.
    PushRefused,
    /// A filter has stopped it.
    Filtered,
    /// Its sender has got an error.
    Refused,
    /// It was discarded without an error.
    Dropped,
}

impl MessageFate {
    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Delivered => "delivered",
            Self::Unconfirmed => "unconfirmed",
            Self::Confirmed => "confirmed",
            Self::Written => "written",
            Self::Stored => "stored",
            Self::Pushed => "pushed",
            Self::PushTaken => "push_taken",
            Self::PushRefused => "push_refused",
            Self::Filtered => "filtered",
            Self::Refused => "refused",
            Self::Dropped => "dropped",
        }
    }
}

/// The envelope of a stanza from or to an account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracedStanza {
    /// When the session handled the stanza, in Unix milliseconds.
    pub at: u64,
    /// The session's full JID, or else the account's address in the stanza.
    pub session: Jid,
    /// Whether the client sent the stanza.
    pub is_from_client: bool,
    /// The element's name, type and error condition, such as `iq error forbidden`.
    pub kind: String,
    /// The stanza's `id`.
    pub id: Option<String>,
    /// The recipient of a client's stanza, or the sender of a stanza for the client.
    pub peer: Option<Jid>,
    /// The namespace of each child element, or its name if it is in the default namespace.
    pub payloads: Vec<String>,
    /// The message's id in a log, if it awaits a confirmation.
    pub row: Option<StoredMessageId>,
    /// The outcome, for a message.
    pub fate: Option<MessageFate>,
    /// The rule or error behind the outcome; may be empty.
    pub reason: String,
}

impl StanzaTraces {
    /// Starts an empty trace of an account. Returns false if [`MAX_TRACES`] others are running.
    pub fn start(&self, account: BareJid, now: u64, until: u64) -> bool {
        let mut traces = self.0.traces.lock();
        if traces.len() >= MAX_TRACES {
            traces.retain(|traced, trace| now < trace.until && *traced != account);
        }
        if traces.len() >= MAX_TRACES {
            return false;
        }
        traces.insert(
            account,
            StanzaTrace {
                until,
                stanzas: VecDeque::new(),
            },
        );
        self.0.is_active.store(true, Ordering::Relaxed);
        true
    }

    /// The recorded stanzas of an account, oldest first.
    pub fn read(&self, account: &BareJid) -> Vec<TracedStanza> {
        let traces = self.0.traces.lock();
        let trace = traces.get(account).into_iter();
        trace.flat_map(|it| it.stanzas.iter().cloned()).collect()
    }

    /// Discards the trace of an account.
    pub fn remove(&self, account: &BareJid) {
        self.0.traces.lock().remove(account);
    }

    /// Whether sessions should call [`record`](Self::record).
    #[inline]
    pub fn is_active(&self) -> bool {
        self.0.is_active.load(Ordering::Relaxed)
    }

    /// Records stanzas of a session, if its account is being traced.
    pub fn record(
        &self,
        session: &Jid,
        is_from_client: bool,
        stanzas: &mut dyn Iterator<Item = &Stanza>,
        now: u64,
    ) {
        self.with_trace(session, now, |trace| {
            for stanza in stanzas {
                trace.push(TracedStanza::new(session, is_from_client, stanza, now));
            }
        });
    }

    /// Records the stanzas that a session has got for its client.
    pub fn record_deliveries(
        &self,
        session: &Jid,
        batch: &[SessionDelivery],
        is_connected: bool,
        now: u64,
    ) {
        self.with_trace(session, now, |trace| {
            for SessionDelivery {
                stanza, recovery, ..
            } in batch
            {
                let row = recovery.row();
                let (fate, reason) = match (is_connected, row) {
                    (true, None) => (MessageFate::Delivered, ""),
                    (true, Some(_)) => (MessageFate::Unconfirmed, ""),
                    (false, _) => (
                        MessageFate::Unconfirmed,
                        "the client was disconnected at that time",
                    ),
                };
                trace.push(TracedStanza {
                    row,
                    // An error has the id of the message that failed, which must not look delivered.
                    fate: (is_message(stanza) && !stanza.is_error()).then_some(fate),
                    reason: reason.to_owned(),
                    ..TracedStanza::new(session, false, stanza, now)
                });
            }
        });
    }

    /// Records that a session's stored messages have met this fate.
    pub fn record_confirmation(
        &self,
        session: &Jid,
        rows: &[StoredMessageId],
        fate: MessageFate,
        now: u64,
    ) {
        self.with_trace(session, now, |trace| {
            let own = trace.stanzas.iter_mut().filter(|it| it.session == *session);
            for stanza in own.filter(|it| it.row.is_some_and(|it| rows.contains(&it))) {
                stanza.fate = Some(fate);
            }
        });
    }

    /// Records the fate of a message outside a session, for its recipient. The sender's trace shows only a rejection.
    pub fn record_fate(&self, message: &Stanza, fate: MessageFate, reason: &str, now: u64) {
        self.record_fate_at(None, message, fate, reason, now);
    }

    /// Like [`Self::record_fate`], for a decision of this host's account. Other hosts' traces do not name its filters.
    pub fn record_fate_at(
        &self,
        host: Option<&str>,
        message: &Stanza,
        fate: MessageFate,
        reason: &str,
        now: u64,
    ) {
        let is_other = |it: &&Jid| {
            message
                .to
                .as_ref()
                .is_none_or(|to| to.bare_str() != it.bare_str())
        };
        let sender = message.from.as_ref().filter(is_other);
        let sender =
            sender.filter(|_| matches!(fate, MessageFate::Filtered | MessageFate::Refused));
        for (account, is_from_client) in [(message.to.as_ref(), false), (sender, true)] {
            let Some(account) = account else {
                continue;
            };
            if fate == MessageFate::Filtered && host.is_some_and(|it| it != account.domain()) {
                continue;
            }
            self.with_trace(account, now, |trace| {
                trace.push(TracedStanza {
                    fate: Some(fate),
                    reason: shorten(reason),
                    ..TracedStanza::new(account, is_from_client, message, now)
                });
            });
        }
    }

    /// Records that a message is answered with an error. Does nothing for other stanzas, or without a trace.
    pub fn record_refusal(&self, stanza: &Stanza, error: &StanzaError, clock: &Clock) {
        if self.is_active() && is_message(stanza) {
            let text = error
                .text
                .as_ref()
                .map(|it| format!(": {it}"))
                .unwrap_or_default();
            let reason = format!("{}{text}", error.condition.as_str());
            self.record_fate(stanza, MessageFate::Refused, &reason, clock.unix_millis());
        }
    }

    fn with_trace(&self, account: &Jid, now: u64, change: impl FnOnce(&mut StanzaTrace)) {
        let mut traces = self.0.traces.lock();
        if traces.values().all(|trace| trace.until <= now) {
            return self.0.is_active.store(false, Ordering::Relaxed);
        }
        if let Some(trace) = traces.get_mut(&account.bare()).filter(|it| now < it.until) {
            change(trace);
        }
    }
}

impl StanzaTrace {
    fn push(&mut self, stanza: TracedStanza) {
        if self.stanzas.len() == MAX_STANZAS {
            self.stanzas.pop_front();
        }
        self.stanzas.push_back(stanza);
    }
}

impl TracedStanza {
    fn new(session: &Jid, is_from_client: bool, stanza: &Stanza, at: u64) -> Self {
        let peer = if is_from_client {
            &stanza.to
        } else {
            &stanza.from
        };
        Self {
            at,
            session: session.clone(),
            is_from_client,
            kind: kind(stanza),
            id: stanza.id.as_deref().map(shorten),
            peer: peer.clone(),
            payloads: payloads(stanza),
            row: None,
            fate: None,
            reason: String::new(),
        }
    }
}

fn is_message(stanza: &Stanza) -> bool {
    matches!(stanza.kind, StanzaType::Message(_))
}

fn kind(stanza: &Stanza) -> String {
    let error = stanza
        .is_error()
        .then(|| stanza.child("error", ns::CLIENT).ok()?);
    let condition = error
        .flatten()
        .map(|it| StanzaError::parse(&it).condition.as_str());
    let words = [Some(stanza.kind.name()), stanza.kind.type_name(), condition];
    words.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

fn payloads(stanza: &Stanza) -> Vec<String> {
    let children = stanza.names().iter().take(MAX_PAYLOADS);
    let names = children.map(|child| match child.namespace() {
        ns::CLIENT => child.name(),
        other => other,
    });
    names.map(shorten).collect()
}

fn shorten(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(number: usize) -> BareJid {
        BareJid::parse(&format!("user{number}@example.org")).unwrap()
    }

    #[test]
    fn a_trace_keeps_the_newest_envelopes_of_one_account_until_it_ends() {
        let traces = StanzaTraces::default();
        let message = "<message type='chat' to='a@b.example'><body>secret</body></message>";
        let message = Stanza::parse_trusted(message.into()).unwrap();
        let record = |number, count, now| {
            let session = account(number).with_resource("phone").unwrap();
            traces.record(
                &session,
                true,
                &mut std::iter::repeat_n(&message, count),
                now,
            );
        };
        assert!(traces.start(account(1), 0, 10));
        record(1, MAX_STANZAS, 1);
        record(1, 1, 2);
        record(2, 1, 3);
        record(1, 1, 10);
        assert!(!traces.is_active());
        let read = traces.read(&account(1));
        assert_eq!((read.len(), read.last().unwrap().at), (MAX_STANZAS, 2));
        assert_eq!(
            (&*read[0].kind, &*read[0].payloads[0]),
            ("message chat", "body")
        );
        assert!(!format!("{read:?}").contains("secret"));
        assert_eq!(traces.read(&account(2)), []);
    }

    #[test]
    fn only_ended_traces_give_way_to_new_ones() {
        let traces = StanzaTraces::default();
        assert!((0..MAX_TRACES).all(|number| traces.start(account(number), 0, 10)));
        assert!(!traces.start(account(MAX_TRACES), 9, 20));
        assert!(
            traces.start(account(0), 9, 20),
            "a restart needs no further place"
        );
        assert!(traces.start(account(MAX_TRACES), 10, 20));
    }
}
