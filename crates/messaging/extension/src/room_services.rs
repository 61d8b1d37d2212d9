//! The MUC domains at which an account has subscribed to a room.

use rookery_storage::{AccountRecord, AccountRecordWrite, StoreError};

use crate::AccountData;

/// The MUC domains at which an account has subscribed to a room. Most accounts have none, and need no search for rooms.
#[derive(Clone, Debug, Default)]
pub struct RoomServices(pub Vec<String>);

impl RoomServices {
    /// Builds the writes that store the domains, each as the name of an empty record.
    pub fn writes(&self) -> impl Iterator<Item = AccountRecordWrite> {
        self.0.iter().map(|domain| AccountRecordWrite::Put {
            kind: Self::KIND,
            name: domain.clone(),
            value: Vec::new(),
            terms: Vec::new(),
        })
    }
}

impl AccountData for RoomServices {
    const KIND: &'static str = "room_service";

    fn read(records: &[AccountRecord]) -> Result<Option<Self>, StoreError> {
        let records = records.iter().filter(|it| it.kind == Self::KIND);
        let domains: Vec<String> = records.map(|it| it.name.clone()).collect();
        Ok((!domains.is_empty()).then_some(Self(domains)))
    }
}
