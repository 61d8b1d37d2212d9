//! Implements [`ServiceStateMachine`] for a room, so that the actor that MUC and pubsub share can
//! run it. That actor queues incoming stanzas, writes the room's changes to the store, and sends
//! the room's stanzas.

mod actions;
mod new_room;
mod traffic;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use rookery_delivery::{
    FullJidBindStatus, HookEvent, InFlightCounter, RoutedPayload, RoutedStanzas, ServiceStanza,
};
use rookery_homes::{
    ServiceCloseProgress, ServiceOutput, ServiceStateMachine, ServiceUsageState, StoreFuture,
    StoredServiceState,
};
use rookery_stanza::{
    BareJid, Condition, Jid, PresenceType, Stanza, StanzaDedupId, StanzaType, StoredMessageId,
};
use rookery_storage::{FencedStoreWriter, StoreError};
use tokio::time::Instant;

use super::creation::{Creator, too_many_rooms};
use super::deleted_authors::DeletedAuthorQueue;
use super::fan_out::FollowerFanOut;
use super::membership::IndexedAuthors;
use super::refusal::{is_join, is_retried, refusal};
use super::remote_feed::LogPage;
use super::{RoomContext, erasure, opening};
use crate::home::{LoadedRoom, RoomWritesAndActions};
use crate::metrics::RoomMetricsGuard;
use crate::room::RoomInputOutcome;
use crate::room::{MessageErasureRequest, ModerationRequest, record};

/// Delay between a room's broadcast and the store write that records its delivery. After a crash,
/// the room resends roughly the stanzas of the last such interval.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);

/// How long a room that is being unloaded waits for its stanzas to be delivered. It must be shorter than
/// `HANDOVER_TIMEOUT`, after which another node takes the room over.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of the actor that serves one room address on this node. The room itself may not exist yet.
pub(super) struct RoomActorState {
    context: Arc<RoomContext>,
    handle: FencedStoreWriter,
    /// The loaded room; `None` while the room does not exist.
    home: Option<Box<LoadedRoom>>,
    /// When the room, which is being unloaded, began to wait for its stanzas to be delivered.
    closing_since: Option<Instant>,
    has_checkpoint_timer: bool,
    /// The next deduplication id for messages that arrive without one.
    ingress: StanzaDedupId,
    gauge_contribution: RoomMetricsGuard,
    authors: IndexedAuthors,
    followers: FollowerFanOut,
    deleted_authors: Arc<DeletedAuthorQueue>,
    /// Whether the room does not exist, and [cannot be created](RoomContext::refuses_creation).
    is_creation_refused: bool,
    /// The account whose limit the next write must check before it creates the room.
    creator: Option<Creator>,
}

pub(super) enum RoomActorEvent {
    CheckpointDue,
    /// The budget for updates to followers may have room again.
    FollowersDue,
    /// A task of the feed for subscribers on other servers has finished.
    FeedDue(Option<LogPage>),
    /// The result of a session lookup: the clients in the room, and the session now bound to each of their JIDs.
    Sessions(Vec<Jid>, Vec<FullJidBindStatus>),
    /// A moderator's retraction has finished; see [`erasure::moderated`].
    Moderated(
        Box<str>,
        Result<Option<Vec<Box<str>>>, StoreError>,
        Box<ModerationRequest>,
    ),
    Erased(
        Result<Vec<Box<str>>, StoreError>,
        Box<MessageErasureRequest>,
    ),
}

impl RoomActorState {
    /// Lists the changes of steps that no stanza has caused, if the hooks want events.
    fn with_changes(&self, mut steps: Vec<RoomWritesAndActions>) -> Vec<RoomWritesAndActions> {
        if let Some(home) = &self.home
            && self.context.hooks.wants_events()
        {
            for step in &mut steps {
                step.list_changes(&home.room);
            }
        }
        steps
    }

    /// Feeds the subscribers on other servers that are behind, and schedules the next checkpoint.
    fn continue_delivery(
        &mut self,
        progress: &InFlightCounter,
        out: &mut Vec<RoutedStanzas>,
        output: &mut ServiceOutput<Self>,
    ) {
        let Some(home) = &mut self.home else {
            return;
        };
        if self.closing_since.is_none()
            && let Some(task) = self.followers.remote.proceed(home, progress, out)
        {
            let (context, room) = (Arc::clone(&self.context), self.handle.entity().clone());
            output.spawn(async move {
                Some(RoomActorEvent::FeedDue(
                    task.run(&context.store, &room).await,
                ))
            });
        }
        if home.needs_checkpoint() && !std::mem::replace(&mut self.has_checkpoint_timer, true) {
            output.set_timer(CHECKPOINT_INTERVAL, RoomActorEvent::CheckpointDue);
        }
    }
}

