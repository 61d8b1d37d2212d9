//! Storage trait that creates, lists and deletes accounts, rooms and pubsub services, and stores credentials.

use async_trait::async_trait;
use rookery_stanza::BareJid;

use crate::credentials::ScramCredentials;
use crate::entity::StoredEntityKind;
use crate::error::StoreError;

/// Result of creating an account, room or pubsub service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntityCreateOutcome {
    /// The account, room or pubsub service was created.
    New,
    /// The address is already in use; nothing was changed.
    Exists,
}

/// Stores the accounts, rooms and pubsub services of all domains.
#[async_trait]
pub trait AccountStore: Send + Sync {
    /// Creates accounts, rooms or pubsub services in one step. Returns one result for each, in the same order.
    async fn create_entities(
        &self,
        entities: Vec<(BareJid, StoredEntityKind)>,
    ) -> Result<Vec<EntityCreateOutcome>, StoreError>;

    /// Looks up whether an account, a room or a pubsub service has this address; `None` if the address is unused.
    async fn entity(&self, address: &BareJid) -> Result<Option<StoredEntityKind>, StoreError>;

    /// Creates accounts by calling [`Self::create_entities`]. Storage backends do not override this method.
    async fn create_accounts(
        &self,
        accounts: Vec<(BareJid, ScramCredentials)>,
    ) -> Result<Vec<EntityCreateOutcome>, StoreError> {
        let entity = |(address, credentials)| (address, StoredEntityKind::Account(credentials));
        let entities = accounts.into_iter().map(entity).collect();
        self.create_entities(entities).await
    }

    /// Reads the credentials of an account; `None` if there is no account at this address. Storage backends do not
    /// override this method.
    async fn credentials(&self, account: &BareJid) -> Result<Option<ScramCredentials>, StoreError> {
        Ok(match self.entity(account).await? {
            Some(StoredEntityKind::Account(credentials)) => Some(credentials),
            _ => None,
        })
    }

    /// Replaces the credentials of an account; `false` when there is no such account.
    async fn set_credentials(
        &self,
        account: &BareJid,
        credentials: ScramCredentials,
    ) -> Result<bool, StoreError>;

    /// Compare-and-swap of an account's credentials; `false` if they differ from `before` or the account does not
    /// exist.
    async fn replace_credentials(
        &self,
        account: &BareJid,
        before: ScramCredentials,
        after: ScramCredentials,
    ) -> Result<bool, StoreError>;

    /// Removes an account and everything that is stored for it; `false` when there is no such account.
    async fn delete_account(&self, account: &BareJid) -> Result<bool, StoreError>;

    /// Whether the account exists in the store.
    async fn account_exists(&self, account: &BareJid) -> Result<bool, StoreError>;

    /// Lists up to `limit` accounts of `host`, sorted by localpart and starting after the localpart `after`.
    async fn list_accounts(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError>;
}
