//! Notices that `data_dir` was last used with another kind of store, which has the data that the configured one lacks.

use rookery_config::{RookeryConfig, StoreKind};
use rookery_identity::{Attachment, StoreMismatch, StoreState};
use rookery_storage_embedded::{BackupSourceError, EmbeddedBackupSource};

use super::volume;
use crate::directory::{DataDirectory, write_private};
use crate::error::NodeError;
use crate::stores::has_user_data;

/// Holds the value of `store.kind`. Releases before 0.3.0 did not write it.
const FILE: &str = "store-kind";
const EMBEDDED: &str = "embedded";

/// Compares the configured kind of store with the one that `data_dir` remembers. All methods block.
#[derive(Clone, Debug)]
pub struct StoreKindMark {
    directory: DataDirectory,
    configured: &'static str,
}

impl StoreKindMark {
    /// The mark in `directory`.
    pub fn new(config: &RookeryConfig, directory: &DataDirectory) -> Self {
        Self {
            directory: directory.clone(),
            configured: match config.store.kind {
                StoreKind::Embedded => EMBEDDED,
                StoreKind::Postgres => "postgres",
                StoreKind::Redis => "redis",
            },
        }
    }

    /// Records that the directory belongs to the configured kind of store from now on.
    pub fn accept(&self) -> Result<(), NodeError> {
        self.write(self.configured)
    }

    /// Fails if the embedded store is configured, and the directory was last used with a shared store.
    pub fn check_embedded(&self) -> Result<(), NodeError> {
        let other = self.left_for()?;
        other.map_or(Ok(()), |it| Err(StoreMismatch::OtherKind(it).into()))
    }

    /// Hands the directory to the embedded store for a copy. Fails if that still has the data from before a move, which
    /// would mix with the copy.
    pub async fn accept_for_copy(&self) -> Result<(), NodeError> {
        if self.left_for()?.is_some() && self.has_embedded_data().await? {
            return Err(NodeError::FormerEmbeddedStore(self.directory.store()));
        }
        self.accept()
    }

    /// Updates the mark for a server that has opened its store. A shared store is accepted only after its check.
    pub(crate) fn note_start(&self) -> Result<(), NodeError> {
        if self.configured == EMBEDDED
            && let Some(known) = volume::attachment(&self.directory)?
        {
            let filled_at = u64::MAX;
            volume::save_attachment(&self.directory, &Attachment { filled_at, ..known })?;
        }
        // Joining a cluster would hide that an unmarked directory is that of an embedded store.
        if self.configured == EMBEDDED || self.other()?.as_deref() == Some(EMBEDDED) {
            self.write(EMBEDDED)?;
        }
        Ok(())
    }

    /// The mismatch of a shared store that has not got the data of the directory's previous store.
    pub(super) async fn mismatch(
        &self,
        state: &StoreState,
    ) -> Result<Option<StoreMismatch>, NodeError> {
        let Some(other) = self.other()? else {
            return Ok(None);
        };
        let own = volume::keys_if_any(&self.directory)?.map(|it| it.fingerprint());
        // Until the embedded store has been served, the shared store that it was copied from stays current.
        let known = volume::attachment(&self.directory)?.filter(|_| other != EMBEDDED);
        // A copy, a restore and an adoption each start a generation.
        let is_successor = state.identity.as_ref().is_some_and(|it| match &known {
            Some(known) => it.generation > known.generation,
            None => it.generation > 0 || Some(&it.fingerprint) == own.as_ref(),
        });
        let is_lost = !is_successor && (other != EMBEDDED || self.has_embedded_data().await?);
        Ok(is_lost.then_some(StoreMismatch::OtherKind(other)))
    }

    /// The kind of shared store that the directory was last used with, if the embedded store is configured.
    pub fn left_for(&self) -> Result<Option<String>, NodeError> {
        if self.configured == EMBEDDED {
            self.other()
        } else {
            Ok(None)
        }
    }

    /// The kind that the directory was last used with, unless that is the configured one.
    fn other(&self) -> Result<Option<String>, NodeError> {
        let last = if let Some(marked) = self.read()? {
            Some(marked)
        } else if volume::has_served_shared_store(&self.directory)? {
            (self.configured == EMBEDDED).then(|| "postgres or redis".to_owned())
        } else {
            self.directory.store().exists().then(|| EMBEDDED.to_owned())
        };
        Ok(last.filter(|it| it != self.configured))
    }

    async fn has_embedded_data(&self) -> Result<bool, NodeError> {
        let store = self.directory.store();
        if !store.exists() {
            return Ok(false);
        }
        // A store that is damaged, or not migrated yet, may have data.
        Ok(
            match EmbeddedBackupSource::open(&store, &self.directory.messages()?) {
                Ok(files) => has_user_data(&files).await.unwrap_or(true),
                Err(error) => !matches!(error, BackupSourceError::Missing(_)),
            },
        )
    }

    fn read(&self) -> Result<Option<String>, NodeError> {
        let bytes = volume::read(&self.directory.file(FILE))?;
        Ok(bytes.map(|it| String::from_utf8_lossy(&it).trim().to_owned()))
    }

    fn write(&self, kind: &str) -> Result<(), NodeError> {
        if self.read()?.as_deref() == Some(kind) {
            return Ok(());
        }
        write_private(&self.directory.file(FILE), format!("{kind}\n").as_bytes())
    }
}
