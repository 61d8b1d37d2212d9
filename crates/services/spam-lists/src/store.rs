//! Reads the lists on this server's own pubsub service from the store, and keeps a copy of the other pubsub lists there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::records::QuotaLimitedRecordStore;
use rookery_storage::{
    AccountDataStore, AccountRecordWrite, RecordUpdateOutcome, StoreError, StoredEntityKind,
    WriteFencingToken,
};
use tokio::time::{sleep, timeout};

use crate::ListRegistry;
use crate::entries::Entries;
use crate::pubsub::NodeAddress;

/// The record kind of the copies. Each is named `SERVICE/NODE`.
const KIND: &str = "host.block_list";
/// Maximum size of a copy, which is about 500,000 hashes.
const MAX_COPY_BYTES: usize = 16 << 20;
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const STORE_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects a node's pubsub lists to the store. All nodes get the same updates, so any of them may write a copy.
#[derive(Debug)]
pub struct ListStore {
    lists: Arc<ListRegistry>,
    store: Arc<dyn AccountDataStore>,
    records: QuotaLimitedRecordStore,
    /// The owner of the copies.
    entity: BareJid,
    /// The revision of each remote list when this node last read or wrote its copy.
    saved: BTreeMap<NodeAddress, u64>,
}

#[derive(Clone, PartialEq, Message)]
struct BlockListProto {
    #[prost(string, repeated, tag = "1")]
    plain: Vec<String>,
    /// The SHA-256 hashes, one after another.
    #[prost(bytes = "vec", tag = "2")]
    hashed: Vec<u8>,
}

rookery_storage::protobuf_record!(BlockListProto, "block list");

impl ListStore {
    /// Keeps the copies as records of `entity`.
    pub fn new(
        lists: Arc<ListRegistry>,
        store: Arc<dyn AccountDataStore>,
        entity: BareJid,
    ) -> Self {
        Self {
            lists,
            records: QuotaLimitedRecordStore::new(Arc::clone(&store), u64::MAX),
            store,
            entity,
            saved: BTreeMap::new(),
        }
    }

    /// Synchronizes the lists for ever.
    pub async fn run(mut self) -> ! {
        loop {
            sleep(POLL_INTERVAL).await;
            self.synchronize().await;
        }
    }

    /// Reads and writes what has changed, and updates the health. A failure is retried by the next call.
    pub async fn synchronize(&mut self) {
        let addresses = self.lists.node_addresses();
        for address in &addresses {
            if self.lists.is_local(&address.service) {
                let error = error_of(self.read_node(address)).await;
                self.lists.with_node(address, |it| it.error = error);
            } else {
                let error = error_of(self.synchronize_copy(address)).await;
                let error = error.map(|it| format!("its copy in the store: {it}"));
                self.lists.with_node(address, |it| it.copy_error = error);
            }
        }
        if let Some(unused) = self
            .saved
            .keys()
            .find(|it| !addresses.contains(it))
            .cloned()
        {
            let name = unused.to_string();
            if error_of(self.write(AccountRecordWrite::Remove { kind: KIND, name }))
                .await
                .is_none()
            {
                self.saved.remove(&unused);
            }
        }
        self.lists.report();
    }

    async fn read_node(&self, address: &NodeAddress) -> Result<(), String> {
        let (service, now) = (address.service.bare(), self.lists.clock.unix_millis());
        let ids = rookery_pubsub::item_ids(&self.records, &service, &address.node, now).await;
        let ids = ids.map_err(|it| it.to_string())?;
        let entries = Entries::of(ids.iter().flatten());
        self.lists.with_node(address, |list| {
            if ids.is_some() || list.is_loaded {
                list.set(entries);
            }
            list.is_loaded = ids.is_some();
        });
        ids.map(drop)
            .ok_or_else(|| "this server has no such pubsub node".to_owned())
    }

    async fn synchronize_copy(&mut self, address: &NodeAddress) -> Result<(), String> {
        let Some(saved) = self.saved.get(address).copied() else {
            return self.read_copy(address).await.map_err(|it| it.to_string());
        };
        let changed = self.lists.with_node(address, |list| {
            (list.is_loaded && list.revision != saved)
                .then(|| (list.revision, list.entries.read().clone()))
        });
        let Some((revision, entries)) = changed.flatten() else {
            return Ok(());
        };
        let copy = BlockListProto {
            plain: entries.plain.into_iter().collect(),
            hashed: entries.hashed.into_iter().flatten().collect(),
        };
        if copy.encoded_len() > MAX_COPY_BYTES {
            return Err(format!("the list exceeds {} MiB", MAX_COPY_BYTES >> 20));
        }
        self.write(AccountRecordWrite::Put {
            kind: KIND,
            name: address.to_string(),
            value: copy.to_record(),
            terms: Vec::new(),
        })
        .await?;
        self.saved.insert(address.clone(), revision);
        Ok(())
    }

    /// Applies the stored copy, unless the publisher was faster.
    async fn read_copy(&mut self, address: &NodeAddress) -> Result<(), StoreError> {
        let name = address.to_string();
        let record = self
            .store
            .read_data(&self.entity, KIND, Some(&name))
            .await?
            .pop();
        // A copy that is damaged is replaced by the next download.
        self.saved.insert(address.clone(), 0);
        let Some(record) = record else { return Ok(()) };
        let copy = BlockListProto::from_record(&record.value)?;
        let entries = Entries {
            plain: copy.plain.into_iter().collect(),
            hashed: copy.hashed.as_chunks().0.iter().copied().collect(),
        };
        let revision = self.lists.with_node(address, |list| {
            (!list.is_loaded).then(|| {
                tracing::info!(
                    list = name,
                    entries = entries.len(),
                    "using the stored copy of a block list until its publisher answers"
                );
                list.set(entries);
                list.revision
            })
        });
        self.saved
            .extend(revision.flatten().map(|it| (address.clone(), it)));
        Ok(())
    }

    async fn write(&self, write: AccountRecordWrite) -> Result<(), String> {
        let entity = vec![(self.entity.clone(), StoredEntityKind::Host)];
        (self.store.create_entities(entity).await).map_err(|it| it.to_string())?;
        let update = self.records.update(&self.entity, vec![write]);
        match self
            .store
            .update_data(update, WriteFencingToken::NONE)
            .await
        {
            Ok(RecordUpdateOutcome::Done) => Ok(()),
            Ok(outcome) => Err(format!("not written: {outcome:?}")),
            Err(error) => Err(error.to_string()),
        }
    }
}

async fn error_of(work: impl Future<Output = Result<(), String>>) -> Option<String> {
    let done = timeout(STORE_TIMEOUT, work).await;
    done.map_or_else(
        |_| Some("the store does not answer".to_owned()),
        Result::err,
    )
}
