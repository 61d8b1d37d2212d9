//! The error type of all storage traits.

/// A failed store operation, classified by how the caller should react. The adapter has logged the details.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// Try again later: the store is full, failing, or out of reach.
    #[error("the store is unavailable: {0}")]
    Unavailable(String),
    /// Try again later: the operation was not attempted, because the adapter's queue is full or closed.
    #[error("the store is unavailable: {0}")]
    Rejected(String),
    /// A record cannot be read: damaged, or written by a newer version.
    #[error("the record cannot be read: {0}")]
    Corrupt(String),
    /// A later home has opened the entity. Nothing was written.
    #[error("a later home has opened the entity")]
    Fenced,
}
