//! An account's block list and its JID matching rules (XEP-0191 §6).

use std::collections::BTreeSet;

use rookery_extension::AccountData;
use rookery_stanza::{BareJid, Jid};
use rookery_storage::record::{RecordDecodeError, VersionedRecord};
use rookery_storage::{AccountRecord, AccountRecordWrite, StoreError};

/// The store's record kind for block lists. There is one record per blocked address, named by the address.
const KIND: &str = "blocking";

/// The addresses that an account blocks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UserBlockList {
    jids: BTreeSet<Jid>,
}

/// The stored record of a blocked address. The address is the record's name, so the body is empty.
struct BlockedJidRecord;

/// Builds the store write that adds an address to the block list.
pub(crate) fn put(jid: &Jid) -> AccountRecordWrite {
    AccountRecordWrite::Put {
        kind: KIND,
        name: jid.to_string(),
        value: BlockedJidRecord.to_record(),
        terms: Vec::new(),
    }
}

/// Builds the store write that removes an address from the block list.
pub(crate) fn remove(jid: &Jid) -> AccountRecordWrite {
    AccountRecordWrite::Remove {
        kind: KIND,
        name: jid.to_string(),
    }
}

/// Builds the store write that clears the block list.
pub(super) fn clear() -> AccountRecordWrite {
    AccountRecordWrite::Clear { kind: KIND }
}

/// Whether an address is the account's own or its server's. An account cannot block itself (XEP-0191 §5, note) or its
/// server.
pub(crate) fn is_own(account: &BareJid, jid: &Jid) -> bool {
    jid.bare_str() == account.as_str() || jid.bare_str() == account.domain()
}

// === impl UserBlockList ===

impl UserBlockList {
    /// Whether the list contains the address, its bare JID or its domain (§6). An entry with a resource matches
    /// only that resource.
    pub(crate) fn blocks(&self, jid: &Jid) -> bool {
        let named = |text: &str| self.jids.contains(text);
        named(jid.as_str()) || named(jid.bare_str()) || named(jid.domain())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Jid> {
        self.jids.iter()
    }

    /// Whether exactly this address is on the list.
    pub(crate) fn contains(&self, jid: &Jid) -> bool {
        self.jids.contains(jid)
    }

    pub(super) fn len(&self) -> usize {
        self.jids.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.jids.is_empty()
    }

    /// Adds an address and returns whether it is new.
    pub(super) fn insert(&mut self, jid: Jid) -> bool {
        self.jids.insert(jid)
    }

    /// Removes an address and returns whether it was on the list.
    pub(super) fn remove(&mut self, jid: &Jid) -> bool {
        self.jids.remove(jid)
    }

    pub(super) fn take_all(&mut self) -> Vec<Jid> {
        std::mem::take(&mut self.jids).into_iter().collect()
    }
}

impl FromIterator<Jid> for UserBlockList {
    fn from_iter<T: IntoIterator<Item = Jid>>(jids: T) -> Self {
        Self {
            jids: jids.into_iter().collect(),
        }
    }
}

impl AccountData for UserBlockList {
    const KIND: &'static str = KIND;

    fn read(records: &[AccountRecord]) -> Result<Option<Self>, StoreError> {
        let read = |datum: &AccountRecord| {
            BlockedJidRecord::from_record(&datum.value)?;
            let corrupt = |_| {
                StoreError::Corrupt(format!(
                    "{}: the record name is not a valid JID",
                    BlockedJidRecord::NAME
                ))
            };
            Jid::parse(&datum.name).map_err(corrupt)
        };
        let jids: BTreeSet<Jid> = records.iter().map(read).collect::<Result<_, _>>()?;
        Ok((!jids.is_empty()).then_some(Self { jids }))
    }
}

// === impl BlockedJidRecord ===

impl VersionedRecord for BlockedJidRecord {
    const NAME: &'static str = "blocked address";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        Vec::new()
    }

    fn decode_body(_body: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(Self)
    }
}
