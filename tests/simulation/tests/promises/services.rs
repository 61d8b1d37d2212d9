//! The pubsub service, the remote domain and the component: nothing acknowledged is lost, and each sender's order holds.

use std::collections::{BTreeMap, BTreeSet};

use rookery_stanza::{IqType, Jid, Kind, Stanza};

use super::{Promises, REMOTE_STREAM, StreamId};
use crate::hazard::Hazard;
use crate::node::{COMPONENT, PUBSUB, ROOMS};
use crate::reading;

/// What was sent to the services, and what came of it.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    outgoing: BTreeMap<u64, Outgoing>,
    /// The last message of each stream that arrived at the component (true) and at the remote domain.
    arrived: BTreeMap<(StreamId, bool), u64>,
    publications: BTreeMap<u64, Publication>,
    /// For each subscribed stream, the last item that anybody had published when it subscribed, and the items that it has read.
    subscribers: BTreeMap<StreamId, (u64, Vec<u64>)>,
    /// The items that the node has at the end.
    listed: Option<BTreeSet<u64>>,
}

/// A message to the remote domain or the component.
#[derive(Debug)]
struct Outgoing {
    stream: StreamId,
    is_for_component: bool,
    is_acknowledged: bool,
    is_refused: bool,
    has_arrived: bool,
}

#[derive(Debug)]
struct Publication {
    stream: StreamId,
    is_answered: bool,
    is_accepted: bool,
}

impl Promises {
    pub(crate) fn sends_outside(&mut self, stream: StreamId, number: u64, to: &Jid) {
        let outgoing = Outgoing {
            stream,
            is_for_component: to.domain() == COMPONENT,
            is_acknowledged: false,
            is_refused: false,
            has_arrived: false,
        };
        self.traffic.outgoing.insert(number, outgoing);
    }

    fn outgoing(&mut self, stanza: &Stanza) -> Option<&mut Outgoing> {
        let number = reading::numbered(stanza, "out")?;
        self.traffic.outgoing.get_mut(&number)
    }

    /// `<a h/>` has counted a stanza.
    pub(crate) fn acknowledged_outgoing(&mut self, stanza: &Stanza) {
        if let Some(outgoing) = self.outgoing(stanza) {
            outgoing.is_acknowledged = true;
        }
    }

    /// An error about a stanza is on its way to the sender.
    pub(super) fn outgoing_refused(&mut self, error: &Stanza) {
        if let Some(outgoing) = self.outgoing(error) {
            outgoing.is_refused = true;
        }
    }

    /// A client reads a stanza. Only a component that reconnects may cause an error while nothing fails.
    pub(crate) fn outgoing_bounced(&mut self, stanza: &Stanza) {
        if let Some(outgoing) = self.outgoing(stanza).filter(|_| stanza.is_error()) {
            outgoing.is_refused = true;
            let is_expected = outgoing.is_for_component || self.has_failed;
            self.hold(is_expected, || {
                format!("{}, and nothing has failed", reading::brief(stanza))
            });
        }
    }

    /// The remote server or the component reads a stanza.
    pub(crate) fn outside_reads(&mut self, stanza: &Stanza) -> Option<Hazard> {
        self.note(|| format!("outside reads {}", reading::brief(stanza)));
        self.trace_read(REMOTE_STREAM, stanza);
        match stanza.from.as_ref()?.domain() {
            ROOMS => return self.room_says(REMOTE_STREAM, stanza),
            PUBSUB => self.traffic.listed = Some(reading::items(stanza).collect()),
            _ => {}
        }
        let number = reading::numbered(stanza, "out")?;
        let outgoing = self.traffic.outgoing.get_mut(&number)?;
        let is_repeat = std::mem::replace(&mut outgoing.has_arrived, true);
        let (stream, is_for_component) = (outgoing.stream, outgoing.is_for_component);
        if !is_repeat && !outgoing.is_refused {
            let before = self
                .traffic
                .arrived
                .insert((stream, is_for_component), number);
            self.hold(before < Some(number), || {
                format!("out{number} of {stream:?} arrives after {before:?}")
            });
        }
        // Exception: what a crashed node had written and not reported is written again.
        self.hold(!is_repeat || self.has_fallen, || {
            format!("out{number} arrives twice")
        });
        Some(if is_for_component {
            Hazard::SentToComponent
        } else {
            Hazard::SentToRemoteDomain
        })
    }

