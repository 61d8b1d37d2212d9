//! Write connection (a *lane*): sends queued writes to one server in a pipeline, with one wait for replication.
//!
//! Each server has two write connections, so that it can execute one batch while the other waits for replication. An
//! account's writes use one connection at a time.
//!
//! A caller gets its reply only when the replicas have what this connection wrote (`write_ack.rs`). If they do not,
//! or the connection is lost, or a command times out, the batch is resent in the same order and before any later
//! write. Every write is idempotent.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{Cmd, Pipeline, Value};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::connect::{self, RedisConnectTarget, RedisConnector};
use crate::failure::{self, RedisFailure};
use crate::health;
use crate::metrics::{RedisBackendLabel, RedisMetrics};
use crate::queue::{self, FairWriteQueue};
use crate::reads::ReadConnection;
use crate::route::RedisSlotRouter;
use crate::write_ack::WriteAckRequirement;

/// Initial retry delay; doubles after each failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// How many times `WAIT` is repeated for lagging replicas before reconnecting. The server may be a former primary that
/// has not noticed a failover. Its replicas will then never catch up, and only a reconnect finds the new primary.
const MAX_EXTRA_WAITS: usize = 2;

/// Number of write connections per Redis server.
pub(crate) const WRITE_CONNECTIONS: queue::WriteConnectionIndex = 2;

/// Result of a request: one reply per command.
pub(crate) type CommandReplies = Result<Vec<Value>, RedisFailure>;

/// A queued write request.
#[derive(Debug)]
pub(crate) struct RedisWriteJob {
    pub(crate) commands: Vec<Cmd>,
    /// Prefix of the written keys. Jobs with the same prefix are executed in order.
    pub(crate) key_prefix: Arc<str>,
    /// The time after which the write is no longer retried.
    pub(crate) deadline: Instant,
    pub(crate) caller: oneshot::Sender<CommandReplies>,
}

/// One write connection to a server, with its retry loop.
pub(crate) struct WriteConnection {
    pub(crate) number: queue::WriteConnectionIndex,
    pub(crate) target: RedisConnectTarget,
    pub(crate) dialer: Arc<RedisConnector>,
    pub(crate) routes: Arc<RedisSlotRouter>,
    pub(crate) queue: Arc<FairWriteQueue>,
    pub(crate) reads: Arc<ReadConnection>,
    pub(crate) metrics: RedisMetrics,
    pub(crate) connection: Option<MultiplexedConnection>,
    /// Whether this writer has connected before, so that the next connection counts as a reconnect.
    pub(crate) connected: bool,
    pub(crate) mark: DummyKeyForWaitCommand,
}

/// The Redis key of the dummy write (the *mark*) that ends each batch, so that `WAIT` has a write to wait for. The key
/// is chosen from a hash slot that this server owns.
#[derive(Debug, Default)]
pub(crate) struct DummyKeyForWaitCommand {
    /// The Redis key for the dummy write that ends each batch; `None` while the server owns no hash slot.
    key: Option<String>,
    /// How many times Redis has rejected the dummy write because its key had moved to another
    /// server. Each rejection selects the next candidate key.
    refused: usize,
}

/// Write requests that are sent to Redis in one pipeline.
#[derive(Default)]
struct WritePipelineBatch {
    pipe: Pipeline,
    requests: Vec<SentWriteRequest>,
}

/// A write request that is part of a pipeline and awaits its replies.
struct SentWriteRequest {
    /// Positions of the request's commands in the pipeline.
    commands: Range<usize>,
    key_prefix: Arc<str>,
    deadline: Instant,
    caller: oneshot::Sender<CommandReplies>,
}

// === impl WriteConnection ===

impl WriteConnection {
    /// Sends batches until the queue is closed and empty.
    pub(crate) async fn run(mut self) {
        let most = self.dialer.config().batch.get();
        self.choose_mark();
        loop {
            let jobs = self.queue.take(self.number, most).await;
            if jobs.is_empty() {
                return;
            }
            let accounts: Vec<_> = jobs.iter().map(|job| Arc::clone(&job.key_prefix)).collect();
            let now = Instant::now();
            let (jobs, late): (Vec<_>, Vec<_>) = jobs
                .into_iter()
                .partition(|job: &RedisWriteJob| now < job.deadline);
            late.into_iter().for_each(RedisWriteJob::fail_expired);
            let batch = self.append_mark_and_wait(WritePipelineBatch::of(jobs));
            self.send_with_retries(batch).await;
            self.queue.release_accounts(&accounts);
        }
    }

