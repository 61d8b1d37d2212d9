//! Restores accounts from a backup.

use std::io::Read;
use std::iter;

use futures_util::{StreamExt, stream};
use rookery_stanza::BareJid;
use rookery_storage::backup::{
    AccountImportStore, MessageLogImportStore, UploadBackupStore, UploadedFileBackup,
};
use rookery_storage::message_log::{LastIdAndUndeliveredCount, MessageLog};
use rookery_storage::{AccountStore, EntityCreateOutcome, StoreError, StoredEntityKind};

use crate::error::BackupError;
use crate::reading::BackupReader;
use crate::record::BackupRecord;
use crate::summary::BackupSummary;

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

/// The messages and files restored so far for the account that is currently being read from the backup.
struct AccountRestoreProgress {
    account: BareJid,
    messages: u64,
    /// Names of the uploaded files that have been restored for this account so far.
    files: Vec<String>,
    skipped_files: u64,
    /// Whether the account is skipped, because it already exists or is not selected.
    is_skipped: bool,
}

struct BackupRestorer<'a> {
    into: RestoreTarget<'a>,
    only: &'a RestoreScope,
    current: Option<AccountRestoreProgress>,
    restored: RestoreSummary,
}

/// Restores the backup's accounts that are missing from the store, and leaves existing ones
/// unchanged. After each record, calls `progress` with the totals read so far.
///
/// # Errors
/// The backup is damaged, or the store failed. Some accounts may have been restored, each completely.
pub async fn restore<R: Read + Send>(
    mut backup: BackupReader<R>,
    into: RestoreTarget<'_>,
    only: &RestoreScope,
    mut progress: impl FnMut(&BackupSummary),
) -> Result<RestoreSummary, BackupError> {
    let mut restoring = BackupRestorer {
        into,
        only,
        current: None,
        restored: RestoreSummary::default(),
    };
    while let Some(piece) = backup.next()? {
        restoring.put(piece, &mut backup).await?;
        progress(backup.summary());
    }
    Ok(restoring.restored)
}

// === impl RestoreScope ===

impl RestoreScope {
    fn includes(&self, account: &BareJid) -> bool {
        match self {
            Self::All => true,
            Self::Host(host) => account.domain() == host,
            Self::Account(only) => account == only,
        }
    }
}

// === impl BackupRestorer ===

impl BackupRestorer<'_> {
    async fn put<R: Read + Send>(
        &mut self,
        piece: BackupRecord,
        backup: &mut BackupReader<R>,
    ) -> Result<(), StoreError> {
        match piece {
            BackupRecord::Rows { account, rows, .. } => {
                let mut current = self.begin(&account).await?;
                if !current.is_skipped {
                    current.messages += rows.len() as u64;
                    self.into.put_logs.import_rows(&account, rows, None).await?;
                }
                self.current = Some(current);
            }
            BackupRecord::File {
                account,
                name,
                size,
            } => {
                let chunks = iter::from_fn(|| backup.chunk().transpose());
                let chunks =
                    chunks.map(|it| it.map_err(|error| StoreError::Corrupt(error.to_string())));
                let bytes = stream::iter(chunks).boxed();
                self.put_file(&account, name, UploadedFileBackup { size, bytes })
                    .await?;
            }
            BackupRecord::Account(copy, end) => {
                // A host keeps its current records, and is no skipped account.
                if copy.entity == StoredEntityKind::Host
                    && self.into.accounts.account_exists(&copy.account).await?
                {
                    return Ok(());
                }
                let current = self.begin(&copy.account).await?;
                if current.is_skipped {
                    return Ok(());
                }
                let logs = self.into.put_logs;
                logs.import_rows(&copy.account, Vec::new(), end).await?;
                let count = match copy.entity {
                    StoredEntityKind::Account(_) => &mut self.restored.accounts,
                    StoredEntityKind::Room => &mut self.restored.rooms,
                    _ => &mut self.restored.services,
                };
                match self.into.put_accounts.import_account(*copy).await? {
                    EntityCreateOutcome::New => {
                        *count += 1;
                        self.restored.messages += current.messages;
                        self.restored.files += current.files.len() as u64;
                        self.restored.skipped_files += current.skipped_files;
                    }
                    EntityCreateOutcome::Exists => self.restored.existing += 1,
                }
            }
            BackupRecord::Void(account) => self.discard(&account).await?,
            BackupRecord::Heading(_) | BackupRecord::Chunk(_) | BackupRecord::End(_) => {}
        }
        Ok(())
    }

    async fn put_file(
        &mut self,
        account: &BareJid,
        name: String,
        file: UploadedFileBackup<'_>,
    ) -> Result<(), StoreError> {
        let mut current = self.begin(account).await?;
        if let Some(files) = self.into.files.filter(|_| !current.is_skipped) {
            let is_new = files.write(account, &name, file).await?;
            current.files.extend(is_new.then_some(name));
        } else {
            current.skipped_files += 1;
        }
        self.current = Some(current);
        Ok(())
    }

    /// Removes an account's messages and files that were just restored. Called when the backup says to discard them,
    /// because the account was deleted or its password changed while the backup was being made.
    async fn discard(&mut self, account: &BareJid) -> Result<(), StoreError> {
        let current = self.begin(account).await?;
        if current.is_skipped {
            return Ok(());
        }
        if let Some(files) = self.into.files {
            for name in &current.files {
                files.remove(account, name).await?;
            }
        }
        self.into.logs.erase(account).await
    }

    /// Returns the progress of an account's restore, and starts that restore if necessary. Starting
    /// it erases any message log that a deleted account of the same name has left behind.
    async fn begin(&mut self, account: &BareJid) -> Result<AccountRestoreProgress, StoreError> {
        if let Some(current) = self
            .current
            .take()
            .filter(|current| current.account == *account)
        {
            return Ok(current);
        }
        let mut current = AccountRestoreProgress {
            account: account.clone(),
            messages: 0,
            files: Vec::new(),
            skipped_files: 0,
            is_skipped: !self.only.includes(account),
        };
        if current.is_skipped {
            return Ok(current);
        }
        if self.into.accounts.account_exists(account).await? {
            self.restored.existing += 1;
            current.is_skipped = true;
        } else if self.into.logs.tail(account).await? != LastIdAndUndeliveredCount::default() {
            self.into.logs.erase(account).await?;
        }
        Ok(current)
    }
}
