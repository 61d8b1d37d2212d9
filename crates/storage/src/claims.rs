//! Small shared values in the store, through which nodes form a cluster before they are connected to each other.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use async_trait::async_trait;

use crate::error::StoreError;

/// Named values that all nodes of a shared store see. A claim keeps the value of its first writer; an announcement has
/// the value of its last writer and expires.
#[async_trait]
pub trait ClaimStore: fmt::Debug + Send + Sync {
    /// Sets the claim `name` unless it already has a value, and returns the claim's current value. All callers get the
    /// same result.
    async fn claim(&self, name: &str, value: &str) -> Result<String, StoreError>;

    /// The value of a claim, if it is set.
    async fn claimed(&self, name: &str) -> Result<Option<String>, StoreError>;

    /// Deletes the claim if it has this value.
    async fn release_claim(&self, name: &str, value: &str) -> Result<(), StoreError>;

    /// Sets the announcement of this name. It expires after `lifetime`, by the store's clock.
    async fn announce(&self, name: &str, value: &str, lifetime: Duration)
    -> Result<(), StoreError>;

    /// All announcements that have not expired, by name.
    async fn announcements(&self) -> Result<BTreeMap<String, String>, StoreError>;
}