    /// Sends a batch, with retries, until every request has a result.
    async fn send_with_retries(&mut self, mut batch: WritePipelineBatch) {
        let mut pause = INITIAL_BACKOFF;
        while !batch.requests.is_empty() {
            let started = Instant::now();
            let left = match self.attempt(&batch.pipe).await {
                Ok(values) => {
                    self.metrics.committed(started.elapsed());
                    self.complete_requests(batch, values)
                }
                Err(failure) => batch.fail(&failure),
            };
            if left.requests.is_empty() {
                return;
            }
            if self.dialer.is_cluster() && self.routes.has_lost_all_slots(&self.target).await {
                left.fail_as_moved();
                return;
            }
            batch = self.append_mark_and_wait(left);
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(MAX_BACKOFF);
        }
    }

    /// Sends the pipeline once, and waits for the replicas to acknowledge it.
    async fn attempt(&mut self, pipe: &Pipeline) -> CommandReplies {
        let connection = self.connection.take();
        let unsafe_setting = self.dialer.unsafe_setting.lock().clone();
        if let Some(setting) = unsafe_setting {
            return Err(RedisFailure::Temporary(setting));
        }
        let mut connection = match connection {
            Some(connection) => connection,
            None => self.dial().await?,
        };
        let mut values = connect::send(&mut connection, pipe).await?;
        let mut is_short = self.lacks_replicas(&values);
        for _ in 0..MAX_EXTRA_WAITS {
            if !is_short {
                break;
            }
            let mut wait = Pipeline::new();
            self.ack_requirement().add_wait_commands(&mut wait);
            values.truncate(values.len().saturating_sub(wait.len()));
            values.extend(connect::send(&mut connection, &wait).await?);
            is_short = self.lacks_replicas(&values);
        }
        // Keep the connection only if it is still usable.
        let is_lost = is_short || failure::is_connection_lost(&values);
        self.connection = (!is_lost).then_some(connection);
        Ok(values)
    }

    fn ack_requirement(&self) -> WriteAckRequirement {
        WriteAckRequirement::of(self.dialer.config())
    }

    /// Whether the last reply shows that too few replicas have the batch.
    fn lacks_replicas(&self, values: &[Value]) -> bool {
        let last = values.last();
        let is_short =
            last.is_some_and(|last| self.ack_requirement().unmet_condition(last).is_some());
        if is_short {
            self.metrics
                .degraded
                .of(RedisBackendLabel::Redis)
                .increment();
        }
        is_short
    }

    async fn dial(&mut self) -> Result<MultiplexedConnection, RedisFailure> {
        if self.connected {
            self.metrics
                .reconnects
                .of(RedisBackendLabel::Redis)
                .increment();
        }
        let mut connection = self.dialer.dial(&self.target).await.inspect_err(
            |failure| tracing::debug!(?failure, target = ?self.target, "cannot open the Redis write connection"),
        )?;
        self.connected = true;
        // After a failover this connection goes to a new primary. Reconnect the read connection too, or reads could
        // stay on the old primary and miss the new writes.
        self.reads.request_reconnect();
        // A promoted or restarted server may have other settings than the last health check saw.
        if self.dialer.config().durability.needs_disk() {
            let report = health::query_health(&mut connection, self.dialer.config()).await?;
            if let Some(setting) = report.unsafe_setting() {
                return Err(RedisFailure::Temporary(setting));
            }
        }
        Ok(connection)
    }

    fn choose_mark(&mut self) {
        self.mark.key = self.routes.mark_key(&self.target, self.mark.refused);
    }

    /// Ends a batch with a dummy write (the *mark*) and the commands that wait until replicas have that write.
    fn append_mark_and_wait(&self, mut batch: WritePipelineBatch) -> WritePipelineBatch {
        let Some(first) = batch.requests.first() else {
            return batch;
        };
        let mark = self.mark.key.clone().unwrap_or_else(|| {
            // This Redis Cluster server owns no hash slot yet, but is importing one. It accepts the
            // dummy write only after `ASKING`.
            batch.pipe.cmd("ASKING");
            format!("{}mark", first.key_prefix)
        });
        // Add the dummy write even if no `WAIT` follows: if the server has been demoted to a
        // replica, it rejects the write, and so the demotion is noticed.
        batch
            .pipe
            .add_command(self.dialer.scripts().mark.call(&[mark]));
        self.ack_requirement().add_wait_commands(&mut batch.pipe);
        batch
    }

