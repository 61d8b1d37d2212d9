//! Sends a room's output to its followers, within a budget that is apart from the senders'.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use rookery_archive::MessageContentKind;
use rookery_delivery::{
    FlowControlPermit, InFlightCounter, RoutedPayload, RoutedStanzas, SenderCredit,
    StanzaAndByteCount,
};
use rookery_stanza::payload::hint::ProcessingHint;
use rookery_stanza::payload::room_update::{RoomUpdate, RoomUpdateKind};
use rookery_stanza::{BareJid, Jid, Stanza};

use super::MucSharedState;
use super::remote_feed::RemoteFeed;
use crate::home::{FollowerOutput, LoadedRoom, RoomActionAfterWrite};
use crate::room::followers::{PublishedMessage, shared_updates};
use crate::room::{Room, SubscriberEvent};

/// A room starts no round of updates while its node has this many in flight.
const NODE_UPDATES: StanzaAndByteCount = StanzaAndByteCount {
    stanzas: 10_000,
    bytes: 64 << 20,
};
/// Beyond this many queued messages on a node, each room keeps only its newest.
const NODE_QUEUE: StanzaAndByteCount = StanzaAndByteCount {
    stanzas: 100_000,
    bytes: 64 << 20,
};
/// Maximum queued messages of one room.
const ROOM_QUEUE: usize = 1024;
/// A room has as many rounds in flight as make this many updates, but at least one and at most `MAX_ROUNDS`.
const ROOM_UPDATES: usize = 2000;
const MAX_ROUNDS: usize = 8;
/// The messages in one update.
const UPDATE_SIZE: StanzaAndByteCount = StanzaAndByteCount {
    stanzas: 64,
    bytes: 64 << 10,
};
/// A room that waits for the budget doubles its pauses between these bounds.
const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(320);

/// A stanza with its recipients.
type Addressed = (Stanza, Vec<Jid>);

/// The bounds that all rooms of a node share.
pub(super) struct FanOutBudget {
    in_flight: Arc<SenderCredit>,
    queued: Arc<SenderCredit>,
}

/// The messages that one room has yet to send to its local followers.
pub(super) struct FollowerFanOut {
    shared: Arc<MucSharedState>,
    /// Each permit keeps the room's progress record before its message.
    queue: VecDeque<(PublishedMessage, FlowControlPermit)>,
    rounds: InFlightCounter,
    /// Beyond their budget, chat states are dropped, and other events count against their sender.
    event_rounds: InFlightCounter,
    pause: Duration,
    pub(super) has_timer: bool,
    pub(super) remote: RemoteFeed,
}

impl Default for FanOutBudget {
    fn default() -> Self {
        Self {
            in_flight: SenderCredit::new(NODE_UPDATES),
            queued: SenderCredit::new(NODE_QUEUE),
        }
    }
}

impl FollowerFanOut {
    pub(super) fn new(shared: Arc<MucSharedState>, home: Option<&LoadedRoom>) -> Self {
        Self {
            remote: RemoteFeed::new(Arc::clone(&shared), home),
            shared,
            queue: VecDeque::new(),
            rounds: InFlightCounter::default(),
            event_rounds: InFlightCounter::default(),
            pause: MIN_PAUSE,
            has_timer: false,
        }
    }

    /// Takes the followers' part of a room's actions. Adds to `out` the stanzas that use the followers' budget, and
    /// returns the actions that count against their sender.
    pub(super) fn take(
        &mut self,
        home: &mut LoadedRoom,
        actions: Vec<RoomActionAfterWrite>,
        progress: &InFlightCounter,
        out: &mut Vec<RoutedStanzas>,
    ) -> Vec<RoomActionAfterWrite> {
        let mut left = Vec::with_capacity(actions.len());
        for action in actions {
            match action {
                RoomActionAfterWrite::Followers(output) => left.extend(
                    self.add(home, output, progress, out)
                        .into_iter()
                        .map(|(stanza, to)| RoomActionAfterWrite::Many(stanza, to)),
                ),
                other => left.push(other),
            }
        }
        left
    }

    fn add(
        &mut self,
        home: &mut LoadedRoom,
        output: FollowerOutput,
        progress: &InFlightCounter,
        out: &mut Vec<RoutedStanzas>,
    ) -> Vec<Addressed> {
        let hosts = self.shared.hosts.snapshot();
        let is_local = |user: &Jid| hosts.contains(user.domain());
        match output {
            FollowerOutput::Message(message) => {
                self.remote.publish(home, &message, progress, out);
                self.enqueue(message, progress);
            }
            FollowerOutput::Bounced(to, row) if !is_local(to.as_jid()) => {
                self.remote.bounced(home, to, row);
            }
            FollowerOutput::Event(event) => {
                let room = &home.room;
                let has_room = self.queue.is_empty() && self.has_budget(&self.event_rounds, room);
                if has_room && !event.is_stored {
                    let round = self.shared.permit().counted_on(&self.event_rounds);
                    self.send(event_stanzas(room.jid(), event, is_local), Some(round), out);
                } else if MessageContentKind::of(event.stanza.names())
                    != MessageContentKind::Ephemeral
                {
                    return event_stanzas(room.jid(), event, is_local);
                }
            }
            FollowerOutput::Update(update) if update.to.as_ref().is_some_and(is_local) => {
                return vec![addressed(update)];
            }
            FollowerOutput::Update(_) | FollowerOutput::Bounced(..) => {}
            FollowerOutput::Refused => self.shared.metrics.refused_followers.increment(),
        }
        Vec::new()
    }

