//! The actor of one room or pubsub service: it runs a [`ServiceStateMachine`] on the [`StoreJobScheduler`], and does the I/O.

mod handlers;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::wrap_future;
use actix::{Actor, ActorContext, ActorFutureExt, AsyncContext, Context, SpawnHandle};
use futures_util::FutureExt;
use rookery_delivery::{ServiceStanza, StanzaSourceNode};
use rookery_stanza::BareJid;
use rookery_storage::{FencedStoreWriter, StoreError, WriteFencingToken};

use super::input::ServiceActorInput;
use super::{
    ServiceActors, ServiceCloseProgress, ServiceOutput, ServiceStateMachine, ServiceUsageState,
    StoredServiceState,
};
use crate::{ActorInputBatch, ActorInputOutcome, SchedulerAction, StoreJobScheduler};

/// How often the actor of an unused room or pubsub service checks for activity. It stops after a whole interval
/// without input.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);

/// The delay before the actor retries loading a room or pubsub service from the store.
const REOPEN_DELAY: Duration = Duration::from_secs(1);

/// How often a closing room or pubsub service is polled until it has finished.
const CLOSE_INTERVAL: Duration = Duration::from_millis(5);

/// Maximum stanzas that are deferred while the store is failing. Further ones are dropped.
const MAX_DEFERRED: usize = 10_000;

/// While the store is failing, how long a deferred stanza counts against its sender's flow-control
/// limit.
const CREDIT_TIMEOUT: Duration = Duration::from_secs(15);

/// The store writes and actions that result from one input, with the stanza that caused them.
type ActionsWithCausingStanza<E> = (<E as ServiceStateMachine>::Step, Option<ServiceStanza>);

pub(super) struct ServiceActor<E: ServiceStateMachine> {
    homes: Arc<ServiceActors<E>>,
    service: Arc<E::Service>,
    key: BareJid,
    entity: Option<E>,
    scheduler: StoreJobScheduler<ActionsWithCausingStanza<E>, Result<E::Written, StoreError>>,
    queue: VecDeque<ServiceActorInput<E::Event>>,
    /// Stanzas that must not be bounced during a store failure, and so wait until the store works again.
    deferred: Vec<ServiceStanza>,
    output: ServiceOutput<E>,
    /// The number of actor messages received so far. The idle check compares it with the count at
    /// the previous check.
    received: u64,
    received_at_check: u64,
    /// The last load from the store failed. The next attempt waits for a stanza or for the retry timer.
    is_backing_off: bool,
    /// The actor stops once its output is sent.
    is_done: bool,
    /// The queue will be processed once the mailbox is empty.
    is_processing_scheduled: bool,
    timer: Option<SpawnHandle>,
}

impl<E: ServiceStateMachine> ServiceActor<E> {
    pub(super) fn new(
        homes: Arc<ServiceActors<E>>,
        service: Arc<E::Service>,
        key: BareJid,
    ) -> Self {
        Self {
            homes,
            service,
            key,
            entity: None,
            scheduler: StoreJobScheduler::default(),
            queue: VecDeque::new(),
            deferred: Vec::new(),
            output: ServiceOutput::default(),
            received: 0,
            received_at_check: 0,
            is_backing_off: false,
            is_done: false,
            is_processing_scheduled: false,
            timer: None,
        }
    }

    /// Performs the pending actions in `steps`, except those that must wait for the store. Then
    /// handles queued inputs until one has to wait for the store, and sends the resulting stanzas.
    fn process_queue(&mut self, mut steps: Vec<E::Step>, context: &mut Context<Self>) {
        while !self.scheduler.is_busy() {
            self.scheduler.is_leaving = self.homes.is_elsewhere(&self.key);
            let Some(mut turn) = self.scheduler.begin(Vec::new(), false) else {
                break;
            };
            for step in steps.drain(..) {
                self.perform_or_hold(&mut turn, (step, None));
            }
            while self.scheduler.admits(&turn)
                && let Some(input) = self.queue.pop_front()
            {
                self.handle_input(&mut turn, input);
            }
            match self.scheduler.end(turn) {
                SchedulerAction::Write(held) => self.write(held, context),
                SchedulerAction::Open => self.open(context),
                SchedulerAction::Leave => steps = self.leave(context),
                SchedulerAction::Idle => steps = self.handle_idle(context),
                SchedulerAction::Wait => {}
            }
            if steps.is_empty() {
                break;
            }
        }
        self.flush(context);
    }

