//! The layout of `data_dir`: the store, the secret, saved sessions, and the development certificate and accounts.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use rookery_storage_embedded::{StoreLock, StoreLockError};
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

use crate::error::NodeError;

/// The server's data directory (`data_dir`), which knows the paths of the files in it.
#[derive(Clone, Debug)]
pub struct DataDirectory {
    path: PathBuf,
}

/// The directory of the message log.
const MESSAGE_LOG_DIRECTORY: &str = "messages";

/// Length of the server's secret, in bytes.
const SECRET_BYTES: usize = 32;

// === impl DataDirectory ===

impl DataDirectory {
    /// The directory at `path`, which need not exist.
    pub fn at(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
        }
    }

    /// Creates the directory if it is missing, accessible only to this user.
    ///
    /// # Errors
    /// When the directory cannot be created or read.
    pub fn prepare(path: &Path) -> Result<Self, NodeError> {
        let failed = |source| NodeError::Directory {
            path: path.to_owned(),
            source,
        };
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
            .map_err(failed)?;
        fs::read_dir(path).map_err(failed)?;
        Ok(Self::at(path))
    }

    /// If the process runs as root, switches to the user who owns the data directory or its nearest existing ancestor.
    ///
    /// Otherwise root would create files that the server cannot use. Threads started afterwards also run as that user.
    ///
    /// # Errors
    /// When the switch fails.
    pub fn switch_to_owner(path: &Path) -> Result<(), NodeError> {
        // The owner of the `secret` file, if it exists, is the user that the server runs as.
        let secret = path.join("secret");
        let known = [secret.as_path()].into_iter().chain(path.ancestors());
        let mut known = known.map(|path| {
            if path.as_os_str().is_empty() {
                Path::new(".")
            } else {
                path
            }
        });
        let Some(owned) = known.find_map(|path| fs::metadata(path).ok()) else {
            return Ok(());
        };
        let (user, group) = (Uid::from_raw(owned.uid()), Gid::from_raw(owned.gid()));
        if user.is_root() || !geteuid().is_root() {
            return Ok(());
        }
        let gone_on = set_thread_groups(&groups_of(user))
            .and_then(|()| set_thread_res_gid(group, group, group))
            .and_then(|()| set_thread_res_uid(user, user, user));
        gone_on.map_err(|error| NodeError::Directory {
            path: path.to_owned(),
            source: io::Error::other(format!(
                "the directory belongs to user {}, and switching to that user failed: {error}",
                owned.uid()
            )),
        })
    }

    /// Whether root owns the directory.
    pub fn is_owned_by_root(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|owned| owned.uid() == 0)
    }

    /// Locks the directory against other servers. Two servers sharing it would have the same node identity.
    ///
    /// # Errors
    /// When another server holds the lock.
    pub(crate) fn lock(&self) -> Result<StoreLock, NodeError> {
        let path = self.path.join("node");
        StoreLock::take(&path).map_err(|error| match error {
            StoreLockError::Held(process) => NodeError::DirectoryInUse(self.path.clone(), process),
            StoreLockError::File(source) => NodeError::File {
                path: path.with_extension("lock"),
                source,
            },
        })
    }

    /// The file of the embedded store.
    pub fn store(&self) -> PathBuf {
        self.path.join("rookery.sqlite")
    }

    /// The directory of the message log, which is created if it is missing.
    ///
    /// # Errors
    /// When the directory cannot be created.
    pub fn messages(&self) -> Result<PathBuf, NodeError> {
        let path = self.path.join(MESSAGE_LOG_DIRECTORY);
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&path);
        match made {
            Ok(()) => Ok(path),
            Err(source) => Err(NodeError::Directory { path, source }),
        }
    }

    /// The directory of the message log below this data directory, if there is one.
    ///
    /// # Errors
    /// When its existence cannot be checked.
    pub fn find_messages(path: &Path) -> Result<Option<PathBuf>, NodeError> {
        let path = path.join(MESSAGE_LOG_DIRECTORY);
        match path.try_exists() {
            Ok(exists) => Ok(exists.then_some(path)),
            Err(source) => Err(NodeError::Directory { path, source }),
        }
    }

    /// The default directory for uploads.
    pub(crate) fn uploads(&self) -> PathBuf {
        self.path.join("uploads")
    }

    /// The directory of the Raft log.
    pub fn cluster(&self) -> PathBuf {
        self.path.join("cluster")
    }

    /// The file with the resumable sessions saved across a restart.
    pub(crate) fn saved_sessions(&self) -> PathBuf {
        self.path.join("hibernation")
    }

    /// The directory of the development certificate.
    pub(crate) fn tls(&self) -> PathBuf {
        self.path.join("tls")
    }

    /// The file with the JIDs and passwords of the development accounts.
    pub fn development_accounts(&self) -> PathBuf {
        self.path.join("development-accounts.txt")
    }

    /// The path of a file that another module manages.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Whether the server's secret has been generated.
    pub(crate) fn has_secret(&self) -> bool {
        self.path.join("secret").exists()
    }

    /// Reads the server's secret, or generates it at the first start.
    ///
    /// # Errors
    /// When the secret file cannot be read or written, or has the wrong length.
    pub fn secret(&self) -> Result<[u8; SECRET_BYTES], NodeError> {
        let path = self.path.join("secret");
        match fs::read(&path) {
            Ok(bytes) => bytes.try_into().map_err(|_| NodeError::Secret(path)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let mut secret = [0; SECRET_BYTES];
                getrandom::fill(&mut secret).map_err(NodeError::Randomness)?;
                write_private(&path, &secret)?;
                Ok(secret)
            }
            Err(source) => Err(NodeError::File { path, source }),
        }
    }

    /// Replaces the server's secret with that of its store or of a backup.
    ///
    /// # Errors
    /// When the secret file cannot be read or written.
    pub fn replace_secret(&self, secret: &[u8; SECRET_BYTES]) -> Result<(), NodeError> {
        if self.secret()? == *secret {
            return Ok(());
        }
        write_private(&self.path.join("secret"), secret)
    }
}

