//! Opens an entity for its home, and fences the homes before it.
//!
//! Every write carries a [`Fence`]. A home gets its fence by opening the entity. The store rejects the write once a
//! home with a later epoch has opened the entity, because that home has already read it.

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_stanza::BareJid;

use crate::message_log::{Appended, LogWriter, MessageLog, NewMessage, Opened, RowId, Tail};
use crate::{AccountState, Created, DataUpdate, DataWrite, DataWritten, Entity, Store, StoreError};

/// The condition under which the store accepts a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fence(u64);

/// The accounts, rooms and pubsub services of a store. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Entities {
    /// Credentials, rosters and records.
    pub store: Arc<dyn Store>,
    /// Message logs, which also keep the epochs.
    pub log: Arc<dyn MessageLog>,
}

/// The result of opening an entity.
#[derive(Debug)]
pub enum Opening {
    /// Its state and the end of its log. No earlier home can change them any more.
    Found(AccountState, Tail),
    /// It does not exist. Nothing was written.
    Missing,
    /// A later home has opened it.
    Fenced {
        /// The epoch of that home.
        epoch: u64,
    },
}

/// Writes one entity under the fence of its home. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Handle(Arc<HandleInner>);

#[derive(Debug)]
struct HandleInner {
    entities: Entities,
    entity: BareJid,
    kind: Entity,
    fence: Fence,
    /// A node without a cluster adopts the epoch that a former cluster left in the log.
    writer: Mutex<LogWriter>,
}

// === impl Fence ===

impl Fence {
    /// No condition: for a node without a cluster, and for writers that are not the entity's home.
    pub const NONE: Self = Self(0);

    /// The fence of a home with this epoch. Epochs start at 1.
    pub fn at(epoch: u64) -> Self {
        Self(epoch)
    }

    /// The epoch of the home, unless this is [`Self::NONE`].
    pub fn epoch(self) -> Option<u64> {
        (self.0 > 0).then_some(self.0)
    }
}

// === impl Entities ===

