//! Tests of the file store with a local directory, and with an S3 bucket on an in-process server.

#![cfg(test)]
#![expect(
    clippy::disallowed_methods,
    reason = "a test's tasks end with its runtime"
)]

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::stream::{self, Stream};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use parking_lot::Mutex;
use rookery_files::{
    ByteRange, FileTransferError, ImportedFile, OldUrl, S3BucketConfig, SignedUploadParams,
    UploadDependencies, UploadManager, UploadSlotError, UploadSlotRequest, UploadsConfig,
};
use rookery_lifecycle::Clock;
use rookery_stanza::BareJid;
use rookery_storage::memory::MemoryStore;
use rookery_storage::{
    AccountRecordStore as _, AccountRecordUpdate, AccountStore as _, RemovedAccountCleanup,
    ScramCredentials, WriteFencingToken,
};
use rookery_telemetry::MetricRegistry;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::SimpleAuth;
use s3s::service::S3ServiceBuilder;
use tokio::net::TcpListener;

const BASE: &str = "https://a.example";
const MIB: usize = 1 << 20;

/// The S3 operations that a service has received, and those that it refuses.
#[derive(Clone, Default)]
struct RecordedS3Operations {
    received: Arc<Mutex<Vec<String>>>,
    refused: Arc<Mutex<Vec<&'static str>>>,
}

#[async_trait::async_trait]
impl S3Access for RecordedS3Operations {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> s3s::S3Result<()> {
        let name = request.s3_op().name();
        self.received.lock().push(name.to_owned());
        // Like Google Cloud Storage, this service cannot delete in bulk.
        if name == "DeleteObjects" || self.refused.lock().contains(&name) {
            return Err(s3s::s3_error!(AccessDenied));
        }
        request
            .credentials()
            .map(drop)
            .ok_or_else(|| s3s::s3_error!(AccessDenied))
    }
}

/// Starts an S3 service with one bucket, `chat`.
async fn service(folder: &Path, operations: &RecordedS3Operations) -> SocketAddr {
    std::fs::create_dir(folder.join("chat")).unwrap();
    let mut builder = S3ServiceBuilder::new(s3s_fs::FileSystem::new(folder).unwrap());
    builder.set_auth(SimpleAuth::from_single("key", "secret"));
    builder.set_access(operations.clone());
    let service = builder.build().into_shared();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (socket, _) = listener.accept().await.unwrap();
            let service = service.clone();
            tokio::spawn(async move {
                let server = Builder::new(TokioExecutor::new());
                drop(server.serve_connection(TokioIo::new(socket), service).await);
            });
        }
    });
    address
}

fn files(config: &UploadsConfig, usual: &Path) -> UploadManager {
    let parts = UploadDependencies {
        default_directory: usual.to_owned(),
        secret: b"of all nodes",
        clock: Clock::system(),
        registry: &MetricRegistry::new(),
    };
    UploadManager::open(config, parts).unwrap()
}

fn romeo() -> BareJid {
    BareJid::parse("romeo@a.example").unwrap()
}

/// Extracts the token and the signed claims from a slot's PUT URL.
fn claims(put: &str) -> (String, SignedUploadParams) {
    let (path, query) = put.split_once('?').unwrap();
    let token = path.rsplit('/').nth(1).unwrap().to_owned();
    let value = |name: &str| {
        let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        pairs.find(|(it, _)| *it == name).unwrap().1.to_owned()
    };
    let claims = SignedUploadParams {
        size: value("size").parse().unwrap(),
        until: value("until").parse().unwrap(),
        content_type: value("type"),
        signature: value("signature"),
        grant: value("grant"),
    };
    (token, claims)
}

fn pieces(size: usize) -> impl Stream<Item = Result<Bytes, Infallible>> + Unpin {
    let piece =
        move |at: usize| Bytes::from(vec![u8::try_from(at % 251).unwrap(); (size - at).min(MIB)]);
    stream::iter((0..size).step_by(MIB).map(move |at| Ok(piece(at))))
}

async fn slot(
    files: &UploadManager,
    size: usize,
) -> Result<(String, SignedUploadParams), UploadSlotError> {
    let request = UploadSlotRequest {
        credential_version: 1,
        name: "a.png".to_owned(),
        size: size as u64,
        content_type: None,
        expires: None,
    };
    let slot = files.slot(&romeo(), BASE, request).await?;
    Ok(claims(&slot.put))
}

