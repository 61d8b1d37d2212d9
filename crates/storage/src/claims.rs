//! Claims and announcements, which nodes that share a store use before they have found each other.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use async_trait::async_trait;

use crate::error::StoreError;

/// Named values that all nodes see. The first writer decides a claim, the last writer an announcement.
#[async_trait]
pub trait ClaimStore: fmt::Debug + Send + Sync {
    /// Sets the value unless the name has one, and returns the current value. All callers get the same result.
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
