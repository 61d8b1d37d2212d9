//! Writes a backup, while a server may be using the store.
//!
//! Several accounts are read at once, but each one's records must be contiguous in the backup. So an account's records
//! wait in memory until it is complete. A large account takes the output for itself instead.

use std::io::Write;

use futures_util::TryStreamExt;
use futures_util::lock::{Mutex, MutexGuard};
use rookery_stanza::{BareJid, StoredMessageId};
use rookery_storage::backup::{
    AccountBackup, AccountExportStore, MessageLogExportPage, MessageLogExportStore,
    UploadBackupStore,
};
use rookery_storage::record::VersionedRecord;
use rookery_storage::{ScramCredentials, StoreError};

use crate::block::{BackupBlockWriter, FORMAT, FORMAT_WITH_FILES, FORMAT_WITHOUT_FILES};
use crate::copying::all_accounts;
use crate::error::BackupError;
use crate::record::{BackupHeader, BackupRecord};
use crate::summary::BackupSummary;
use crate::{CONCURRENT_ACCOUNTS, MAX_BUFFERED_BYTES};

/// Maximum attempts to back up one account. The backup of an account starts over if its password
/// changes during the attempt, because the account may have been deleted and recreated.
const MAX_ATTEMPTS: usize = 8;
/// The length of the only form of the server's keys that formats 1 and 2 have.
const PLAIN_SECRET_BYTES: usize = 32;

/// The stores from which a backup is created.
#[derive(Clone, Copy)]
pub struct BackupSource<'a> {
    /// Exports the accounts and their records.
    pub accounts: &'a dyn AccountExportStore,
    /// Exports the accounts' message logs.
    pub logs: &'a dyn MessageLogExportStore,
    /// Exports the accounts' uploaded files; `None` to leave uploads out of the backup.
    pub files: Option<&'a dyn UploadBackupStore>,
}

/// The backup's output and its totals.
struct BackupWriter<W, P> {
    into: BackupBlockWriter<W>,
    summary: BackupSummary,
    progress: P,
}

/// The backup of one account.
struct AccountExport<'a, W, P> {
    from: BackupSource<'a>,
    account: BareJid,
    writer: &'a Mutex<BackupWriter<W, P>>,
    /// Held from the account's first written record to its last.
    output: Option<MutexGuard<'a, BackupWriter<W, P>>>,
    buffered: Vec<BackupRecord>,
    buffered_bytes: usize,
}

/// Writes a backup of all accounts to `into`, and returns `into` with the totals. Calls `progress`
/// with the running totals after each record.
///
/// # Errors
/// The store cannot be read, or the backup cannot be written. The output is then unusable.
pub async fn create<W: Write>(
    from: BackupSource<'_>,
    heading: BackupHeader,
    into: W,
    progress: impl FnMut(&BackupSummary),
) -> Result<(W, BackupSummary), BackupError> {
    create_at(from, heading, None, into, progress).await
}

/// Like [`create`], and records the backup's [position](crate::BackupReader::position).
///
/// # Errors
/// As for [`create`].
pub async fn create_at<W: Write>(
    from: BackupSource<'_>,
    heading: BackupHeader,
    position: Option<u64>,
    into: W,
    progress: impl FnMut(&BackupSummary),
) -> Result<(W, BackupSummary), BackupError> {
    // Use the oldest format that can hold the backup, so that earlier releases read it.
    let format = match from.files {
        _ if heading.secret.len() != PLAIN_SECRET_BYTES => FORMAT,
        Some(_) => FORMAT_WITH_FILES,
        None => FORMAT_WITHOUT_FILES,
    };
    let mut writer = BackupWriter {
        into: BackupBlockWriter::begin(into, format).map_err(BackupError::Write)?,
        summary: BackupSummary::of(&heading),
        progress,
    };
    writer.write(&BackupRecord::Heading(heading, position))?;
    let writer = Mutex::new(writer);
    let export = |account| {
        let export = AccountExport {
            from,
            account,
            writer: &writer,
            output: None,
            buffered: Vec::new(),
            buffered_bytes: 0,
        };
        export.run()
    };
    let accounts = all_accounts(from.accounts).await?.err_into();
    Box::pin(accounts.try_for_each_concurrent(CONCURRENT_ACCOUNTS, export)).await?;
    let mut writer = writer.into_inner();
    writer.summary.has_uploads = from.files.is_some();
    writer.write(&BackupRecord::End(writer.summary.clone()))?;
    let into = writer.into.end().map_err(BackupError::Write)?;
    Ok((into, writer.summary))
}