    fn handle_input(
        &mut self,
        turn: &mut ActorInputBatch<ActionsWithCausingStanza<E>>,
        input: ServiceActorInput<E::Event>,
    ) {
        let Some(entity) = &mut self.entity else {
            return;
        };
        match input {
            ServiceActorInput::Stanza(arrived) => {
                let step = entity.handle(&arrived);
                self.perform_or_hold(turn, (step, Some(arrived)));
            }
            ServiceActorInput::Event(event) | ServiceActorInput::ExternalEvent(event) => {
                for step in entity.handle_event(event) {
                    self.perform_or_hold(turn, (step, None));
                }
            }
            ServiceActorInput::Unload => self.output.is_stale = true,
            ServiceActorInput::NodesChanged if self.homes.is_stopping() => {}
            ServiceActorInput::NodesChanged => entity.nodes_changed(&mut self.output),
        }
        self.scheduler.is_stale |= std::mem::take(&mut self.output.is_stale);
    }

    fn perform_or_hold(
        &mut self,
        turn: &mut ActorInputBatch<ActionsWithCausingStanza<E>>,
        step: ActionsWithCausingStanza<E>,
    ) {
        if step.has_writes() || turn.is_waiting() {
            turn.hold(step);
        } else {
            self.perform(step);
        }
    }

    fn perform(&mut self, (step, cause): ActionsWithCausingStanza<E>) {
        if let Some(entity) = &mut self.entity {
            entity.perform(step, cause.as_ref(), &mut self.output);
        }
        if let Some(cause) = cause {
            self.homes.environment.inlet.written(cause.stanza.kind);
        }
    }

    /// Sends the stanzas that the room or pubsub service has produced, and starts its background tasks.
    fn flush(&mut self, context: &mut Context<Self>) {
        for task in self.output.tasks.drain(..) {
            context.spawn(wrap_future(task).map(|event, actor: &mut Self, context| {
                if let Some(event) = event.filter(|_| actor.entity.is_some()) {
                    actor.queue.push_back(ServiceActorInput::Event(event));
                    actor.process_queue(Vec::new(), context);
                }
            }));
        }
        let batch = std::mem::take(&mut self.output.stanzas);
        if !batch.is_empty()
            && let Some(mut passed) = self.homes.environment.inlet.submit_with_backpressure(batch)
            && (&mut passed).now_or_never().is_none()
        {
            // Backpressure: pause this actor until the recipients' actors have accepted the batch.
            context.wait(wrap_future(passed).map(|(), actor: &mut Self, cx| actor.flush(cx)));
        } else if std::mem::take(&mut self.is_done) {
            self.end(context);
        }
    }

    fn open(&mut self, context: &mut Context<Self>) {
        self.entity = None;
        if !self.queue.iter().any(ServiceActorInput::needs_state) {
            if !self.is_backing_off || self.homes.is_stopping() {
                self.is_done = true;
                return;
            }
            return self.retry_after(REOPEN_DELAY, context);
        }
        self.reopen(context);
    }

    fn reopen(&mut self, context: &mut Context<Self>) {
        for stanza in self.deferred.drain(..).rev() {
            self.queue.push_front(ServiceActorInput::Stanza(stanza));
        }
        self.scheduler.begin_opening();
        let (service, key) = (Arc::clone(&self.service), self.key.clone());
        let environment = self.homes.environment.clone();
        let opening = async move {
            let began = environment.clock.now();
            E::await_former_home(&service, &key).await?;
            let epoch = environment.nodes.map(|nodes| nodes.epoch(&key));
            let fence = match epoch {
                None => WriteFencingToken::NONE,
                // In a cluster, every write needs a fencing token (epoch). The routing table gives
                // one only to the owner node, so fail if there is none.
                Some(epoch) => WriteFencingToken::at(epoch.ok_or(StoreError::Fenced)?),
            };
            let (handle, state) =
                FencedStoreWriter::open(environment.entities, key, E::KIND, fence, E::RECORDS)
                    .await?;
            let opened = StoredServiceState {
                handle,
                state,
                began,
            };
            E::open(service, opened).await
        };
        context.spawn(wrap_future(opening).map(|it, actor: &mut Self, cx| actor.opened(it, cx)));
    }

