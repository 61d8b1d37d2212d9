//! Entry point for all Redis commands: routes them to a server, limits concurrency and retries.

use std::sync::Arc;
use std::time::Duration;

use redis::{Cmd, Pipeline, Value};
use rookery_storage::StoreError;
use rookery_storage::metrics::QueueKind;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;

use crate::address::Address;
use crate::dial::{self, Dialer};
use crate::failure::{self, Failure};
use crate::keys::Keys;
use crate::lane::WriteJob;
use crate::metrics::{Backend, Metrics};
use crate::queue::{PushError, WhenFull};
use crate::route::Routes;
use crate::scripts::Scripts;

/// The pause before a read is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(50);

const QUEUE_FULL: &str = "too many operations wait for the store";
const CLOSED: &str = "the store is closed";

/// Sends reads and writes to the server that owns their keys.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    pub(crate) dialer: Arc<Dialer>,
    pub(crate) routes: Arc<Routes>,
    pub(crate) scripts: Arc<Scripts>,
    pub(crate) metrics: Metrics,
    /// Limits concurrent reads.
    reads: Semaphore,
}

// === impl Dispatcher ===

impl Dispatcher {
    pub(crate) fn new(
        dialer: Arc<Dialer>,
        routes: Arc<Routes>,
        scripts: Arc<Scripts>,
        metrics: Metrics,
    ) -> Self {
        let reads = Semaphore::new(dialer.config().queue.get());
        Self {
            dialer,
            routes,
            scripts,
            metrics,
            reads,
        }
    }

    /// The Redis keys of an account.
    pub(crate) fn keys(&self, account: &rookery_stanza::BareJid) -> Keys {
        Keys::of(&self.dialer.config().prefix, account)
    }

    /// The Redis keys of one partition of a host's lists.
    pub(crate) fn part(&self, host: &str, part: u8) -> Keys {
        Keys::of_part(&self.dialer.config().prefix, host, part)
    }

