//! Reads and changes a server's keys and its store's identity, for the node and for commands.

use std::sync::Arc;

use rookery_config::RookeryConfig;
use rookery_identity::{ServerKeys, StoreIdentity, StoreState, WrappingKeys};
use rookery_lifecycle::Clock;
use rookery_storage::ClusterBootstrapStore;
use zeroize::Zeroizing;

use super::{StoreKindMark, volume};
use crate::directory::DataDirectory;
use crate::error::NodeError;

/// Where a server's keys are: in a shared store, or with the embedded store in `data_dir`.
#[derive(Clone, Debug)]
pub struct KeyStore {
    pub(crate) claims: Option<Arc<dyn ClusterBootstrapStore>>,
    pub(super) directory: DataDirectory,
    pub(crate) mark: StoreKindMark,
    wrapping: WrappingKeys,
}

/// Reads `store.key_file`.
///
/// # Errors
/// When the file cannot be read, or has no usable key.
pub fn wrapping_keys(config: &RookeryConfig) -> Result<WrappingKeys, NodeError> {
    let Some(path) = &config.store.key_file else {
        return Ok(WrappingKeys::default());
    };
    let read = || {
        let bytes = std::fs::read(path).map_err(|error| format!("cannot be read: {error}"))?;
        let text = rookery_config::text::decode(&Zeroizing::new(bytes), None);
        let text = text.map_err(|_| "is not text; make a key with `openssl rand -hex 32`")?;
        WrappingKeys::parse(&Zeroizing::new(text))
    };
    read().map_err(|what| NodeError::KeyFile(path.clone(), what))
}

impl KeyStore {
    /// The keys of a configuration whose store has these `claims`; the embedded store has none.
    ///
    /// # Errors
    /// When `store.key_file` cannot be used.
    pub fn new(
        config: &RookeryConfig,
        directory: &DataDirectory,
        claims: Option<Arc<dyn ClusterBootstrapStore>>,
    ) -> Result<Self, NodeError> {
        Ok(Self {
            claims,
            directory: directory.clone(),
            mark: StoreKindMark::new(config, directory),
            wrapping: wrapping_keys(config)?,
        })
    }

    /// The keys of `store.key_file`.
    pub fn wrapping(&self) -> &WrappingKeys {
        &self.wrapping
    }

    /// The identity of a shared store, if it has one.
    pub async fn identity(&self) -> Result<Option<StoreIdentity>, NodeError> {
        let Some(claims) = &self.claims else {
            return Ok(None);
        };
        let identity = StoreIdentity::read(&**claims).await;
        identity.map_err(NodeError::Identity)
    }

    /// The keys in the store, or else those in `data_dir`, which are generated if necessary.
    pub async fn read(&self) -> Result<ServerKeys, NodeError> {
        match self.identity().await? {
            Some(identity) => Ok(identity.keys(&self.wrapping)?),
            None => volume::keys(&self.directory),
        }
    }

    /// Like [`Self::read`], but generates no keys.
    pub async fn find(&self) -> Result<Option<ServerKeys>, NodeError> {
        match self.identity().await? {
            Some(identity) => Ok(Some(identity.keys(&self.wrapping)?)),
            None => volume::keys_if_any(&self.directory),
        }
    }

    /// Fails if the store has been emptied, is being restored, or lacks the data of the kind of store before it.
    pub async fn check(&self) -> Result<(), NodeError> {
        let Some(claims) = &self.claims else {
            return self.mark.check_embedded();
        };
        let state = StoreState::read(&**claims).await;
        let state = state.map_err(NodeError::Identity)?;
        let volume = volume::describe(&self.directory, true)?;
        let mismatch = self.mark.mismatch(&state).await?;
        let mismatch = mismatch.or_else(|| state.mismatch(&volume));
        mismatch.map_or(Ok(()), |it| Err(it.into()))
    }

    /// Like [`Self::read`] after [`Self::check`], but generates no keys for a shared store.
    pub async fn read_checked(&self) -> Result<ServerKeys, NodeError> {
        self.check().await?;
        if self.claims.is_none() {
            return self.read().await;
        }
        self.find().await?.ok_or(NodeError::NoKeys)
    }

    /// Makes `keys` the server's keys. A shared store starts a new generation, in which nodes wait for as long as it is
    /// `restoring` the backup of that time.
    pub async fn install(
        &self,
        keys: &ServerKeys,
        restoring: Option<u64>,
    ) -> Result<(), NodeError> {
        let new = StoreIdentity::new(keys, &self.wrapping)?;
        let now = Clock::system().unix_millis();
        self.update(|stored| {
            let mut identity = stored.unwrap_or_else(|| new.clone()).with_keys_of(&new);
            (identity.restoring, identity.emptied_at) = (restoring, None);
            identity.last_backup = restoring.unwrap_or(identity.last_backup);
            identity.filled_at = Some(now);
            Some(identity.next_generation(now))
        })
        .await?;
        volume::save_keys(&self.directory, keys)
    }

    /// Replaces the token key. Running nodes use the new one within seconds.
    pub async fn rotate_token_key(&self) -> Result<(), NodeError> {
        let keys = self.read_checked().await?.rotated()?;
        if self.claims.is_none() {
            return volume::save_keys(&self.directory, &keys);
        }
        let new = StoreIdentity::new(&keys, &self.wrapping)?;
        let is_same = |stored: &StoreIdentity| stored.fingerprint == new.fingerprint;
        let rotated = self.update(|stored| Some(stored.filter(is_same)?.with_keys_of(&new)));
        let rotated = rotated.await?.filter(|it| it.has_keys_of(&new));
        rotated.map(drop).ok_or(NodeError::NoKeys)
    }

    /// Records that a backup has succeeded, for the nodes' metrics.
    pub async fn record_backup(&self) -> Result<(), NodeError> {
        if self.claims.is_none() {
            return volume::record_backup(&self.directory);
        }
        let now = Clock::system().unix_millis();
        let record = |stored: Option<StoreIdentity>| {
            let mut identity = stored?;
            identity.last_backup = now;
            Some(identity)
        };
        self.update(record).await.map(drop)
    }

    /// Hands a shared store that nobody uses to the nodes that wait for it. With `may_lose_keys`, also one whose keys
    /// were only on the lost volumes.
    pub async fn adopt(&self, may_lose_keys: bool) -> Result<(), NodeError> {
        let Some(claims) = &self.claims else {
            return Ok(());
        };
        let own = StoreIdentity::new(&self.read().await?, &self.wrapping)?;
        Ok(rookery_identity::adopt(
            &**claims,
            &own,
            may_lose_keys,
            Clock::system().unix_millis(),
        )
        .await?)
    }

    pub(super) async fn update(
        &self,
        change: impl Fn(Option<StoreIdentity>) -> Option<StoreIdentity> + Send,
    ) -> Result<Option<StoreIdentity>, NodeError> {
        let Some(claims) = &self.claims else {
            return Ok(None);
        };
        let updated = StoreIdentity::update(&**claims, change).await;
        updated.map_err(NodeError::Identity)
    }
}
