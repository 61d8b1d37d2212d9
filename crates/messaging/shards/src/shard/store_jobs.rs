//! Runs the store reads and writes of one worker thread's accounts in the background, and reports their results.

use std::sync::Arc;

use rookery_accounts::{AccountStoreJob, EffectsAwaitingStoreWrite, StoreJobResults, open_account};
use rookery_extension::InstalledFeatures;
use rookery_storage::{StoreAndMessageLog, StoreError, WriteFencingToken};
use rookery_telemetry::TraceSpan;
use tokio::sync::watch;
use tokio::time::timeout;

use super::appends::PendingAppendBatches;
use super::confirmations::DeliveryConfirmationBatch;
use super::deferred_work::{DeferredShardWork, DeferredShardWorkQueue};
use super::existence::AccountExistenceChecks;
use super::message::{AccountLoaded, StoreJobsFinished};
use super::slot::LoadedAccount;
use super::slots::AccountSlotIndex;
use super::tasks::ShardTaskSpawner;

/// Starts and batches the store jobs of one shard.
pub(super) struct StoreJobBatcher {
    pub(super) entities: StoreAndMessageLog,
    pub(super) tasks: ShardTaskSpawner,
    /// Whether this node is in a cluster, so that accounts may move to other nodes.
    pub(super) is_clustered: bool,
    /// The number of jobs started so far, from which job numbers are made.
    count: u64,
    /// Small appends that are written to the message log in batches.
    pub(super) appends: Arc<PendingAppendBatches>,
    /// Delivery confirmations that are written to the message log in one batch.
    pub(super) confirmations: Arc<DeliveryConfirmationBatch>,
    /// Existence checks for probed accounts that are not in memory.
    pub(super) existence_checks: AccountExistenceChecks,
}

impl StoreJobBatcher {
    pub(super) fn new(
        entities: StoreAndMessageLog,
        tasks: ShardTaskSpawner,
        is_clustered: bool,
    ) -> Self {
        Self {
            entities,
            tasks,
            is_clustered,
            count: 0,
            appends: Arc::default(),
            confirmations: Arc::default(),
            existence_checks: AccountExistenceChecks::default(),
        }
    }

    /// Starts to load an account from the store. With `is_provisioned`, first creates it if the directory has the user.
    pub(super) fn open(
        &self,
        slot: &mut LoadedAccount,
        features: InstalledFeatures,
        is_provisioned: bool,
        todo: &mut DeferredShardWorkQueue,
    ) {
        slot.home.scheduler.begin_opening();
        let account = slot.home.account.jid().clone();
        let (entities, asked) = (self.entities.clone(), account.clone());
        let (shards, index) = self.tasks.address();
        let span = slot.home.queue.span();
        let span = span.map(|span| span.child("store.read"));
        let epoch = self.is_clustered.then(|| slot.home.account.epoch());
        let fence = epoch.map_or(WriteFencingToken::NONE, WriteFencingToken::at);
        let unavailable = |why: &str| Err(StoreError::Unavailable(why.to_owned()));
        let task = async move {
            let provisioned = match shards.provisioner.get().filter(|_| is_provisioned) {
                Some(provision) => provision(asked.clone()).await,
                None => Ok(()),
            };

            let state = match provisioned {
                Ok(()) => {
                    let load = open_account(&entities, &asked, fence, features.data_kinds());
                    shards.loads.run(load).await.flatten()
                }
                Err(error) => Err(error),
            };
            drop(span);
            let account = asked;
            shards
                .send_to_shard(
                    index,
                    AccountLoaded {
                        account,
                        state,
                        is_provisioned,
                    },
                )
                .await;
        };
        if !self.tasks.spawn_here("account-load", task) {
            let state = unavailable("the node runs too many tasks");
            todo.push_back(DeferredShardWork::Loaded(Box::new(AccountLoaded {
                account,
                state,
                is_provisioned,
            })));
        }
    }

    /// Starts one store job for the writes that an account's handled inputs (`steps`) have
    /// requested.
    pub(super) fn write(
        &mut self,
        place: AccountSlotIndex,
        slot: &mut LoadedAccount,
        mut steps: EffectsAwaitingStoreWrite,
        todo: &mut DeferredShardWorkQueue,
    ) {
        self.count += 1;
        let number = self.count;
        let mut job = AccountStoreJob::of(&mut slot.home.account, &mut steps);
        let confirming = job.reads().then(|| slot.confirming().clone());
        if confirming.is_some() {
            self.confirmations.hurry();
        }
        let span = steps
            .iter()
            .find_map(|(_, cause)| cause.permit.as_ref()?.span())
            .map(|span| span.child("store.write"));
        let small = if self.entities.log.pipelines_appends() {
            job.take_small_appends()
        } else {
            None
        };
        // Any other job needs a store request of its own.
        // Start no other job of this account meanwhile, so that its later inputs accumulate
        // and share one request.
        let is_exclusive = small.is_none();
        slot.home.scheduler.start_job(number, steps, is_exclusive);
        let failed = match small {
            Some(messages) => self.append(place, number, messages, span),
            None => self.run(place, number, job, span, confirming),
        };
        if let Some(written) = failed {
            todo.push_back(DeferredShardWork::Written(written));
        }
    }

    /// Starts a store job as a task. Returns failed results if the task cannot be started.
    fn run(
        &self,
        place: AccountSlotIndex,
        number: u64,
        job: AccountStoreJob,
        span: Option<TraceSpan>,
        confirming: Option<watch::Sender<()>>,
    ) -> Option<StoreJobsFinished> {
        let (entities, (shards, index)) = (self.entities.clone(), self.tasks.address());
        let task = async move {
            let answers = job.run(&entities, confirming.as_ref());
            let answers = timeout(shards.timeouts.store, answers).await;
            let answers = answers.unwrap_or_else(|_| StoreJobResults::unknown());
            drop(span);
            let written = StoreJobsFinished::one(place, number, answers);
            shards.send_to_shard(index, written).await;
        };
        let is_started = self.tasks.spawn_here("account-write", task);
        (!is_started).then(|| StoreJobsFinished::one(place, number, StoreJobResults::unknown()))
    }
}
