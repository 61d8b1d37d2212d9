//! Reads a file again and again, and notices when its content changes.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};

/// A block list file or phrase file that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {path}: {problem}")]
pub struct ListFileError {
    key: &'static str,
    path: PathBuf,
    problem: String,
}

/// The state of a file at its last read.
#[derive(Debug, Default)]
pub(crate) struct WatchedFile {
    hash: Option<u64>,
    pub(crate) error: Option<ListFileError>,
    /// Whether any version of the file was usable.
    pub(crate) is_loaded: bool,
}

impl WatchedFile {
    /// Returns the parsed file if it has changed and is usable. `key` is the setting that names it. Blocks on I/O.
    pub(crate) fn reload<T>(
        &mut self,
        key: &'static str,
        path: &Path,
        parse: fn(&str) -> Result<T, String>,
    ) -> Option<T> {
        let text =
            std::fs::read_to_string(path).map_err(|error| format!("cannot be read: {error}"));
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((path, &text));
        if self.hash.replace(hash) == Some(hash) {
            return None;
        }
        let parsed = text.and_then(|it| parse(&it));
        self.is_loaded |= parsed.is_ok();
        self.error = parsed.as_ref().err().map(|problem| ListFileError {
            key,
            path: path.to_owned(),
            problem: problem.clone(),
        });
        parsed.ok()
    }
}

/// The trimmed lines of a file with their numbers, without empty lines and comment lines.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().flat_map(|it| it.split('\r'));
    // Files that were concatenated have a byte order mark at the start of a later line.
    let lines = lines.map(|it| it.trim_start_matches('\u{feff}').trim());
    (1..)
        .zip(lines)
        .filter(|(_, it)| !it.is_empty() && !it.starts_with('#'))
}
