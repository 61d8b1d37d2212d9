//! Restores accounts from a backup.
//!
//! Several accounts are restored at once, from records in memory. A large one is restored while it is read.

use std::collections::HashMap;
use std::io::Read;
use std::iter;
use std::ops::AddAssign;

use bytes::Bytes;
use futures_util::future::try_join;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, TryStreamExt, stream};
use rookery_stanza::{BareJid, StoredMessageId};
use rookery_storage::backup::{
    AccountBackup, AccountExportStore, AccountImportStore, MessageLogImportStore, MessageRowBackup,
    UploadBackupStore, UploadedFileBackup,
};
use rookery_storage::message_log::{LastIdAndUndeliveredCount, MessageLog};
use rookery_storage::{AccountStore, EntityCreateOutcome, StoreError, StoredEntityKind};

use crate::error::BackupError;
use crate::reading::BackupReader;
use crate::record::BackupRecord;
use crate::summary::BackupSummary;
use crate::{CONCURRENT_ACCOUNTS, MAX_BUFFERED_BYTES};

/// The store that a backup is restored into.
#[derive(Clone, Copy)]
pub struct RestoreTarget<'a> {
    /// Checks which accounts already exist in the store, so that the restore skips them.
    pub accounts: &'a dyn AccountStore,
    /// Finds and erases a message log that a deleted account of the same name has left behind.
    pub logs: &'a dyn MessageLog,
    /// Imports accounts.
    pub put_accounts: &'a dyn AccountImportStore,
    /// Imports the accounts' message logs.
    pub put_logs: &'a dyn MessageLogImportStore,
    /// Imports uploads. If `None`, they are skipped and counted.
    pub files: Option<&'a dyn UploadBackupStore>,
}

/// Which accounts of a backup to restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreScope {
    /// All accounts in the backup.
    All,
    /// The accounts of a host.
    Host(String),
    /// The accounts, rooms and services of several domains.
    Domains(Vec<String>),
    /// One account.
    Account(BareJid),
}

/// Totals of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreSummary {
    /// Accounts restored.
    pub accounts: u64,
    /// Rooms restored.
    pub rooms: u64,
    /// Pubsub services, SIP domains and hosts whose own records were restored.
    pub services: u64,
    /// Messages restored.
    pub messages: u64,
    /// Uploads restored, excluding those that already exist or have expired.
    pub files: u64,
    /// Uploaded files that were skipped, because the restore has no upload directory or bucket to write them to.
    pub skipped_files: u64,
    /// Accounts skipped because they already exist.
    pub existing: u64,
}

/// The restore of one account.
struct AccountImport<'a> {
    into: RestoreTarget<'a>,
    account: BareJid,
    /// Whether the store already has the account, which is then skipped.
    exists: bool,
    /// The latest batch of messages. The last one is written together with the log's end.
    rows: Vec<MessageRowBackup>,
    /// Names of the uploaded files that have been restored.
    files: Vec<String>,
    restored: RestoreSummary,
}

/// Restores the backup's accounts that are missing from the store, and leaves existing ones
/// unchanged. After each account, calls `progress` with the totals read so far.
///
/// # Errors
/// The backup is damaged, or the store failed. Some accounts may have been restored, each completely.
pub async fn restore<R: Read + Send>(
    mut backup: BackupReader<R>,
    into: RestoreTarget<'_>,
    only: &RestoreScope,
    mut progress: impl FnMut(&BackupSummary),
) -> Result<RestoreSummary, BackupError> {
    let (mut total, mut running) = (RestoreSummary::default(), FuturesUnordered::new());
    let (mut records, mut bytes, mut new_domains) = (Vec::new(), 0, HashMap::new());
    while let Some(record) = backup.next()? {
        let Some(account) = record.account().filter(|it| only.includes(it)).cloned() else {
            progress(backup.summary());
            continue;
        };
        if *only == RestoreScope::All && !new_domains.contains_key(account.domain()) {
            let is_new = Box::pin(is_unused(into, account.domain()));
            let (is_new, small) = try_join(is_new, sum(&mut running)).await?;
            new_domains.insert(account.domain().to_owned(), is_new);
            total += small;
        }
        let is_new = new_domains.get(account.domain()) == Some(&true);
        let import = AccountImport::new(into, account);
        let is_last = record.ends_account();
        bytes += record.payload_bytes();
        records.push(record);
        while bytes <= MAX_BUFFERED_BYTES
            && let Some(chunk) = backup.chunk()?
        {
            bytes += chunk.len();
            records.push(BackupRecord::Chunk(chunk));
        }
        if matches!(records.last(), Some(BackupRecord::Void(_))) {
            records.clear();
        } else if is_last {
            let records = std::mem::take(&mut records);
            running.push(import_small(import, is_new, records));
            if running.len() >= CONCURRENT_ACCOUNTS {
                total += running.try_next().await?.unwrap_or_default();
            }
        } else if bytes > MAX_BUFFERED_BYTES {
            let records = std::mem::take(&mut records);
            let large = import_large(import, records, &mut backup, &mut progress);
            let (large, small) = try_join(Box::pin(large), sum(&mut running)).await?;
            total += large;
            total += small;
        } else {
            continue;
        }
        bytes = 0;
        progress(backup.summary());
    }
    total += sum(&mut running).await?;
    Ok(total)
}

