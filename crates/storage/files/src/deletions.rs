//! Queue of deleted accounts whose files could not be removed yet.
//!
//! Each entry is an empty file in a directory of this node, so it survives a restart and an outage of the bucket. The
//! store has a copy (`marker`), because that directory can be lost too.

use std::io;
use std::path::PathBuf;

use tokio::fs;

use crate::address::is_id;

/// Maximum number of deleted accounts whose files await removal. When the queue is this long, deleting another account
/// fails until the upload directory or bucket is available again.
const MAX_PENDING: usize = 10_000;

/// A pending removal of all files of one deleted account.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AccountFilesDeletion {
    /// The account's folder.
    pub(crate) folder: String,
    /// When the last upload slot issued to the account expires, in seconds since the Unix epoch.
    pub(crate) until: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct FileDeletionQueue {
    pub(crate) directory: PathBuf,
}

// === impl FileDeletionQueue ===

impl FileDeletionQueue {
    /// Adds a deletion to the queue, and syncs it to disk.
    pub(crate) async fn add(&self, deletion: &AccountFilesDeletion) -> io::Result<()> {
        if self.list().await?.len() >= MAX_PENDING {
            return Err(io::Error::other("too many file deletions are pending"));
        }
        fs::create_dir_all(&self.directory).await?;
        let path = self.path(deletion);
        fs::write(&path, b"").await?;
        // Sync the new file and its parent directories up to the data directory, because those
        // directories may have just been created.
        for path in path.ancestors().take(4).filter(|path| path.exists()) {
            fs::File::open(path).await?.sync_all().await?;
        }
        Ok(())
    }

    pub(crate) async fn remove(&self, deletion: &AccountFilesDeletion) -> io::Result<()> {
        match fs::remove_file(self.path(deletion)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    pub(crate) async fn list(&self) -> io::Result<Vec<AccountFilesDeletion>> {
        let mut entries = match fs::read_dir(&self.directory).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut deletions = Vec::new();
        while let Some(entry) = entries.next_entry().await? {
            deletions.extend(
                entry
                    .file_name()
                    .to_str()
                    .and_then(AccountFilesDeletion::parse),
            );
        }
        Ok(deletions)
    }

    fn path(&self, deletion: &AccountFilesDeletion) -> PathBuf {
        self.directory.join(deletion.name())
    }
}

// === impl AccountFilesDeletion ===

impl AccountFilesDeletion {
    pub(crate) fn name(&self) -> String {
        format!("v1.{}.{}", self.folder, self.until)
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (folder, until) = name.strip_prefix("v1.")?.split_once('.')?;
        Some(Self {
            folder: is_id(folder).then(|| folder.to_owned())?,
            until: until.parse().ok()?,
        })
    }
}
