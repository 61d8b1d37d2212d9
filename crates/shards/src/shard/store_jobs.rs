//! Runs store jobs for the accounts of a shard, and reports their results to it.

use std::sync::Arc;
use std::time::Duration;

use rookery_accounts::{Job, JobResults, PendingSteps, open_account};
use rookery_extension::Features;
use rookery_storage::{Entities, Fence, StoreError};
use rookery_telemetry::Span;
use tokio::sync::RwLock;
use tokio::time::timeout;

use super::absent::ExistenceChecks;
use super::appends::Appends;
use super::confirmations::ConfirmationBatch;
use super::message::{AccountLoaded, JobsFinished};
use super::slot::Slot;
use super::slots::SlotIndex;
use super::tasks::Tasks;
use super::todo::{FollowUp, FollowUps};

/// The timeout of a store job. When it expires, the stanzas that wait for the job bounce.
pub(super) const STORE_TIMEOUT: Duration = Duration::from_secs(15);

/// Starts and batches the store jobs of one shard.
pub(super) struct StoreJobs {
    pub(super) entities: Entities,
    pub(super) tasks: Tasks,
    /// Whether homes may move to other nodes.
    pub(super) is_clustered: bool,
    /// The number of jobs started so far, from which job numbers are made.
    count: u64,
    /// Small appends that are written to the message log in batches.
    pub(super) appends: Arc<Appends>,
    /// Delivery confirmations that are written to the message log in one batch.
    pub(super) gathered: Arc<ConfirmationBatch>,
    /// Existence checks for probed accounts that are not in memory.
    pub(super) absent: ExistenceChecks,
}

impl StoreJobs {
    pub(super) fn new(entities: Entities, tasks: Tasks, is_clustered: bool) -> Self {
        Self {
            entities,
            tasks,
            is_clustered,
            count: 0,
            appends: Arc::default(),
            gathered: Arc::default(),
            absent: ExistenceChecks::default(),
        }
    }

    /// Starts to load an account from the store.
    pub(super) fn open(&self, slot: &mut Slot, features: Features, todo: &mut FollowUps) {
        slot.home.scheduler.begin_opening();
        let account = slot.home.account.jid().clone();
        let (entities, asked) = (self.entities.clone(), account.clone());
        let (shards, index) = self.tasks.address();
        let span = slot.home.waiting.span();
        let span = span.map(|span| span.child("store.read"));
        let epoch = self.is_clustered.then(|| slot.home.account.epoch());
        let fence = epoch.map_or(Fence::NONE, Fence::at);
        let unavailable = |why: &str| Err(StoreError::Unavailable(why.to_owned()));
        let task = async move {
            let read = open_account(&entities, &asked, fence, features.data_kinds());
            let state = timeout(STORE_TIMEOUT, read).await;
            let state = state.unwrap_or_else(|_| unavailable("timed out loading the account"));
            drop(span);
            let account = asked;
            shards.tell(index, AccountLoaded { account, state }).await;
        };
        if !self.tasks.spawn_here("account-load", task) {
            let state = unavailable("cannot load the account: too many tasks are running");
            todo.push_back(FollowUp::Loaded(Box::new(AccountLoaded { account, state })));
        }
    }

    /// Starts the writes of these steps.
    pub(super) fn write(
        &mut self,
        place: SlotIndex,
        slot: &mut Slot,
        mut steps: PendingSteps,
        todo: &mut FollowUps,
    ) {
        self.count += 1;
        let number = self.count;
        let mut job = Job::of(&mut slot.home.account, &mut steps);
        let confirming = job.reads().then(|| slot.confirming());
        if confirming.is_some() {
            self.gathered.hurry();
        }
        let joins = self.entities.log.syncs_together();
        let span = steps
            .iter()
            .find_map(|(_, cause)| cause.permit.as_ref()?.span())
            .map(|span| span.child("store.write"));
        let small = if joins { job.take_small() } else { None };
        // An unbatched job is a store request of its own, so it runs alone and later inputs collect into the next job.
        let is_exclusive = small.is_none();
        slot.home.scheduler.start_job(number, steps, is_exclusive);
        let failed = match small {
            Some(messages) => self.append(place, number, messages, span),
            None => self.run((place, number), job, span, confirming),
        };
        if let Some(written) = failed {
            todo.push_back(FollowUp::Written(written));
        }
    }

    /// Starts a store job as a task. Returns failed results if the task cannot be started.
    fn run(
        &self,
        (place, number): (SlotIndex, u64),
        job: Job,
        span: Option<Span>,
        confirming: Option<Arc<RwLock<()>>>,
    ) -> Option<JobsFinished> {
        let (entities, (shards, index)) = (self.entities.clone(), self.tasks.address());
        let task = async move {
            let answers = timeout(STORE_TIMEOUT, job.run(&entities, confirming.as_deref())).await;
            let answers = answers.unwrap_or_else(|_| JobResults::none());
            drop(span);
            let written = JobsFinished::one(place, number, answers);
            shards.tell(index, written).await;
        };
        let is_started = self.tasks.spawn_here("account-write", task);
        (!is_started).then(|| JobsFinished::one(place, number, JobResults::none()))
    }
}
