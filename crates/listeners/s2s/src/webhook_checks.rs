//! Holds a remote sender's stanzas while the provider's service checks their text.
//!
//! One stream carries the stanzas of all users of a server, so each sender has a queue of its own, which outlasts the
//! stream. A sender has one check at a time. Its later stanzas of every kind queue behind it, and are checked together
//! next. Queued stanzas are not acknowledged, and count against a second limit of their stream instead of its credit.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_delivery::{
    FlowControlPermit, InFlightCounter, SenderCredit, StanzaAndByteCount, StanzaOrigin,
    StanzaVerdict,
};
use rookery_session::pacing::{self, JoinPacer, is_join};
use rookery_stanza::{Condition, PresenceType, Stanza, StanzaDedupId, StanzaType, ns};

use crate::context::S2sContext;
use crate::inbound::MAX_JOINS;
use crate::refusal::remainder;
use crate::servers::count;

/// The longest wait of a stanza: two checks of at most 3 seconds, and the pacing of joins.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(7);
/// Number of senders with a queue from which no stream passes on further stanzas.
const MAX_SENDERS: usize = 8192;

/// The queues of a node, by the sender's bare JID.
#[derive(Default)]
pub(crate) struct CheckQueues {
    queues: Mutex<HashMap<String, VecDeque<HeldStanza>>>,
    /// The size of `queues`, so that streams need no lock while nothing is checked.
    senders: AtomicUsize,
}

/// The flow control of one stream, which its held stanzas share.
pub(crate) struct StreamLimits {
    /// Counts the stanzas that are being routed.
    pub(crate) credit: Arc<SenderCredit>,
    /// Counts the held stanzas.
    pub(crate) unchecked: Arc<SenderCredit>,
    pub(crate) joins: Mutex<JoinPacer>,
}

/// The stream on which a batch has arrived.
pub(crate) struct Arrival<'a> {
    pub(crate) limits: &'a Arc<StreamLimits>,
    pub(crate) peer: Option<IpAddr>,
    /// The first delays the batch's acknowledgement, and the second the stream's resumption.
    pub(crate) counters: [&'a InFlightCounter; 2],
}

struct HeldStanza {
    stanza: Stanza,
    id: Option<StanzaDedupId>,
    limits: Arc<StreamLimits>,
    peer: Option<IpAddr>,
    unsettled: InFlightCounter,
    _unchecked: FlowControlPermit,
}

impl CheckQueues {
    pub(crate) fn is_empty(&self) -> bool {
        self.senders.load(Ordering::Acquire) == 0
    }

    /// Whether a stream may pass on another batch.
    pub(crate) fn has_room(&self, stream: &StreamLimits) -> bool {
        stream.unchecked.is_within_limit() && self.senders.load(Ordering::Acquire) < MAX_SENDERS
    }

    /// Copies a sender's queue, or removes it if it is empty. The stanzas stay queued, so that they are not acknowledged
    /// if their task is cancelled.
    fn next_batch(&self, sender: &str) -> Option<(Vec<Stanza>, Option<IpAddr>)> {
        let mut queues = self.queues.lock();
        let queue = queues.get(sender)?;
        if let Some(first) = queue.front() {
            return Some((
                queue.iter().map(|it| it.stanza.clone()).collect(),
                first.peer,
            ));
        }
        queues.remove(sender);
        self.senders.store(queues.len(), Ordering::Release);
        None
    }

    /// The limits of the stream of a sender's first stanza, if that is a join.
    fn next_join(&self, sender: &str) -> Option<Arc<StreamLimits>> {
        let queues = self.queues.lock();
        let first = queues.get(sender)?.front()?;
        is_join(&first.stanza).then(|| Arc::clone(&first.limits))
    }

    fn pop(&self, sender: &str) -> Option<HeldStanza> {
        self.queues.lock().get_mut(sender)?.pop_front()
    }
}

