//! The Unix socket for administration by the server's own user.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

/// Maximum length of a Unix socket path on Linux, in bytes.
const MAX_PATH_BYTES: usize = 107;

/// A bound Unix socket that is not served yet. Dropping it removes its file.
#[derive(Debug)]
pub struct AdminSocket {
    pub(crate) listener: UnixListener,
    pub(crate) owner: u32,
    pub(crate) file: SocketFileGuard,
}

/// Removes the socket's file on drop.
#[derive(Debug)]
pub(crate) struct SocketFileGuard(PathBuf);

/// Why the administration socket could not be created.
#[derive(Debug, thiserror::Error)]
pub enum AdminSocketError {
    /// The path is too long for a socket.
    #[error(
        "the path of the administration socket {} is longer than {MAX_PATH_BYTES} bytes; set admin.socket to a shorter one",
        .0.display()
    )]
    TooLong(PathBuf),
    /// A system call failed.
    #[error("cannot create the administration socket {}: {source}", path.display())]
    Io {
        /// The path of the socket.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
}

// === impl AdminSocket ===

impl AdminSocket {
    /// Listens on `path`, replacing a socket left by an earlier process. The caller must hold the store's lock, which
    /// guarantees that no other server is running.
    ///
    /// # Errors
    /// Fails if the path is too long or a system call fails.
    pub fn bind(path: &Path) -> Result<Self, AdminSocketError> {
        if path.as_os_str().len() > MAX_PATH_BYTES {
            return Err(AdminSocketError::TooLong(path.to_owned()));
        }
        let bind = || {
            match fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            let listener = UnixListener::bind(path)?;
            let file = SocketFileGuard(path.to_owned());
            fs::set_permissions(path, Permissions::from_mode(0o600))?;
            let owner = fs::metadata(path)?.uid();
            Ok(Self {
                listener,
                owner,
                file,
            })
        };
        bind().map_err(|source| AdminSocketError::Io {
            path: path.to_owned(),
            source,
        })
    }
}

impl Drop for SocketFileGuard {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.0) {
            tracing::debug!(%error, "cannot remove the administration socket");
        }
    }
}