    /// Completes the requests that have a final result, and returns those to resend.
    fn complete_requests(
        &mut self,
        batch: WritePipelineBatch,
        mut values: Vec<Value>,
    ) -> WritePipelineBatch {
        let now = Instant::now();
        let commands = batch.requests.last().map_or(0, |last| last.commands.end);
        let end = values.split_off(values.len().min(commands));
        let confirmed = self.check_replication(&end);
        let mut left = WritePipelineBatch::default();
        let mut values = values.into_iter();
        for asked in batch.requests {
            let answers: Vec<Value> = values.by_ref().take(asked.commands.len()).collect();
            let own = failure::first_error(&answers);
            // Do not resend a request that got a temporary error from Redis Cluster. The error can
            // last for a whole slot migration, and retries would block this connection's other
            // requests. Return the error to the caller instead.
            let is_stuck =
                self.dialer.is_cluster() && matches!(own, Some(RedisFailure::Temporary(_)));
            match own.or_else(|| confirmed.clone().err()) {
                None => asked.reply(Ok(answers)),
                Some(failure) if failure.is_transient() && !is_stuck && now < asked.deadline => {
                    left.add_for_resend(asked, &batch.pipe);
                }
                Some(failure) => asked.reply(Err(failure)),
            }
        }
        left
    }

    /// Checks that enough replicas have the batch. `end` holds the replies to its final dummy write and `WAIT`.
    fn check_replication(&mut self, end: &[Value]) -> Result<(), RedisFailure> {
        match failure::first_error(end) {
            None => {}
            Some(RedisFailure::Moved | RedisFailure::Ask(_)) => {
                self.mark.refused += 1;
                self.choose_mark();
                return Err(RedisFailure::Temporary(
                    "Redis Cluster is migrating slots".to_owned(),
                ));
            }
            Some(failure) => return Err(failure),
        }
        let missing = end
            .last()
            .and_then(|last| self.ack_requirement().unmet_condition(last));
        missing.map_or(Ok(()), |missing| Err(RedisFailure::Temporary(missing)))
    }
}

// === impl RedisWriteJob ===

impl RedisWriteJob {
    /// Fails a write request whose deadline passed while it waited in the queue.
    fn fail_expired(self) {
        let late = RedisFailure::Temporary("the write timed out in the Redis queue".to_owned());
        // The caller may have dropped the receiver.
        drop(self.caller.send(Err(late)));
    }
}

// === impl WritePipelineBatch ===

impl WritePipelineBatch {
    fn of(jobs: Vec<RedisWriteJob>) -> Self {
        let mut batch = Self::default();
        for job in jobs {
            let begin = batch.pipe.len();
            for command in job.commands {
                batch.pipe.add_command(command);
            }
            batch.requests.push(SentWriteRequest {
                commands: begin..batch.pipe.len(),
                key_prefix: job.key_prefix,
                deadline: job.deadline,
                caller: job.caller,
            });
        }
        batch
    }

    /// Adds a failed request to this batch to resend it. Copies its commands from `sent`, the
    /// pipeline of the previous attempt.
    fn add_for_resend(&mut self, mut asked: SentWriteRequest, sent: &Pipeline) {
        let begin = self.pipe.len();
        let own = sent.cmd_iter().skip(asked.commands.start);
        for command in own.take(asked.commands.len()) {
            self.pipe.add_command(command.clone());
        }
        asked.commands = begin..self.pipe.len();
        self.requests.push(asked);
    }

    /// Handles a failure of the whole batch. Returns the requests to resend, and sends the error to
    /// the callers of those that cannot be retried.
    fn fail(self, failure: &RedisFailure) -> Self {
        let now = Instant::now();
        let mut left = Self::default();
        for asked in self.requests {
            if failure.is_transient() && now < asked.deadline {
                left.add_for_resend(asked, &self.pipe);
            } else {
                asked.reply(Err(failure.clone()));
            }
        }
        left
    }

    /// Fails all requests with `Moved`: another server now owns the slots.
    fn fail_as_moved(self) {
        for asked in self.requests {
            asked.reply(Err(RedisFailure::Moved));
        }
    }
}

// === impl SentWriteRequest ===

impl SentWriteRequest {
    fn reply(self, answer: CommandReplies) {
        // Sending the reply fails if the caller has stopped waiting. The Redis write is not undone in that case.
        drop(self.caller.send(answer));
    }
}
