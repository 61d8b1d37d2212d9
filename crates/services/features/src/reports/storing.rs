//! Stores reports within their bounds, and recognises duplicates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rookery_auth::AccountManager;
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::reports::AbuseReport;
use rookery_storage::{
    AccountDataStore, AccountRecordUpdate, RecordUpdateOutcome, StoreError, WriteFencingToken,
};
use rookery_telemetry::Counter;

use super::evidence::MAX_COPIES;

/// Maximum stored reports of one account. Further ones are dropped, so that no report displaces another.
pub(super) const MAX_REPORTS_PER_USER: usize = 100;
/// Maximum reports of one server that a node stores in an hour.
const MAX_PER_SERVER_AND_HOUR: usize = 100;
/// Maximum servers whose reports a node stores in an hour.
const MAX_SERVERS_PER_HOUR: usize = 200;

/// Writes reports to the store.
#[derive(Clone, Debug)]
pub(super) struct ReportWriter {
    pub(super) store: Arc<dyn AccountDataStore>,
    pub(super) accounts: AccountManager,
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
    /// Stores a report if the reported account exists or was deleted.
    pub(super) async fn write_if_account_known(
        &self,
        report: AbuseReport,
        days: u32,
    ) -> Result<(), StoreError> {
        let account = BareJid::from_prepared(&report.reported);
        if self.store.credentials(&account).await?.is_some()
            || self.accounts.was_deleted(&account).await?
        {
            self.write(report, days).await?;
        }
        Ok(())
    }

    /// Stores a report, or adds its messages to the stored one of the same pair. Returns whether there was none.
    pub(super) async fn write(&self, report: AbuseReport, days: u32) -> Result<bool, StoreError> {
        let (owner, (kind, name)) = (report.owner(), report.key());
        let is_from_server = report.is_from_server();
        let name = is_from_server.then_some(name.as_str());
        let records = self.store.read_data(&owner, kind, name).await?;
        let stored = records.iter().map(|it| AbuseReport::from_record(&it.value));
        let stored = stored.collect::<Result<Vec<_>, _>>()?;
        let (current, expired): (Vec<_>, Vec<_>) =
            (stored.into_iter()).partition(|it| !it.is_expired(days, report.time));
        let earlier = current.iter().find(|it| it.reported == report.reported);
        let (report, is_new) = match earlier {
            Some(earlier) if earlier.sender == report.sender => match merged(earlier, report) {
                Some(merged) => (merged, false),
                None => return Ok(false),
            },
            // A room's nickname has a new user, whose report takes the record's name.
            Some(earlier) => {
                self.write_to_host(&earlier.clone().moved()).await?;
                (report, true)
            }
            None if current.len() >= MAX_REPORTS_PER_USER => return Err(too_many("the account")),
            None => (report, true),
        };
        if is_from_server {
            return self.write_to_host(&report).await.map(|()| is_new);
        }
        let removals = expired.iter().map(AbuseReport::removal);
        let update = AccountRecordUpdate {
            account: owner,
            writes: removals.chain([report.put()]).collect(),
            limit: u64::MAX,
        };
        let updated = self.store.update_data(update, WriteFencingToken::NONE);
        if updated.await? == RecordUpdateOutcome::NoSuchAccount {
            self.write_to_host(&report.moved()).await?;
        }
        Ok(is_new)
    }

    async fn write_to_host(&self, report: &AbuseReport) -> Result<(), StoreError> {
        let records = self.accounts.host_records(report.owner().domain());
        match records.keep_report(report).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(too_many("the host")),
            Err(error) => Err(StoreError::Unavailable(error.to_string())),
        }
    }

    /// Counts and logs a report that could not be stored.
    pub(super) fn failed(&self, error: &dyn std::fmt::Display) {
        self.dropped.increment();
        tracing::warn!(%error, "a spam or abuse report was not stored");
    }
}

fn too_many(owner: &str) -> StoreError {
    StoreError::Rejected(format!("{owner} has too many reports"))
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
