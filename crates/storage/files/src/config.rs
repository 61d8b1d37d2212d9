//! `[uploads]`: settings for file storage, quotas and expiry.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `[uploads]`: HTTP file upload (XEP-0363). Files are served by `[listener.http]`. Upload is offered only if that is
/// publicly reachable: set `listener.http.tls_address` or `listener.http.url`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UploadsConfig {
    /// Whether users can upload files.
    pub enabled: bool,
    /// Directory for uploaded files; by default `uploads` in `data_dir`. A cluster node that uses
    /// the default accepts no uploads, because the other nodes could not serve the files.
    pub directory: Option<PathBuf>,
    /// Whether all nodes of a cluster see the same files in `directory`.
    pub shared: bool,
    /// Maximum size of a file, in bytes.
    pub max_file_bytes: u64,
    /// Maximum total size of an account's files, in bytes.
    #[schemars(extend("x-reload" = true))]
    pub bytes_per_account: u64,
    /// Maximum bytes that an account may upload in 24 hours.
    #[schemars(extend("x-reload" = true))]
    pub bytes_per_day: u64,
    /// The age in days at which a file is deleted; a change also applies to existing files. With 0, a file is kept until
    /// its account is deleted. By default it lasts as long as the longest archive of any host or room service.
    #[schemars(extend("x-reload" = true))]
    pub max_age_days: Option<u32>,
    /// An S3 bucket to use instead of a directory.
    pub bucket: S3BucketConfig,
}

/// An S3-compatible bucket to use instead of a directory. All nodes of a cluster can share it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct S3BucketConfig {
    /// Bucket name. If empty, files are stored in a directory.
    pub name: String,
    /// Prefix of all object names.
    pub prefix: String,
    /// URL of the service, such as `https://s3.example.net`. If unset, Amazon S3 is used.
    pub endpoint: Option<String>,
    /// Region of the bucket.
    pub region: String,
    /// The access key. Without `key` and `secret`, the workload identity in the `AWS_*` environment variables is used:
    /// a web identity (IRSA), EKS Pod Identity, an ECS task role, or an access key with an optional session token.
    pub key: String,
    /// The secret of the access key.
    pub secret: String,
}

/// An invalid `[uploads]` setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("uploads.{key} {text}")]
pub struct UploadsConfigError {
    /// The name of the invalid setting, without the `uploads.` prefix.
    pub key: &'static str,
    /// What is wrong with the setting's value.
    pub text: &'static str,
}

// === impl UploadsConfig ===

impl Default for UploadsConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            directory: None,
            shared: false,
            max_file_bytes: 100 << 20,
            bytes_per_account: 1 << 30,
            bytes_per_day: 500 << 20,
            max_age_days: None,
            bucket: S3BucketConfig::default(),
        }
    }
}

impl UploadsConfig {
    /// Whether files are stored. A cluster needs shared storage: other nodes cannot read this one's `data_dir`.
    pub fn has_store(&self, is_cluster: bool) -> bool {
        self.enabled && (!is_cluster || self.directory.is_some() || !self.bucket.name.is_empty())
    }

    /// Checks the constraints that the types cannot express.
    ///
    /// # Errors
    /// The first setting that cannot be used.
    pub fn validate(&self, is_cluster: bool) -> Result<(), UploadsConfigError> {
        let wrong = |key, text| Err(UploadsConfigError { key, text });
        let has_bucket = !self.bucket.name.is_empty();
        if self.max_file_bytes == 0 {
            return wrong(
                "max_file_bytes",
                "must be at least 1; set uploads.enabled = false to disable uploads",
            );
        }
        if has_bucket && self.directory.is_some() {
            return wrong(
                "directory",
                "cannot be combined with uploads.bucket; set only one",
            );
        }
        if is_cluster && self.enabled && self.directory.is_some() && !self.shared {
            return wrong(
                "directory",
                "is local to one node, so the other nodes could not serve its files: set shared = true if all nodes see the same files \
                 there, or use uploads.bucket",
            );
        }
        self.bucket.validate()
    }
}

// === impl S3BucketConfig ===

impl S3BucketConfig {
    /// Checks the constraints that the types cannot express.
    ///
    /// # Errors
    /// The first setting that cannot be used.
    pub fn validate(&self) -> Result<(), UploadsConfigError> {
        let wrong = |key, text| Err(UploadsConfigError { key, text });
        if !self.name.is_empty() && self.key.is_empty() != self.secret.is_empty() {
            return wrong(
                "bucket.key",
                "is missing, or bucket.secret is: set both, or neither to use a workload identity",
            );
        }
        let endpoint = self.endpoint.as_deref();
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
    fn cluster_requires_the_directory_to_be_marked_shared() {
        let mut config = UploadsConfig {
            directory: Some(PathBuf::from("files")),
            ..UploadsConfig::default()
        };
        assert_eq!(config.validate(false), Ok(()));
        assert_eq!(config.validate(true).unwrap_err().key, "directory");
        config.shared = true;
        assert_eq!(config.validate(true), Ok(()));
    }

    #[test]
    fn bucket_needs_both_key_and_secret_or_neither_and_excludes_a_directory() {
        let mut config = UploadsConfig::default();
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
