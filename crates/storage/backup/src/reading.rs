//! Reads a backup and verifies its integrity.

use std::io::Read;

use bytes::Bytes;
use rookery_stanza::{BareJid, StoredMessageId};
use rookery_storage::StoreError;
use rookery_storage::backup::{AccountBackup, MessageRowBackup};
use rookery_storage::record::VersionedRecord;

use crate::block::BackupBlockReader;
use crate::error::BackupError;
use crate::record::{BackupHeader, BackupRecord};
use crate::summary::BackupSummary;

/// A backup that is being read.
#[derive(Debug)]
pub struct BackupReader<R> {
    from: BackupBlockReader<R>,
    heading: BackupHeader,
    position: Option<u64>,
    summary: BackupSummary,
    /// The account whose messages are being read, and the id of the last message read.
    current_account: Option<(BareJid, Option<StoredMessageId>)>,
    /// Number of bytes of the current uploaded file that are still to be read.
    remaining: u64,
}

// === impl BackupReader ===

impl<R: Read> BackupReader<R> {
    /// Reads the header of a backup.
    ///
    /// # Errors
    /// The input is not a backup, has a newer format, or is damaged.
    pub fn open(from: R) -> Result<Self, BackupError> {
        let mut from = BackupBlockReader::begin(from)?;
        let Some(BackupRecord::Heading(heading, position)) = read(&mut from)? else {
            return Err(from.damaged("the header is missing"));
        };
        let summary = BackupSummary::of(&heading);
        Ok(Self {
            from,
            heading,
            position,
            summary,
            current_account: None,
            remaining: 0,
        })
    }

    /// The backup's header.
    pub fn heading(&self) -> &BackupHeader {
        &self.heading
    }

    /// Orders the dated backups of one place, whatever their clocks showed: the start in Unix milliseconds, or else the
    /// next number after that of the backup before. `None` for other backups, and for those of releases before 0.3.0.
    pub fn position(&self) -> Option<u64> {
        self.position
    }

    /// Verifies the whole backup and returns its totals. Calls `progress` with the running totals
    /// after each record.
    ///
    /// # Errors
    /// The backup is damaged or cannot be read.
    pub fn verify(
        self,
        progress: impl FnMut(&BackupSummary),
    ) -> Result<BackupSummary, BackupError> {
        Ok(self.verify_and_read(&[], progress)?.0)
    }

    /// Like [`Self::verify`], and also returns those of the `wanted` entities that the backup has.
    ///
    /// # Errors
    /// The backup is damaged or cannot be read.
    pub fn verify_and_read(
        mut self,
        wanted: &[BareJid],
        mut progress: impl FnMut(&BackupSummary),
    ) -> Result<(BackupSummary, Vec<AccountBackup>), BackupError> {
        let mut found = Vec::new();
        while let Some(record) = self.next()? {
            if let BackupRecord::Account(copy, _) = record
                && wanted.contains(&copy.account)
            {
                found.push(*copy);
            }
            progress(&self.summary);
        }
        Ok((self.summary, found))
    }

    /// Whether the backup has any account or room. Reads up to the first.
    ///
    /// # Errors
    /// The start of the backup is damaged or cannot be read.
    pub fn has_accounts(mut self) -> Result<bool, BackupError> {
        while let Some(record) = self.next()? {
            if record.account().is_some_and(|it| it.local().is_some()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the backup has any account, room or service.
    ///
    /// # Errors
    /// The start of the backup is damaged or cannot be read.
    pub fn has_data(mut self) -> Result<bool, BackupError> {
        Ok(self.next()?.is_some())
    }

    /// The totals of the records read so far.
    pub(crate) fn summary(&self) -> &BackupSummary {
        &self.summary
    }

    /// The next chunk of the current file; `None` at its end.
    pub(crate) fn chunk(&mut self) -> Result<Option<Bytes>, BackupError> {
        if self.remaining == 0 {
            return Ok(None);
        }
        match read(&mut self.from)? {
            Some(BackupRecord::Chunk(bytes)) if bytes.len() as u64 <= self.remaining => {
                self.remaining -= bytes.len() as u64;
                Ok(Some(bytes))
            }
            _ => Err(self.from.damaged("an upload has the wrong length")),
        }
    }

    /// Reads the next record of the backup; `None` once the end is reached and verified. If the
    /// previous record was an uploaded file, its unread content is skipped.
    pub(crate) fn next(&mut self) -> Result<Option<BackupRecord>, BackupError> {
        while self.chunk()?.is_some() {}
        let Some(mut piece) = read(&mut self.from)? else {
            return Err(self.from.damaged("the file ends too early"));
        };
        if let BackupRecord::File { uploaded, .. } = &mut piece {
            uploaded.get_or_insert(self.heading.created_at / 1000);
        }
        match &piece {
            BackupRecord::Heading(..) => return Err(self.from.damaged("it has a second header")),
            BackupRecord::Rows { account, rows, .. } => self.rows(account, rows)?,
            BackupRecord::File { account, size, .. } => {
                self.rows(account, &[])?;
                self.remaining = *size;
            }
            BackupRecord::Chunk(_) => {
                return Err(self.from.damaged("an upload has the wrong length"));
            }
            BackupRecord::Account(copy, _) => self.close(&copy.account)?,
            BackupRecord::Void(account) => self.close(account)?,
            BackupRecord::End(end) => {
                let is_all = self.current_account.is_none() && self.summary.agrees_with(end);
                if !is_all {
                    return Err(self.from.damaged("its contents do not match its totals"));
                }
                if read(&mut self.from)?.is_some() {
                    return Err(self.from.damaged("there is data after its end"));
                }
                self.summary.has_uploads = end.has_uploads || self.summary.total().files > 0;
                return Ok(None);
            }
        }
        self.summary.count(&piece);
        Ok(Some(piece))
    }

    /// Checks that stored messages are in order, and that each account's messages are contiguous in the backup.
    fn rows(&mut self, account: &BareJid, rows: &[MessageRowBackup]) -> Result<(), BackupError> {
        let mut last = match self.current_account.take() {
            Some((reading, last)) if reading == *account => last,
            None => None,
            Some(_) => return Err(self.from.damaged("an account is incomplete")),
        };
        for copy in rows {
            if last >= Some(copy.row.id) {
                return Err(self.from.damaged("messages are not in order"));
            }
            last = Some(copy.row.id);
        }
        self.current_account = Some((account.clone(), last));
        Ok(())
    }

    /// Called on reading an account's own record, which follows its messages and files in a backup.
    /// Fails if the messages and files just read belong to a different account.
    fn close(&mut self, account: &BareJid) -> Result<(), BackupError> {
        let reading = self.current_account.take();
        if reading.is_some_and(|(reading, _)| reading != *account) {
            return Err(self.from.damaged("an account is incomplete"));
        }
        Ok(())
    }
}

fn read<R: Read>(from: &mut BackupBlockReader<R>) -> Result<Option<BackupRecord>, BackupError> {
    let Some(record) = from.next()? else {
        return Ok(None);
    };
    let piece = BackupRecord::from_record(&record).map_err(|error| match error {
        StoreError::Corrupt(what) | StoreError::Unavailable(what) | StoreError::Rejected(what) => {
            from.damaged(what)
        }
        StoreError::Fenced => from.damaged(StoreError::Fenced.to_string()),
    })?;
    Ok(Some(piece))
}
