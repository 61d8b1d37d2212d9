//! Reads several archives as one, ordered by message id.

use futures_util::future::try_join_all;
use rookery_stanza::BareJid;

use super::{
    ArchiveFilter, ArchivePageDirection, MessageLog, MessageLogScan, MessageLogScanResult,
    MessageRow, StoredMessageId,
};
use crate::StoreError;

/// Maximum archives in one [`MessageLog::scan_many`].
const MAX_RANGES: usize = 512;
/// Maximum concurrent scans of [`scan_each`].
const CONCURRENT_SCANS: usize = 64;

/// A part of one archive. The bounds are exclusive, and need not be ids of its messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveRange {
    /// The account or room that owns the archive.
    pub owner: BareJid,
    /// The correspondent and time range that messages must match.
    pub filter: ArchiveFilter,
    /// Only messages with a higher id than this.
    pub after: Option<StoredMessageId>,
    /// Only messages with a lower id than this.
    pub before: Option<StoredMessageId>,
}

/// The first messages of several archives.
#[derive(Debug, Default)]
pub struct MergedPage {
    /// The messages in the order of the scan, each with the index of its range.
    pub rows: Vec<(usize, MessageRow)>,
    /// For each range, whether it may have further messages.
    pub has_more: Vec<bool>,
}

/// Implements [`MessageLog::scan_many`] with concurrent scans.
///
/// # Errors
/// The store fails.
pub async fn scan_each<L: MessageLog + ?Sized>(
    log: &L,
    ranges: &[ArchiveRange],
    end: ArchivePageDirection,
    limit: usize,
    bytes: usize,
) -> Result<Vec<MessageLogScanResult>, StoreError> {
    let mut results = Vec::new();
    for some in ranges.chunks(CONCURRENT_SCANS) {
        let scans = some.iter().map(|it| {
            let (filter, after, before) = (it.filter.clone(), it.after, it.before);
            log.scan(
                &it.owner,
                MessageLogScan::Archive {
                    filter,
                    after,
                    before,
                    end,
                },
                limit,
                bytes,
            )
        });
        results.extend(try_join_all(scans).await?);
    }
    Ok(results)
}

impl ArchiveRange {
    fn contains(&self, id: StoredMessageId) -> bool {
        self.after.is_none_or(|it| it < id) && self.before.is_none_or(|it| id < it)
    }

    fn beyond(mut self, id: StoredMessageId, end: ArchivePageDirection) -> Self {
        match end {
            ArchivePageDirection::Oldest => self.after = Some(id),
            ArchivePageDirection::Newest => self.before = Some(id),
        }
        self
    }

    /// Backends compare only sort keys, but a bound from another archive may share its key with a message of this one.
    fn widened(&self) -> Self {
        let mut wide = self.clone();
        if let Some(after) = self.after.filter(|it| it.salt() < u64::MAX) {
            wide.after = after
                .order()
                .checked_sub(1)
                .map(|it| StoredMessageId::from_halves(it, u64::MAX));
        }
        if let Some(before) = self.before {
            wide.before = Some(StoredMessageId::from_halves(
                before.order().saturating_add(1),
                0,
            ));
        }
        wide
    }
}

impl MergedPage {
    /// Reads up to `limit` messages, and stops once their payloads reach `bytes`.
    ///
    /// It reads a little of each archive, and then twice as much of those that can still add to the page.
    ///
    /// # Errors
    /// The store fails.
    pub async fn read(
        log: &dyn MessageLog,
        ranges: &[ArchiveRange],
        end: ArchivePageDirection,
        limit: usize,
        bytes: usize,
    ) -> Result<Self, StoreError> {
        let mut page = Self {
            rows: Vec::new(),
            has_more: vec![false; ranges.len()],
        };
        let mut open: Vec<_> = ranges
            .iter()
            .map(ArchiveRange::widened)
            .enumerate()
            .collect();
        let (mut shares, mut last_of_full_page) = (1_usize, None);
        while !open.is_empty() {
            shares = shares.saturating_mul(2).min(open.len());
            let share = |total: usize| {
                total
                    .div_ceil(open.len())
                    .saturating_mul(shares)
                    .min(total)
                    .max(1)
            };
            let (rows_each, bytes_each) = (share(limit), share(bytes));
            for some in std::mem::take(&mut open).chunks(MAX_RANGES) {
                let scans: Vec<_> = some.iter().map(|(_, range)| range.clone()).collect();
                let results = log.scan_many(&scans, end, rows_each, bytes_each).await?;
                for (((index, _), rest), found) in some.iter().zip(scans).zip(results) {
                    let last = found.rows.last().filter(|_| !found.is_last);
                    open.extend(last.map(|last| (*index, rest.beyond(last.id, end))));
                    let is_wanted =
                        |row: &MessageRow| ranges.get(*index).is_some_and(|it| it.contains(row.id));
                    page.rows.extend(
                        found
                            .rows
                            .into_iter()
                            .filter(is_wanted)
                            .map(|row| (*index, row)),
                    );
                }
                last_of_full_page = page.truncate(end, limit, bytes);
            }
            let is_past = |(_, rest): &mut (usize, ArchiveRange)| {
                last_of_full_page.is_some_and(|last| match end {
                    ArchivePageDirection::Oldest => rest.after >= Some(last),
                    ArchivePageDirection::Newest => rest.before <= Some(last),
                })
            };
            for (index, _) in open.extract_if(.., is_past) {
                page.set_has_more(index);
            }
        }
        Ok(page)
    }

    /// Sorts the messages and drops those beyond the limits. Returns the last id if the page is full.
    fn truncate(
        &mut self,
        end: ArchivePageDirection,
        limit: usize,
        bytes: usize,
    ) -> Option<StoredMessageId> {
        self.rows.sort_by_key(|(_, row)| row.id);
        if end == ArchivePageDirection::Newest {
            self.rows.reverse();
        }
        let mut size = 0;
        let (last, count) = self.rows.iter().zip(1..).find_map(|((_, row), count)| {
            size += row.payload.len();
            (count >= limit || size >= bytes).then_some((row.id, count))
        })?;
        for (index, _) in self.rows.split_off(count) {
            self.set_has_more(index);
        }
        Some(last)
    }

    fn set_has_more(&mut self, index: usize) {
        if let Some(has_more) = self.has_more.get_mut(index) {
            *has_more = true;
        }
    }
}
