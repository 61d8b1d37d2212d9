//! Writes a backup account by account, while a server may be using the store.

use std::io::Write;

use futures_util::TryStreamExt;
use rookery_stanza::{BareJid, StoredMessageId};
use rookery_storage::backup::{
    AccountBackup, AccountExportStore, MessageLogExportPage, MessageLogExportStore,
    UploadBackupStore,
};
use rookery_storage::record::VersionedRecord;
use rookery_storage::{ScramCredentials, StoreError};

use crate::block::{BackupBlockWriter, FORMAT, FORMAT_WITHOUT_FILES};
use crate::error::BackupError;
use crate::record::{BackupHeader, BackupRecord};
use crate::summary::{BackupHostTotals, BackupSummary};

/// Number of accounts listed per page.
pub(crate) const ACCOUNTS_PER_PAGE: usize = 512;
/// Maximum attempts to back up one account. The backup of an account starts over if its password
/// changes during the attempt, because the account may have been deleted and recreated.
const MAX_ATTEMPTS: usize = 8;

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

/// State of a backup in progress.
struct BackupWriter<'a, W, P> {
    from: BackupSource<'a>,
    into: BackupBlockWriter<W>,
    summary: BackupSummary,
    progress: P,
}

/// Writes a backup of all accounts to `into`, and returns `into` with the totals. Calls `progress`
/// with the running totals after each account, file and batch of messages.
///
/// # Errors
/// The store cannot be read, or the backup cannot be written. The output is then unusable.
pub async fn create<W: Write>(
    from: BackupSource<'_>,
    heading: BackupHeader,
    into: W,
    progress: impl FnMut(&BackupSummary),
) -> Result<(W, BackupSummary), BackupError> {
    let summary = BackupSummary {
        created_at: heading.created_at,
        version: heading.version.clone(),
        ..BackupSummary::default()
    };
    let format = from.files.map_or(FORMAT_WITHOUT_FILES, |_| FORMAT);
    let mut creating = BackupWriter {
        from,
        into: BackupBlockWriter::begin(into, format).map_err(BackupError::Write)?,
        summary,
        progress,
    };
    creating.write(&BackupRecord::Heading(heading))?;
    for host in from.accounts.hosts().await? {
        creating.host(&host).await?;
    }
    let end = BackupRecord::End(creating.summary.clone());
    creating.write(&end)?;
    let into = creating.into.end().map_err(BackupError::Write)?;
    Ok((into, creating.summary))
}

// === impl BackupWriter ===

impl<W: Write, P: FnMut(&BackupSummary)> BackupWriter<'_, W, P> {
    fn write(&mut self, piece: &BackupRecord) -> Result<(), BackupError> {
        let written = self.into.add(&piece.to_record());
        written.map_err(BackupError::Write)
    }

    async fn host(&mut self, host: &str) -> Result<(), BackupError> {
        let mut after: Option<String> = None;
        loop {
            let accounts = self.from.accounts;
            let page = accounts
                .accounts(host, after.as_deref(), ACCOUNTS_PER_PAGE)
                .await?;
            let Some(last) = page.last() else {
                return Ok(());
            };
            after = Some(last.local().unwrap_or_default().to_owned());
            for account in &page {
                self.account(account).await?;
            }
        }
    }

    /// Writes an account, unless it has been deleted.
    ///
    /// The account is read twice: before and after its messages and files. If its password salt has
    /// changed, the account may have been deleted and its name registered again, so this starts
    /// over. Without this check, the new user could get the previous user's messages.
    async fn account(&mut self, account: &BareJid) -> Result<(), BackupError> {
        for _ in 0..MAX_ATTEMPTS {
            let Some(before) = self.from.accounts.account(account).await? else {
                return Ok(());
            };
            let end = self.log(account).await?;
            self.files(account).await?;
            if end.is_none() && self.summary.pending == BackupHostTotals::default() {
                return self.complete(before, end);
            }
            match self.from.accounts.account(account).await? {
                Some(after) if salt(&after) == salt(&before) => {
                    return self.complete(after, end);
                }
                _ => {
                    self.write(&BackupRecord::Void(account.clone()))?;
                    self.summary.discard_pending();
                }
            }
        }
        let busy = format!("the password of {account} keeps changing during the backup; try again");
        Err(StoreError::Unavailable(busy).into())
    }

    fn complete(
        &mut self,
        copy: AccountBackup,
        end: Option<StoredMessageId>,
    ) -> Result<(), BackupError> {
        self.summary.count_account(&copy);
        self.write(&BackupRecord::Account(Box::new(copy), end))?;
        (self.progress)(&self.summary);
        Ok(())
    }

    async fn files(&mut self, account: &BareJid) -> Result<(), BackupError> {
        let Some(files) = self.from.files else {
            return Ok(());
        };
        for name in files.list(account).await? {
            let Some(mut file) = files.read(account, &name).await? else {
                continue;
            };
            let (owner, size) = (account.clone(), file.size);
            self.write(&BackupRecord::File {
                account: owner,
                name,
                size,
            })?;
            let mut written = 0;
            while let Some(bytes) = file.bytes.try_next().await? {
                written += bytes.len() as u64;
                if !bytes.is_empty() {
                    self.write(&BackupRecord::Chunk(bytes))?;
                }
            }
            if written != size {
                let text = format!("an upload of {account} returned {written} of its {size} bytes");
                return Err(StoreError::Unavailable(text).into());
            }
            self.summary.pending.files += 1;
            (self.progress)(&self.summary);
        }
        Ok(())
    }

    /// Backs up the messages that an account has when this call starts. Later messages are left out, because the backup
    /// of a busy account might otherwise never finish.
    async fn log(&mut self, account: &BareJid) -> Result<Option<StoredMessageId>, BackupError> {
        let logs = self.from.logs;
        let end = logs.last_row_id(account).await?;
        let is_later = |id: StoredMessageId| end.is_some_and(|end| id > end);
        let mut after = None;
        loop {
            let part = logs.export_page(account, after).await?;
            let Some(last) = part.last() else { break };
            after = Some(last);
            let MessageLogExportPage {
                mut rows,
                mut damaged,
            } = part;
            rows.retain(|copy| !is_later(copy.row.id));
            damaged.retain(|id| !is_later(*id));
            let missing = damaged.len() as u64;
            self.summary.count_messages(rows.len(), missing);
            if !rows.is_empty() || missing > 0 {
                self.write(&BackupRecord::Rows {
                    account: account.clone(),
                    rows,
                    missing,
                })?;
                (self.progress)(&self.summary);
            }
            if is_later(last) {
                break;
            }
        }
        Ok(end)
    }
}

/// The account's password salt, which distinguishes it from a later account with the same name.
fn salt(copy: &AccountBackup) -> Option<&[u8]> {
    copy.entity.credentials().map(ScramCredentials::salt)
}
