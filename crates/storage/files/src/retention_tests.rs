//! Tests of expiry, for files of this release and of earlier ones.

use std::convert::Infallible;
use std::fs::{self, File};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::stream;
use rookery_lifecycle::Clock;
use rookery_stanza::BareJid;
use rookery_storage::backup::UploadBackupStore as _;
use rookery_telemetry::MetricRegistry;
use tempfile::TempDir;

use crate::address::{FileLocation, expiry};
use crate::files::DAY;
use crate::{ByteRange, UploadDependencies, UploadManager, UploadsConfig};

struct Directory {
    folder: TempDir,
    files: UploadManager,
}

fn romeo() -> BareJid {
    BareJid::from_prepared("romeo@a.example")
}

impl Directory {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let parts = UploadDependencies {
            default_directory: folder.path().to_owned(),
            secret: b"secret",
            clock: Clock::system(),
            registry: &MetricRegistry::new(),
        };
        let files = UploadManager::open(&UploadsConfig::default(), parts).unwrap();
        Self { folder, files }
    }

    /// Stores a file that is `age` days old, and whose uploader may have asked for a `lifetime` in days.
    async fn add(&self, age: u64, lifetime: Option<u64>) -> FileLocation {
        let (owner, time) = (
            self.files.secret.owner(&romeo()),
            self.files.now() - age * DAY,
        );
        let place = FileLocation::new(owner, time, lifetime.map(|it| time + it * DAY));
        self.put(place.unwrap(), time).await
    }

    /// Stores a file as 0.3.0 did.
    async fn add_undated(&self, age: u64, lifetime: u64) -> FileLocation {
        let (owner, time) = (
            self.files.secret.owner(&romeo()),
            self.files.now() - age * DAY,
        );
        let mut place = FileLocation::new(owner, time, None).unwrap();
        place.expires = time + lifetime * DAY;
        self.put(place, time).await
    }

    async fn put(&self, place: FileLocation, time: u64) -> FileLocation {
        let bytes = stream::iter([Ok::<_, Infallible>(Bytes::from("x"))]);
        self.files.file_store.put(&place, 1, bytes).await.unwrap();
        let folder = self.folder.path().join(place.owner.folder());
        let file = File::open(folder.join(place.file())).unwrap();
        file.set_modified(UNIX_EPOCH + Duration::from_secs(time))
            .unwrap();
        place
    }

    /// Sweeps under a setting, and returns which files are served. The sweep must not change that.
    async fn served(&self, days: Option<u32>, places: &[FileLocation]) -> Vec<bool> {
        let files = &self.files;
        files.configure(UploadsConfig {
            max_age_days: days,
            ..UploadsConfig::default()
        });
        let served = async || {
            let mut served = Vec::new();
            for place in places {
                let found = files
                    .find(&place.token(&files.secret), ByteRange::Whole)
                    .await;
                served.push(found.unwrap().is_some());
            }
            served
        };
        let before = served().await;
        files.file_store.sweep(files.retention()).await.unwrap();
        assert_eq!(served().await, before);
        assert_eq!(self.names().len(), before.iter().filter(|it| **it).count());
        before
    }

    fn names(&self) -> Vec<String> {
        let owner = self.files.secret.owner(&romeo()).folder();
        let entries = fs::read_dir(self.folder.path().join(&owner));
        let name = |it: fs::DirEntry| format!("{owner}/{}", it.file_name().display());
        entries.into_iter().flatten().flatten().map(name).collect()
    }
}

#[tokio::test]
async fn the_current_setting_decides_for_all_files() {
    let directory = Directory::new();
    let places = [
        directory.add(200, None).await,
        directory.add_undated(200, 90).await,
        directory.add(40, None).await,
        directory.add_undated(40, 90).await,
        directory.add(20, None).await,
    ];
    assert_eq!(directory.served(None, &places).await, [true; 5]);
    // A node of 0.3.0 would delete none of them.
    let now = Some(directory.files.now());
    assert!(directory.names().iter().all(|it| expiry(it) > now));
    let served = directory.served(Some(100), &places).await;
    assert_eq!(served, [false, false, true, true, true]);
    let served = directory.served(Some(30), &places).await;
    assert_eq!(served, [false, false, false, false, true]);
}

#[tokio::test]
async fn an_uploaders_deadline_holds_under_any_setting() {
    let directory = Directory::new();
    let places = [
        directory.add(91, Some(90)).await,
        directory.add_undated(2, 1).await,
        directory.add(20, Some(90)).await,
    ];
    assert_eq!(
        directory.served(Some(0), &places).await,
        [false, false, true]
    );
    assert_eq!(directory.served(Some(10), &places).await, [false; 3]);
}

#[tokio::test]
async fn a_renamed_file_is_deleted_by_its_url() {
    let directory = Directory::new();
    let (files, place) = (&directory.files, directory.add_undated(200, 90).await);
    directory.served(None, &[place]).await;
    let token = place.token(&files.secret);
    assert!(files.delete_file(&token, None).await.unwrap());
    assert!(directory.names().is_empty());
}

#[tokio::test]
async fn a_restore_changes_no_files_age() {
    let (from, to) = (Directory::new(), Directory::new());
    let places = [
        from.add(200, None).await,
        from.add_undated(200, 90).await,
        from.add_undated(88, 90).await,
        from.add_undated(0, 1).await,
    ];
    for is_new in [true, false] {
        for name in from.files.list(&romeo()).await.unwrap() {
            let file = from.files.read(&romeo(), &name).await.unwrap().unwrap();
            assert_eq!(to.files.write(&romeo(), &name, file).await.unwrap(), is_new);
        }
    }
    assert_eq!(to.served(None, &places).await, [true; 4]);
    let listed = to.files.files_of(&romeo()).await.unwrap();
    assert!(
        listed
            .iter()
            .filter_map(|it| it.expires)
            .eq([places[3].expires])
    );
    assert_eq!(
        to.served(Some(100), &places).await,
        [false, false, true, true]
    );
}