    /// A saved session is back on its node.
    pub(super) fn is_restored(&mut self, stream: StreamId) {
        // Exception: it counted as offline while the other nodes served.
        let last = self.traffic.publications.keys().next_back().copied();
        let subscriber = self.traffic.subscribers.get_mut(&stream);
        if let Some((since, _)) = subscriber.filter(|_| self.is_shared) {
            *since = last.unwrap_or(0);
        }
    }

    pub(crate) fn publishes(&mut self, stream: StreamId, number: u64) {
        let publication = Publication {
            stream,
            is_answered: false,
            is_accepted: false,
        };
        self.traffic.publications.insert(number, publication);
    }

    /// A client reads a stanza of the pubsub service.
    pub(crate) fn pubsub_says(&mut self, stream: StreamId, stanza: &Stanza) -> Option<Hazard> {
        let is_result = stanza.kind == Kind::Iq(IqType::Result);
        let is_troubled = self.has_failed || self.has_crashed;
        self.hold(!stanza.is_error() || is_troubled, || {
            format!("{}, and nothing has failed", reading::brief(stanza))
        });
        let Traffic {
            publications,
            subscribers,
            ..
        } = &mut self.traffic;
        if stanza.id.as_deref() == Some("subscribe") && is_result {
            let last = publications.keys().next_back().copied().unwrap_or(0);
            subscribers.entry(stream).or_insert((last, Vec::new()));
        }
        if let Some(number) = reading::numbered(stanza, "publish") {
            let publication = publications.get_mut(&number)?;
            publication.is_accepted |= is_result;
            // A later session with the same address may get an answer that it has not asked for.
            let is_allowed = publication.stream != stream
                || !std::mem::replace(&mut publication.is_answered, true);
            self.hold(is_allowed, || format!("publish{number} is answered twice"));
        }
        let is_message = matches!(stanza.kind, Kind::Message(_));
        let number = reading::items(stanza).next().filter(|_| is_message)?;
        self.notified(stream, number)
    }

    fn notified(&mut self, stream: StreamId, number: u64) -> Option<Hazard> {
        let publications = &self.traffic.publications;
        let (_, read) = self.traffic.subscribers.get_mut(&stream)?;
        let publisher = |number: &u64| publications.get(number).map(|it| it.stream);
        let is_repeat = read.contains(&number);
        let is_later = |it: &u64| *it > number && publisher(it) == publisher(&number);
        let is_late = !is_repeat && read.iter().any(is_later);
        read.push(number);
        // Exception: a notification is not stored, so it may come again after a crash.
        self.hold(!is_repeat || self.has_fallen, || {
            format!("{stream:?} is notified of item{number} twice")
        });
        self.hold(!is_late, || {
            format!("{stream:?} is notified of item{number} after a later one of its publisher")
        });
        Some(Hazard::NotificationRead)
    }

    /// Everybody has read everything, and these streams live.
    pub(crate) fn services_at_the_end(&mut self, living: &BTreeSet<StreamId>) {
        let (traffic, mut broken) = (&self.traffic, Vec::new());
        for (number, it) in &traffic.outgoing {
            // The error for a stream that has ended is not seen.
            let may_be_refused = it.is_for_component || self.has_failed;
            let is_refused = it.is_refused || may_be_refused && !living.contains(&it.stream);
            if it.is_acknowledged && !it.has_arrived && !is_refused {
                broken.push(format!("out{number} was acknowledged and is lost"));
            }
        }
        for (number, it) in &traffic.publications {
            if living.contains(&it.stream) && !it.is_answered {
                broken.push(format!("publish{number} was not answered"));
            }
            if !it.is_accepted {
                continue;
            }
            if !traffic
                .listed
                .as_ref()
                .is_some_and(|it| it.contains(number))
            {
                broken.push(format!("item{number} was accepted and is lost"));
            }
            // Exception: notifications are not stored, so a crash or a full queue may lose them.
            let are_reliable = !self.has_crashed && !self.has_failed;
            for (stream, (since, read)) in &traffic.subscribers {
                let is_due = are_reliable && living.contains(stream) && number > since;
                if is_due && !read.contains(number) {
                    broken.push(format!("{stream:?} is not notified of item{number}"));
                }
            }
        }
        if let Some(broken) = broken.into_iter().next() {
            self.break_with(|| broken);
        }
    }
}
