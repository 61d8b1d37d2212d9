//! The abuse reports that a host keeps itself: those of other servers, and those that outlive their place in an account.

use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::reports::{AbuseReport, MOVED_KIND, USER_KIND};

use super::AccountManager;
use crate::account_error::AccountError;
use crate::host_records::HostRecords;

/// Maximum size of each kind of reports in a host's records.
const MAX_BYTES: u64 = 8 << 20;

impl AccountManager {
    /// The reports that an account has made, as its host would keep them.
    pub(super) async fn reports_of(
        &self,
        account: &BareJid,
    ) -> Result<Vec<AbuseReport>, StoreError> {
        let records = self.store.read_data(account, USER_KIND, None).await?;
        // A damaged report must not prevent the deletion.
        let reports = records.iter().map(|it| AbuseReport::from_record(&it.value));
        Ok(reports.flatten().map(AbuseReport::moved).collect())
    }
}

impl HostRecords<'_> {
    /// Stores a report that [belongs](AbuseReport::owner) to this host. Returns false if its kind is full.
    pub async fn keep_report(&self, report: &AbuseReport) -> Result<bool, AccountError> {
        self.write_bounded(report.key().0, vec![report.put()], MAX_BYTES)
            .await
    }

    /// Stores the reports of an account that is deleted. A full list does not keep a user from erasing their data.
    pub(super) async fn keep_reports_of_deleted(
        &self,
        reports: &[AbuseReport],
    ) -> Result<(), AccountError> {
        let writes: Vec<_> = reports.iter().map(AbuseReport::put).collect();
        if !writes.is_empty() && !self.write_bounded(MOVED_KIND, writes, MAX_BYTES).await? {
            let (host, count) = (&self.host, reports.len());
            tracing::warn!(%host, count, "the abuse reports of a deleted account are lost: the host keeps too many");
        }
        Ok(())
    }
}
