//! `AccountStore` implementation.

use async_trait::async_trait;
use futures_util::future::try_join_all;
use redis::{Value, cmd};
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord;
use rookery_storage::{
    AccountStore, EntityCreateOutcome, ScramCredentials, StoreError, StoredEntityKind,
};

use crate::directory::{self, AccountListKind};
use crate::queue::FullQueuePolicy;
use crate::store::RedisStore;
use crate::{reply, terms};

/// Number of accounts created concurrently.
const CONCURRENT_CREATES: usize = 64;
/// Maximum attempts to delete an account. Deletion first lists the account's record kinds (one Redis key each), and
/// must start over if a concurrent write adds a kind.
const MAX_ATTEMPTS: usize = 8;

#[async_trait]
impl AccountStore for RedisStore {
    async fn create_entities(
        &self,
        entities: Vec<(BareJid, StoredEntityKind)>,
    ) -> Result<Vec<EntityCreateOutcome>, StoreError> {
        self.create(entities).await
    }

    async fn entity(&self, account: &BareJid) -> Result<Option<StoredEntityKind>, StoreError> {
        let keys = self.dispatcher.keys(account);
        let mut command = cmd("HGET");
        command.arg(keys.key("account")).arg("credentials");
        let answer = reply::one(self.dispatcher.read(&keys, vec![command]).await?)?;
        let record = reply::maybe_bytes(answer)?;
        record
            .map(|record| StoredEntityKind::from_record(account, &record))
            .transpose()
    }

    async fn set_credentials(
        &self,
        account: &BareJid,
        credentials: ScramCredentials,
    ) -> Result<bool, StoreError> {
        self.set(account, &credentials, None).await
    }

    async fn replace_credentials(
        &self,
        account: &BareJid,
        before: ScramCredentials,
        after: ScramCredentials,
    ) -> Result<bool, StoreError> {
        self.set(account, &after, Some(&before)).await
    }

    async fn delete_account(&self, account: &BareJid) -> Result<bool, StoreError> {
        self.delete(account).await
    }

    async fn account_exists(&self, account: &BareJid) -> Result<bool, StoreError> {
        self.exists(account).await
    }

    async fn list_accounts(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        self.list(host, after, limit).await
    }
}

impl RedisStore {
    async fn create(
        &self,
        entities: Vec<(BareJid, StoredEntityKind)>,
    ) -> Result<Vec<EntityCreateOutcome>, StoreError> {
        let mut created = Vec::with_capacity(entities.len());
        for some in entities.chunks(CONCURRENT_CREATES) {
            // Add the account to its host's account list before creating the account. If creation then fails, the
            // entry is harmless: readers skip listed accounts that do not exist.
            let listed = some.iter().map(|(account, _)| {
                directory::add(&self.dispatcher, AccountListKind::Accounts, account)
            });
            try_join_all(listed).await?;
            let made = some
                .iter()
                .map(|(address, entity)| self.create_one(address, entity));
            created.extend(try_join_all(made).await?);
        }
        Ok(created)
    }

    async fn create_one(
        &self,
        account: &BareJid,
        entity: &StoredEntityKind,
    ) -> Result<EntityCreateOutcome, StoreError> {
        let keys = self.dispatcher.keys(account);
        let mut command = self
            .dispatcher
            .scripts
            .create_account
            .call(&[keys.key("account")]);
        command
            .arg(entity.to_record())
            .arg(format!("{:016x}", rand::random::<u64>()));
        let answer = reply::one(
            self.dispatcher
                .write(&keys, vec![command], FullQueuePolicy::Overfill)
                .await?,
        )?;
        Ok(if reply::int(&answer)? == 1 {
            EntityCreateOutcome::New
        } else {
            EntityCreateOutcome::Exists
        })
    }