/// The groups that a service of this user gets; none if the system does not know the user.
fn groups_of(user: Uid) -> Vec<Gid> {
    let output = Command::new("id")
        .args(["-G", &user.as_raw().to_string()])
        .output();
    String::from_utf8_lossy(&output.map(|it| it.stdout).unwrap_or_default())
        .split_whitespace()
        .filter_map(|it| it.parse().ok().map(Gid::from_raw))
        .collect()
}

/// Atomically writes a file that only this user can read.
pub(crate) fn write_private(path: &Path, contents: &[u8]) -> Result<(), NodeError> {
    let new = path.with_extension("new");
    let write = || -> io::Result<()> {
        if let Err(error) = fs::remove_file(&new)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&new)?;
        file.write_all(contents)?;
        file.sync_all()?;
        fs::rename(&new, path)?;
        // Sync the directory, or a power loss could undo the rename.
        path.parent()
            .map_or(Ok(()), |parent| File::open(parent)?.sync_all())
    };
    write().map_err(|source| NodeError::File {
        path: path.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_secret_is_made_once_and_for_this_user_only() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("data");
        let data = DataDirectory::prepare(&path).unwrap();
        let secret = data.secret().unwrap();
        assert_eq!(
            DataDirectory::prepare(&path).unwrap().secret().unwrap(),
            secret
        );
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&path), 0o700);
        assert_eq!(mode(&path.join("secret")), 0o600);
        data.replace_secret(&[7; SECRET_BYTES]).unwrap();
        assert_eq!(data.secret().unwrap(), [7; SECRET_BYTES]);
        assert_eq!(mode(&path.join("secret")), 0o600);
    }

    #[test]
    fn a_directory_is_that_of_one_server() {
        let directory = tempfile::tempdir().unwrap();
        let data = DataDirectory::prepare(directory.path()).unwrap();
        let lock = data.lock().unwrap();
        let refused = data.lock().unwrap_err().to_string();
        assert!(refused.contains("data_dir"), "{refused}");
        drop(lock);
        data.lock().unwrap();
    }

    #[test]
    fn a_damaged_secret_is_not_used() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("secret"), "short").unwrap();
        let data = DataDirectory::prepare(directory.path()).unwrap();
        assert!(matches!(data.secret(), Err(NodeError::Secret(_))));
    }

    #[test]
    fn a_file_in_the_place_of_the_directory_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = DataDirectory::prepare(file.path()).unwrap_err().to_string();
        assert!(error.contains("data_dir") && error.contains(&file.path().display().to_string()));
    }
}