    /// Runs write commands. They must be idempotent, because they may be retried.
    pub(crate) async fn write(
        &self,
        keys: &Keys,
        commands: Vec<Cmd>,
        crowded: WhenFull,
    ) -> Result<Vec<Value>, StoreError> {
        let deadline = Instant::now() + self.dialer.config().patience();
        let again = self.dialer.is_cluster().then(|| commands.clone());
        let mut commands = Some(commands);
        let mut asked: Option<Address> = None;
        loop {
            let submitted = self.submit(keys, &mut commands, asked.take(), crowded, deadline);
            let failure = match submitted.await {
                Ok(values) => return Ok(values),
                Err(failure) => failure,
            };
            let Some(again) = &again else {
                return Err(failure.into_error());
            };
            if Instant::now() >= deadline {
                return Err(failure.into_error());
            }
            match failure {
                Failure::Moved | Failure::Later(_) => drop(self.routes.map().await),
                Failure::Ask(to) => asked = Address::of(&to, self.speaks_tls()).ok(),
                Failure::Lost(_) | Failure::Refused(_) => return Err(failure.into_error()),
            }
            if commands.is_none() {
                commands = Some(again.clone());
            }
            if asked.is_none() {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn submit(
        &self,
        keys: &Keys,
        commands: &mut Option<Vec<Cmd>>,
        asked: Option<Address>,
        crowded: WhenFull,
        deadline: Instant,
    ) -> Result<Vec<Value>, Failure> {
        let asking = asked.is_some();
        let server = match asked {
            Some(address) => self.routes.at(address)?,
            None => self.routes.of(keys.slot).await?,
        };
        let commands = commands.take().unwrap_or_default();
        let commands = if asking {
            with_asking(commands)
        } else {
            commands
        };
        let (caller, answer) = oneshot::channel();
        let job = WriteJob {
            commands,
            stem: Arc::clone(&keys.stem),
            deadline,
            caller,
        };
        server.queue.push(job, crowded).map_err(|refused| {
            let why = match refused {
                PushError::Full => QUEUE_FULL,
                PushError::Closed => CLOSED,
            };
            Failure::Refused(StoreError::Rejected(why.to_owned()))
        })?;
        let closed = |_| Failure::Refused(StoreError::Rejected(CLOSED.to_owned()));
        let mut values = answer.await.map_err(closed)??;
        if asking {
            let mut nth = 0;
            values.retain(|_| {
                nth += 1;
                nth % 2 == 0
            });
        }
        Ok(values)
    }

    fn speaks_tls(&self) -> bool {
        self.dialer
            .config()
            .addresses()
            .iter()
            .any(|address| address.tls)
    }

    /// Runs read-only commands.
    pub(crate) async fn read(
        &self,
        keys: &Keys,
        commands: Vec<Cmd>,
    ) -> Result<Vec<Value>, StoreError> {
        let permit = self.reads.try_acquire();
        let _permit = permit.map_err(|_| StoreError::Rejected(QUEUE_FULL.to_owned()))?;
        let under_way = self
            .metrics
            .gauges
            .waiting
            .of(Backend::Redis, QueueKind::Readers);
        under_way.add(1);
        let result = self.ask(keys, commands).await;
        under_way.add(-1);
        result
    }

    async fn ask(&self, keys: &Keys, commands: Vec<Cmd>) -> Result<Vec<Value>, StoreError> {
        let deadline = Instant::now() + self.dialer.config().patience();
        let mut pipe = Pipeline::with_capacity(commands.len());
        for command in commands {
            pipe.add_command(command);
        }
        loop {
            let failure = match self.ask_once(keys, &pipe).await {
                Ok(values) => return Ok(values),
                Err(failure) => failure,
            };
            if matches!(failure, Failure::Refused(_)) || Instant::now() >= deadline {
                return Err(failure.into_error());
            }
            if self.dialer.is_cluster() {
                drop(self.routes.map().await);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn ask_once(&self, keys: &Keys, pipe: &Pipeline) -> Result<Vec<Value>, Failure> {
        let server = self.routes.of(keys.slot).await?;
        let mut connection = server.reading(&self.dialer).await?;
        let answered = match dial::send(&mut connection, pipe).await {
            Ok(values) => self.ask_elsewhere(pipe, values).await,
            Err(failure) => Err(failure),
        };
        if matches!(answered, Err(Failure::Lost(_))) {
            server.reads.renew();
        }
        answered
    }

    /// Follows `ASK` redirects for keys that have already moved during a slot migration.
    async fn ask_elsewhere(
        &self,
        pipe: &Pipeline,
        mut values: Vec<Value>,
    ) -> Result<Vec<Value>, Failure> {
        let to = values.iter().find_map(|value| match value {
            Value::ServerError(error) => match Failure::from(error) {
                Failure::Ask(to) => Some(to),
                _ => None,
            },
            _ => None,
        });
        if let Some(address) = to.and_then(|to| Address::of(&to, self.speaks_tls()).ok()) {
            let there = self.routes.at(address)?;
            let mut connection = there.reading(&self.dialer).await?;
            let is_transaction = pipe.cmd_iter().next().is_some_and(is_multi);
            let mut asking = Pipeline::new();
            for (nth, command) in pipe.cmd_iter().enumerate() {
                let is_there = matches!(values.get(nth), Some(Value::ServerError(_)));
                // One `ASKING` covers a whole transaction.
                if (is_transaction && nth == 0) || (!is_transaction && is_there) {
                    asking.cmd("ASKING");
                }
                if is_transaction || is_there {
                    asking.add_command(command.clone());
                }
            }
            let answers = match dial::ask(&mut connection, &asking).await {
                Err(Failure::Lost(text)) => {
                    there.reads.renew();
                    return Err(Failure::Later(text));
                }
                answers => answers?,
            };
            if is_transaction {
                return Ok(answers.into_iter().skip(1).collect());
            }
            let missing = values
                .iter_mut()
                .filter(|it| matches!(it, Value::ServerError(_)));
            for (value, answer) in missing.zip(answers.into_iter().skip(1).step_by(2)) {
                *value = answer;
            }
        }
        match failure::among(&values) {
            Some(failure) => Err(failure),
            None => Ok(values),
        }
    }
}

fn is_multi(command: &Cmd) -> bool {
    command.args_iter().next() == Some(redis::Arg::Simple(b"MULTI"))
}

/// Prefixes each command with `ASKING`, for a server that is importing the slot.
fn with_asking(commands: Vec<Cmd>) -> Vec<Cmd> {
    let pairs = commands
        .into_iter()
        .flat_map(|command| [redis::cmd("ASKING"), command]);
    pairs.collect()
}