impl ServiceStateMachine for RoomActorState {
    type Service = RoomContext;
    type Event = RoomActorEvent;
    type Step = RoomWritesAndActions;
    /// The ids of the appended messages; `None` if the creator of the room has too many.
    type Written = Option<Vec<StoredMessageId>>;

    const KIND: rookery_storage::StoredEntityKind = rookery_storage::StoredEntityKind::Room;
    const RECORDS: &'static [&'static str] = record::KINDS;
    /// Maximum number of stanzas queued for a room. Per-sender flow control limits the queue too.
    const MAX_QUEUED: usize = 65_536;

    fn await_former_home(context: &Arc<RoomContext>, room: &BareJid) -> StoreFuture<()> {
        opening::await_former_home(Arc::clone(context), room.clone()).boxed()
    }

    fn open(
        context: Arc<RoomContext>,
        opened: StoredServiceState,
    ) -> StoreFuture<(Self, Vec<RoomWritesAndActions>)> {
        Box::pin(async move {
            let (home, steps) = opening::reopen(&context, &opened).await?.unzip();
            let is_creation_refused =
                home.is_none() && context.refuses_creation(opened.handle.entity()).await?;
            let entity = Self {
                is_creation_refused,
                creator: None,
                authors: IndexedAuthors::default(),
                followers: FollowerFanOut::new(Arc::clone(&context.shared), home.as_ref()),
                deleted_authors: Arc::default(),
                gauge_contribution: context.shared.metrics.gauge_contribution(),
                context,
                handle: opened.handle,
                home: home.map(Box::new),
                closing_since: None,
                has_checkpoint_timer: false,
                ingress: StanzaDedupId {
                    session: RandomState::new().hash_one(()),
                    count: 0,
                },
            };
            let steps = entity.with_changes(steps.unwrap_or_default());
            Ok((entity, steps))
        })
    }

    fn handle(&mut self, arrived: &ServiceStanza) -> RoomWritesAndActions {
        // Only a local host may report a deleted account, because that erases messages.
        let is_host = |from: &Jid| self.context.shared.hosts.contains(from.as_str());
        if arrived.stanza.kind == StanzaType::Presence(PresenceType::Unsubscribed)
            && !arrived.stanza.from.as_ref().is_some_and(is_host)
        {
            return RoomWritesAndActions::default();
        }
        // Only a local account has phones.
        if arrived.stanza.kind == StanzaType::Presence(PresenceType::Probe)
            && !arrived
                .stanza
                .from
                .as_ref()
                .is_some_and(|it| self.context.shared.hosts.contains(it.domain()))
        {
            return RoomWritesAndActions::default();
        }
        let home = self.home.take();
        let step = match home.map_or_else(|| self.create(&arrived.stanza), Ok) {
            Ok(home) => {
                let now = self.context.shared.clock.unix_millis();
                let home = self.home.insert(home);
                let was_new = home.room.access.is_new;
                let mut step = if self.context.hooks.wants_events() {
                    home.handle_and_list_changes(arrived, now)
                } else {
                    home.handle(arrived.stanza.clone(), arrived.ingress, now)
                };
                if was_new && !home.room.access.is_new {
                    let account = arrived.stanza.from.as_ref().map(Jid::bare);
                    self.creator = account.and_then(|account| {
                        let limit = home.room.access.room_limit(&account)?;
                        Some(Creator { account, limit })
                    });
                    step.ends_batch |= self.creator.is_some();
                }
                // Otherwise the next user would create the room without the right to.
                self.home.take_if(|it| it.room.access.is_new);
                step
            }
            Err(condition) => RoomWritesAndActions::reply(refusal(&arrived.stanza, condition)),
        };
        self.record_traffic(&arrived.stanza, &step);
        step
    }

    fn handle_event(&mut self, mut event: RoomActorEvent) -> Vec<RoomWritesAndActions> {
        match &mut event {
            RoomActorEvent::FeedDue(page) => self.followers.remote.finish_task(page.take()),
            RoomActorEvent::CheckpointDue => self.has_checkpoint_timer = false,
            RoomActorEvent::FollowersDue => self.followers.has_timer = false,
            _ => {}
        }
        let Some(home) = &mut self.home else {
            return Vec::new();
        };
        home.room.time = self.context.shared.clock.unix_millis();
        let mut steps = Vec::new();
        if !home.room.access.has_current_rules() {
            let mut removals = RoomInputOutcome::default();
            home.room.apply_current_rules(&mut removals);
            let destroys = removals.destroys;
            steps.push(home.wrap_step(removals));
            if destroys {
                return self.with_changes(steps);
            }
        }
        steps.extend(match event {
            RoomActorEvent::FollowersDue | RoomActorEvent::FeedDue(_) => {
                vec![RoomWritesAndActions::default()]
            }
            RoomActorEvent::CheckpointDue => vec![home.checkpoint(false)],
            RoomActorEvent::Sessions(clients, bound) => {
                let mut step = RoomInputOutcome::default();
                let lost = home.room.lost_clients(clients, bound, &mut step);
                for client in &lost {
                    home.room.wake_lost_phone(client, &mut step);
                }
                let mut steps = vec![home.wrap_step(step)];
                steps.extend(home.remove_lost_clients(&lost));
                steps
            }
            RoomActorEvent::Moderated(id, found, moderation) => {
                erasure::moderated(home, &id, found, *moderation)
            }
            RoomActorEvent::Erased(ids, erasure) => erasure::erased(home, ids, *erasure),
        });
        self.with_changes(steps)
    }

    /// Checks after a cluster membership change that the occupants' sessions still exist, because
    /// sessions on a lost node have ended.
    fn nodes_changed(&mut self, output: &mut ServiceOutput<Self>) {
        self.closing_since = None;
        if let Some(home) = &self.home {
            self.check_sessions(home.room.clients(), output);
        }
    }

    fn write(&mut self, steps: Vec<&mut RoomWritesAndActions>) -> StoreFuture<Self::Written> {
        let write = self.home.as_mut().map(|home| home.write(steps));
        let (write, ingress) = (write.unwrap_or_default(), self.ingress);
        let authors = self.authors.new_records(&write, &self.context.shared.hosts);
        self.ingress.count += write.messages.len() as u64;
        let (context, handle) = (Arc::clone(&self.context), self.handle.clone());
        let creator = self.creator.take();
        Box::pin(async move {
            let _turn = match creator {
                Some(creator) => match creator.turn(&context).await? {
                    None => return Ok(None),
                    turn => turn,
                },
                None => None,
            };
            let written = context.store.write(&handle, write, authors, ingress).await;
            let metrics = &context.shared.metrics;
            match &written {
                Ok(_) => metrics.writes.succeeded(),
                Err(error) => metrics.count_failed_write(error),
            }
            written.map(Some)
        })
    }

    fn written(&mut self, steps: Vec<&mut RoomWritesAndActions>, rows: Self::Written) {
        match (rows, &mut self.home) {
            (Some(rows), Some(home)) => home.written(steps, &rows),
            (Some(_), None) => {}
            // The creation has ended its batch, and is the only step with writes.
            (None, home) => {
                *home = None;
                if let Some(creation) = steps.into_iter().last() {
                    *creation = RoomWritesAndActions::default();
                    creation.exceeds_room_limit = true;
                }
            }
        }
    }

    fn perform(
        &mut self,
        mut step: RoomWritesAndActions,
        cause: Option<&ServiceStanza>,
        output: &mut ServiceOutput<Self>,
    ) {
        let permit = cause.and_then(|cause| cause.permit.clone());
        if step.refuses_spam || step.exceeds_room_limit {
            self.context.shared.metrics.spam_refusals.increment();
        }
        if step.exceeds_room_limit {
            step = RoomWritesAndActions::reply(
                cause.and_then(|it| refusal(&it.stanza, too_many_rooms())),
            );
        }
        let Some(home) = &mut self.home else {
            let replies = step.into_replies().map(|reply| RoutedStanzas {
                content: RoutedPayload::One(reply, None),
                permit: permit.clone(),
            });
            return output.stanzas.extend(replies);
        };
        for change in step.take_changes() {
            let room = home.room.jid().clone();
            self.context.hooks.report(HookEvent::Room(room, change));
        }
        let ends_room = step.destroys_room;
        let (out, in_flight) = home.perform(step, self.context.shared.clock.unix_millis());
        let (followers, mut updates) = (&mut self.followers, Vec::new());
        let out = followers.take(home, out, &in_flight.all, &mut updates);
        if ends_room {
            followers.flush_all(&home.room, &mut updates);
        } else if let Some(pause) = followers.flush(&home.room, &mut updates) {
            output.set_timer(pause, RoomActorEvent::FollowersDue);
        }
        self.home.take_if(|_| ends_room);
        self.continue_delivery(&in_flight.all, &mut updates, output);
        let occupants = self.home.as_ref().map(|home| home.room.occupants());
        self.gauge_contribution.set(occupants);
        let stanzas = out
            .into_iter()
            .filter_map(|out| self.start(out, permit.as_ref(), output));
        let permitless = stanzas.map(|content| RoutedStanzas {
            content,
            permit: None,
        });
        let batch: Vec<RoutedStanzas> = permitless.collect();
        let recipients = || batch.iter().map(RoutedStanzas::recipients).sum();
        let traced = permit.as_ref();
        let traced = traced.and_then(|it| it.fan_out("muc.fan_out", recipients));
        let permit = traced
            .or(permit)
            .unwrap_or_else(|| self.context.shared.permit());
        let hosts = self.context.shared.hosts.snapshot();
        let is_remote = |to: &Jid| !hosts.contains(to.domain());
        let earlier = output.stanzas.len();
        in_flight.track(batch, permit, is_remote, &mut output.stanzas);
        if let Some((home, sent)) = self.home.as_mut().zip(output.stanzas.get_mut(earlier..)) {
            home.track_notification(sent, is_remote);
        }
        // An account must see an occupant's copy first, to know that this session needs no wrapper.
        output.stanzas.append(&mut updates);
    }

    /// Bounces a stanza that the room could not handle because the store failed. Returns a stanza
    /// to retry, if any.
    ///
    /// Unavailable presence and errors cannot be bounced, so they are retried. If the retry fails
    /// too, the user who left stays in the room until a stanza to them bounces.
    fn refuse(
        _: &RoomContext,
        mut arrived: ServiceStanza,
        _: &StoreError,
        output: &mut ServiceOutput<Self>,
    ) -> Option<ServiceStanza> {
        if is_retried(&arrived.stanza) {
            return Some(arrived);
        }
        let reply = refusal(&arrived.stanza, Condition::ResourceConstraint);
        output.stanzas.extend(reply.map(|reply| RoutedStanzas {
            content: RoutedPayload::One(reply, None),
            permit: arrived.permit.clone(),
        }));
        if !is_join(&arrived.stanza) {
            return None;
        }
        // The join may have been stored even though the write reported a failure, so queue an
        // unavailable presence to undo the join.
        let (from, to) = (arrived.stanza.from.take(), arrived.stanza.to.take());
        arrived.stanza = Stanza::presence(PresenceType::Unavailable);
        (arrived.stanza.from, arrived.stanza.to) = (from, to);
        Some(arrived)
    }

    fn usage(&self) -> ServiceUsageState {
        match &self.home {
            None => ServiceUsageState::Missing,
            Some(home) if !home.room.tracks_progress() && !self.deleted_authors.is_busy() => {
                ServiceUsageState::Idle
            }
            Some(_) => ServiceUsageState::InUse,
        }
    }

    /// Waits until the room's stanzas are delivered, and records that in the store. The node that loads the room next
    /// then has nothing to resend.
    fn close(&mut self) -> ServiceCloseProgress<RoomWritesAndActions> {
        let Some(home) = self.home.as_mut().filter(|home| home.holds_checkpoint()) else {
            return ServiceCloseProgress::Done;
        };
        let now = self.context.shared.clock.now();
        if now - *self.closing_since.get_or_insert(now) >= SETTLE_TIMEOUT || home.is_settled() {
            self.followers.remote.advance(home);
            ServiceCloseProgress::Steps(vec![home.checkpoint(true)])
        } else {
            ServiceCloseProgress::Wait
        }
    }

    fn moved(self) {
        if self.usage() == ServiceUsageState::InUse {
            self.context.wake(self.handle.entity());
        }
    }
}
