//! Which server has which slot, and the ways to it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use redis::aio::MultiplexedConnection;
use rookery_lifecycle::TaskScope;
use rookery_storage::metrics::Threads;
use tokio::sync::Mutex as Turn;
use tokio::time::Instant;

use crate::address::Address;
use crate::config::Mode;
use crate::dial::{Dialer, Target};
use crate::failure::Failure;
use crate::keys::Keys;
use crate::lane::{LANES, Lane, Mark};
use crate::metrics::{Backend, Metrics};
use crate::queue::Queue;
use crate::reads::Reads;
use crate::slot::SLOTS;

/// How long a map of the slots counts as new.
const NEW: Duration = Duration::from_millis(200);

/// How many keys are looked at for one that a server has: enough for one that has a single slot.
const MARKS: usize = 200_000;

/// All servers that are known.
#[derive(Debug)]
pub(crate) struct Routes {
    dialer: Arc<Dialer>,
    scope: TaskScope,
    metrics: Metrics,
    table: RwLock<Table>,
    /// When it was last asked for the map, and what came of that; held meanwhile.
    mapped: Turn<Option<(Instant, Result<(), Failure>)>>,
    closed: Mutex<bool>,
}

#[derive(Debug, Default)]
struct Table {
    servers: HashMap<Option<Address>, Arc<Server>>,
    ranges: Vec<(u16, u16, Address)>,
}

/// A server, with the ways to it.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) target: Target,
    /// The way to the lanes of the writes.
    pub(crate) queue: Arc<Queue>,
    /// The connection that reads.
    pub(crate) reads: Arc<Reads>,
}

// === impl Routes ===

impl Routes {
    pub(crate) fn new(dialer: Arc<Dialer>, scope: TaskScope, metrics: Metrics) -> Arc<Self> {
        Arc::new(Self {
            dialer,
            scope,
            metrics,
            table: RwLock::default(),
            mapped: Turn::default(),
            closed: Mutex::default(),
        })
    }

    /// The server that has a slot.
    pub(crate) async fn of(self: &Arc<Self>, slot: u16) -> Result<Arc<Server>, Failure> {
        match self.dialer.config().mode {
            Mode::Standalone => self.server(None, || {
                let address = self.dialer.config().addresses().into_iter().next();
                address.map_or(Target::Primary, Target::At)
            }),
            Mode::Sentinel => self.server(None, || Target::Primary),
            Mode::Cluster => {
                if let Some(address) = self.found(slot) {
                    return self.at(address);
                }
                self.map().await?;
                let address = self.found(slot);
                self.at(address.ok_or_else(|| {
                    Failure::Later(format!("no server of the cluster has slot {slot}"))
                })?)
            }
        }
    }

    /// The server at an address.
    pub(crate) fn at(self: &Arc<Self>, address: Address) -> Result<Arc<Server>, Failure> {
        self.server(Some(address.clone()), || Target::At(address))
    }

