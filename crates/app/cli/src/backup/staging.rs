//! Makes a full restore into the embedded store atomic, so that no server starts with a partial restore.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use rookery_backup::RestoreSummary;
use rookery_config::RookeryConfig;
use rookery_node::{DataDirectory, NodeError, StoreKindMark, has_user_data};
use rookery_storage::StoreError;
use rookery_storage::backup::AccountExportStore;
use rookery_storage_embedded::{
    BackupSourceError, EmbeddedBackupSource, EmbeddedDurability, EmbeddedOpenError, StoreLock,
    StoreLockError,
};
use tokio::runtime::Runtime;

use super::replacing::{not_empty, start_afresh, warn_of_replacement};
use crate::exit::CliError;

/// The directory inside `data_dir` that a full restore writes to, before its files replace the store.
const STAGING_DIRECTORY: &str = "restoring";

/// Runs `restore` on a staging directory, whose files then replace the empty store.
pub(super) fn replace_store(
    config: &RookeryConfig,
    runtime: &Runtime,
    restore: impl FnOnce(&RookeryConfig, &DataDirectory) -> Result<RestoreSummary, CliError>,
) -> Result<RestoreSummary, CliError> {
    let data = &config.data_dir;
    let directory = DataDirectory::prepare(data)?;
    let _node = lock(&data.join("node"))?;
    let _store = lock(&directory.store())?;
    let (is_filled, has_records) = contents(config, runtime)?;
    if is_filled {
        return Err(not_empty(config));
    }
    let staging = data.join(STAGING_DIRECTORY);
    remove(&staging)?;
    let mut config = config.clone();
    // Skip syncing each write: the whole staging directory is synced once, at the end.
    config.store.embedded.durability = EmbeddedDurability::Unsynced;
    config.store.log.durability = EmbeddedDurability::Unsynced;
    let restored = restore(&config, &DataDirectory::prepare(&staging)?).and_then(|restored| {
        sync(&staging).map_err(|error| unusable(&staging, error))?;
        let moved = move_files(&staging, data, &directory.store());
        moved.map_err(|error| unusable(data, error))?;
        if has_records {
            warn_of_replacement();
        }
        Ok(restored)
    });
    remove(&staging)?;
    restored
}

fn lock(path: &Path) -> Result<StoreLock, CliError> {
    StoreLock::take(path).map_err(|error| match error {
        StoreLockError::Held(process) => {
            let path = path.to_owned();
            NodeError::from(EmbeddedOpenError::InUse { path, process }).into()
        }
        StoreLockError::File(error) => unusable(path, error),
    })
}

fn unusable(path: &Path, error: io::Error) -> CliError {
    let path = path.to_owned();
    NodeError::File {
        path,
        source: error,
    }
    .into()
}

/// Whether the embedded store has users' data, and whether it has any record. Fails if it cannot be read, or if
/// `data_dir` belongs to another kind of store.
pub(super) fn contents(
    config: &RookeryConfig,
    runtime: &Runtime,
) -> Result<(bool, bool), CliError> {
    let directory = DataDirectory::at(&config.data_dir);
    StoreKindMark::new(config, &directory).check_embedded()?;
    if !directory.store().exists() {
        return Ok((false, false));
    }
    let unknown = |error: String| CliError::Refused(format!("{error}; {}", start_afresh(config)));
    let files = match EmbeddedBackupSource::open(&directory.store(), &directory.messages()?) {
        Ok(files) => files,
        Err(BackupSourceError::Missing(_)) => return Ok((false, false)),
        Err(error) => return Err(unknown(error.to_string())),
    };
    let read = async {
        Ok((
            has_user_data(&files).await?,
            !files.hosts().await?.is_empty(),
        ))
    };
    (runtime.block_on(read)).map_err(|error: StoreError| unknown(error.to_string()))
}

fn remove(path: &Path) -> Result<(), CliError> {
    remove_any(path).map_err(|error| unusable(path, error))
}

/// Removes a file or a directory, if it exists.
fn remove_any(path: &Path) -> io::Result<()> {
    let removed = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Syncs all files and directories below `folder`.
fn sync(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            sync(&path)?;
        } else {
            File::open(path)?.sync_all()?;
        }
    }
    File::open(folder)?.sync_all()
}

/// Replaces the empty store with the restored files. The database file moves last, so that an interrupted move leaves
/// no database rather than an incomplete store.
fn move_files(from: &Path, to: &Path, store: &Path) -> io::Result<()> {
    for ending in ["", "-wal", "-shm"] {
        let mut earlier = store.as_os_str().to_owned();
        earlier.push(ending);
        remove_any(earlier.as_ref())?;
    }
    let mut names = Vec::new();
    for entry in fs::read_dir(from)? {
        names.push(entry?.file_name());
    }
    names.sort_by_key(|name| store.file_name() == Some(name));
    let is_lock = |name: &OsString| Path::new(name).extension() == Some("lock".as_ref());
    for name in names.iter().filter(|name| !is_lock(name)) {
        remove_any(&to.join(name))?;
        fs::rename(from.join(name), to.join(name))?;
    }
    File::open(to)?.sync_all()
}
