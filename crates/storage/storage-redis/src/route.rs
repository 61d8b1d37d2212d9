//! Mapping of slots to servers, and the connections to each server.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use redis::aio::MultiplexedConnection;
use rookery_lifecycle::TaskScope;
use rookery_storage::metrics::StoreQueueKind;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::Instant;

use crate::address::RedisAddress;
use crate::config::RedisTopology;
use crate::connect::{RedisConnectTarget, RedisConnector};
use crate::failure::RedisFailure;
use crate::keys::RedisKeyBuilder;
use crate::metrics::{RedisBackendLabel, RedisMetrics};
use crate::queue::FairWriteQueue;
use crate::reads::ReadConnection;
use crate::slot::SLOTS;
use crate::write_connection::{DummyKeyForWaitCommand, WRITE_CONNECTIONS, WriteConnection};

/// Minimum interval between refreshes of the slot map.
const SLOT_MAP_TTL: Duration = Duration::from_millis(200);

/// Maximum number of hash tags tried when looking for a key that a given Redis server owns, which is enough even if it
/// owns only one slot. The key is needed for the dummy write that ends each batch of writes.
const MAX_MARK_TAGS: usize = 200_000;

/// Routes each hash slot to its Redis server: holds the known servers and the slot map.
#[derive(Debug)]
pub(crate) struct RedisSlotRouter {
    dialer: Arc<RedisConnector>,
    scope: TaskScope,
    metrics: RedisMetrics,
    table: RwLock<RedisSlotTable>,
    /// Time and result of the last slot map refresh. Locked during a refresh.
    last_refresh: AsyncMutex<Option<(Instant, Result<(), RedisFailure>)>>,
    closed: Mutex<bool>,
}

#[derive(Debug, Default)]
struct RedisSlotTable {
    servers: HashMap<Option<RedisAddress>, Arc<RedisServerConnections>>,
    ranges: Vec<(u16, u16, RedisAddress)>,
}

/// A server's write queue and read connection.
#[derive(Debug)]
pub(crate) struct RedisServerConnections {
    pub(crate) target: RedisConnectTarget,
    /// The queue from which the server's write connections take requests.
    pub(crate) queue: Arc<FairWriteQueue>,
    /// The shared read connection.
    pub(crate) reads: Arc<ReadConnection>,
}

// === impl RedisSlotRouter ===

impl RedisSlotRouter {
    pub(crate) fn new(
        dialer: Arc<RedisConnector>,
        scope: TaskScope,
        metrics: RedisMetrics,
    ) -> Arc<Self> {
        Arc::new(Self {
            dialer,
            scope,
            metrics,
            table: RwLock::default(),
            last_refresh: AsyncMutex::default(),
            closed: Mutex::default(),
        })
    }

    /// Returns the connections to the server that owns a hash slot.
    pub(crate) async fn server_for_slot(
        self: &Arc<Self>,
        slot: u16,
    ) -> Result<Arc<RedisServerConnections>, RedisFailure> {
        match self.dialer.config().mode {
            RedisTopology::Standalone => self.server(None, || {
                let address = self.dialer.config().addresses().into_iter().next();
                address.map_or(RedisConnectTarget::Primary, RedisConnectTarget::At)
            }),
            RedisTopology::Sentinel => self.server(None, || RedisConnectTarget::Primary),
            RedisTopology::Cluster => {
                if let Some(address) = self.slot_owner(slot) {
                    return self.server_at(address);
                }
                self.refresh_slot_map().await?;
                let address = self.slot_owner(slot);
                self.server_at(address.ok_or_else(|| {
                    RedisFailure::Temporary(format!("no server of the cluster has slot {slot}"))
                })?)
            }
        }
    }

    /// Returns the connections to the server at an address, and sets them up on first use.
    pub(crate) fn server_at(
        self: &Arc<Self>,
        address: RedisAddress,
    ) -> Result<Arc<RedisServerConnections>, RedisFailure> {
        self.server(Some(address.clone()), || RedisConnectTarget::At(address))
    }

