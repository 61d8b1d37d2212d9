//! The claim that holds a deployment's keys and the generation of its store.

use data_encoding::BASE64;
use rookery_storage::{ClusterBootstrapStore, StoreError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::keys::{KeyError, ServerKeys};
use crate::wrapping::WrappingKeys;

const CLAIM: &str = "identity";
const VERSION: u32 = 1;

/// The record that makes a store one deployment's. An empty store has none, nor has one that only 0.1.0 has used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreIdentity {
    version: u32,
    /// The [fingerprint](ServerKeys::fingerprint) of the keys.
    pub fingerprint: String,
    /// The encoded keys in Base64.
    keys: String,
    /// When the store was last restored, adopted or found to have gone back in time, in Unix milliseconds; 0 if never.
    /// A node that sees another generation discards all that it has in memory.
    pub generation: u64,
    /// The creation time of the backup that is being restored, or whose restore was interrupted.
    pub restoring: Option<u64>,
    /// The start of the last successful backup, in Unix milliseconds; 0 if there was none.
    pub last_backup: u64,
    /// When the store was adopted although it was empty or partly restored, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub emptied_at: Option<u64>,
    /// When a copy or a restore last filled this store, in Unix milliseconds. It tells the store from its predecessor,
    /// which has the same keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filled_at: Option<u64>,
    /// The fields of later versions, which an update keeps.
    #[serde(flatten)]
    unknown: serde_json::Map<String, serde_json::Value>,
}

impl StoreIdentity {
    /// The identity of a store that was never restored.
    pub fn new(keys: &ServerKeys, wrapping: &WrappingKeys) -> Result<Self, KeyError> {
        Ok(Self {
            version: VERSION,
            fingerprint: keys.fingerprint(),
            keys: BASE64.encode(&keys.encode(wrapping)?),
            generation: 0,
            restoring: None,
            last_backup: 0,
            emptied_at: None,
            filled_at: None,
            unknown: serde_json::Map::new(),
        })
    }

    /// Reads the store's identity, if it has one.
    pub async fn read(claims: &dyn ClusterBootstrapStore) -> Result<Option<Self>, StoreError> {
        claims
            .claimed(CLAIM)
            .await?
            .as_deref()
            .map(parse)
            .transpose()
    }

    /// Changes the identity atomically, and returns the result. `change` returns `None` to leave the store as it is,
    /// and is called again if another writer came first.
    pub async fn update(
        claims: &dyn ClusterBootstrapStore,
        change: impl Fn(Option<Self>) -> Option<Self> + Send,
    ) -> Result<Option<Self>, StoreError> {
        loop {
            let text = claims.claimed(CLAIM).await?;
            let old = text.as_deref().map(parse).transpose()?;
            let Some(new) = change(old.clone()) else {
                return Ok(old);
            };
            if swap(claims, CLAIM, text.as_deref(), &new).await? {
                return Ok(Some(new));
            }
        }
    }

    /// Whether the store has been emptied since the backup of this time, and so lacks its data despite the same keys.
    pub fn has_lost(&self, backup_time: u64) -> bool {
        self.emptied_at.is_some_and(|it| backup_time < it)
    }

    /// Decodes the keys.
    pub fn keys(&self, wrapping: &WrappingKeys) -> Result<ServerKeys, KeyError> {
        ServerKeys::decode(&self.encoded_keys(), wrapping)
    }

    /// Whether the keys are encrypted as `wrapping` demands.
    pub fn is_wrapped_by(&self, wrapping: &WrappingKeys) -> bool {
        wrapping.is_current(&self.encoded_keys())
    }

    /// Whether both have the same stored keys, byte for byte.
    pub fn has_keys_of(&self, other: &Self) -> bool {
        self.keys == other.keys
    }

    /// This identity with the keys of another.
    pub fn with_keys_of(self, other: &Self) -> Self {
        Self {
            fingerprint: other.fingerprint.clone(),
            keys: other.keys.clone(),
            ..self
        }
    }

    /// This identity in a new generation that starts at `now`, or later if the clock is behind.
    pub fn next_generation(self, now: u64) -> Self {
        Self {
            generation: now.max(self.generation.saturating_add(1)),
            ..self
        }
    }

    fn encoded_keys(&self) -> Vec<u8> {
        BASE64.decode(self.keys.as_bytes()).unwrap_or_default()
    }
}

fn parse(text: &str) -> Result<StoreIdentity, StoreError> {
    let identity: StoreIdentity = from_json(CLAIM, text)?;
    if identity.version > VERSION {
        let what = "a later version of Rookery wrote the store's identity";
        return Err(StoreError::Corrupt(what.to_owned()));
    }
    Ok(identity)
}

/// Parses a claim. The error leaves out the parser's message, which could quote a key.
pub(crate) fn from_json<T: DeserializeOwned>(name: &str, text: &str) -> Result<T, StoreError> {
    serde_json::from_str(text).map_err(|_| StoreError::Corrupt(format!("the claim `{name}`")))
}

/// Writes a claim if it still has the value `old`. Returns whether it did.
pub(crate) async fn swap(
    claims: &dyn ClusterBootstrapStore,
    name: &str,
    old: Option<&str>,
    new: &(impl Serialize + Sync),
) -> Result<bool, StoreError> {
    let new = serde_json::to_string(new).map_err(|error| StoreError::Corrupt(error.to_string()))?;
    match old {
        Some(old) => claims.replace_claim(name, old, &new).await,
        None => Ok(claims.claim(name, &new).await? == new),
    }
}

#[cfg(test)]
mod tests {
    use rookery_storage::memory::MemoryStore;

    use super::*;

    /// A record of version 1 with a field that a later release might add.
    const STORED: &str = r#"{"version":1,"fingerprint":"f","keys":"BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=","generation":9,"restoring":null,"last_backup":0,"later":[1]}"#;

    #[tokio::test]
    async fn an_update_keeps_unknown_fields_and_a_generation_never_goes_back() {
        let store = MemoryStore::new();
        store.claim(CLAIM, STORED).await.unwrap();
        let updated = StoreIdentity::update(&store, |old| Some(old?.next_generation(5)));
        let updated = updated.await.unwrap().unwrap();
        assert_eq!(updated.generation, 10);
        let keys = updated.keys(&WrappingKeys::default()).unwrap();
        assert_eq!(keys, ServerKeys::new([7; 32]));
        let stored = store.claimed(CLAIM).await.unwrap().unwrap();
        assert_eq!(stored, STORED.replace(":9,", ":10,"));
    }

    #[test]
    fn a_damaged_or_newer_record_is_an_error_that_quotes_no_key() {
        for text in [
            STORED.replace("\"version\":1", "\"version\":2"),
            STORED.replace(":9,", ":\"BwcH\","),
            String::new(),
        ] {
            assert!(!parse(&text).unwrap_err().to_string().contains("BwcH"));
        }
    }
}
