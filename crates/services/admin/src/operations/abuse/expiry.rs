//! Erases reports from the store after `abuse.desk.report_days`.

use std::time::Duration;

use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::reports::{self, AbuseReport};
use rookery_storage::{AccountRecord, StoreError};

use super::reports::{MAX_READ_REPORTS, report_days};
use crate::executor::AdminOperations;
use crate::services::AdminServices;

const INTERVAL: Duration = Duration::from_secs(60 * 60);
const PAGE_ACCOUNTS: usize = 500;

impl AdminOperations {
    /// Erases the expired reports of all hosts, now and then every hour. Runs until it is cancelled.
    pub async fn expire_reports(self) {
        while self.services.node().is_ok() {
            for host in self.services.hosts.to_vec() {
                if let Err(error) = expire(&self.services, &host).await {
                    tracing::warn!(host, %error, "cannot erase expired abuse reports; retrying in an hour");
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

async fn expire(services: &AdminServices, host: &str) -> Result<(), StoreError> {
    let store = &services.data.store;
    let own = BareJid::from_prepared(host);
    for kind in reports::HOST_KINDS {
        erase_expired(services, host, store.read_data(&own, kind, None).await?).await?;
    }
    let found = store.find_data(host, reports::USER_KIND, Vec::new(), MAX_READ_REPORTS);
    let (mut accounts, records): (Vec<_>, Vec<_>) = found.await?.into_iter().unzip();
    let is_complete = records.len() < MAX_READ_REPORTS;
    erase_expired(services, host, records).await?;
    // A search has no cursor, so the accounts from its last one on are read one by one.
    accounts = Vec::from_iter(accounts.pop().filter(|_| !is_complete));
    while let Some(last) = accounts.last() {
        for account in &accounts {
            let records = store.read_data(account, reports::USER_KIND, None).await?;
            erase_expired(services, host, records).await?;
        }
        accounts = store
            .list_accounts(host, last.local(), PAGE_ACCOUNTS)
            .await?;
    }
    Ok(())
}

async fn erase_expired(
    services: &AdminServices,
    host: &str,
    records: Vec<AccountRecord>,
) -> Result<(), StoreError> {
    let Some(days) = report_days(services, host) else {
        return Ok(());
    };
    for record in records {
        let report = AbuseReport::from_record(&record.value)?;
        if report.is_expired(days, services.now()) {
            report.erase(&*services.data.store).await?;
        }
    }
    Ok(())
}
