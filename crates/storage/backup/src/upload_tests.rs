//! Tests of backups that include uploaded files.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use rookery_stanza::BareJid;
use rookery_storage::backup::{UploadBackupStore, UploadedFileBackup};
use rookery_storage::memory::MemoryStore;
use rookery_storage::{AccountStore, StoreError};

use crate::tests::{MemoryBackend, jid, verified, written};
use crate::{
    BackupError, BackupReader, BackupSource, RestoreScope, RestoreSummary, RestoreTarget, restore,
};

const ROMEO: &str = "romeo@a.example";
const JULIET: &str = "juliet@a.example";

#[derive(Default)]
struct MemoryUploadStore<'a> {
    files: Mutex<BTreeMap<(BareJid, String), Vec<u8>>>,
    /// If set, reading a file deletes the owner's account from this store, to simulate a deletion during a backup.
    deletes_from: Option<&'a MemoryStore>,
    /// How many bytes to cut from the end of each file that is read, to simulate truncated files.
    lost: u64,
}

#[async_trait]
impl UploadBackupStore for MemoryUploadStore<'_> {
    async fn list(&self, account: &BareJid) -> Result<Vec<String>, StoreError> {
        let own = self
            .contents()
            .into_keys()
            .filter(|(owner, _)| owner == account);
        Ok(own
            .map(|(_, name)| name)
            .chain(["swept".to_owned()])
            .collect())
    }

    async fn read(
        &self,
        account: &BareJid,
        name: &str,
    ) -> Result<Option<UploadedFileBackup<'static>>, StoreError> {
        if let Some(store) = self.deletes_from {
            store.delete_account(account).await?;
        }
        let content = self.contents().remove(&(account.clone(), name.to_owned()));
        Ok(content.map(|content| {
            let chunks = content.chunks(300_000).map(Bytes::copy_from_slice);
            UploadedFileBackup {
                size: content.len() as u64 + self.lost,
                uploaded: 1,
                bytes: stream::iter(chunks.map(Ok).collect::<Vec<_>>()).boxed(),
            }
        }))
    }

    async fn write(
        &self,
        account: &BareJid,
        name: &str,
        file: UploadedFileBackup<'_>,
    ) -> Result<bool, StoreError> {
        let content = file.bytes.try_collect::<Vec<_>>().await?.concat();
        let key = (account.clone(), name.to_owned());
        Ok(self.files.lock().insert(key, content).is_none())
    }

    async fn remove(&self, account: &BareJid, name: &str) -> Result<(), StoreError> {
        self.files
            .lock()
            .remove(&(account.clone(), name.to_owned()));
        Ok(())
    }
}

impl MemoryUploadStore<'_> {
    /// Creates an upload store with three files: an empty and a 2.5 MB file for Romeo, and a small one for Juliet.
    fn filled() -> Self {
        let files = [
            (ROMEO, "empty", 0),
            (ROMEO, "large", 2_500_000),
            (JULIET, "small", 3),
        ];
        let file = |(owner, name, size): (&str, &str, usize)| {
            (
                (jid(owner), name.to_owned()),
                (0..251).cycle().take(size).collect(),
            )
        };
        Self {
            files: Mutex::new(files.map(file).into()),
            ..Self::default()
        }
    }

    fn contents(&self) -> BTreeMap<(BareJid, String), Vec<u8>> {
        self.files.lock().clone()
    }
}

async fn server() -> MemoryBackend {
    let server = MemoryBackend::default();
    server.add(ROMEO, 1).await;
    server.add(JULIET, 2).await;
    server
}

async fn back_up(
    server: &MemoryBackend,
    uploads: &MemoryUploadStore<'_>,
) -> Result<Vec<u8>, BackupError> {
    let source = BackupSource {
        files: Some(uploads),
        ..server.source()
    };
    Ok(written(source).await?.0)
}

async fn restored(
    bytes: &[u8],
    files: Option<&dyn UploadBackupStore>,
    only: &RestoreScope,
) -> RestoreSummary {
    let server = MemoryBackend::default();
    let target = RestoreTarget {
        files,
        ..server.target()
    };
    restore(BackupReader::open(bytes).unwrap(), target, only, |_| ())
        .await
        .unwrap()
}

#[tokio::test]
async fn uploads_are_restored_with_their_accounts() {
    let uploads = MemoryUploadStore::filled();
    let bytes = back_up(&server().await, &uploads).await.unwrap();
    assert!(bytes.starts_with(b"rookery backup 2\n"));
    assert_eq!(verified(&bytes).unwrap().total().files, 3);
    let (all, one) = (MemoryUploadStore::default(), MemoryUploadStore::default());
    assert_eq!(
        restored(&bytes, Some(&all), &RestoreScope::All).await.files,
        3
    );
    assert!(all.contents() == uploads.contents());
    restored(&bytes, Some(&one), &RestoreScope::Account(jid(JULIET))).await;
    assert_eq!(
        one.contents().into_values().collect::<Vec<_>>(),
        [[0, 1, 2]]
    );
    let without = restored(&bytes, None, &RestoreScope::All).await;
    assert_eq!((without.accounts, without.skipped_files), (2, 3));
}

#[tokio::test]
async fn uploads_of_an_account_deleted_during_the_backup_are_not_restored() {
    let server = server().await;
    let uploads = MemoryUploadStore {
        deletes_from: Some(&server.store),
        ..MemoryUploadStore::filled()
    };
    let bytes = back_up(&server, &uploads).await.unwrap();
    let target = MemoryUploadStore::default();
    assert_eq!(
        restored(&bytes, Some(&target), &RestoreScope::All)
            .await
            .files,
        0
    );
    assert!(target.contents().is_empty());
}

#[tokio::test]
async fn an_upload_that_ends_early_fails_the_backup() {
    let uploads = MemoryUploadStore {
        lost: 1,
        ..MemoryUploadStore::filled()
    };
    let failed = back_up(&server().await, &uploads).await;
    assert!(matches!(failed, Err(BackupError::Store(_))));
}