/// Moves the stanzas that must wait from a batch to their queues. Returns the senders to [`start`] checks for.
pub(crate) fn hold(
    context: &S2sContext,
    batch: &mut Vec<(Stanza, Option<StanzaDedupId>)>,
    arrival: &Arrival<'_>,
) -> Vec<String> {
    let (checks, mut new_senders) = (&context.checks, Vec::new());
    let needs_check = |stanza: &Stanza| context.hooks.needs_incoming_check(stanza);
    if checks.is_empty() && !batch.iter().any(|(it, _)| needs_check(it)) {
        return new_senders;
    }
    let ([unsettled, unchecked], now) = (arrival.counters, context.clock.now().into_std());
    let mut queues = checks.queues.lock();
    for (stanza, id) in std::mem::take(batch) {
        let sender = stanza.from.as_ref().map_or("", |it| it.bare_str());
        if !queues.contains_key(sender) {
            if !needs_check(&stanza) {
                batch.push((stanza, id));
                continue;
            }
            new_senders.push(sender.to_owned());
        }
        let permit = arrival.limits.unchecked.take(load_of(&stanza), now);
        let queue = queues.entry(sender.to_owned()).or_default();
        queue.push_back(HeldStanza {
            stanza,
            id,
            limits: Arc::clone(arrival.limits),
            peer: arrival.peer,
            unsettled: unsettled.clone(),
            _unchecked: permit.counted_on(unchecked),
        });
        context.metrics.check_queue.add(1);
    }
    checks.senders.store(queues.len(), Ordering::Release);
    new_senders
}

/// Starts the task of each sender's new queue.
pub(crate) fn start(context: &Arc<S2sContext>, senders: Vec<String>) {
    for sender in senders {
        let task = check_queue(Arc::clone(context), sender.clone());
        if context.scope.spawn("s2s-check", task).is_ok() {
            continue;
        }
        while let Some((stanzas, _)) = context.checks.next_batch(&sender) {
            let refusal = Err(Box::new(Condition::ResourceConstraint.into()));
            release(context, &sender, vec![refusal; stanzas.len()]);
        }
    }
}

async fn check_queue(context: Arc<S2sContext>, sender: String) {
    while let Some((stanzas, address)) = context.checks.next_batch(&sender) {
        let joins: Vec<_> = stanzas.iter().map(is_join).collect();
        let origin = StanzaOrigin {
            is_remote: true,
            address,
        };
        let verdicts = context.hooks.check_stanzas_from(stanzas, origin).await;
        let mut ready = Vec::new();
        for (verdict, is_join) in verdicts.into_iter().zip(joins) {
            if is_join && verdict.is_ok() {
                release(&context, &sender, std::mem::take(&mut ready));
                let limits = context.checks.next_join(&sender);
                let is_full =
                    |it: &StreamLimits| it.joins.lock().in_flight(context.clock.now()) >= MAX_JOINS;
                while limits.as_deref().is_some_and(is_full) {
                    tokio::time::sleep(pacing::POLL_INTERVAL).await;
                }
            }
            ready.push(verdict);
        }
        release(&context, &sender, ready);
    }
}

/// Routes or refuses the first stanzas of a sender's queue, one for each verdict.
fn release(context: &S2sContext, sender: &str, verdicts: Vec<StanzaVerdict>) {
    let (mut batch, mut permits, now) = (Vec::new(), Vec::new(), context.clock.now());
    context.metrics.check_queue.add(-count(verdicts.len()));
    for verdict in verdicts {
        let Some(mut held) = context.checks.pop(sender) else {
            break;
        };
        let refusal = verdict.map(|rewritten| rewritten.map(|it| held.stanza = *it));
        if let Err(error) = refusal {
            let traces = &context.metrics.shared.traces;
            traces.record_refusal(&held.stanza, &error, &context.clock);
            let Some(remainder) = remainder(&held.stanza) else {
                let may_bounce = !may_be_from_room(context, &held.stanza);
                context.send(held.stanza.error_reply(&error).filter(|_| may_bounce));
                continue;
            };
            held.stanza = remainder;
        }
        let permit = held
            .limits
            .credit
            .take(load_of(&held.stanza), now.into_std());
        let mut permit = permit.counted_on(&held.unsettled);
        if is_join(&held.stanza) {
            permit = held.limits.joins.lock().count(permit, now);
        }
        permits.push(permit);
        batch.push((held.stanza, held.id));
    }
    if let Some(permit) = FlowControlPermit::merge(permits) {
        context.inlet.submit(batch, permit);
    }
}

/// Whether a remote room may have delivered the stanza. An error would make it remove the recipient.
fn may_be_from_room(context: &S2sContext, stanza: &Stanza) -> bool {
    let is_for_room = (stanza.to.as_ref()).is_some_and(|to| context.inlet.has_rooms(to.domain()));
    !is_for_room
        && match stanza.kind {
            StanzaType::Presence(kind) => kind != PresenceType::Subscribe,
            // A MUC/Sub room wraps its messages in pubsub events.
            _ => stanza.has("x", ns::MUC_USER) || stanza.has("event", ns::PUBSUB_EVENT),
        }
}

fn load_of(stanza: &Stanza) -> StanzaAndByteCount {
    StanzaAndByteCount {
        stanzas: 1,
        bytes: stanza.size(),
    }
}
