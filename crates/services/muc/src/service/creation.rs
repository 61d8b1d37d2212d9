//! Limits the rooms that one account creates (`abuse.rooms.per_account`).

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use rookery_stanza::{BareJid, Condition, StanzaError};
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{StoreError, removal};
use tokio::sync::{Mutex, MutexGuard};

use super::RoomContext;
use crate::room::record::AffiliationRecord;

/// How many accounts can create a room at the same moment on one node.
const LOCKS: usize = 64;

/// An account with a limit that is about to create a room.
#[derive(Debug)]
pub(super) struct Creator {
    pub(super) account: BareJid,
    pub(super) limit: u32,
}

/// Makes an account's creations on this node take turns, so that each counts the rooms of the earlier ones.
pub(super) struct CreationLocks([Mutex<()>; LOCKS]);

impl Default for CreationLocks {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Mutex::new(())))
    }
}

impl Creator {
    /// Waits for the account's turn, which must be held until the room is stored. `None` if it has reached its limit.
    pub(super) async fn turn<'a>(
        &self,
        context: &'a RoomContext,
    ) -> Result<Option<MutexGuard<'a, ()>>, StoreError> {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&self.account);
        let index = usize::from(hash.to_le_bytes()[0]) % LOCKS;
        let Some(lock) = context.creation_locks.0.get(index) else {
            return Ok(None);
        };
        let turn = lock.lock().await;
        let mut domains = context.shared.domains.to_vec();
        domains.retain(|it| context.shared.may_create(self.account.as_jid(), it));
        let terms = vec![removal::account_search_term(&self.account)];
        let found = (context.store.store).find_in_domains(&domains, AffiliationRecord::KIND, terms);
        let mut rooms = 0;
        for (_, record) in found.await? {
            // The store matches by prefix.
            if record.name == self.account.as_str() {
                let entry = AffiliationRecord::from_record(&record.value)?.into_entry();
                rooms += u32::from(entry.is_creator);
            }
        }
        Ok((rooms < self.limit).then_some(turn))
    }
}

/// The error for an account that has reached its limit.
pub(super) fn too_many_rooms() -> StanzaError {
    StanzaError::new(Condition::PolicyViolation)
        .with_text("you have created too many rooms; destroy one of them first")
}