/// Restores the missing files of those accounts that exist in the store, and returns their number.
///
/// # Errors
/// The backup is damaged, or the store, the directory or the bucket failed.
pub async fn restore_uploads<R: Read + Send>(
    mut backup: BackupReader<R>,
    accounts: &dyn AccountExportStore,
    files: &dyn UploadBackupStore,
    mut progress: impl FnMut(&BackupSummary),
) -> Result<u64, BackupError> {
    let (mut restored, mut owner, mut exists) = (0, None, false);
    while let Some(record) = backup.next()? {
        if let BackupRecord::File {
            account,
            name,
            size,
            uploaded,
        } = record
        {
            if owner.replace(account.clone()).as_ref() != Some(&account) {
                exists = accounts.account(&account).await?.is_some();
            }
            let file = upload(size, uploaded, iter::from_fn(|| backup.chunk().transpose()));
            restored += u64::from(exists && files.write(&account, &name, file).await?);
        }
        progress(backup.summary());
    }
    Ok(restored)
}

fn upload<'a>(
    size: u64,
    uploaded: Option<u64>,
    chunks: impl Iterator<Item = Result<Bytes, BackupError>> + Send + 'a,
) -> UploadedFileBackup<'a> {
    let bytes = stream::iter(chunks).map_err(|error| StoreError::Corrupt(error.to_string()));
    UploadedFileBackup {
        size,
        uploaded: uploaded.unwrap_or_default(),
        bytes: bytes.boxed(),
    }
}

/// Whether the store has neither an account nor a message log of this domain. Its accounts then need no checks.
async fn is_unused(into: RestoreTarget<'_>, domain: &str) -> Result<bool, BackupError> {
    let accounts = into.accounts.list_accounts(domain, None, 1);
    let (accounts, logs) = try_join(accounts, into.logs.list_logs(domain, None, 1)).await?;
    Ok(accounts.is_empty() && logs.is_empty())
}

async fn sum(
    running: &mut FuturesUnordered<impl Future<Output = Result<RestoreSummary, BackupError>>>,
) -> Result<RestoreSummary, BackupError> {
    let mut total = RestoreSummary::default();
    while let Some(one) = running.try_next().await? {
        total += one;
    }
    Ok(total)
}

/// Restores an account whose records are all in memory.
async fn import_small(
    mut import: AccountImport<'_>,
    is_new: bool,
    records: Vec<BackupRecord>,
) -> Result<RestoreSummary, BackupError> {
    if !is_new {
        import.prepare().await?;
    }
    import.put_all(records, iter::empty()).await?;
    Ok(import.restored)
}

/// Restores an account from its first `records`, and reads the rest from the backup.
async fn import_large<R: Read + Send>(
    mut import: AccountImport<'_>,
    mut records: Vec<BackupRecord>,
    backup: &mut BackupReader<R>,
    progress: &mut impl FnMut(&BackupSummary),
) -> Result<RestoreSummary, BackupError> {
    import.prepare().await?;
    loop {
        let is_last = records.last().is_none_or(BackupRecord::ends_account);
        let unread = iter::from_fn(|| backup.chunk().transpose());
        import.put_all(records, unread).await?;
        progress(backup.summary());
        if is_last {
            return Ok(import.restored);
        }
        records = backup.next()?.into_iter().collect();
    }
}

// === impl RestoreScope ===

impl RestoreScope {
    fn includes(&self, account: &BareJid) -> bool {
        match self {
            Self::All => true,
            Self::Host(host) => account.domain() == host,
            Self::Domains(domains) => domains.iter().any(|it| it == account.domain()),
            Self::Account(only) => account == only,
        }
    }
}

// === impl RestoreSummary ===

impl AddAssign for RestoreSummary {
    fn add_assign(&mut self, other: Self) {
        self.accounts += other.accounts;
        self.rooms += other.rooms;
        self.services += other.services;
        self.messages += other.messages;
        self.files += other.files;
        self.skipped_files += other.skipped_files;
        self.existing += other.existing;
    }
}