    fn opened(&mut self, opened: Result<(E, Vec<E::Step>), StoreError>, cx: &mut Context<Self>) {
        self.scheduler.end_opening();
        let mut steps = Vec::new();
        match opened {
            Ok((entity, first)) => {
                (self.entity, steps) = (Some(entity), first);
                (self.scheduler.is_stale, self.is_backing_off) = (false, false);
            }
            Err(error) => {
                let stanzas = self.take_stanzas();
                self.handle_store_failure(&error, stanzas);
            }
        }
        self.process_queue(steps, cx);
    }

    fn write(&mut self, mut steps: Vec<ActionsWithCausingStanza<E>>, context: &mut Context<Self>) {
        let Some(entity) = &mut self.entity else {
            return;
        };
        let mut causes = steps.iter().filter_map(|(_, cause)| cause.as_ref());
        let span = causes.find_map(|cause| cause.permit.as_ref()?.span());
        let span = span.map(|span| span.child("store.write"));
        let job = entity.write(steps.iter_mut().map(|(step, _)| step).collect());
        // Run one job at a time, so that a later write cannot succeed after an earlier one has failed.
        self.scheduler.start_job(0, steps, true);
        context.spawn(wrap_future(job).map(|written, actor: &mut Self, context| {
            drop(span);
            actor.scheduler.answered(0, written);
            actor.written(context);
        }));
    }

    fn written(&mut self, context: &mut Context<Self>) {
        let (Some(mut done), Some(entity)) = (self.scheduler.take_done(), &mut self.entity) else {
            return;
        };
        match done.answer {
            Ok(written) => {
                entity.written(
                    done.steps.iter_mut().map(|(step, _)| step).collect(),
                    written,
                );
                done.steps.into_iter().for_each(|step| self.perform(step));
            }
            Err(error) => {
                let causes = done.steps.into_iter().filter_map(|(_, cause)| cause);
                self.handle_store_failure(&error, causes.collect());
                if !self.homes.is_elsewhere(&self.key) && !self.scheduler.is_fenced {
                    self.reopen(context);
                }
            }
        }
        self.process_queue(Vec::new(), context);
    }

    /// Handles a store failure that affects these stanzas. Drops the in-memory room or pubsub service, because its
    /// state may be ahead of the store.
    fn handle_store_failure(&mut self, error: &StoreError, stanzas: Vec<ServiceStanza>) {
        (self.entity, self.scheduler.is_stale, self.is_backing_off) = (None, true, true);
        self.scheduler.is_fenced = *error == StoreError::Fenced;
        if self.scheduler.is_fenced || self.homes.is_elsewhere(&self.key) {
            for stanza in stanzas.into_iter().rev() {
                self.queue.push_front(ServiceActorInput::Stanza(stanza));
            }
            return;
        }
        tracing::warn!(entity = %self.key, %error, "store operation for a room or pubsub service failed; reloading it");
        let now = self.homes.environment.clock.now().into_std();
        for stanza in stanzas {
            let kind = stanza.stanza.kind;
            let kept = E::refuse(&self.service, stanza, error, &mut self.output);
            let Some(mut kept) = kept.filter(|_| self.deferred.len() < MAX_DEFERRED) else {
                self.homes.environment.inlet.written(kind);
                continue;
            };
            let permit = kept.permit.as_ref();
            if permit.is_some_and(|it| it.since() + CREDIT_TIMEOUT < now) {
                (kept.permit, kept.source) = (None, StanzaSourceNode::Here);
            }
            self.deferred.push(kept);
        }
    }

