//! The repository's files: all that `.gitignore` does not exclude.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The repository that this program was built from.
#[derive(Debug)]
pub(crate) struct GitRepository {
    root: PathBuf,
    /// The paths of all files, relative to the repository root and separated by `/`.
    files: BTreeSet<String>,
}

/// Why the repository's files cannot be accessed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RepositoryError {
    #[error("cannot list the files: {0}")]
    List(#[from] ignore::Error),
    #[error("cannot read {path}: {source}")]
    Read { path: String, source: io::Error },
    #[error("cannot write {path}: {source}")]
    Write { path: String, source: io::Error },
}

impl GitRepository {
    /// Lists the files.
    pub(crate) fn open() -> Result<Self, RepositoryError> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mut walk = ignore::WalkBuilder::new(&root);
        walk.hidden(false).parents(false).require_git(false);
        let mut files = BTreeSet::new();
        for entry in walk.filter_entry(|it| it.file_name() != ".git").build() {
            let path = entry?.into_path();
            if let Ok(relative) = path.strip_prefix(&root)
                && path.is_file()
            {
                files.insert(relative.to_string_lossy().into_owned());
            }
        }
        Ok(Self { root, files })
    }

    /// The paths of all files, sorted and relative to the repository root.
    pub(crate) fn files(&self) -> impl Iterator<Item = &str> {
        self.files.iter().map(String::as_str)
    }

    /// The Rust sources of the crates and of the test crates.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &str> {
        self.files().filter(|path| {
            extension(path) == Some("rs")
                && (path.starts_with("crates/") || path.starts_with("tests/"))
        })
    }

    /// The name of the nearest folder above a file that has a `Cargo.toml`.
    pub(crate) fn crate_of<'a>(&self, mut path: &'a str) -> Option<&'a str> {
        loop {
            (path, _) = path.rsplit_once('/')?;
            if self.files.contains(&format!("{path}/Cargo.toml")) {
                return path.rsplit('/').next();
            }
        }
    }

    /// Whether a path names a file, or a folder with files in it.
    pub(crate) fn contains(&self, path: &str) -> bool {
        let path = path.trim_end_matches('/');
        self.files.contains(path)
            || self
                .files
                .range(format!("{path}/")..)
                .next()
                .is_some_and(|next| {
                    next.strip_prefix(path)
                        .is_some_and(|rest| rest.starts_with('/'))
                })
    }

    /// The size of a file in bytes.
    pub(crate) fn size(&self, path: &str) -> Result<u64, RepositoryError> {
        fs::metadata(self.root.join(path))
            .map(|metadata| metadata.len())
            .map_err(|source| RepositoryError::Read {
                path: path.to_owned(),
                source,
            })
    }

    /// Reads a file as text; `None` if it is not valid UTF-8.
    pub(crate) fn text(&self, path: &str) -> Result<Option<String>, RepositoryError> {
        let bytes = fs::read(self.root.join(path)).map_err(|source| RepositoryError::Read {
            path: path.to_owned(),
            source,
        })?;
        Ok(String::from_utf8(bytes).ok())
    }

    /// Writes a file, creating its directory if needed.
    pub(crate) fn replace(&self, path: &str, text: &str) -> Result<(), RepositoryError> {
        let target = self.root.join(path);
        let write = || {
            if let Some(folder) = target.parent() {
                fs::create_dir_all(folder)?;
            }
            fs::write(&target, text)
        };
        write().map_err(|source| RepositoryError::Write {
            path: path.to_owned(),
            source,
        })
    }

    /// An in-memory repository, for tests that need only file names.
    #[cfg(test)]
    pub(crate) fn of(files: &[&str]) -> Self {
        Self {
            root: PathBuf::new(),
            files: files.iter().map(|path| (*path).to_owned()).collect(),
        }
    }
}

/// The extension of a path.
pub(crate) fn extension(path: &str) -> Option<&str> {
    path.rsplit_once('.').map(|(_, ending)| ending)
}

#[cfg(test)]
mod tests {
    use super::GitRepository;

    #[test]
    fn repository_contains_only_its_files_and_their_folders() {
        let repository = GitRepository::of(&["crates/xml/src/lib.rs", "docs.md", "docs-old/a.md"]);
        for path in ["crates/xml/src/lib.rs", "crates/xml", "crates/", "docs-old"] {
            assert!(repository.contains(path), "{path}");
        }
        for path in ["crates/xm", "docs", "lib.rs"] {
            assert!(!repository.contains(path), "{path}");
        }
    }
}