// === impl AccountImport ===

impl<'a> AccountImport<'a> {
    fn new(into: RestoreTarget<'a>, account: BareJid) -> Self {
        Self {
            into,
            account,
            exists: false,
            rows: Vec::new(),
            files: Vec::new(),
            restored: RestoreSummary::default(),
        }
    }

    /// Looks the account up. Erases any message log that a deleted account of the same name, or an interrupted restore,
    /// has left behind.
    async fn prepare(&mut self) -> Result<(), StoreError> {
        let (into, account) = (self.into, &self.account);
        let exists = into.accounts.account_exists(account);
        let (exists, tail) = try_join(exists, into.logs.tail(account)).await?;
        if !exists && tail != LastIdAndUndeliveredCount::default() {
            into.logs.erase(account).await?;
        }
        self.exists = exists;
        Ok(())
    }

    /// Restores records. `unread` has the remaining chunks of the last one, if that is a file.
    async fn put_all(
        &mut self,
        records: Vec<BackupRecord>,
        mut unread: impl Iterator<Item = Result<Bytes, BackupError>> + Send,
    ) -> Result<(), StoreError> {
        let mut records = records.into_iter().peekable();
        while let Some(record) = records.next() {
            // A host's own record can outlive an erasure, which its files do not.
            let is_hosts_file =
                matches!(record, BackupRecord::File { .. }) && self.account.local().is_none();
            match record {
                BackupRecord::Account(copy, end) => self.finish(*copy, end).await?,
                _ if self.exists && !is_hosts_file => {}
                BackupRecord::Rows { rows, .. } => {
                    self.restored.messages += rows.len() as u64;
                    let earlier = std::mem::replace(&mut self.rows, rows);
                    self.put_rows(earlier, None).await?;
                }
                BackupRecord::File {
                    name,
                    size,
                    uploaded,
                    ..
                } => {
                    let mut chunks = Vec::new();
                    while let Some(BackupRecord::Chunk(chunk)) =
                        records.next_if(|it| matches!(it, BackupRecord::Chunk(_)))
                    {
                        chunks.push(Ok(chunk));
                    }
                    let rest = records.peek().is_none().then_some(&mut unread);
                    let chunks = chunks.into_iter().chain(rest.into_iter().flatten());
                    self.put_file(name, upload(size, uploaded, chunks)).await?;
                }
                BackupRecord::Void(_) => self.discard().await?,
                BackupRecord::Heading(..) | BackupRecord::Chunk(_) | BackupRecord::End(_) => {}
            }
        }
        Ok(())
    }

    async fn put_rows(
        &self,
        rows: Vec<MessageRowBackup>,
        end: Option<StoredMessageId>,
    ) -> Result<(), StoreError> {
        if rows.is_empty() && end.is_none() {
            return Ok(());
        }
        self.into
            .put_logs
            .import_rows(&self.account, rows, end)
            .await
    }

    async fn put_file(
        &mut self,
        name: String,
        file: UploadedFileBackup<'_>,
    ) -> Result<(), StoreError> {
        let Some(files) = self.into.files else {
            self.restored.skipped_files += 1;
            return Ok(());
        };
        if files.write(&self.account, &name, file).await? {
            self.restored.files += 1;
            self.files.push(name);
        }
        Ok(())
    }

    /// Creates the account itself, after its messages and files.
    async fn finish(
        &mut self,
        copy: AccountBackup,
        end: Option<StoredMessageId>,
    ) -> Result<(), StoreError> {
        // A host keeps its current records, and is no skipped account.
        let skipped = RestoreSummary {
            existing: (copy.entity != StoredEntityKind::Host).into(),
            ..RestoreSummary::default()
        };
        if self.exists {
            self.restored = skipped;
            return Ok(());
        }
        let rows = std::mem::take(&mut self.rows);
        self.put_rows(rows, end).await?;
        match copy.entity {
            StoredEntityKind::Account(_) => self.restored.accounts = 1,
            StoredEntityKind::Room => self.restored.rooms = 1,
            _ => self.restored.services = 1,
        }
        if self.into.put_accounts.import_account(copy).await? == EntityCreateOutcome::Exists {
            self.restored = skipped;
        }
        Ok(())
    }

    /// Removes the messages and files that were just restored. The backup says so if the account was deleted or its
    /// password changed while the backup was being made.
    async fn discard(&mut self) -> Result<(), StoreError> {
        self.restored = RestoreSummary::default();
        if let Some(files) = self.into.files {
            for name in &self.files {
                files.remove(&self.account, name).await?;
            }
        }
        self.into.logs.erase(&self.account).await
    }
}