// === impl BackupWriter ===

impl<W: Write, P: FnMut(&BackupSummary)> BackupWriter<W, P> {
    fn write(&mut self, record: &BackupRecord) -> Result<(), BackupError> {
        self.into
            .add(&record.to_record())
            .map_err(BackupError::Write)?;
        self.summary.count(record);
        (self.progress)(&self.summary);
        Ok(())
    }
}

// === impl AccountExport ===

impl<W: Write, P: FnMut(&BackupSummary)> AccountExport<'_, W, P> {
    /// Writes the account, unless it has been deleted.
    ///
    /// The account is read twice: before and after its messages and files. If its password salt has
    /// changed, the account may have been deleted and its name registered again, so this starts
    /// over. Without this check, the new user could get the previous user's messages.
    async fn run(mut self) -> Result<(), BackupError> {
        let (accounts, account) = (self.from.accounts, self.account.clone());
        for _ in 0..MAX_ATTEMPTS {
            let Some(before) = accounts.account(&account).await? else {
                return Ok(());
            };
            let end = self.log().await?;
            let has_files = self.files().await?;
            let copy = if end.is_none() && !has_files {
                Some(before)
            } else {
                let after = accounts.account(&account).await?;
                after.filter(|after| salt(after) == salt(&before))
            };
            if let Some(copy) = copy {
                self.buffered
                    .push(BackupRecord::Account(Box::new(copy), end));
                return self.flush().await;
            }
            self.buffered.clear();
            if let Some(output) = &mut self.output {
                output.write(&BackupRecord::Void(account.clone()))?;
            }
        }
        let busy = format!("the password of {account} keeps changing during the backup; try again");
        Err(StoreError::Unavailable(busy).into())
    }

    async fn add(&mut self, record: BackupRecord) -> Result<(), BackupError> {
        self.buffered_bytes += record.payload_bytes();
        self.buffered.push(record);
        if self.output.is_some() || self.buffered_bytes > MAX_BUFFERED_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    /// Takes the output, and writes the buffered records.
    async fn flush(&mut self) -> Result<(), BackupError> {
        let output = match self.output.take() {
            Some(output) => output,
            None => self.writer.lock().await,
        };
        let output = self.output.insert(output);
        self.buffered.drain(..).try_for_each(|it| output.write(&it))
    }

    /// Backs up the account's uploads, and returns whether it has any.
    async fn files(&mut self) -> Result<bool, BackupError> {
        let Some(files) = self.from.files else {
            return Ok(false);
        };
        let names = files.list(&self.account).await?;
        let has_files = !names.is_empty();
        for name in names {
            let Some(mut file) = files.read(&self.account, &name).await? else {
                continue;
            };
            let (account, size) = (self.account.clone(), file.size);
            self.add(BackupRecord::File {
                account,
                name,
                size,
                uploaded: Some(file.uploaded),
            })
            .await?;
            let mut written = 0;
            while let Some(bytes) = file.bytes.try_next().await? {
                written += bytes.len() as u64;
                if !bytes.is_empty() {
                    self.add(BackupRecord::Chunk(bytes)).await?;
                }
            }
            if written != size {
                let account = &self.account;
                let text = format!("an upload of {account} returned {written} of its {size} bytes");
                return Err(StoreError::Unavailable(text).into());
            }
        }
        Ok(has_files)
    }

    /// Backs up the messages that the account has when this call starts. Later messages are left out, because the backup
    /// of a busy account might otherwise never finish.
    async fn log(&mut self) -> Result<Option<StoredMessageId>, BackupError> {
        let logs = self.from.logs;
        let end = logs.last_row_id(&self.account).await?;
        let mut after = None;
        while after < end {
            let page = logs.export_page(&self.account, after).await?;
            let Some(last) = page.last() else { break };
            after = Some(last);
            let MessageLogExportPage { mut rows, damaged } = page;
            rows.retain(|copy| Some(copy.row.id) <= end);
            let missing = damaged.iter().filter(|id| Some(**id) <= end).count() as u64;
            if !rows.is_empty() || missing > 0 {
                self.add(BackupRecord::Rows {
                    account: self.account.clone(),
                    rows,
                    missing,
                })
                .await?;
            }
        }
        Ok(end)
    }
}

/// The account's password salt, which distinguishes it from a later account with the same name.
fn salt(copy: &AccountBackup) -> Option<&[u8]> {
    copy.entity.credentials().map(ScramCredentials::salt)
}
