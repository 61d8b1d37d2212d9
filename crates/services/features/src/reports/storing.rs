//! Stores reports within their bounds, and recognises duplicates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rookery_storage::record::VersionedRecord as _;
use rookery_storage::reports::AbuseReport;
use rookery_storage::{
    AccountDataStore, AccountRecordUpdate, RecordUpdateOutcome, StoreError, StoredEntityKind,
    WriteFencingToken,
};
use rookery_telemetry::Counter;

use super::evidence::MAX_COPIES;

/// Maximum stored reports of one account. A further one replaces the oldest.
pub(super) const MAX_REPORTS_PER_USER: usize = 100;
/// No report of another server is stored once a host's own records have this size. Reserved names may use twice as much.
const MAX_HOST_BYTES: u64 = 8 << 20;
/// Maximum reports of one server that a node stores in an hour.
const MAX_PER_SERVER_AND_HOUR: usize = 100;
/// Maximum servers whose reports a node stores in an hour.
const MAX_SERVERS_PER_HOUR: usize = 200;

/// Writes reports to the store.
#[derive(Clone, Debug)]
pub(super) struct ReportWriter {
    pub(super) store: Arc<dyn AccountDataStore>,
    pub(super) dropped: Counter,
}

/// The accounts that each other server has reported in the current hour.
#[derive(Debug, Default)]
pub(super) struct RecentServerReports {
    hour: u64,
    reported: BTreeMap<String, BTreeSet<String>>,
}

/// Whether another server's report is to be stored.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Novelty {
    New,
    Duplicate,
    OverLimit,
}

impl ReportWriter {
    /// Stores a report, or adds its messages to the stored one of the same pair. Returns whether there was none.
    pub(super) async fn write(&self, report: AbuseReport, days: u32) -> Result<bool, StoreError> {
        let (owner, (kind, name)) = (report.owner(), report.key());
        let is_from_server = report.is_from_server();
        if is_from_server {
            let host = vec![(owner.clone(), StoredEntityKind::Host)];
            self.store.create_entities(host).await?;
        }
        let name = is_from_server.then_some(name.as_str());
        let records = self.store.read_data(&owner, kind, name).await?;
        let stored = records.iter().map(|it| AbuseReport::from_record(&it.value));
        let stored = stored.collect::<Result<Vec<_>, _>>()?;
        let (same, others): (Vec<_>, Vec<_>) =
            (stored.into_iter()).partition(|it| it.reported == report.reported);
        let earlier = (same.into_iter())
            .find(|it| it.sender == report.sender && !it.is_expired(days, report.time));
        let mut writes = vec![match &earlier {
            None => report.put(),
            Some(earlier) => match merged(earlier, report) {
                Some(merged) => merged.put(),
                None => return Ok(false),
            },
        }];
        if others.len() >= MAX_REPORTS_PER_USER {
            writes.extend(
                others
                    .iter()
                    .min_by_key(|it| it.time)
                    .map(AbuseReport::removal),
            );
            self.dropped.increment();
        }
        let update = AccountRecordUpdate {
            account: owner,
            writes,
            limit: if is_from_server {
                MAX_HOST_BYTES
            } else {
                u64::MAX
            },
        };
        match self
            .store
            .update_data(update, WriteFencingToken::NONE)
            .await?
        {
            RecordUpdateOutcome::QuotaExceeded => Err(StoreError::Rejected(
                "the host has too many reports from other servers".to_owned(),
            )),
            _ => Ok(earlier.is_none()),
        }
    }

    /// Counts and logs a report that could not be stored.
    pub(super) fn failed(&self, error: &dyn std::fmt::Display) {
        self.dropped.increment();
        tracing::warn!(%error, "a spam or abuse report was not stored");
    }
}

/// Adds the messages of a repeated report to the `earlier` one. `None` if that changes nothing.
fn merged(earlier: &AbuseReport, repeated: AbuseReport) -> Option<AbuseReport> {
    let mut merged = earlier.clone();
    let new = repeated.messages.into_iter();
    (merged.messages).extend(new.filter(|it| !earlier.messages.contains(it)));
    merged.messages.truncate(MAX_COPIES);
    merged.messages.sort_by_key(|it| it.time);
    (merged != *earlier).then_some(merged)
}

impl RecentServerReports {
    /// Notes a report, unless it is a duplicate or exceeds the limits.
    pub(super) fn note(&mut self, report: &AbuseReport) -> Novelty {
        let hour = report.time / 3_600_000;
        if hour != self.hour {
            (self.hour, self.reported) = (hour, BTreeMap::new());
        }
        let is_full = self.reported.len() >= MAX_SERVERS_PER_HOUR;
        match self.reported.get(&report.reporter) {
            Some(known) if known.contains(&report.reported) => Novelty::Duplicate,
            Some(known) if known.len() >= MAX_PER_SERVER_AND_HOUR => Novelty::OverLimit,
            None if is_full => Novelty::OverLimit,
            _ => {
                let known = self.reported.entry(report.reporter.clone()).or_default();
                known.insert(report.reported.clone());
                Novelty::New
            }
        }
    }
}
