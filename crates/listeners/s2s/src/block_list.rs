//! Block lists of remote users and domains, in the format of the public lists that XMPP operators share.

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use rookery_lifecycle::{Clock, ReloadableSettings};
use rookery_stanza::{BareJid, Jid};
use rookery_telemetry::{ReloadMetrics, ReloadedFileKind};
use sha2::{Digest, Sha256};

/// Blocked JIDs and domains (including their subdomains), each in plain text or as its SHA-256.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct BlockList {
    plain_entries: HashSet<String>,
    hashed_entries: HashSet<[u8; 32]>,
}

/// An unusable block list file.
#[derive(Debug, thiserror::Error)]
pub enum BlockListError {
    /// A block list file cannot be read.
    #[error("federation.block_lists: {0} cannot be read: {1}")]
    Unreadable(PathBuf, String),
    /// A line of a block list file is not a valid entry.
    #[error("federation.block_lists: line {1} of {0} is not a domain, a JID or a SHA-256 hash")]
    Malformed(PathBuf, usize),
}

/// The block list files, reloaded when they change.
#[derive(Debug)]
pub(crate) struct BlockListFiles {
    paths: Vec<PathBuf>,
    current_list: ReloadableSettings<BlockList>,
    /// Hash of the files' contents at the last check.
    contents_hash: Mutex<u64>,
    files: ReloadMetrics,
    clock: Clock,
}

// === impl BlockListFiles ===

impl BlockListFiles {
    pub(crate) fn new(paths: &[PathBuf], files: ReloadMetrics, clock: Clock) -> Self {
        Self {
            paths: paths.to_owned(),
            current_list: ReloadableSettings::new(BlockList::default()),
            contents_hash: Mutex::default(),
            files,
            clock,
        }
    }

    /// A shared handle that always yields the most recently loaded block list.
    pub(crate) fn current_list(&self) -> ReloadableSettings<BlockList> {
        self.current_list.clone()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Reloads the lists if the files have changed. Keeps the old lists if any file is unusable. Does blocking I/O.
    pub(crate) fn reload(&self) -> Result<(), BlockListError> {
        let read =
            |path: &PathBuf| std::fs::read_to_string(path).map_err(|error| error.to_string());
        let contents: Vec<_> = self.paths.iter().map(read).collect();
        let now = BuildHasherDefault::<DefaultHasher>::default().hash_one(&contents);
        if std::mem::replace(&mut *self.contents_hash.lock(), now) == now {
            return Ok(());
        }
        let mut list = BlockList::default();
        let added = self.paths.iter().zip(contents);
        let added = added.map(|(path, contents)| list.add_all(path, contents));
        if let Err(error) = added.collect::<Result<(), _>>() {
            self.files.record_failure(ReloadedFileKind::BlockLists);
            return Err(error);
        }
        self.current_list.set(list);
        self.files
            .record_success(ReloadedFileKind::BlockLists, self.clock.unix_seconds());
        Ok(())
    }
}

// === impl BlockList ===

impl BlockList {
    /// Parses the contents of a block list file, and adds its entries to this list.
    fn add_all(
        &mut self,
        path: &Path,
        contents: Result<String, String>,
    ) -> Result<(), BlockListError> {
        let contents =
            contents.map_err(|error| BlockListError::Unreadable(path.to_owned(), error))?;
        for (number, line) in contents.trim_start_matches('\u{feff}').lines().enumerate() {
            let entry = line.split('#').next().unwrap_or_default().trim();
            if !entry.is_empty() && !self.add(entry) {
                return Err(BlockListError::Malformed(path.to_owned(), number + 1));
            }
        }
        Ok(())
    }

    pub(crate) fn len(&self) -> usize {
        self.plain_entries.len() + self.hashed_entries.len()
    }

    /// Removes an entry from the block list; false if it was not listed.
    pub(crate) fn remove(&mut self, entry: &str) -> bool {
        match hash(entry) {
            Some(hash) => self.hashed_entries.remove(&hash),
            None => BareJid::parse(entry).is_ok_and(|jid| self.plain_entries.remove(jid.as_str())),
        }
    }

    /// Adds an entry to the block list; false if the entry is malformed.
    pub(crate) fn add(&mut self, entry: &str) -> bool {
        if let Some(hash) = hash(entry) {
            self.hashed_entries.insert(hash);
            return true;
        }
        let jid = BareJid::parse(entry);
        self.plain_entries
            .extend(jid.iter().map(ToString::to_string));
        jid.is_ok()
    }

    /// Whether the JID, its domain or a parent domain is listed.
    pub(crate) fn contains_jid(&self, somebody: &Jid) -> bool {
        if self.plain_entries.is_empty() && self.hashed_entries.is_empty() {
            return false;
        }
        let domain = somebody.domain();
        let above = domain
            .match_indices('.')
            .filter_map(|(at, _)| domain.get(at + 1..));
        let account = somebody.bare().to_string();
        let mut names = [&*account, domain].into_iter().chain(above);
        names.any(|name| {
            self.plain_entries.contains(name)
                || !self.hashed_entries.is_empty()
                    && self
                        .hashed_entries
                        .contains(&*Sha256::digest(name.as_bytes()))
        })
    }
}

fn hash(entry: &str) -> Option<[u8; 32]> {
    let hash = HEXLOWER.decode(entry.to_ascii_lowercase().as_bytes());
    hash.ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use rookery_telemetry::MetricRegistry;

    use super::*;

    fn list(contents: &str) -> Result<BlockList, BlockListError> {
        let mut list = BlockList::default();
        let added = list.add_all(Path::new("list"), Ok(contents.to_owned()));
        added.map(|()| list)
    }

    #[test]
    fn block_list_matches_jids_and_domains_in_plain_text_or_by_hash() {
        let list = list(
            "\u{feff}# those of today\r\nbad.example\r\nTybalt@capulet.example # rude\n\n\
             9F86D081884C7D659A2FEAA0C55AD015A3BF4F1B2B0B822CD15D6C15B0F00A08\n",
        );
        let list = list.unwrap();
        let names = |jid| list.contains_jid(&Jid::parse(jid).unwrap());
        for blocked in [
            "a@bad.example/x",
            "b.bad.example",
            "tybalt@capulet.example/x",
            "me@test",
        ] {
            assert!(names(blocked), "{blocked}");
        }
        for other in [
            "notbad.example",
            "juliet@capulet.example",
            "capulet.example",
        ] {
            assert!(!names(other), "{other}");
        }
    }

    #[test]
    fn error_gives_the_number_of_the_invalid_line() {
        let error = list("a.example\n@@\n").unwrap_err().to_string();
        assert!(error.contains("line 2 of "), "{error}");
    }

    #[test]
    fn reload_applies_a_valid_list_and_ignores_an_invalid_one() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let files = ReloadMetrics::of(&MetricRegistry::new());
        let lists = BlockListFiles::new(&[file.path().to_owned()], files, Clock::system());
        let (holds, tybalt) = (
            lists.current_list(),
            Jid::parse("tybalt@capulet.example").unwrap(),
        );
        for (contents, is_good, names) in [
            ("capulet.example", true, true),
            ("@@", false, true),
            ("", true, false),
        ] {
            std::fs::write(&file, contents).unwrap();
            assert_eq!(lists.reload().is_ok(), is_good, "{contents}");
            assert!(lists.reload().is_ok(), "an error is reported only once");
            assert_eq!(holds.get().contains_jid(&tybalt), names, "{contents}");
        }
    }
}
