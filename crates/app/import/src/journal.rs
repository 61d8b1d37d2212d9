//! The state file: what earlier passes have stored for each owner.
//!
//! After a header, each line has the state of one owner as JSON, and the last one counts. A line marks the owner as
//! unfinished, durably, before any of its data is written.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::ImportError;
use crate::owners::{Digest, OwnerKind};

const HEADER: &str = "rookery import state 1 ";

/// The open and locked state file.
#[derive(Debug)]
pub struct Journal {
    file: File,
    path: PathBuf,
}

/// An owner's state after a pass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OwnerState {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) kind: OwnerKind,
    /// Identifies the installation that the owner came from.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) source: u32,
    /// A digest of the name of the source's format.
    pub(crate) format: u16,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_finished: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) has_login: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) has_uploads: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) records: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) record_count: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) sections: u8,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) has_damage: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) offline: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) archive: Digest,
    /// The highest position in the source's archive.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) last_order: u64,
    /// The sort key of the last message in the store.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) last_key: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) left_out: LeftOut,
    /// The kinds and names of a host's records.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) host_records: Vec<(String, String)>,
}

/// The archived messages of the source that are not in the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeftOut {
    pub(crate) all: u64,
    pub(crate) damaged: u64,
    /// The retention in days, if it has left out any.
    pub(crate) days: u64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl OwnerState {
    /// The number of archived messages that were stored.
    pub(crate) fn archived(&self) -> u64 {
        self.archive.count.saturating_sub(self.left_out.all)
    }
}

impl Journal {
    /// Opens or creates the file, and locks it.
    pub fn open(path: &Path) -> Result<Self, ImportError> {
        let file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .mode(0o600)
            .open(path);
        let file = file.map_err(|error| {
            ImportError::Failed(format!("cannot open {}: {error}", path.display()))
        })?;
        match file.try_lock() {
            Ok(()) => Ok(Self {
                file,
                path: path.to_owned(),
            }),
            Err(error) => Err(ImportError::Refused(format!(
                "another import may be running: cannot lock {}: {error}",
                path.display()
            ))),
        }
    }

    /// Reads all lines. A state of `None` means that the owner was deleted. Returns whether they belong to this `store`.
    pub(crate) fn read(
        &self,
        store: u64,
        mut take: impl FnMut(&str, Option<OwnerState>),
    ) -> Result<bool, ImportError> {
        let (mut input, mut line) = (BufReader::new(&self.file), Vec::new());
        let mut length = input
            .read_until(b'\n', &mut line)
            .map_err(|it| self.failed(it))?;
        let invalid = |what| {
            ImportError::Refused(format!(
                "{} {what}; name another file with --state",
                self.path.display()
            ))
        };
        if length > 0 && !line.starts_with(HEADER.as_bytes()) {
            return Err(invalid("is not a state file of this version"));
        }
        if line != header(store).as_bytes() {
            return Ok(false);
        }
        loop {
            line.clear();
            input
                .read_until(b'\n', &mut line)
                .map_err(|it| self.failed(it))?;
            if !line.ends_with(b"\n") {
                // A crash may have cut the last line.
                self.file
                    .set_len(length as u64)
                    .map_err(|it| self.failed(it))?;
                return Ok(true);
            }
            let (owner, state): (String, _) =
                serde_json::from_slice(&line).map_err(|_| invalid("is damaged"))?;
            take(&owner, state);
            length += line.len();
        }
    }

    /// Forgets all earlier passes.
    pub(crate) fn reset(&self, store: u64) -> Result<(), ImportError> {
        let written = self
            .file
            .set_len(0)
            .and_then(|()| (&self.file).write_all(header(store).as_bytes()));
        written.map_err(|it| self.failed(it))
    }

    pub(crate) fn append<'a>(
        &self,
        states: impl Iterator<Item = (&'a str, Option<&'a OwnerState>)>,
    ) -> Result<(), ImportError> {
        let mut lines = Vec::new();
        for entry in states {
            serde_json::to_writer(&mut lines, &entry).map_err(|it| self.failed(it.into()))?;
            lines.push(b'\n');
        }
        (&self.file).write_all(&lines).map_err(|it| self.failed(it))
    }

    pub(crate) fn sync(&self) -> Result<(), ImportError> {
        self.file.sync_data().map_err(|it| self.failed(it))
    }

    fn failed(&self, error: io::Error) -> ImportError {
        ImportError::Failed(format!("cannot use {}: {error}", self.path.display()))
    }
}

fn header(store: u64) -> String {
    format!("{HEADER}{store:016x}\n")
}
