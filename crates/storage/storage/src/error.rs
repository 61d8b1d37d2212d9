//! The error type of all storage traits.

/// A failed store operation, classified by how the caller should react. The storage backend has logged the details.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// Try again later: the store is full, failing, or out of reach.
    #[error("the store is unavailable: {0}")]
    Unavailable(String),
    /// Try again later: the operation was not attempted, because the storage backend's queue is full or closed.
    #[error("the store is unavailable: {0}")]
    Rejected(String),
    /// A stored record cannot be read, because it is damaged or a newer server version wrote it.
    #[error("a record in the store cannot be read: {0}")]
    Corrupt(String),
    /// The write was rejected, because a newer actor, usually on another node, has taken over the account, room or
    /// pubsub service. Nothing was written.
    #[error("write rejected: this account, room or pubsub service has a new owner in the cluster")]
    Fenced,
}