    /// Sends the queued stanzas back to their senders, because the room or pubsub service is moving
    /// to another node. Returns the work that must still be done before this actor can stop.
    fn leave(&mut self, context: &mut Context<Self>) -> Vec<E::Step> {
        let mut stanzas = std::mem::take(&mut self.deferred);
        let mut steps = Vec::new();
        for input in std::mem::take(&mut self.queue) {
            match (input, &mut self.entity) {
                (ServiceActorInput::Stanza(stanza), _) => stanzas.push(stanza),
                (ServiceActorInput::Event(event), Some(entity)) => {
                    steps.extend(entity.handle_event(event));
                }
                _ => {}
            }
        }
        if !stanzas.is_empty() {
            self.homes.environment.inlet.not_owner(stanzas);
        }
        // Clear `is_fenced` (the store rejected our writes in favour of a newer owner), so that the
        // actor can reload its state. A reload is needed if this node's routing table does not show
        // the new owner yet, or assigns the room or pubsub service to this node again.
        self.scheduler.is_fenced = false;
        if !self.scheduler.is_leaving && !self.homes.is_stopping() {
            self.retry_after(REOPEN_DELAY, context);
        } else if steps.is_empty() {
            return self.close(context);
        }
        steps
    }

    fn handle_idle(&mut self, context: &mut Context<Self>) -> Vec<E::Step> {
        if self.homes.is_stopping() {
            return self.close(context);
        }
        if self.usage() == ServiceUsageState::Missing {
            (self.entity, self.scheduler.is_stale) = (None, true);
            self.is_done = true;
        }
        Vec::new()
    }

    fn close(&mut self, context: &mut Context<Self>) -> Vec<E::Step> {
        match self
            .entity
            .as_mut()
            .map_or(ServiceCloseProgress::Done, E::close)
        {
            ServiceCloseProgress::Steps(steps) => return steps,
            ServiceCloseProgress::Wait => self.retry_after(CLOSE_INTERVAL, context),
            ServiceCloseProgress::Done => {
                if self.scheduler.is_leaving {
                    self.scheduler.is_stale = true;
                    self.entity.take().into_iter().for_each(E::moved);
                }
                self.is_done = true;
            }
        }
        Vec::new()
    }

    /// Sets a timer that resumes processing, and reloads the room or pubsub service if loading had failed. Replaces an
    /// earlier timer.
    fn retry_after(&mut self, delay: Duration, context: &mut Context<Self>) {
        let timer = context.run_later(delay, |actor, context| {
            actor.timer = None;
            if actor.entity.is_none() && !actor.scheduler.is_busy() {
                actor.reopen(context);
            }
            actor.process_queue(Vec::new(), context);
        });
        if let Some(earlier) = self.timer.replace(timer) {
            context.cancel_future(earlier);
        }
    }

    fn check_idle(&mut self, context: &mut Context<Self>) {
        let is_quiet =
            std::mem::replace(&mut self.received_at_check, self.received) == self.received;
        let is_needed = self.is_processing_scheduled
            || self.scheduler.is_busy()
            || self.usage() == ServiceUsageState::InUse;
        if is_quiet && !is_needed && self.deferred.is_empty() {
            self.end(context);
        }
    }

    /// Stops the actor, unless its mailbox still holds unhandled messages.
    fn end(&mut self, context: &mut Context<Self>) {
        if self.homes.remove(&self.key, self.received) {
            for dropped in self.deferred.drain(..) {
                self.homes.environment.inlet.written(dropped.stanza.kind);
            }
            context.stop();
        }
    }

    fn usage(&self) -> ServiceUsageState {
        self.entity
            .as_ref()
            .map_or(ServiceUsageState::Missing, E::usage)
    }

    /// Empties the queue, and returns its stanzas.
    fn take_stanzas(&mut self) -> Vec<ServiceStanza> {
        let stanzas = self.queue.drain(..).filter_map(|input| match input {
            ServiceActorInput::Stanza(stanza) => Some(stanza),
            _ => None,
        });
        stanzas.collect()
    }
}

impl<E: ServiceStateMachine> Actor for ServiceActor<E> {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        context.run_interval(IDLE_INTERVAL, Self::check_idle);
    }
}
