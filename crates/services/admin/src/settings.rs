//! Comparison of the running settings with the configuration file.

use std::fmt;

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Compares a server's running settings with its configuration file.
#[async_trait]
pub trait SettingsComparer: Send + Sync + fmt::Debug {
    /// Lists the settings whose running value differs from the file.
    ///
    /// # Errors
    /// The problems in the file.
    async fn differences(&self) -> Result<Vec<Difference>, String>;
}

/// A setting whose running value differs from the file. Values are in TOML syntax; secrets are hidden.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Difference {
    /// The key, such as `limits.connections` or `host[example.org].registration`.
    pub key: String,
    /// The running value; absent if unset.
    pub running: Option<String>,
    /// The value in the file; absent if unset.
    pub file: Option<String>,
    /// Whether the change needs a restart; otherwise it applies within seconds.
    pub needs_restart: bool,
}
