//! The rooms whose earlier messages a subscriber has cleared from its own archive. The room keeps them for the others.

use prost::Message;
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{AccountDataStore, AccountRecordWrite, StoreError};

use super::Subscription;

/// The record of one room, which is named after it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ClearedRoom {
    /// The sort key of the last cleared message.
    #[prost(uint64, tag = "1")]
    pub until: u64,
}

rookery_storage::protobuf_record!(ClearedRoom, "cleared room");

impl ClearedRoom {
    /// The record's kind in the store.
    pub const KIND: &'static str = "cleared_room";

    /// Builds the write that stores the record.
    pub fn write(self, room: &BareJid) -> AccountRecordWrite {
        AccountRecordWrite::Put {
            kind: Self::KIND,
            name: room.to_string(),
            value: self.to_record(),
            terms: Vec::new(),
        }
    }
}

impl Subscription {
    /// Like [`Self::find`], but only the parts that the account's own archive shows.
    ///
    /// # Errors
    /// The store fails.
    pub async fn find_uncleared(
        store: &dyn AccountDataStore,
        domains: &[String],
        account: &BareJid,
    ) -> Result<Vec<Self>, StoreError> {
        let cleared = store.read_data(account, ClearedRoom::KIND, None);
        let (mut all, cleared) =
            futures_util::future::try_join(Self::find(store, domains, account), cleared).await?;
        for record in cleared {
            let until = ClearedRoom::from_record(&record.value)?.until;
            for it in all.iter_mut().filter(|it| it.room.as_str() == record.name) {
                it.since = it.since.max(until);
            }
        }
        all.retain(|it| it.since < it.until);
        Ok(all)
    }
}
