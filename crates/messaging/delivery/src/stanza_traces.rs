//! Records the stanzas of chosen accounts for a limited time, without their content.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rookery_stanza::{BareJid, Jid, Stanza, StanzaError, ns};

/// Maximum accounts with a trace. An ended trace can be read until a new one needs its place.
pub const MAX_TRACES: usize = 16;
/// Maximum stanzas in a trace. The oldest are dropped.
const MAX_STANZAS: usize = 1000;
/// Maximum child elements that are named for one stanza.
const MAX_PAYLOADS: usize = 16;
/// Maximum characters of an id or of an element's name.
const MAX_TEXT_CHARS: usize = 100;

/// The stanza traces of this node.
#[derive(Debug, Default)]
pub struct StanzaTraces {
    /// Whether a trace may be running. It keeps sessions away from the lock.
    is_active: AtomicBool,
    traces: Mutex<HashMap<BareJid, StanzaTrace>>,
}

#[derive(Debug)]
struct StanzaTrace {
    until: u64,
    stanzas: VecDeque<TracedStanza>,
}

/// The envelope of a stanza that a session sent or received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracedStanza {
    /// When the session handled the stanza, in Unix milliseconds.
    pub at: u64,
    /// The session's full JID.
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
}

impl StanzaTraces {
    /// Starts an empty trace of an account. Returns false if [`MAX_TRACES`] others are running.
    pub fn start(&self, account: BareJid, now: u64, until: u64) -> bool {
        let mut traces = self.traces.lock();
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
        self.is_active.store(true, Ordering::Relaxed);
        true
    }

    /// The recorded stanzas of an account, oldest first.
    pub fn read(&self, account: &BareJid) -> Vec<TracedStanza> {
        let traces = self.traces.lock();
        let trace = traces.get(account).into_iter();
        trace.flat_map(|it| it.stanzas.iter().cloned()).collect()
    }

    /// Discards the trace of an account.
    pub fn remove(&self, account: &BareJid) {
        self.traces.lock().remove(account);
    }

    /// Whether sessions should call [`record`](Self::record).
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Records stanzas of a session, if its account is being traced.
    pub fn record(
        &self,
        session: &Jid,
        is_from_client: bool,
        stanzas: &mut dyn Iterator<Item = &Stanza>,
        now: u64,
    ) {
        let mut traces = self.traces.lock();
        if traces.values().all(|trace| trace.until <= now) {
            return self.is_active.store(false, Ordering::Relaxed);
        }
        let Some(trace) = traces.get_mut(&session.bare()).filter(|it| now < it.until) else {
            return;
        };
        for stanza in stanzas {
            if trace.stanzas.len() == MAX_STANZAS {
                trace.stanzas.pop_front();
            }
            let peer = if is_from_client {
                &stanza.to
            } else {
                &stanza.from
            };
            trace.stanzas.push_back(TracedStanza {
                at: now,
                session: session.clone(),
                is_from_client,
                kind: kind(stanza),
                id: stanza.id.as_deref().map(shorten),
                peer: peer.clone(),
                payloads: payloads(stanza),
            });
        }
    }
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
