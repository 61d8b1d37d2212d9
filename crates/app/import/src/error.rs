//! The errors that end an import.

use rookery_import_stream::ReadError;
use rookery_storage::StoreError;

/// Why an import has stopped.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// Nothing was written, and a retry will not help.
    #[error("{0}")]
    Refused(String),
    /// The same command continues the import.
    #[error("{0}")]
    Failed(String),
}

impl From<ReadError> for ImportError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Refused(text) => Self::Refused(text),
            ReadError::Failed(text) => Self::Failed(text),
        }
    }
}

impl From<StoreError> for ImportError {
    fn from(error: StoreError) -> Self {
        Self::Failed(format!("{error}; run the command again to continue"))
    }
}
