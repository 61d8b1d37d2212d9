//! Reading a backup, and checking that it is what was written.

use std::io::Read;

use bytes::Bytes;
use rookery_stanza::{BareJid, RowId};
use rookery_storage::StoreError;
use rookery_storage::backup::RowCopy;
use rookery_storage::record::Record;

use crate::error::BackupError;
use crate::part::PartReader;
use crate::piece::{Heading, Piece};
use crate::summary::Summary;

/// A backup that is being read.
#[derive(Debug)]
pub struct Backup<R> {
    from: PartReader<R>,
    heading: Heading,
    summary: Summary,
    /// The account whose rows are being read, and the last of them.
    reading: Option<(BareJid, Option<RowId>)>,
    /// The bytes of the current file that are still to come.
    remaining: u64,
}

// === impl Backup ===

impl<R: Read> Backup<R> {
    /// Reads what a backup begins with.
    ///
    /// # Errors
    /// It is no backup, a newer one, or damaged.
    pub fn open(from: R) -> Result<Self, BackupError> {
        let mut from = PartReader::begin(from)?;
        let Some(Piece::Heading(heading)) = read(&mut from)? else {
            return Err(from.damaged("it has no beginning"));
        };
        let summary = Summary {
            made: heading.made,
            version: heading.version.clone(),
            ..Summary::default()
        };
        Ok(Self {
            from,
            heading,
            summary,
            reading: None,
            remaining: 0,
        })
    }

    /// What it begins with.
    pub fn heading(&self) -> &Heading {
        &self.heading
    }

    /// Reads all of it, and says what is in it. After each step `progress` is told what there is so far.
    ///
    /// # Errors
    /// Something of it is not what was written.
    pub fn verify(mut self, mut progress: impl FnMut(&Summary)) -> Result<Summary, BackupError> {
        while self.next()?.is_some() {
            progress(&self.summary);
        }
        Ok(self.summary)
    }

    /// What was read so far.
    pub(crate) fn summary(&self) -> &Summary {
        &self.summary
    }

    /// The next bytes of the current file; nothing at its end.
    pub(crate) fn chunk(&mut self) -> Result<Option<Bytes>, BackupError> {
        if self.remaining == 0 {
            return Ok(None);
        }
        match read(&mut self.from)? {
            Some(Piece::Chunk(bytes)) if bytes.len() as u64 <= self.remaining => {
                self.remaining -= bytes.len() as u64;
                Ok(Some(bytes))
            }
            _ => Err(self.from.damaged("an upload has the wrong length")),
        }
    }

    /// The next record, after the rest of the current file; nothing when all was read, and is what was written.
    pub(crate) fn next(&mut self) -> Result<Option<Piece>, BackupError> {
        while self.chunk()?.is_some() {}
        let Some(piece) = read(&mut self.from)? else {
            return Err(self.from.damaged("it ends too early"));
        };
        match &piece {
            Piece::Heading(_) => return Err(self.from.damaged("it begins twice")),
            Piece::Rows {
                account,
                rows,
                missing,
            } => {
                self.rows(account, rows)?;
                self.summary.rows(rows.len(), *missing);
            }
            Piece::File { account, size, .. } => {
                self.rows(account, &[])?;
                self.remaining = *size;
                self.summary.pending.files += 1;
            }
            Piece::Chunk(_) => return Err(self.from.damaged("an upload has the wrong length")),
            Piece::Account(copy, _) => {
                self.close(&copy.account)?;
                self.summary.account(&copy.account);
            }
            Piece::Void(account) => {
                self.close(account)?;
                self.summary.void();
            }
            Piece::End(end) => {
                let is_all = self.reading.is_none()
                    && (&end.hosts, end.missing) == (&self.summary.hosts, self.summary.missing);
                if !is_all {
                    return Err(self.from.damaged("it has not all that was written"));
                }
                if read(&mut self.from)?.is_some() {
                    return Err(self.from.damaged("something follows its end"));
                }
                return Ok(None);
            }
        }
        Ok(Some(piece))
    }

    /// Rows come in order, and those of one account together.
    fn rows(&mut self, account: &BareJid, rows: &[RowCopy]) -> Result<(), BackupError> {
        let mut last = match self.reading.take() {
            Some((reading, last)) if reading == *account => last,
            None => None,
            Some(_) => return Err(self.from.damaged("an account is not whole")),
        };
        for copy in rows {
            if last >= Some(copy.row.id) {
                return Err(self.from.damaged("messages are not in order"));
            }
            last = Some(copy.row.id);
        }
        self.reading = Some((account.clone(), last));
        Ok(())
    }

    /// All of an account was read.
    fn close(&mut self, account: &BareJid) -> Result<(), BackupError> {
        let reading = self.reading.take();
        if reading.is_some_and(|(reading, _)| reading != *account) {
            return Err(self.from.damaged("an account is not whole"));
        }
        Ok(())
    }
}

fn read<R: Read>(from: &mut PartReader<R>) -> Result<Option<Piece>, BackupError> {
    let Some(record) = from.next()? else {
        return Ok(None);
    };
    let piece = Piece::from_record(&record).map_err(|error| match error {
        StoreError::Corrupt(what) | StoreError::Unavailable(what) | StoreError::Rejected(what) => {
            from.damaged(what)
        }
        StoreError::Fenced => from.damaged(StoreError::Fenced.to_string()),
    })?;
    Ok(Some(piece))
}
