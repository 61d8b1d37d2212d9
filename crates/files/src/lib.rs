//! Files that users send in chats (XEP-0363): who may put one where, and where they are kept.
//!
//! There is no list of them. The place of a file says whose it is and until when it is kept, and its address says its place to whoever
//! knows the server's secret: so nothing has to agree with anything else, on one node or on many.
//!
//! * [`Files`] is what the others use: [`slot`](Files::slot) for whoever asks, [`receive`](Files::receive) and [`find`](Files::find)
//!   for who carries the bytes;
//! * `address`: addresses, and the signature that allows to put a file there;
//! * `shelf`: a directory or a bucket; `bucket`: the S3 client and its credentials;
//! * `backup`: copying files to and from a backup; `download`: streaming a file; `deletions`: deleted accounts whose files are still to be removed.

mod address;
mod backup;
mod bucket;
mod config;
mod deletions;
mod download;
mod files;
mod metrics;
mod shelf;

pub use address::{Claims, name_in_url};
pub use config::{Bucket, Config, ConfigError};
pub use files::{Files, Parts, Refusal, SlotUrls, Wish, sweep};
pub use shelf::{Found, OpenError, Part, PutError};

/// Has the registry know the metrics of files where none are taken.
pub fn describe(registry: &rookery_telemetry::Registry) {
    metrics::Metrics::register(registry);
}

/// Checks that a client for the bucket can be made with this process's environment. It connects to nothing.
///
/// # Errors
/// When there are no credentials, or the settings are invalid.
pub fn check_bucket(bucket: &Bucket) -> Result<(), OpenError> {
    bucket::client(bucket).map(drop)
}
