//! Mapping of slots to servers, and the connections to each server.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use redis::aio::MultiplexedConnection;
use rookery_lifecycle::TaskScope;
use rookery_storage::metrics::QueueKind;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::Instant;

use crate::address::Address;
use crate::config::Mode;
use crate::dial::{Dialer, Target};
use crate::failure::Failure;
use crate::keys::Keys;
use crate::lane::{BatchMark, LANES, WriteLane};
use crate::metrics::{Backend, Metrics};
use crate::queue::Queue;
use crate::reads::ReadConnection;
use crate::slot::SLOTS;

/// Minimum interval between refreshes of the slot map.
const SLOT_MAP_TTL: Duration = Duration::from_millis(200);

/// Number of hash tags that are tried to find a key for the batch mark in a given server's slots. Enough even for a
/// server with a single slot.
const MAX_MARK_TAGS: usize = 200_000;

/// Routes each hash slot to its Redis server: holds the known servers and the slot map.
#[derive(Debug)]
pub(crate) struct Routes {
    dialer: Arc<Dialer>,
    scope: TaskScope,
    metrics: Metrics,
    table: RwLock<RoutingTable>,
    /// Time and result of the last slot map refresh. Locked during a refresh.
    mapped: AsyncMutex<Option<(Instant, Result<(), Failure>)>>,
    closed: Mutex<bool>,
}

#[derive(Debug, Default)]
struct RoutingTable {
    servers: HashMap<Option<Address>, Arc<Server>>,
    ranges: Vec<(u16, u16, Address)>,
}

/// A server's write queue and read connection.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) target: Target,
    /// The queue from which the server's write connections take requests.
    pub(crate) queue: Arc<Queue>,
    /// The shared read connection.
    pub(crate) reads: Arc<ReadConnection>,
}

// === impl Routes ===

impl Routes {
    pub(crate) fn new(dialer: Arc<Dialer>, scope: TaskScope, metrics: Metrics) -> Arc<Self> {
        Arc::new(Self {
            dialer,
            scope,
            metrics,
            table: RwLock::default(),
            mapped: AsyncMutex::default(),
            closed: Mutex::default(),
        })
    }

    /// Returns the connections to the server that owns a hash slot.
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

    /// Returns the connections to the server at an address, and sets them up on first use.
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
            .of(Backend::Redis, QueueKind::Writer)
            .clone();
        let most = self.dialer.config().queue.get();
        let server = Arc::new(Server {
            target: target(),
            queue: Arc::new(Queue::new(most, waiting)),
            reads: Arc::default(),
        });
        for number in 0..LANES {
            let lane = WriteLane {
                number,
                target: server.target.clone(),
                dialer: Arc::clone(&self.dialer),
                routes: Arc::clone(self),
                queue: Arc::clone(&server.queue),
                reads: Arc::clone(&server.reads),
                metrics: self.metrics.clone(),
                connection: None,
                connected: false,
                mark: BatchMark::default(),
            };
            self.scope
                .spawn("redis-writes", lane.run())
                .map_err(|_| closed())?;
        }
        table.servers.insert(name, Arc::clone(&server));
        Ok(server)
    }

    /// Refreshes the slot map, unless it was just refreshed.
    pub(crate) async fn map(&self) -> Result<(), Failure> {
        let mut mapped = self.mapped.lock().await;
        if let Some((at, result)) = &*mapped
            && at.elapsed() < SLOT_MAP_TTL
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

    /// Whether a Redis Cluster server no longer owns any slot, for example after a failover.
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

    /// The `nth` candidate key for the batch mark that lies in a slot of this server; `None` if the server owns no
    /// slot.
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
        let all = (0..MAX_MARK_TAGS).map(|tag| Keys::of_mark(&self.dialer.config().prefix, tag));
        let has = |slot| own.iter().any(|(from, to)| (*from..=*to).contains(&slot));
        let mark = all.filter(|keys| has(keys.slot)).nth(nth);
        mark.map(|keys| keys.key("mark"))
    }

    /// Rejects further work. The write connections close when their queues are drained.
    pub(crate) fn close(&self) {
        *self.closed.lock() = true;
        for server in std::mem::take(&mut self.table.write().servers).into_values() {
            server.queue.close();
        }
    }
}

// === impl Server ===

impl Server {
    /// The shared read connection.
    pub(crate) async fn reading(&self, dialer: &Dialer) -> Result<MultiplexedConnection, Failure> {
        self.reads.connection(dialer, &self.target).await
    }
}
