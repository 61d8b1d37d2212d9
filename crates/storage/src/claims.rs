//! What the nodes that share a store need before they know each other: claims and announcements.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use async_trait::async_trait;

use crate::error::StoreError;

/// Named values that all nodes see. The first writer decides a claim, the last writer an announcement.
#[async_trait]
pub trait ClaimStore: fmt::Debug + Send + Sync {
    /// Puts the value under the name unless there is one, and answers with what is there now: all who ask get the same.
    async fn claim(&self, name: &str, value: &str) -> Result<String, StoreError>;

    /// What is under the name, if anybody has claimed it.
    async fn claimed(&self, name: &str) -> Result<Option<String>, StoreError>;

    /// Takes the value away from the name, if it is there.
    async fn release_claim(&self, name: &str, value: &str) -> Result<(), StoreError>;

    /// Sets the announcement of this name. It expires after `lifetime`, by the store's clock.
    async fn announce(&self, name: &str, value: &str, lifetime: Duration)
    -> Result<(), StoreError>;

    /// All announcements that have not expired, by name.
    async fn announcements(&self) -> Result<BTreeMap<String, String>, StoreError>;
}