/// Checks the behaviour that every storage backend must have.
async fn check_backend(files: &UploadManager) {
    const SIZE: usize = 12 * MIB + 5;
    let (token, signed) = slot(files, SIZE).await.unwrap();
    assert!(
        files
            .find(&token, ByteRange::Whole)
            .await
            .unwrap()
            .is_none()
    );
    let broken = files.receive(&token, &signed, pieces(SIZE - 1)).await;
    assert!(
        matches!(broken, Err(FileTransferError::Length)),
        "{broken:?}"
    );
    assert!(
        files
            .find(&token, ByteRange::Whole)
            .await
            .unwrap()
            .is_none()
    );

    files.receive(&token, &signed, pieces(SIZE)).await.unwrap();
    let again = files.receive(&token, &signed, pieces(SIZE)).await;
    assert!(matches!(again, Err(FileTransferError::Exists)), "{again:?}");
    let found = files.find(&token, ByteRange::Whole).await.unwrap().unwrap();
    let read: Vec<Bytes> = found.bytes.try_collect().await.unwrap();
    let expected: Vec<Bytes> = pieces(SIZE).try_collect().await.unwrap();
    assert!(read.concat() == expected.concat(), "the content differs");
    let end = files
        .find(&token, ByteRange::Last(5))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(end.range, (SIZE - 5) as u64..SIZE as u64);

    // Another large file would exceed the account's quota.
    assert_eq!(
        slot(files, 19 * MIB).await,
        Err(UploadSlotError::StorageQuotaExceeded)
    );
    let (late, signed) = slot(files, 5).await.unwrap();
    files.remove_account_data(&romeo()).await.unwrap();
    let received = files.receive(&late, &signed, pieces(5)).await;
    assert!(
        matches!(received, Err(FileTransferError::NotAllowed)),
        "{received:?}"
    );
    assert!(
        files
            .find(&token, ByteRange::Whole)
            .await
            .unwrap()
            .is_none()
    );
    slot(files, 19 * MIB).await.unwrap();
}

fn small() -> UploadsConfig {
    UploadsConfig {
        bytes_per_account: 30 * MIB as u64,
        ..UploadsConfig::default()
    }
}

fn with_bucket(service: SocketAddr) -> UploadsConfig {
    let bucket = S3BucketConfig {
        name: "chat".to_owned(),
        prefix: "files".to_owned(),
        endpoint: Some(format!("http://{service}")),
        region: "eu-north-1".to_owned(),
        key: "key".to_owned(),
        secret: "secret".to_owned(),
    };
    UploadsConfig { bucket, ..small() }
}

/// Uploads a file of 100 bytes and returns its token.
async fn upload(files: &UploadManager) -> String {
    let (token, claims) = slot(files, 100).await.unwrap();
    files.receive(&token, &claims, pieces(100)).await.unwrap();
    token
}

