//! The files in `data_dir` that hold a node's keys, and what it remembers of its store. All functions block.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::UNIX_EPOCH;

use rookery_cluster::ClusterError;
use rookery_identity::{Attachment, NodeVolume, ServerKeys};

use crate::directory::{DataDirectory, write_private};
use crate::error::NodeError;

/// Missing until the token key is rotated or restored.
const TOKEN_KEY: &str = "token-key";
const ATTACHMENT: &str = "store.json";
/// An empty file whose modification time is that of the embedded store's last backup.
const LAST_BACKUP: &str = "last-backup";

/// Reads the keys: the originals with the embedded store, and otherwise a copy. Generates them if there are none.
pub(crate) fn keys(directory: &DataDirectory) -> Result<ServerKeys, NodeError> {
    let mut keys = ServerKeys::new(directory.secret()?);
    let path = directory.file(TOKEN_KEY);
    if let Some(bytes) = read(&path)? {
        keys.token_key = bytes.try_into().map_err(|_| NodeError::Secret(path))?;
    }
    Ok(keys)
}

/// Like [`keys`], but never generates them, which a running server must not do.
pub(super) fn keys_if_any(directory: &DataDirectory) -> Result<Option<ServerKeys>, NodeError> {
    directory.has_secret().then(|| keys(directory)).transpose()
}

pub(super) fn save_keys(directory: &DataDirectory, keys: &ServerKeys) -> Result<(), NodeError> {
    directory.replace_secret(&keys.secret)?;
    write_private(&directory.file(TOKEN_KEY), &keys.token_key)
}

/// Brings the copy of a shared store's keys up to date. 0.1.0 reads the secret from the node's cluster identity.
pub(super) fn copy_keys(directory: &DataDirectory, stored: &ServerKeys) -> Result<(), NodeError> {
    if keys(directory)? != *stored {
        save_keys(directory, stored)?;
    }
    let saved = rookery_cluster::save_secret(&directory.cluster(), stored.secret);
    Ok(saved.map_err(ClusterError::from)?)
}

pub(super) fn attachment(directory: &DataDirectory) -> Result<Option<Attachment>, NodeError> {
    let path = directory.file(ATTACHMENT);
    let attachment = read(&path)?.map(|bytes| serde_json::from_slice(&bytes));
    attachment.transpose().map_err(|error| NodeError::File {
        path,
        source: error.into(),
    })
}

pub(super) fn describe(
    directory: &DataDirectory,
    is_clustered: bool,
) -> Result<NodeVolume, NodeError> {
    let attachment = attachment(directory)?;
    let cluster = rookery_cluster::membership_in(&directory.cluster());
    Ok(NodeVolume {
        attachment,
        cluster: cluster.map_err(ClusterError::from)?,
        is_clustered,
    })
}

pub(super) fn has_served_shared_store(directory: &DataDirectory) -> Result<bool, NodeError> {
    let volume = describe(directory, false)?;
    Ok(volume.attachment.is_some() || volume.cluster.is_some())
}

pub(super) fn save_attachment(
    directory: &DataDirectory,
    attachment: &Attachment,
) -> Result<(), NodeError> {
    let json = serde_json::to_vec(attachment).unwrap_or_default();
    write_private(&directory.file(ATTACHMENT), &json)
}

pub(super) fn record_backup(directory: &DataDirectory) -> Result<(), NodeError> {
    write_private(&directory.file(LAST_BACKUP), b"")
}

/// The time of the embedded store's last backup in Unix milliseconds, or 0.
pub(super) fn last_backup(directory: &DataDirectory) -> u64 {
    let modified = fs::metadata(directory.file(LAST_BACKUP)).and_then(|it| it.modified());
    let age = modified
        .ok()
        .and_then(|it| it.duration_since(UNIX_EPOCH).ok());
    age.map_or(0, |it| it.as_secs().saturating_mul(1000))
}

pub(super) fn read(path: &Path) -> Result<Option<Vec<u8>>, NodeError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        Err(source) => Err(NodeError::File {
            path: path.to_owned(),
            source,
        }),
    }
}
