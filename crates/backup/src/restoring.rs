//! Putting accounts back as they were.

use std::io::Read;
use std::iter;

use futures_util::{StreamExt, stream};
use rookery_stanza::BareJid;
use rookery_storage::backup::{CopyFiles, FileCopy, ImportAccounts, ImportLogs};
use rookery_storage::message_log::{MessageLog, Tail};
use rookery_storage::{AccountStore, Created, StoreError};

use crate::error::BackupError;
use crate::piece::Piece;
use crate::reading::Backup;
use crate::summary::Summary;

/// Where accounts are put back.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// The accounts that there are.
    pub accounts: &'a dyn AccountStore,
    /// The logs that there are.
    pub logs: &'a dyn MessageLog,
    /// Puts accounts back.
    pub put_accounts: &'a dyn ImportAccounts,
    /// Puts logs back.
    pub put_logs: &'a dyn ImportLogs,
    /// Takes uploads. Without it they are left out, and counted.
    pub files: Option<&'a dyn CopyFiles>,
}

/// What is put back of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Only {
    /// Everything.
    All,
    /// The accounts of a host.
    Host(String),
    /// One account.
    Account(BareJid),
}

/// What was put back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restored {
    /// How many accounts.
    pub accounts: u64,
    /// How many messages they have.
    pub messages: u64,
    /// How many of their uploads were stored. Those that exist or have expired do not count.
    pub files: u64,
    /// How many of their uploads were left out, because the target takes none.
    pub skipped_files: u64,
    /// How many accounts were left as they are, because they exist.
    pub existing: u64,
}

/// An account on its way.
struct Way {
    account: BareJid,
    messages: u64,
    /// The names of the uploads that were stored.
    files: Vec<String>,
    skipped_files: u64,
    /// It exists, or is not wanted.
    is_passed_over: bool,
}

struct Restoring<'a> {
    into: Target<'a>,
    only: &'a Only,
    way: Option<Way>,
    restored: Restored,
}

/// Puts accounts back that do not exist; what exists stays as it is. After each step `progress` is told what was read so far.
///
/// # Errors
/// The backup is damaged, or the store failed: some accounts may have been put back, each of them whole.
pub async fn restore<R: Read + Send>(
    mut backup: Backup<R>,
    into: Target<'_>,
    only: &Only,
    mut progress: impl FnMut(&Summary),
) -> Result<Restored, BackupError> {
    let mut restoring = Restoring {
        into,
        only,
        way: None,
        restored: Restored::default(),
    };
    while let Some(piece) = backup.next()? {
        restoring.put(piece, &mut backup).await?;
        progress(backup.summary());
    }
    Ok(restoring.restored)
}

// === impl Only ===

impl Only {
    fn is(&self, account: &BareJid) -> bool {
        match self {
            Self::All => true,
            Self::Host(host) => account.domain() == host,
            Self::Account(only) => account == only,
        }
    }
}

// === impl Restoring ===

impl Restoring<'_> {
    async fn put<R: Read + Send>(
        &mut self,
        piece: Piece,
        backup: &mut Backup<R>,
    ) -> Result<(), StoreError> {
        match piece {
            Piece::Rows { account, rows, .. } => {
                let mut way = self.begin(&account).await?;
                if !way.is_passed_over {
                    way.messages += rows.len() as u64;
                    self.into.put_logs.put_rows(&account, rows, None).await?;
                }
                self.way = Some(way);
            }
            Piece::File {
                account,
                name,
                size,
            } => {
                let chunks = iter::from_fn(|| backup.chunk().transpose());
                let chunks =
                    chunks.map(|it| it.map_err(|error| StoreError::Corrupt(error.to_string())));
                let bytes = stream::iter(chunks).boxed();
                self.put_file(&account, name, FileCopy { size, bytes })
                    .await?;
            }
            Piece::Account(copy, end) => {
                let way = self.begin(&copy.account).await?;
                if way.is_passed_over {
                    return Ok(());
                }
                let logs = self.into.put_logs;
                logs.put_rows(&copy.account, Vec::new(), end).await?;
                match self.into.put_accounts.put_account(*copy).await? {
                    Created::New => {
                        self.restored.accounts += 1;
                        self.restored.messages += way.messages;
                        self.restored.files += way.files.len() as u64;
                        self.restored.skipped_files += way.skipped_files;
                    }
                    Created::Exists => self.restored.existing += 1,
                }
            }
            Piece::Void(account) => self.discard(&account).await?,
            Piece::Heading(_) | Piece::Chunk(_) | Piece::End(_) => {}
        }
        Ok(())
    }

    async fn put_file(
        &mut self,
        account: &BareJid,
        name: String,
        file: FileCopy<'_>,
    ) -> Result<(), StoreError> {
        let mut way = self.begin(account).await?;
        if let Some(files) = self.into.files.filter(|_| !way.is_passed_over) {
            let is_new = files.write(account, &name, file).await?;
            way.files.extend(is_new.then_some(name));
        } else {
            way.skipped_files += 1;
        }
        self.way = Some(way);
        Ok(())
    }

    /// Removes what was restored for an account that the backup then declares void.
    async fn discard(&mut self, account: &BareJid) -> Result<(), StoreError> {
        let way = self.begin(account).await?;
        if way.is_passed_over {
            return Ok(());
        }
        if let Some(files) = self.into.files {
            for name in &way.files {
                files.remove(account, name).await?;
            }
        }
        self.into.logs.erase(account).await
    }

    /// The account that is on its way, or another one. What an earlier account of its name has left goes first.
    async fn begin(&mut self, account: &BareJid) -> Result<Way, StoreError> {
        if let Some(way) = self.way.take().filter(|way| way.account == *account) {
            return Ok(way);
        }
        let mut way = Way {
            account: account.clone(),
            messages: 0,
            files: Vec::new(),
            skipped_files: 0,
            is_passed_over: !self.only.is(account),
        };
        if way.is_passed_over {
            return Ok(way);
        }
        if self.into.accounts.account_exists(account).await? {
            self.restored.existing += 1;
            way.is_passed_over = true;
        } else if self.into.logs.tail(account).await? != Tail::default() {
            self.into.logs.erase(account).await?;
        }
        Ok(way)
    }
}