#[tokio::test(flavor = "multi_thread")]
async fn s3_backend_stores_serves_and_deletes_files() {
    let (folder, operations) = (
        tempfile::tempdir().unwrap(),
        RecordedS3Operations::default(),
    );
    let config = with_bucket(service(folder.path(), &operations).await);
    check_backend(&files(&config, folder.path())).await;
    let aborted = "AbortMultipartUpload".to_owned();
    assert!(operations.received.lock().contains(&aborted));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_bucket_does_not_make_a_range_unsatisfiable_rfc9110_s14_1_2() {
    let (folder, operations) = (
        tempfile::tempdir().unwrap(),
        RecordedS3Operations::default(),
    );
    let config = with_bucket(service(folder.path(), &operations).await);
    let files = files(&config, folder.path());
    let token = upload(&files).await;
    for part in [
        ByteRange::From(100),
        ByteRange::Between(200, 300),
        ByteRange::Last(0),
    ] {
        let error = files.find(&token, part).await.err();
        let is_out_of_range = matches!(error, Some(FileTransferError::OutOfRange { size: 100 }));
        assert!(is_out_of_range, "{part:?}: {error:?}");
    }
    operations.refused.lock().push("GetObject");
    let error = files.find(&token, ByteRange::Between(0, 9)).await.err();
    assert!(
        matches!(error, Some(FileTransferError::Store(_))),
        "{error:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_an_account_deleted_during_an_outage_are_removed_after_a_restart() {
    let (folder, operations) = (
        tempfile::tempdir().unwrap(),
        RecordedS3Operations::default(),
    );
    let config = with_bucket(service(folder.path(), &operations).await);
    let before = files(&config, folder.path());
    let token = upload(&before).await;
    operations.refused.lock().push("PutObject");
    before.remove_account_data(&romeo()).await.unwrap();
    before.retry_deletions().await.unwrap_err();
    operations.refused.lock().clear();

    let after = files(&config, folder.path());
    assert!(
        after
            .find(&token, ByteRange::Whole)
            .await
            .unwrap()
            .is_some()
    );
    after.retry_deletions().await.unwrap();
    assert!(
        after
            .find(&token, ByteRange::Whole)
            .await
            .unwrap()
            .is_none()
    );
    operations.received.lock().clear();
    after.retry_deletions().await.unwrap();
    assert!(operations.received.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn requests_to_an_unresponsive_bucket_time_out() {
    let folder = tempfile::tempdir().unwrap();
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let files = files(&with_bucket(silent.local_addr().unwrap()), folder.path());
    let start = tokio::time::Instant::now();
    assert_eq!(slot(&files, 5).await, Err(UploadSlotError::Unavailable));
    assert!(start.elapsed().as_secs() <= 10);
    files.remove_account_data(&romeo()).await.unwrap();
    assert!(start.elapsed().as_secs() <= 20);
}

#[tokio::test]
async fn an_account_cannot_queue_uploads_without_limit() {
    let folder = tempfile::tempdir().unwrap();
    let files = files(&small(), folder.path());
    let (token, claims) = slot(&files, 5).await.unwrap();
    let stalled = || stream::pending::<Result<Bytes, Infallible>>();
    let uploads = (0..33).map(|_| Box::pin(files.receive(&token, &claims, stalled())));
    let (first_result, index, _) = futures_util::future::select_all(uploads).await;
    assert!(matches!(first_result, Err(FileTransferError::Busy)));
    assert_eq!(index, 32);
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_backend_stores_files_and_leaves_no_leftovers() {
    let folder = tempfile::tempdir().unwrap();
    check_backend(&files(&small(), folder.path())).await;
    let folders = std::fs::read_dir(folder.path()).unwrap();
    let files = folders.flat_map(|folder| std::fs::read_dir(folder.unwrap().path()).unwrap());
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let left: Vec<_> = names.filter(|name| !name.ends_with("-deleted")).collect();
    assert!(left.is_empty(), "{left:?}");
}

fn old_file(url: &str, path: &Path) -> ImportedFile {
    ImportedFile {
        url: OldUrl::parse(url).unwrap(),
        path: path.to_owned(),
        size: 3,
        uploaded: Clock::system().unix_millis() / 1000,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_copies_each_file_once_and_removes_only_imported_files() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = with_bucket(service(folder.path(), &RecordedS3Operations::default()).await);
    for mut config in [small(), bucket] {
        config.bytes_per_day = 100;
        let (files, source) = (files(&config, folder.path()), folder.path().join("source"));
        std::fs::write(&source, "old").unwrap();
        let old = old_file("slot/a.png", &source);
        let first = files.import(&romeo(), vec![old.clone()]).await.unwrap();
        // The imported file has not used up the daily quota.
        let token = upload(&files).await;
        std::fs::remove_file(&source).unwrap();
        let second = files
            .import(&romeo(), vec![old, old_file("vanished/a.png", &source)])
            .await
            .unwrap();
        assert_eq!(
            (second.records, second.unreadable.len()),
            (first.records, 1)
        );
        files.import(&romeo(), Vec::new()).await.unwrap();
        let left = files.files_of(&romeo()).await.unwrap();
        assert!(left.iter().map(|it| &it.token).eq([&token]));
    }
}

#[tokio::test]
async fn an_old_url_needs_the_segments_that_its_server_compared() {
    let (folder, store) = (tempfile::tempdir().unwrap(), MemoryStore::new());
    let (files, source) = (files(&small(), folder.path()), folder.path().join("source"));
    std::fs::write(&source, "old").unwrap();
    let old = ["slot/a", "owner/random/ö.png"].map(|it| old_file(it, &source));
    let writes = files.import(&romeo(), old.to_vec()).await.unwrap().records;
    store
        .create_accounts(vec![(romeo(), ScramCredentials::default())])
        .await
        .unwrap();
    let update = AccountRecordUpdate {
        account: romeo(),
        writes,
        limit: u64::MAX,
    };
    store
        .update_data(update, WriteFencingToken::NONE)
        .await
        .unwrap();
    for (url, is_found) in [
        ("/slot/any", true),
        ("https://b.example/x/y/owner/random/%c3%B6%2Epng?a=/", true),
        ("/owner/random/ö.png", true),
        ("/owner/random/other.png", false),
        ("/random/ö.png", false),
        ("/slo/a", false),
        ("/slot", false),
    ] {
        let token = files
            .search_old_url(&store, &["a.example".to_owned()], url)
            .await
            .unwrap();
        let found = files
            .find(&token.unwrap_or_default(), ByteRange::Whole)
            .await;
        assert_eq!(found.unwrap().is_some(), is_found, "{url}");
    }
}
