//! `[uploads]`: which files are taken, and for how long.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `[uploads]`: files that users send in chats (XEP-0363). They go through `[listener.http]`, and are offered where others can reach
/// that: set `listener.http.tls_address` or `listener.http.url`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Whether files are taken.
    pub enabled: bool,
    /// The directory that files are kept in. Left out, it is `uploads` in `data_dir`; a node of a cluster then takes no files, since the
    /// others could not serve them.
    pub directory: Option<PathBuf>,
    /// Whether all nodes of a cluster see the same files in `directory`.
    pub shared: bool,
    /// The most bytes of a file.
    pub max_file_bytes: u64,
    /// The most bytes of all files of an account.
    #[schemars(extend("x-reload" = true))]
    pub bytes_per_account: u64,
    /// The most bytes that an account may send in 24 hours.
    #[schemars(extend("x-reload" = true))]
    pub bytes_per_day: u64,
    /// How many days a file is kept; 0 keeps it as long as its account.
    #[schemars(extend("x-reload" = true))]
    pub max_age_days: u32,
    /// A bucket instead of a directory.
    pub bucket: Bucket,
}

/// `[uploads.bucket]`: a bucket of any service that speaks S3, in the place of a directory. All nodes of a cluster can use it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Bucket {
    /// Its name. Without one, files are in a directory.
    pub name: String,
    /// What the names of all files in it begin with.
    pub prefix: String,
    /// Where the service is, such as `https://s3.example.net`; left out, it is Amazon's.
    pub endpoint: Option<String>,
    /// The region.
    pub region: String,
    /// The access key. Without `key` and `secret`, the workload identity in the `AWS_*` environment variables is used: a web
    /// identity (IRSA), EKS Pod Identity, an ECS task role, or an access key with an optional session token.
    pub key: String,
    /// The secret of the access key.
    pub secret: String,
}

/// A setting that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("uploads.{key} {text}")]
pub struct ConfigError {
    /// The key, below `uploads`.
    pub key: &'static str,
    /// What is wrong with its value.
    pub text: &'static str,
}

// === impl Config ===

impl Default for Config {
    fn default() -> Self {
        Self {
            enabled: true,
            directory: None,
            shared: false,
            max_file_bytes: 100 << 20,
            bytes_per_account: 1 << 30,
            bytes_per_day: 500 << 20,
            max_age_days: 90,
            bucket: Bucket::default(),
        }
    }
}

impl Config {
    /// Checks what a type cannot.
    ///
    /// # Errors
    /// The first setting that cannot be used.
    pub fn validate(&self, is_cluster: bool) -> Result<(), ConfigError> {
        let wrong = |key, text| Err(ConfigError { key, text });
        let has_bucket = !self.bucket.name.is_empty();
        if self.max_file_bytes == 0 {
            return wrong(
                "max_file_bytes",
                "must be at least 1; uploads.enabled = false takes no files",
            );
        }
        if has_bucket && self.directory.is_some() {
            return wrong("directory", "is of no use beside uploads.bucket; set one");
        }
        if is_cluster && self.enabled && self.directory.is_some() && !self.shared {
            return wrong(
                "directory",
                "is of one node, and the others could not serve what is in it: set shared = true if all nodes see the same files \
                 there, or use uploads.bucket",
            );
        }
        if has_bucket && self.bucket.key.is_empty() != self.bucket.secret.is_empty() {
            return wrong(
                "bucket.key",
                "is missing, or bucket.secret is: set both, or neither to use a workload identity",
            );
        }
        let endpoint = self.bucket.endpoint.as_deref();
        if endpoint.is_some_and(|it| !it.starts_with("https://") && !it.starts_with("http://")) {
            return wrong(
                "bucket.endpoint",
                "must begin with https:// (or http:// where the network is trusted)",
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_refuses_a_directory_that_is_not_called_shared() {
        let mut config = Config {
            directory: Some(PathBuf::from("files")),
            ..Config::default()
        };
        assert_eq!(config.validate(false), Ok(()));
        assert_eq!(config.validate(true).unwrap_err().key, "directory");
        config.shared = true;
        assert_eq!(config.validate(true), Ok(()));
    }

    #[test]
    fn a_bucket_has_a_whole_key_or_none_and_excludes_a_directory() {
        let mut config = Config::default();
        config.bucket.name = "chat".to_owned();
        assert_eq!(config.validate(false), Ok(()));
        config.bucket.key = "k".to_owned();
        assert_eq!(config.validate(false).unwrap_err().key, "bucket.key");
        (config.bucket.key, config.bucket.secret) = ("k".to_owned(), "s".to_owned());
        assert_eq!(config.validate(true), Ok(()));
        config.directory = Some(PathBuf::from("files"));
        assert_eq!(config.validate(false).unwrap_err().key, "directory");
    }
}
