//! Storage trait for entities and account credentials.

use async_trait::async_trait;
use rookery_stanza::BareJid;

use crate::credentials::Credentials;
use crate::entity::Entity;
use crate::error::StoreError;

/// Result of creating an entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Created {
    /// The entity was created.
    New,
    /// The address is already in use; nothing was changed.
    Exists,
}

/// Stores the accounts, rooms and pubsub services of all domains.
#[async_trait]
pub trait AccountStore: Send + Sync {
    /// Creates entities, all in one step; the results are in their order.
    async fn create_entities(
        &self,
        entities: Vec<(BareJid, Entity)>,
    ) -> Result<Vec<Created>, StoreError>;

    /// The entity at this address, if there is one.
    async fn entity(&self, address: &BareJid) -> Result<Option<Entity>, StoreError>;

    /// [`Self::create_entities`] for accounts. Adapters do not implement this.
    async fn create_accounts(
        &self,
        accounts: Vec<(BareJid, Credentials)>,
    ) -> Result<Vec<Created>, StoreError> {
        let entity = |(address, credentials)| (address, Entity::Account(credentials));
        let entities = accounts.into_iter().map(entity).collect();
        self.create_entities(entities).await
    }

    /// The credentials of an account; `None` if there is no account at this address. Adapters do not implement this.
    async fn credentials(&self, account: &BareJid) -> Result<Option<Credentials>, StoreError> {
        Ok(match self.entity(account).await? {
            Some(Entity::Account(credentials)) => Some(credentials),
            _ => None,
        })
    }

    /// Replaces the credentials of an account; `false` when there is no such account.
    async fn set_credentials(
        &self,
        account: &BareJid,
        credentials: Credentials,
    ) -> Result<bool, StoreError>;

    /// Compare-and-swap of an account's credentials; `false` if they differ from `before` or the account does not
    /// exist.
    async fn replace_credentials(
        &self,
        account: &BareJid,
        before: Credentials,
        after: Credentials,
    ) -> Result<bool, StoreError>;

    /// Removes an account and everything that is stored for it; `false` when there is no such account.
    async fn delete_account(&self, account: &BareJid) -> Result<bool, StoreError>;

    /// Whether there is such an account.
    async fn account_exists(&self, account: &BareJid) -> Result<bool, StoreError>;

    /// Up to `limit` accounts of `host` in the order of their localparts, those after `after`.
    async fn list_accounts(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError>;
}