    /// Returns the connections to all Redis servers that are known to hold data.
    pub(crate) async fn all(
        self: &Arc<Self>,
    ) -> Result<Vec<Arc<RedisServerConnections>>, RedisFailure> {
        if !self.dialer.is_cluster() {
            return Ok(vec![self.server_for_slot(0).await?]);
        }
        self.refresh_slot_map().await?;
        let mut addresses: Vec<RedisAddress> = Vec::new();
        for (_, _, address) in &self.table.read().ranges {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        addresses
            .into_iter()
            .map(|address| self.server_at(address))
            .collect()
    }

    fn slot_owner(&self, slot: u16) -> Option<RedisAddress> {
        let table = self.table.read();
        let range = table
            .ranges
            .iter()
            .find(|(from, to, _)| (*from..=*to).contains(&slot));
        range.map(|(_, _, address)| address.clone())
    }

    fn server(
        self: &Arc<Self>,
        name: Option<RedisAddress>,
        target: impl FnOnce() -> RedisConnectTarget,
    ) -> Result<Arc<RedisServerConnections>, RedisFailure> {
        if let Some(server) = self.table.read().servers.get(&name) {
            return Ok(Arc::clone(server));
        }
        let closed = || {
            RedisFailure::Permanent(rookery_storage::StoreError::Unavailable(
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
            .queue_length
            .of(RedisBackendLabel::Redis, StoreQueueKind::Writer)
            .clone();
        let most = self.dialer.config().queue.get();
        let server = Arc::new(RedisServerConnections {
            target: target(),
            queue: Arc::new(FairWriteQueue::new(most, waiting)),
            reads: Arc::default(),
        });
        for number in 0..WRITE_CONNECTIONS {
            let lane = WriteConnection {
                number,
                target: server.target.clone(),
                dialer: Arc::clone(&self.dialer),
                routes: Arc::clone(self),
                queue: Arc::clone(&server.queue),
                reads: Arc::clone(&server.reads),
                metrics: self.metrics.clone(),
                connection: None,
                connected: false,
                mark: DummyKeyForWaitCommand::default(),
            };
            self.scope
                .spawn("redis-writes", lane.run())
                .map_err(|_| closed())?;
        }
        table.servers.insert(name, Arc::clone(&server));
        Ok(server)
    }

    /// Refreshes the slot map, unless it was just refreshed.
    pub(crate) async fn refresh_slot_map(&self) -> Result<(), RedisFailure> {
        let mut mapped = self.last_refresh.lock().await;
        if let Some((at, result)) = &*mapped
            && at.elapsed() < SLOT_MAP_TTL
        {
            return result.clone();
        }
        let result = self.fetch_slot_map().await;
        *mapped = Some((Instant::now(), result.clone()));
        result
    }

    async fn fetch_slot_map(&self) -> Result<(), RedisFailure> {
        let mut known: Vec<RedisAddress> = Vec::new();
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
    pub(crate) async fn has_lost_all_slots(&self, target: &RedisConnectTarget) -> bool {
        let RedisConnectTarget::At(address) = target else {
            return false;
        };
        if self.refresh_slot_map().await.is_err() {
            return false;
        }
        let table = self.table.read();
        !table.ranges.iter().any(|(_, _, other)| other == address)
    }

    /// Finds a Redis key that the server `target` owns, for the dummy write that ends each batch.
    /// Skips the first `nth` such keys. Returns `None` if the server owns no hash slot.
    pub(crate) fn mark_key(&self, target: &RedisConnectTarget, nth: usize) -> Option<String> {
        let own: Vec<(u16, u16)> = match target {
            RedisConnectTarget::At(address) if self.dialer.is_cluster() => {
                let table = self.table.read();
                let own = table.ranges.iter().filter(|(_, _, at)| at == address);
                own.map(|(from, to, _)| (*from, *to)).collect()
            }
            _ => vec![(0, SLOTS)],
        };
        if own.is_empty() {
            return None;
        }
        let all = (0..MAX_MARK_TAGS)
            .map(|tag| RedisKeyBuilder::of_mark(&self.dialer.config().prefix, tag));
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

// === impl RedisServerConnections ===

impl RedisServerConnections {
    /// The shared read connection.
    pub(crate) async fn read_connection(
        &self,
        dialer: &RedisConnector,
    ) -> Result<MultiplexedConnection, RedisFailure> {
        self.reads.connection(dialer, &self.target).await
    }
}
