//! The errors that end the reading of a source.

use std::{fmt, io};

/// Why a source cannot be read at all. A single bad record goes to the [`Report`](crate::Report) instead.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The source is not usable as it is. The text names the remedy.
    #[error("{0}")]
    Refused(String),
    /// A file or a connection failed; a retry may succeed.
    #[error("{0}")]
    Failed(String),
}

impl ReadError {
    /// The error for a file that cannot be read.
    pub fn io(file: impl fmt::Display, error: &io::Error) -> Self {
        Self::Failed(format!("cannot read {file}: {error}"))
    }
}