impl Entities {
    /// Fences earlier homes, then reads the roster and the records of these kinds.
    ///
    /// # Errors
    /// The store fails.
    pub async fn open(
        &self,
        entity: &BareJid,
        fence: Fence,
        kinds: &[&'static str],
    ) -> Result<Opening, StoreError> {
        // Opening a log creates it, so check first: stanzas can be addressed to any name.
        if fence != Fence::NONE && !self.store.account_exists(entity).await? {
            return Ok(Opening::Missing);
        }
        self.read(entity, fence, kinds).await
    }

    async fn read(
        &self,
        entity: &BareJid,
        fence: Fence,
        kinds: &[&'static str],
    ) -> Result<Opening, StoreError> {
        // Read the log first, so that a missing account costs the same store calls as an existing one.
        let tail = match fence.epoch() {
            None => self.log.tail(entity).await?,
            Some(epoch) => match self.log.open(entity, epoch).await? {
                Opened::Home(tail) => tail,
                Opened::Fenced { epoch } => return Ok(Opening::Fenced { epoch }),
            },
        };
        let state = self.store.load_account(entity, kinds).await?;
        Ok(state.map_or(Opening::Missing, |state| Opening::Found(state, tail)))
    }
}

// === impl Handle ===

impl Handle {
    /// Opens an entity of this kind, and returns its state unless it does not exist.
    ///
    /// # Errors
    /// The store fails, a later home has opened the entity, or the address belongs to an entity of another kind.
    pub async fn open(
        entities: Entities,
        entity: BareJid,
        kind: Entity,
        fence: Fence,
        records: &[&'static str],
    ) -> Result<(Self, Option<AccountState>), StoreError> {
        let opening = match entities.store.entity(&entity).await? {
            None => Opening::Missing,
            Some(found) if found == kind => entities.read(&entity, fence, records).await?,
            Some(found) => return Err(StoreError::Corrupt(format!("it is {found}, not {kind}"))),
        };
        let (state, last) = match opening {
            Opening::Found(state, tail) => (Some(state), tail.last),
            Opening::Missing => (None, None),
            Opening::Fenced { .. } => return Err(StoreError::Fenced),
        };
        let inner = HandleInner {
            entities,
            entity,
            kind,
            fence,
            writer: Mutex::new(LogWriter::new(fence, last)),
        };
        Ok((Self(Arc::new(inner)), state))
    }

    /// The address of the entity.
    pub fn entity(&self) -> &BareJid {
        &self.0.entity
    }

    /// Creates the entity, which was missing when it was opened.
    ///
    /// # Errors
    /// The store fails, this home is fenced, or another writer has created the entity since.
    pub async fn create(&self) -> Result<(), StoreError> {
        let tail = self.renew_fence().await?;
        self.0.writer.lock().continue_after(tail.last);
        let entity = vec![(self.0.entity.clone(), self.0.kind.clone())];
        match self.0.entities.store.create_entities(entity).await?[..] {
            [Created::New] => Ok(()),
            _ => Err(unavailable("it was created by another writer")),
        }
    }

    /// Removes the entity with its records and its log.
    ///
    /// # Errors
    /// The store fails, or this home is fenced.
    pub async fn destroy(&self) -> Result<(), StoreError> {
        self.renew_fence().await?;
        let Entities { store, log } = &self.0.entities;
        log.erase(&self.0.entity).await?;
        self.0.writer.lock().set_epoch(self.0.fence.0);
        store.delete_account(&self.0.entity).await.map(drop)
    }

    /// Changes records, all or none. Afterwards they may have at most `limit` bytes.
    ///
    /// # Errors
    /// The store fails, or this home is fenced.
    pub async fn update(
        &self,
        writes: Vec<DataWrite>,
        limit: u64,
    ) -> Result<DataWritten, StoreError> {
        let update = DataUpdate {
            account: self.0.entity.clone(),
            writes,
            limit,
        };
        let store = &self.0.entities.store;
        store.update_data(update, self.0.fence).await
    }

    /// Appends messages to the log. Returns the row of each, and whether it is a duplicate.
    ///
    /// # Errors
    /// The store fails, or this home is fenced. Any of the messages may have been appended.
    pub async fn append(
        &self,
        messages: Vec<NewMessage>,
    ) -> Result<Vec<(RowId, bool)>, StoreError> {
        loop {
            let (own, rows) = {
                let mut writer = self.0.writer.lock();
                let row = |message| writer.row(self.0.entity.clone(), message);
                let rows = messages.iter().cloned().map(row).collect();
                (writer.epoch(), rows)
            };
            let mut appended = Vec::with_capacity(messages.len());
            let mut fenced = None;
            for result in self.0.entities.log.append(rows).await? {
                match result {
                    Appended::At(id) => appended.push((id, false)),
                    Appended::Repeat(id) => appended.push((id, true)),
                    Appended::Fenced { epoch } => fenced = Some(epoch),
                    Appended::OutOfOrder { .. } => return Err(unavailable("its log has changed")),
                }
            }
            match fenced {
                None => return Ok(appended),
                // After a failover the store may have an older epoch. Opening again restores it.
                Some(epoch) if epoch <= own => return Err(unavailable("its epoch was lost")),
                Some(_) if self.0.fence != Fence::NONE => return Err(StoreError::Fenced),
                Some(epoch) => self.0.writer.lock().set_epoch(epoch),
            }
        }
    }

    async fn renew_fence(&self) -> Result<Tail, StoreError> {
        let log = &self.0.entities.log;
        let Some(epoch) = self.0.fence.epoch() else {
            return log.tail(&self.0.entity).await;
        };
        match log.open(&self.0.entity, epoch).await? {
            Opened::Home(tail) => Ok(tail),
            Opened::Fenced { .. } => Err(StoreError::Fenced),
        }
    }
}

fn unavailable(why: &str) -> StoreError {
    StoreError::Unavailable(why.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryStore;
    use crate::message_log::{IngressId, MemoryLog, Purpose};

    fn room() -> BareJid {
        BareJid::parse("hall@rooms.example").unwrap()
    }

    fn entities() -> Entities {
        Entities {
            store: Arc::new(MemoryStore::new()),
            log: Arc::new(MemoryLog::new()),
        }
    }

    async fn open(entities: &Entities, fence: Fence) -> Result<Handle, StoreError> {
        Ok(
            Handle::open(entities.clone(), room(), Entity::Room, fence, &[])
                .await?
                .0,
        )
    }

    async fn append(handle: &Handle, count: u64) -> Result<usize, StoreError> {
        let message = NewMessage {
            ingress: IngressId { session: 1, count },
            received: 1000,
            origin: None,
            payload: "<message/>".into(),
            with: room().to_jid(),
            purpose: Purpose::Archive,
        };
        Ok(handle.append(vec![message]).await?.len())
    }

    #[tokio::test]
    async fn opening_a_missing_entity_stores_nothing() {
        let entities = entities();
        open(&entities, Fence::at(5)).await.unwrap();
        let logs = entities.log.logs("rooms.example", None, 10).await;
        assert_eq!(logs, Ok(Vec::new()));
    }

    #[tokio::test]
    async fn an_earlier_home_can_neither_open_nor_append_nor_destroy() {
        let entities = entities();
        let earlier = open(&entities, Fence::at(5)).await.unwrap();
        earlier.create().await.unwrap();
        assert_eq!(append(&earlier, 1).await, Ok(1));
        let later = open(&entities, Fence::at(6)).await.unwrap();
        assert_eq!(append(&earlier, 2).await, Err(StoreError::Fenced));
        assert_eq!(earlier.destroy().await, Err(StoreError::Fenced));
        let again = open(&entities, Fence::at(5)).await;
        assert_eq!(again.err(), Some(StoreError::Fenced));
        assert_eq!(append(&later, 2).await, Ok(1));
    }

    #[tokio::test]
    async fn an_account_is_not_opened_as_a_room() {
        let entities = entities();
        let account = vec![(room(), crate::Credentials::default())];
        entities.store.create_accounts(account).await.unwrap();
        let refused = open(&entities, Fence::at(5)).await.unwrap_err();
        let why = "it is an account, not a room".to_owned();
        assert_eq!(refused, StoreError::Corrupt(why));
    }

    #[tokio::test]
    async fn a_home_that_missed_a_write_fails_until_it_opens_again() {
        let entities = entities();
        let stale = open(&entities, Fence::NONE).await.unwrap();
        stale.create().await.unwrap();
        let other = open(&entities, Fence::NONE).await.unwrap();
        assert_eq!(append(&other, 1).await, Ok(1));
        let refused = append(&stale, 2).await;
        assert!(matches!(refused, Err(StoreError::Unavailable(_))));
        let again = open(&entities, Fence::NONE).await.unwrap();
        assert_eq!(append(&again, 2).await, Ok(1));
    }

    #[tokio::test]
    async fn only_one_of_two_homes_creates_an_entity() {
        let entities = entities();
        let earlier = open(&entities, Fence::at(5)).await.unwrap();
        let later = open(&entities, Fence::at(6)).await.unwrap();
        earlier.create().await.unwrap();
        assert!(
            later.create().await.is_err(),
            "it must read the entity first"
        );
        assert_eq!(append(&earlier, 1).await, Err(StoreError::Fenced));
    }

    #[tokio::test]
    async fn a_destroyed_entity_can_be_created_again_by_the_same_home() {
        for fence in [Fence::NONE, Fence::at(5)] {
            let handle = open(&entities(), fence).await.unwrap();
            handle.create().await.unwrap();
            handle.destroy().await.unwrap();
            handle.create().await.unwrap();
            assert_eq!(append(&handle, 1).await, Ok(1));
        }
    }

    #[tokio::test]
    async fn a_node_without_a_cluster_appends_to_the_log_of_a_former_cluster() {
        let entities = entities();
        let clustered = open(&entities, Fence::at(5)).await.unwrap();
        clustered.create().await.unwrap();
        let alone = open(&entities, Fence::NONE).await.unwrap();
        assert_eq!(append(&alone, 1).await, Ok(1));
    }

    #[tokio::test]
    async fn a_lost_epoch_is_a_failure_of_the_store_and_opening_restores_it() {
        let entities = entities();
        let handle = open(&entities, Fence::at(5)).await.unwrap();
        handle.create().await.unwrap();
        entities.log.erase(&room()).await.unwrap();
        let refused = append(&handle, 1).await;
        assert!(matches!(refused, Err(StoreError::Unavailable(_))));
        let again = open(&entities, Fence::at(5)).await.unwrap();
        assert_eq!(append(&again, 1).await, Ok(1));
    }
}
