//! Writing a backup, account by account, from a store that a server may work with.

use std::io::Write;

use futures_util::TryStreamExt;
use rookery_stanza::{BareJid, RowId};
use rookery_storage::backup::{AccountCopy, CopyFiles, ExportAccounts, ExportLogs, LogPart};
use rookery_storage::record::Record;
use rookery_storage::{Credentials, StoreError};

use crate::error::BackupError;
use crate::part::{FORMAT, FORMAT_WITHOUT_FILES, PartWriter};
use crate::piece::{Heading, Piece};
use crate::summary::{Host, Summary};

/// How many names of accounts are read at once.
const ACCOUNTS: usize = 512;
/// How often an account is read again that gets another password meanwhile.
const TRIES: usize = 8;

/// Where a backup is read from.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    /// The accounts.
    pub accounts: &'a dyn ExportAccounts,
    /// Their logs.
    pub logs: &'a dyn ExportLogs,
    /// Their uploads, if the backup is to include them.
    pub files: Option<&'a dyn CopyFiles>,
}

/// A backup that is being written.
struct Creating<'a, W, P> {
    from: Source<'a>,
    into: PartWriter<W>,
    summary: Summary,
    progress: P,
}

/// Writes a backup of all accounts, and gives back what it was written into. After each step `progress` is told what there is
/// so far.
///
/// # Errors
/// The store cannot be read, or the backup cannot be written: it is worth nothing then.
pub async fn create<W: Write>(
    from: Source<'_>,
    heading: Heading,
    into: W,
    progress: impl FnMut(&Summary),
) -> Result<(W, Summary), BackupError> {
    let summary = Summary {
        made: heading.made,
        version: heading.version.clone(),
        ..Summary::default()
    };
    let format = from.files.map_or(FORMAT_WITHOUT_FILES, |_| FORMAT);
    let mut creating = Creating {
        from,
        into: PartWriter::begin(into, format).map_err(BackupError::Write)?,
        summary,
        progress,
    };
    creating.write(&Piece::Heading(heading))?;
    for host in from.accounts.hosts().await? {
        creating.host(&host).await?;
    }
    let end = Piece::End(creating.summary.clone());
    creating.write(&end)?;
    let into = creating.into.end().map_err(BackupError::Write)?;
    Ok((into, creating.summary))
}

// === impl Creating ===

impl<W: Write, P: FnMut(&Summary)> Creating<'_, W, P> {
    fn write(&mut self, piece: &Piece) -> Result<(), BackupError> {
        let written = self.into.add(&piece.to_record());
        written.map_err(BackupError::Write)
    }

    async fn host(&mut self, host: &str) -> Result<(), BackupError> {
        let mut after: Option<String> = None;
        loop {
            let accounts = self.from.accounts;
            let page = accounts.accounts(host, after.as_deref(), ACCOUNTS).await?;
            let Some(last) = page.last() else {
                return Ok(());
            };
            after = Some(last.local().unwrap_or_default().to_owned());
            for account in &page {
                self.account(account).await?;
            }
        }
    }

    /// Writes an account, unless it is gone. Its log and files are read between two looks at the account: if they show the same password,
    /// nobody has removed it meanwhile and made another one by its name, who must not get these messages.
    async fn account(&mut self, account: &BareJid) -> Result<(), BackupError> {
        for _ in 0..TRIES {
            let Some(before) = self.from.accounts.account(account).await? else {
                return Ok(());
            };
            let end = self.log(account).await?;
            self.files(account).await?;
            if end.is_none() && self.summary.pending == Host::default() {
                return self.complete(before, end);
            }
            match self.from.accounts.account(account).await? {
                Some(after) if salt(&after) == salt(&before) => {
                    return self.complete(after, end);
                }
                _ => {
                    self.write(&Piece::Void(account.clone()))?;
                    self.summary.void();
                }
            }
        }
        let busy = format!("{account} gets one password after the other");
        Err(StoreError::Unavailable(busy).into())
    }

    fn complete(&mut self, copy: AccountCopy, end: Option<RowId>) -> Result<(), BackupError> {
        self.summary.account(&copy.account);
        self.write(&Piece::Account(Box::new(copy), end))?;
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
            self.write(&Piece::File {
                account: owner,
                name,
                size,
            })?;
            let mut written = 0;
            while let Some(bytes) = file.bytes.try_next().await? {
                written += bytes.len() as u64;
                if !bytes.is_empty() {
                    self.write(&Piece::Chunk(bytes))?;
                }
            }
            if written != size {
                let text = format!("an upload of {account} gave {written} of its {size} bytes");
                return Err(StoreError::Unavailable(text).into());
            }
            self.summary.pending.files += 1;
            (self.progress)(&self.summary);
        }
        Ok(())
    }

    /// Writes the log of an account, up to where it ends now; it may go on as fast as it is read.
    async fn log(&mut self, account: &BareJid) -> Result<Option<RowId>, BackupError> {
        let logs = self.from.logs;
        let end = logs.log_end(account).await?;
        let is_later = |id: RowId| end.is_some_and(|end| id > end);
        let mut after = None;
        loop {
            let part = logs.log_part(account, after).await?;
            let Some(last) = part.last() else { break };
            after = Some(last);
            let LogPart {
                mut rows,
                mut damaged,
            } = part;
            rows.retain(|copy| !is_later(copy.row.id));
            damaged.retain(|id| !is_later(*id));
            let missing = damaged.len() as u64;
            self.summary.rows(rows.len(), missing);
            if !rows.is_empty() || missing > 0 {
                self.write(&Piece::Rows {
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

/// Tells an account from a later one with the same name.
fn salt(copy: &AccountCopy) -> Option<&[u8]> {
    copy.entity.credentials().map(Credentials::salt)
}
