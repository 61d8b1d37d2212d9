//! The SCRAM mechanisms that a host does not offer, because imported accounts have no keys for them.
//!
//! Many clients try only the strongest mechanism on offer. Each withheld one is an empty record of the host. These
//! records share the revision of the host's groups, so nodes reload both together.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;
use rookery_storage::{AccountRecordWrite, ScramHash, StoreError};

use crate::{AccountError, HostRecords, SaslMechanism};

/// A record is named after its mechanism.
const KIND: &str = "host.scram";

/// A set of SCRAM hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScramHashes(u8);

/// A node's copy of the hashes that each host withholds. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct WithheldScram(Arc<RwLock<HashMap<String, ScramHashes>>>);

impl ScramHashes {
    /// Each hash with the name of its mechanism, weakest first.
    pub const MECHANISMS: [(ScramHash, &'static str); 3] = [
        (ScramHash::Sha1, "SCRAM-SHA-1"),
        (ScramHash::Sha256, "SCRAM-SHA-256"),
        (ScramHash::Sha512, "SCRAM-SHA-512"),
    ];

    /// The hashes for which `is_member` is true.
    pub fn matching(is_member: impl Fn(ScramHash) -> bool) -> Self {
        Self::MECHANISMS
            .into_iter()
            .map(|(hash, _)| hash)
            .filter(|it| is_member(*it))
            .collect()
    }

    /// Whether the set has this hash.
    pub fn contains(self, hash: ScramHash) -> bool {
        self.0 & (1 << hash as u8) != 0
    }

    /// The names of the set's mechanisms, without their `-PLUS` variants.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        Self::MECHANISMS
            .into_iter()
            .filter_map(move |(hash, name)| self.contains(hash).then_some(name))
    }

    /// The records with which a host withholds these hashes.
    pub fn withholding_records(self) -> impl Iterator<Item = AccountRecordWrite> {
        self.names().map(|name| AccountRecordWrite::Put {
            kind: KIND,
            name: name.to_owned(),
            value: Vec::new(),
            terms: Vec::new(),
        })
    }
}

impl FromIterator<ScramHash> for ScramHashes {
    fn from_iter<I: IntoIterator<Item = ScramHash>>(hashes: I) -> Self {
        Self(
            hashes
                .into_iter()
                .fold(0, |bits, it| bits | (1 << it as u8)),
        )
    }
}

impl WithheldScram {
    pub(crate) fn of(&self, host: &str) -> ScramHashes {
        self.0.read().get(host).copied().unwrap_or_default()
    }
}

impl HostRecords<'_> {
    /// Reads the hashes that the host withholds.
    pub async fn withheld_scram(&self) -> Result<ScramHashes, StoreError> {
        let records = self
            .accounts
            .store
            .read_data(&self.host, KIND, None)
            .await?;
        Ok(records
            .iter()
            .filter_map(|it| SaslMechanism::named(&it.name)?.scram_hash())
            .collect())
    }

    /// Applies the stored hashes to this node's offers.
    pub async fn reload_withheld_scram(&self) -> Result<(), StoreError> {
        let hashes = self.withheld_scram().await?;
        self.accounts
            .withheld_scram
            .0
            .write()
            .insert(self.host.to_string(), hashes);
        Ok(())
    }

    /// Replaces the hashes that the host withholds.
    pub async fn withhold_scram(&self, hashes: ScramHashes) -> Result<(), AccountError> {
        let mut writes = vec![AccountRecordWrite::Clear { kind: KIND }];
        writes.extend(hashes.withholding_records());
        self.write_with_revision(writes).await
    }
}