    async fn set(
        &self,
        account: &BareJid,
        credentials: &ScramCredentials,
        before: Option<&ScramCredentials>,
    ) -> Result<bool, StoreError> {
        let keys = self.dispatcher.keys(account);
        let mut command = self
            .dispatcher
            .scripts
            .set_credentials
            .call(&[keys.key("account")]);
        command.arg(credentials.to_record());
        if let Some(before) = before {
            command.arg(before.to_record());
        }
        let answer = reply::one(
            self.dispatcher
                .write(&keys, vec![command], FullQueuePolicy::Reject)
                .await?,
        )?;
        Ok(reply::int(&answer)? == 1)
    }

    async fn exists(&self, account: &BareJid) -> Result<bool, StoreError> {
        let keys = self.dispatcher.keys(account);
        let mut command = cmd("EXISTS");
        command.arg(keys.key("account"));
        let answer = reply::one(self.dispatcher.read(&keys, vec![command]).await?)?;
        Ok(reply::int(&answer)? == 1)
    }

    async fn delete(&self, account: &BareJid) -> Result<bool, StoreError> {
        let existed = self.exists(account).await?;
        if existed {
            self.delete_keys(account).await?;
        }
        // Clean up the search index and the host's account list even if the account does not exist: an earlier deletion
        // may have been interrupted before this cleanup.
        terms::reconcile(&self.dispatcher, account, &[]).await?;
        directory::remove(&self.dispatcher, AccountListKind::Accounts, account).await?;
        // If the account was created again in the meantime, put it back on the host's list.
        if self.exists(account).await? {
            directory::add(&self.dispatcher, AccountListKind::Accounts, account).await?;
        }
        Ok(existed)
    }

    /// Deletes all Redis keys of an account, except those of its message log.
    async fn delete_keys(&self, account: &BareJid) -> Result<(), StoreError> {
        for _ in 0..MAX_ATTEMPTS {
            let kinds = self.kinds(account).await?;
            if self.delete_with(account, &kinds).await? {
                return Ok(());
            }
        }
        Err(StoreError::Unavailable(
            "the account is being modified concurrently; try again".to_owned(),
        ))
    }

    /// The kinds of records that an account has.
    async fn kinds(&self, account: &BareJid) -> Result<Vec<String>, StoreError> {
        let keys = self.dispatcher.keys(account);
        let mut command = cmd("SMEMBERS");
        command.arg(keys.key("kinds"));
        let answer = reply::one(self.dispatcher.read(&keys, vec![command]).await?)?;
        reply::list(answer)?.into_iter().map(reply::text).collect()
    }

    async fn delete_with(&self, account: &BareJid, kinds: &[String]) -> Result<bool, StoreError> {
        let keys = self.dispatcher.keys(account);
        let mut all: Vec<String> = ["account", "kinds", "roster", "tombstones"]
            .map(|name| keys.key(name))
            .into();
        for kind in kinds {
            all.push(keys.of_kind("data", kind));
            all.push(keys.of_kind("terms", kind));
        }
        let mut command = self.dispatcher.scripts.delete_account.call(&all);
        command.arg(kinds.len());
        let answer: Value = reply::one(
            self.dispatcher
                .write(&keys, vec![command], FullQueuePolicy::Reject)
                .await?,
        )?;
        Ok(reply::int(&answer)? == 1)
    }

    async fn list(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        let (mut found, mut after) = (Vec::new(), after.map(str::to_owned));
        while found.len() < limit {
            let page = directory::page(
                &self.dispatcher,
                AccountListKind::Accounts,
                host,
                after.as_deref(),
                limit,
            )
            .await?;
            let last = page
                .last()
                .map(|account| account.local().unwrap_or_default().to_owned());
            let exist = try_join_all(page.iter().map(|account| self.exists(account))).await?;
            let more = page.len() == limit;
            let exist = page.into_iter().zip(exist).filter(|(_, exists)| *exists);
            found.extend(exist.map(|(account, _)| account));
            if !more {
                break;
            }
            after = last;
        }
        found.truncate(limit);
        Ok(found)
    }
}