    fn has_budget(&self, rounds: &InFlightCounter, room: &Room) -> bool {
        let limit = (ROOM_UPDATES / room.followers().max(1)).clamp(1, MAX_ROUNDS);
        rounds.count() < limit && self.shared.fan_out.in_flight.is_within_limit()
    }

    fn enqueue(&mut self, message: PublishedMessage, progress: &InFlightCounter) {
        let (credit, metrics) = (&self.shared.fan_out.queued, &self.shared.metrics);
        if (self.queue.len() >= ROOM_QUEUE || !credit.is_within_limit())
            && self.queue.pop_front().is_some()
        {
            metrics.skipped_messages.increment();
        } else {
            metrics.queued_messages.add(1);
        }
        let load = StanzaAndByteCount {
            stanzas: 1,
            bytes: message.stanza.size(),
        };
        let permit = credit.take(load, self.shared.clock.now().into_std());
        self.queue.push_back((message, permit.counted_on(progress)));
    }

    /// Sends queued messages while the budget lasts. Returns the pause for a new timer, if some are left.
    pub(super) fn flush(&mut self, room: &Room, out: &mut Vec<RoutedStanzas>) -> Option<Duration> {
        while !self.queue.is_empty() {
            if !self.has_budget(&self.rounds, room) {
                let (is_new, next) = (
                    !std::mem::replace(&mut self.has_timer, true),
                    (self.pause * 2).min(MAX_PAUSE),
                );
                return is_new.then(|| std::mem::replace(&mut self.pause, next));
            }
            self.send_round(room, out);
        }
        None
    }

    /// Sends all queued messages, because the room's log is gone.
    pub(super) fn flush_all(&mut self, room: &Room, out: &mut Vec<RoutedStanzas>) {
        while !self.queue.is_empty() {
            self.send_round(room, out);
        }
    }

    fn send_round(&mut self, room: &Room, out: &mut Vec<RoutedStanzas>) {
        let (mut last, mut bytes) = (None, 0);
        let consecutive = self
            .queue
            .iter()
            .take(UPDATE_SIZE.stanzas)
            .take_while(|(it, _)| {
                bytes += it.stanza.size();
                last.replace(it.row.order())
                    .is_none_or(|last| last == it.previous && bytes <= UPDATE_SIZE.bytes)
            });
        let count = consecutive.count();
        let (messages, permits): (Vec<_>, Vec<_>) = self.queue.drain(..count).unzip();
        self.uncount(count);
        let hosts = self.shared.hosts.snapshot();
        let updates = room.updates(&messages, |it| hosts.contains(it.domain()));
        let round = FlowControlPermit::merge(permits).map(|it| it.counted_on(&self.rounds));
        self.send(updates, round, out);
        self.pause = MIN_PAUSE;
    }

    fn send(
        &self,
        stanzas: Vec<Addressed>,
        round: Option<FlowControlPermit>,
        out: &mut Vec<RoutedStanzas>,
    ) {
        let mut batch: Vec<_> = stanzas
            .into_iter()
            .map(|(stanza, to)| RoutedStanzas {
                content: RoutedPayload::Many(stanza, to),
                permit: None,
            })
            .collect();
        let load = StanzaAndByteCount {
            stanzas: batch.iter().map(RoutedStanzas::recipients).sum(),
            bytes: batch.iter().map(|it| it.content.size()).sum(),
        };
        self.shared
            .metrics
            .follower_updates
            .add(load.stanzas as u64);
        let permit = self
            .shared
            .fan_out
            .in_flight
            .take(load, self.shared.clock.now().into_std());
        let permit = FlowControlPermit::merge(round.into_iter().chain([permit]).collect());
        for routed in &mut batch {
            routed.permit.clone_from(&permit);
        }
        out.append(&mut batch);
    }

    fn uncount(&self, messages: usize) {
        self.shared
            .metrics
            .queued_messages
            .add(-i64::try_from(messages).unwrap_or_default());
    }
}

impl Drop for FollowerFanOut {
    fn drop(&mut self) {
        self.uncount(self.queue.len());
    }
}

/// Builds an event's updates for local subscribers, and its wrappers for the others.
fn event_stanzas(
    room: &BareJid,
    event: SubscriberEvent,
    is_local: impl Fn(&Jid) -> bool,
) -> Vec<Addressed> {
    let SubscriberEvent {
        node,
        stanza,
        is_stored,
        to,
    } = event;
    let (id, mut stanzas) = (RandomState::new().hash_one(()).to_string(), Vec::new());
    let (common, mut local) = (
        RoomUpdate::new(RoomUpdateKind::Event { node, is_stored }),
        Vec::new(),
    );
    for (to, joined) in to {
        if is_local(&to) {
            local.push((
                to,
                RoomUpdate {
                    joined,
                    ..common.clone()
                },
            ));
        } else if joined.is_empty() {
            let hint = if is_stored {
                ProcessingHint::NoPermanentStore
            } else {
                ProcessingHint::NoStore
            };
            let wrapper = node.wrap(&stanza, &id, &to.bare());
            stanzas.push(addressed(wrapper.with_payload(hint.to_element())));
        }
    }
    stanzas.extend(shared_updates(&common, room, &id, &[stanza], local));
    stanzas
}

fn addressed(mut stanza: Stanza) -> Addressed {
    let to = stanza.to.take().into_iter().collect();
    (stanza, to)
}
