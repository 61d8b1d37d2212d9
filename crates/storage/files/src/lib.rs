//! HTTP file upload (XEP-0363): slots, quotas and file storage.
//!
//! There is no database of files. A file's path contains its owner and upload time, and its URL resolves to that path
//! with the server's secret. So there is no metadata to keep consistent, on one node or many.
//!
//! * [`UploadManager`] is the entry point: [`slot`](UploadManager::slot) serves XMPP requests, and [`receive`](UploadManager::receive) and
//!   [`find`](UploadManager::find) serve HTTP;
//! * `address`: URLs and their upload signatures; `grant`: the revocation of slots;
//! * `file_store`: a directory or a bucket; `bucket`: the S3 client and its credentials;
//! * `retention`: expiry and the background tasks; `marker`: noticing that all files are lost;
//! * `backup`: copying files to and from a backup; `download`: streaming a file;
//! * `administration`: listing and deleting single files;
//! * `host_quota`: the limit on the files of a whole host;
//! * `import`: copying another server's files; `old_urls`: finding them by that server's URLs, which needs the store;
//! * `deletions`: deleted accounts whose files are still to be removed.

mod address;
mod administration;
mod backup;
#[cfg(feature = "bucket")]
mod bucket;
mod config;
mod deletions;
mod download;
mod file_store;
mod files;
mod grant;
mod host_quota;
mod import;
mod marker;
mod metrics;
mod old_urls;
mod retention;
#[cfg(test)]
mod retention_tests;

pub use address::{SignedUploadParams, name_in_url};
pub use administration::UploadedFile;
pub use config::{S3BucketConfig, UploadsConfig, UploadsConfigError};
pub use file_store::{ByteRange, FileStoreOpenError, FileTransferError, OpenedFile};
pub use files::{
    UploadDependencies, UploadManager, UploadSlotError, UploadSlotRequest, UploadSlotUrls,
};
pub use import::{ImportedFile, ImportedFiles};
pub use marker::{UPLOADS_LOST, has_had_uploads};
pub use old_urls::OldUrl;
pub use retention::{longest_retention, sweep};

/// Registers the upload metrics without opening a file store.
pub fn describe(registry: &rookery_telemetry::MetricRegistry) {
    metrics::UploadMetrics::register(registry);
}

/// Builds a client for a bucket. Makes no network requests.
///
/// # Errors
/// When there are no credentials, or the settings are invalid.
pub fn open_bucket(
    bucket: &S3BucketConfig,
) -> Result<std::sync::Arc<dyn object_store::ObjectStore>, FileStoreOpenError> {
    #[cfg(feature = "bucket")]
    return Ok(std::sync::Arc::new(bucket::client(bucket)?));
    #[cfg(not(feature = "bucket"))]
    Err(FileStoreOpenError::Bucket(
        object_store::Error::NotSupported {
            source: format!("this build has no S3 client for {}", bucket.name).into(),
        },
    ))
}

/// Checks that the bucket settings and the environment suffice to build an S3 client. Makes no network requests.
///
/// # Errors
/// When there are no credentials, or the settings are invalid.
pub fn check_bucket(bucket: &S3BucketConfig) -> Result<(), FileStoreOpenError> {
    open_bucket(bucket).map(drop)
}
