//! What the ports ask through: finds the server, bounds what waits, tries again what may be tried again.

use std::sync::Arc;
use std::time::Duration;

use redis::{Cmd, Pipeline, Value};
use rookery_storage::StoreError;
use rookery_storage::metrics::Threads;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;

use crate::address::Address;
use crate::dial::{self, Dialer};
use crate::failure::{self, Failure};
use crate::keys::Keys;
use crate::lane::Job;
use crate::metrics::{Backend, Metrics};
use crate::queue::{Crowded, Refused};
use crate::route::Routes;
use crate::scripts::Scripts;

/// The pause before a read is tried again.
const PAUSE: Duration = Duration::from_millis(50);

/// What is said when too much waits.
const CROWDED: &str = "too many operations wait for the store";
/// What is said at the end.
const CLOSED: &str = "the store is closed";

/// The way to the servers.
#[derive(Debug)]
pub(crate) struct Wire {
    pub(crate) dialer: Arc<Dialer>,
    pub(crate) routes: Arc<Routes>,
    pub(crate) scripts: Arc<Scripts>,
    pub(crate) metrics: Metrics,
    /// Reads that may be under way.
    reads: Semaphore,
}

// === impl Wire ===

impl Wire {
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

    /// The keys of an account.
    pub(crate) fn keys(&self, account: &rookery_stanza::BareJid) -> Keys {
        Keys::of(&self.dialer.config().prefix, account)
    }

    /// The keys of a part of a host's lists.
    pub(crate) fn part(&self, host: &str, part: u8) -> Keys {
        Keys::of_part(&self.dialer.config().prefix, host, part)
    }

    /// Has commands carried out that write; they may be carried out more than once.
    pub(crate) async fn write(
        &self,
        keys: &Keys,
        commands: Vec<Cmd>,
        crowded: Crowded,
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
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    async fn submit(
        &self,
        keys: &Keys,
        commands: &mut Option<Vec<Cmd>>,
        asked: Option<Address>,
        crowded: Crowded,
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
        let job = Job {
            commands,
            stem: Arc::clone(&keys.stem),
            deadline,
            caller,
        };
        server.queue.push(job, crowded).map_err(|refused| {
            let why = match refused {
                Refused::Crowded => CROWDED,
                Refused::Closed => CLOSED,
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

    /// Asks what changes nothing.
    pub(crate) async fn read(
        &self,
        keys: &Keys,
        commands: Vec<Cmd>,
    ) -> Result<Vec<Value>, StoreError> {
        let permit = self.reads.try_acquire();
        let _permit = permit.map_err(|_| StoreError::Rejected(CROWDED.to_owned()))?;
        let under_way = self
            .metrics
            .gauges
            .waiting
            .of(Backend::Redis, Threads::Readers);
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
            tokio::time::sleep(PAUSE).await;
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

    /// Asks another server for those keys that have moved there already while their slot moves.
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
                // Whoever asks for a transaction asks for all that is in it.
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

/// The commands for a server that gets their slot just now.
fn with_asking(commands: Vec<Cmd>) -> Vec<Cmd> {
    let pairs = commands
        .into_iter()
        .flat_map(|command| [redis::cmd("ASKING"), command]);
    pairs.collect()
}