    /// All servers that are known to have data.
    pub(crate) async fn all(self: &Arc<Self>) -> Result<Vec<Arc<Server>>, Failure> {
        if !self.dialer.is_cluster() {
            return Ok(vec![self.of(0).await?]);
        }
        self.map().await?;
        let mut addresses: Vec<Address> = Vec::new();
        for (_, _, address) in &self.table.read().ranges {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        addresses
            .into_iter()
            .map(|address| self.at(address))
            .collect()
    }

    fn found(&self, slot: u16) -> Option<Address> {
        let table = self.table.read();
        let range = table
            .ranges
            .iter()
            .find(|(from, to, _)| (*from..=*to).contains(&slot));
        range.map(|(_, _, address)| address.clone())
    }

    fn server(
        self: &Arc<Self>,
        name: Option<Address>,
        target: impl FnOnce() -> Target,
    ) -> Result<Arc<Server>, Failure> {
        if let Some(server) = self.table.read().servers.get(&name) {
            return Ok(Arc::clone(server));
        }
        let closed = || {
            Failure::Refused(rookery_storage::StoreError::Unavailable(
                "the store is closed".to_owned(),
            ))
        };
        let mut table = self.table.write();
        if let Some(server) = table.servers.get(&name) {
            return Ok(Arc::clone(server));
        }
        if *self.closed.lock() {
            return Err(closed());
        }
        let waiting = self
            .metrics
            .gauges
            .waiting
            .of(Backend::Redis, Threads::Writer)
            .clone();
        let most = self.dialer.config().queue.get();
        let server = Arc::new(Server {
            target: target(),
            queue: Arc::new(Queue::new(most, waiting)),
            reads: Arc::default(),
        });
        for number in 0..LANES {
            let lane = Lane {
                number,
                target: server.target.clone(),
                dialer: Arc::clone(&self.dialer),
                routes: Arc::clone(self),
                queue: Arc::clone(&server.queue),
                reads: Arc::clone(&server.reads),
                metrics: self.metrics.clone(),
                connection: None,
                connected: false,
                mark: Mark::default(),
            };
            self.scope
                .spawn("redis-writes", lane.run())
                .map_err(|_| closed())?;
        }
        table.servers.insert(name, Arc::clone(&server));
        Ok(server)
    }

    /// Asks the cluster who has which slots, unless that was just asked.
    pub(crate) async fn map(&self) -> Result<(), Failure> {
        let mut mapped = self.mapped.lock().await;
        if let Some((at, result)) = &*mapped
            && at.elapsed() < NEW
        {
            return result.clone();
        }
        let result = self.map_anew().await;
        *mapped = Some((Instant::now(), result.clone()));
        result
    }

    async fn map_anew(&self) -> Result<(), Failure> {
        let mut known: Vec<Address> = Vec::new();
        let ranges = self.table.read().ranges.clone();
        let ranges = ranges.into_iter().map(|(_, _, address)| address);
        for address in ranges.chain(self.dialer.config().addresses()) {
            if !known.contains(&address) {
                known.push(address);
            }
        }
        let ranges = self.dialer.slots(&known).await?;
        let mut table = self.table.write();
        table.servers.retain(|name, server| {
            let stays = ranges
                .iter()
                .any(|(_, _, address)| name.as_ref() == Some(address));
            if !stays {
                server.queue.close();
            }
            stays
        });
        table.ranges = ranges;
        Ok(())
    }

    /// Whether a server has lost its slots to another.
    pub(crate) async fn has_lost(&self, target: &Target) -> bool {
        let Target::At(address) = target else {
            return false;
        };
        if self.map().await.is_err() {
            return false;
        }
        let table = self.table.read();
        !table.ranges.iter().any(|(_, _, other)| other == address)
    }

    /// A key that a server has whoever asks for it, after `nth` others of that kind; none if it has no slot.
    pub(crate) fn mark_at(&self, target: &Target, nth: usize) -> Option<String> {
        let own: Vec<(u16, u16)> = match target {
            Target::At(address) if self.dialer.is_cluster() => {
                let table = self.table.read();
                let own = table.ranges.iter().filter(|(_, _, at)| at == address);
                own.map(|(from, to, _)| (*from, *to)).collect()
            }
            _ => vec![(0, SLOTS)],
        };
        if own.is_empty() {
            return None;
        }
        let all = (0..MARKS).map(|tag| Keys::of_mark(&self.dialer.config().prefix, tag));
        let has = |slot| own.iter().any(|(from, to)| (*from..=*to).contains(&slot));
        let mark = all.filter(|keys| has(keys.slot)).nth(nth);
        mark.map(|keys| keys.key("mark"))
    }

    /// Takes no more work: the lanes end when they have done what waits.
    pub(crate) fn close(&self) {
        *self.closed.lock() = true;
        for server in std::mem::take(&mut self.table.write().servers).into_values() {
            server.queue.close();
        }
    }
}

// === impl Server ===

impl Server {
    /// The connection that reads.
    pub(crate) async fn reading(&self, dialer: &Dialer) -> Result<MultiplexedConnection, Failure> {
        self.reads.connection(dialer, &self.target).await
    }
}
