//! The client for an S3 bucket, and where its credentials come from.

use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::{ClientConfigKey, RetryConfig};

use crate::config::S3BucketConfig;
use crate::file_store::FileStoreOpenError;

/// The sets of `AWS_*` variables that each provide credentials: an access key, a web identity (IRSA), an ECS task
/// role, and EKS Pod Identity.
///
/// All variables of one set must be present. Otherwise the S3 library would fall back to the instance metadata service,
/// which the operator has not chosen.
const IDENTITIES: [&[Key]; 4] = [
    &[Key::AccessKeyId, Key::SecretAccessKey],
    &[Key::WebIdentityTokenFile, Key::RoleArn],
    &[Key::ContainerCredentialsRelativeUri],
    &[
        Key::ContainerCredentialsFullUri,
        Key::ContainerAuthorizationTokenFile,
    ],
];

/// Builds an S3 client with the configured access key, or else with credentials from the `AWS_*` environment
/// variables.
pub(crate) fn client(bucket: &S3BucketConfig) -> Result<AmazonS3, FileStoreOpenError> {
    let builder = if bucket.key.is_empty() {
        with_identity(AmazonS3Builder::from_env())?
    } else {
        let builder = AmazonS3Builder::new().with_access_key_id(&bucket.key);
        builder.with_secret_access_key(&bucket.secret)
    };
    let mut builder = builder
        .with_bucket_name(&bucket.name)
        // A download by a slow client can take long, so make the total timeout very long and rely on the read timeout.
        // The library's default would limit the whole request to 30 s.
        .with_config(Key::Client(ClientConfigKey::Timeout), "24h")
        .with_config(Key::Client(ClientConfigKey::ReadTimeout), "30s")
        // Limit retries, because users wait for these requests. The library's default retries for 3 minutes.
        .with_retry(RetryConfig {
            max_retries: 4,
            retry_timeout: Duration::from_secs(10),
            ..RetryConfig::default()
        })
        // Delete objects one by one: Google Cloud Storage and Alibaba OSS lack the bulk request `DeleteObjects`.
        .with_disable_bulk_delete(true);
    if !bucket.region.is_empty() {
        builder = builder.with_region(&bucket.region);
    }
    if let Some(endpoint) = &bucket.endpoint {
        // `S3Endpoint` takes precedence over any endpoint set in the environment.
        builder = builder.with_config(Key::S3Endpoint, endpoint);
        builder = builder.with_allow_http(endpoint.starts_with("http://"));
    }
    builder.build().map_err(FileStoreOpenError::Bucket)
}

fn with_identity(builder: AmazonS3Builder) -> Result<AmazonS3Builder, FileStoreOpenError> {
    let is_set = |key: &Key| builder.get_config_value(key).is_some();
    if IDENTITIES.iter().any(|keys| keys.iter().all(is_set)) {
        return Ok(builder);
    }
    Err(FileStoreOpenError::NoCredentials)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepts(keys: &[Key]) -> bool {
        let set = |builder: AmazonS3Builder, key: &Key| builder.with_config(*key, "value");
        with_identity(keys.iter().fold(AmazonS3Builder::new(), set)).is_ok()
    }

    #[test]
    fn only_complete_s3_credentials_are_accepted() {
        for keys in IDENTITIES {
            assert!(accepts(keys), "{keys:?}");
            assert!(!accepts(&keys[1..]), "{keys:?} without the first");
        }
    }
}
