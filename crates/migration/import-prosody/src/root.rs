//! Access to the data directory that does not follow links out of it.

use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use rookery_import_stream::{ReadError, Report};

/// The canonical path of the data directory.
pub(crate) struct Root(PathBuf);

impl Root {
    pub(crate) fn open(path: &Path) -> Result<Self, ReadError> {
        let root = fs::read_dir(path).and_then(|_| path.canonicalize());
        root.map(Self)
            .map_err(|error| ReadError::io(path.display(), &error))
    }

    /// Whether `name` is a directory or a link to one, wherever that leads.
    pub(crate) fn is_directory(&self, name: &str) -> bool {
        self.0.join(name).is_dir()
    }

    /// The size of a file, or 0 if it is unknown.
    pub(crate) fn size(&self, name: &str) -> u64 {
        self.0
            .join(name)
            .symlink_metadata()
            .map_or(0, |it| it.len())
    }

    /// Finds a regular file.
    pub(crate) fn file(&self, name: &str) -> io::Result<(PathBuf, Metadata)> {
        let path = self.resolve(name)?;
        let metadata = path.metadata()?;
        if !metadata.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        Ok((path, metadata))
    }

    /// The sorted names in a directory. Reports a directory that exists and cannot be read.
    pub(crate) fn list(&self, directory: &str, report: &mut Report) -> Vec<String> {
        let names: io::Result<Vec<String>> = self.resolve(directory).and_then(|path| {
            fs::read_dir(path)?
                .map(|it| Ok(it?.file_name().to_string_lossy().into()))
                .collect()
        });
        let mut names = names.unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                report.incomplete(directory, error);
            }
            Vec::new()
        });
        names.sort_unstable();
        // A file that the server replaces meanwhile can be listed twice.
        names.dedup();
        names
    }

    fn resolve(&self, name: &str) -> io::Result<PathBuf> {
        let path = self.0.join(name);
        match path.canonicalize() {
            Ok(path) if path.starts_with(&self.0) => Ok(path),
            Ok(_) => Err(io::Error::other("the path leads out of the data directory")),
            Err(_) if path.is_symlink() => Err(io::Error::other("broken symbolic link")),
            Err(error) => Err(error),
        }
    }
}
