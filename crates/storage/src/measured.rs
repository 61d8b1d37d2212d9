//! Metrics wrapper that counts and times the operations of any storage backend.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use rookery_stanza::BareJid;
use rookery_telemetry::{CounterFamily3, HistogramFamily2, Label, Registry};
use tokio::time::Instant;

use crate::message_log::{
    Appended, Batch, Filter, MessageLog, NewRow, Opened, Retention, Row, RowId, RowSet, Scan, Span,
    Tail, Trimmed,
};
use crate::metrics::{Operation, Outcome};
use crate::{
    AccountState, AccountStore, ClaimStore, Created, Credentials, DataStore, DataUpdate,
    DataWritten, Datum, Entity, Fence, RosterStore, RosterUpdate, StoreError, Term,
};

type Result<T> = std::result::Result<T, StoreError>;

/// Wraps a storage backend with metrics, and implements the same storage traits.
#[derive(Debug)]
pub struct Measured<S: ?Sized, Backend: Label> {
    inner: Arc<S>,
    backend: Backend,
    /// An operation that fails after at least this duration is counted as a timeout.
    timeout: Duration,
    operations: CounterFamily3<Backend, Operation, Outcome>,
    duration: HistogramFamily2<Backend, Operation>,
}

impl<S: ?Sized, Backend: Label> Measured<S, Backend> {
    /// Wraps a storage backend whose operations time out after `timeout`.
    pub fn new(inner: Arc<S>, backend: Backend, timeout: Duration, registry: &Registry) -> Self {
        Self {
            inner,
            backend,
            timeout,
            operations: registry.counters3(
                "store_operations_total",
                "Store operations, by type and result.",
            ),
            duration: registry.histograms2(
                "store_operation_duration_seconds",
                "Duration of store operations.",
            ),
        }
    }

    /// Wraps another part of the same store, such as its message log, with the same metrics.
    pub fn and<T: ?Sized>(&self, inner: Arc<T>) -> Measured<T, Backend> {
        Measured {
            inner,
            backend: self.backend,
            timeout: self.timeout,
            operations: self.operations.clone(),
            duration: self.duration.clone(),
        }
    }

    async fn measure<T>(
        &self,
        operation: Operation,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let started = Instant::now();
        let result = work.await;
        let elapsed = started.elapsed();
        let outcome = match &result {
            Ok(_) => Outcome::Ok,
            Err(StoreError::Rejected(_)) => Outcome::CircuitOpen,
            Err(_) if elapsed >= self.timeout => Outcome::Timeout,
            Err(_) => Outcome::Error,
        };
        self.operations
            .of(self.backend, operation, outcome)
            .increment();
        self.duration.of(self.backend, operation).observe(elapsed);
        result
    }
}

#[async_trait]
impl<S: AccountStore + ?Sized, B: Label> AccountStore for Measured<S, B> {
    async fn create_entities(&self, entities: Vec<(BareJid, Entity)>) -> Result<Vec<Created>> {
        self.measure(
            Operation::CreateAccounts,
            self.inner.create_entities(entities),
        )
        .await
    }

    async fn entity(&self, address: &BareJid) -> Result<Option<Entity>> {
        self.measure(Operation::Credentials, self.inner.entity(address))
            .await
    }

    async fn set_credentials(&self, account: &BareJid, credentials: Credentials) -> Result<bool> {
        self.measure(
            Operation::SetCredentials,
            self.inner.set_credentials(account, credentials),
        )
        .await
    }

    async fn replace_credentials(
        &self,
        account: &BareJid,
        before: Credentials,
        after: Credentials,
    ) -> Result<bool> {
        self.measure(
            Operation::SetCredentials,
            self.inner.replace_credentials(account, before, after),
        )
        .await
    }

    async fn delete_account(&self, account: &BareJid) -> Result<bool> {
        self.measure(Operation::DeleteAccount, self.inner.delete_account(account))
            .await
    }

    async fn account_exists(&self, account: &BareJid) -> Result<bool> {
        self.measure(Operation::AccountExists, self.inner.account_exists(account))
            .await
    }

    async fn list_accounts(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>> {
        self.measure(
            Operation::ListAccounts,
            self.inner.list_accounts(host, after, limit),
        )
        .await
    }
}

#[async_trait]
impl<S: RosterStore + ?Sized, B: Label> RosterStore for Measured<S, B> {
    async fn update_roster(&self, update: RosterUpdate, fence: Fence) -> Result<bool> {
        self.measure(
            Operation::UpdateRoster,
            self.inner.update_roster(update, fence),
        )
        .await
    }
}

#[async_trait]
impl<S: DataStore + ?Sized, B: Label> DataStore for Measured<S, B> {
    async fn load_account(
        &self,
        account: &BareJid,
        kinds: &[&'static str],
    ) -> Result<Option<AccountState>> {
        self.measure(
            Operation::LoadAccount,
            self.inner.load_account(account, kinds),
        )
        .await
    }

    async fn read_data(
        &self,
        account: &BareJid,
        kind: &'static str,
        name: Option<&str>,
    ) -> Result<Vec<Datum>> {
        self.measure(
            Operation::ReadData,
            self.inner.read_data(account, kind, name),
        )
        .await
    }

    async fn update_data(&self, update: DataUpdate, fence: Fence) -> Result<DataWritten> {
        self.measure(Operation::UpdateData, self.inner.update_data(update, fence))
            .await
    }

    async fn find_data(
        &self,
        host: &str,
        kind: &'static str,
        terms: Vec<Term>,
        limit: usize,
    ) -> Result<Vec<(BareJid, Datum)>> {
        self.measure(
            Operation::FindData,
            self.inner.find_data(host, kind, terms, limit),
        )
        .await
    }
}

#[async_trait]
impl<S: MessageLog + ?Sized, B: Label> MessageLog for Measured<S, B> {
    async fn open(&self, account: &BareJid, epoch: u64) -> Result<Opened> {
        self.measure(Operation::OpenLog, self.inner.open(account, epoch))
            .await
    }

    async fn tail(&self, account: &BareJid) -> Result<Tail> {
        self.measure(Operation::ReadLog, self.inner.tail(account))
            .await
    }

    async fn append(&self, rows: Vec<NewRow>) -> Result<Vec<Appended>> {
        self.measure(Operation::AppendLog, self.inner.append(rows))
            .await
    }

    async fn confirm(&self, account: &BareJid, rows: Vec<RowId>) -> Result<()> {
        self.measure(Operation::ConfirmLog, self.inner.confirm(account, rows))
            .await
    }

    async fn scan(
        &self,
        account: &BareJid,
        scan: Scan,
        limit: usize,
        bytes: usize,
    ) -> Result<Batch> {
        self.measure(
            Operation::ReadLog,
            self.inner.scan(account, scan, limit, bytes),
        )
        .await
    }

    async fn get(
        &self,
        account: &BareJid,
        set: RowSet,
        ids: &[RowId],
        bytes: usize,
    ) -> Result<Vec<Option<Row>>> {
        self.measure(Operation::ReadLog, self.inner.get(account, set, ids, bytes))
            .await
    }

    async fn owed_bytes(&self, account: &BareJid) -> Result<u64> {
        self.measure(Operation::ReadLog, self.inner.owed_bytes(account))
            .await
    }

    async fn count(&self, account: &BareJid, filter: Filter, limit: usize) -> Result<usize> {
        self.measure(Operation::ReadLog, self.inner.count(account, filter, limit))
            .await
    }

    async fn span(&self, account: &BareJid) -> Result<Option<Span>> {
        self.measure(Operation::ReadLog, self.inner.span(account))
            .await
    }

    async fn replace(&self, account: &BareJid, row: RowId, payload: Bytes) -> Result<bool> {
        self.measure(
            Operation::ChangeLog,
            self.inner.replace(account, row, payload),
        )
        .await
    }

    async fn trim(&self, account: &BareJid, retention: Retention, limit: usize) -> Result<Trimmed> {
        self.measure(
            Operation::ChangeLog,
            self.inner.trim(account, retention, limit),
        )
        .await
    }

    async fn logs(&self, host: &str, after: Option<&str>, limit: usize) -> Result<Vec<BareJid>> {
        self.measure(Operation::ReadLog, self.inner.logs(host, after, limit))
            .await
    }

    async fn erase(&self, account: &BareJid) -> Result<()> {
        self.measure(Operation::ChangeLog, self.inner.erase(account))
            .await
    }

    fn syncs_together(&self) -> bool {
        self.inner.syncs_together()
    }
}

#[async_trait]
impl<S: ClaimStore + ?Sized, B: Label> ClaimStore for Measured<S, B> {
    async fn claim(&self, name: &str, value: &str) -> Result<String> {
        self.measure(Operation::Claim, self.inner.claim(name, value))
            .await
    }

    async fn claimed(&self, name: &str) -> Result<Option<String>> {
        self.measure(Operation::Claim, self.inner.claimed(name))
            .await
    }

    async fn release_claim(&self, name: &str, value: &str) -> Result<()> {
        self.measure(Operation::Claim, self.inner.release_claim(name, value))
            .await
    }

    async fn announce(&self, name: &str, value: &str, lifetime: Duration) -> Result<()> {
        self.measure(Operation::Claim, self.inner.announce(name, value, lifetime))
            .await
    }

    async fn announcements(&self) -> Result<BTreeMap<String, String>> {
        self.measure(Operation::Claim, self.inner.announcements())
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message_log::MemoryLog;

    rookery_telemetry::label! {
        /// The store backend.
        enum Backend("backend") {
            /// The in-memory backend.
            Memory = "memory",
        }
    }

    fn measured(
        log: Arc<MemoryLog>,
        timeout: Duration,
        registry: &Registry,
    ) -> Measured<MemoryLog, Backend> {
        Measured::new(log, Backend::Memory, timeout, registry)
    }

    #[tokio::test]
    async fn each_result_has_its_label() {
        let unavailable = Some(StoreError::Unavailable(String::new()));
        let rejected = Some(StoreError::Rejected(String::new()));
        for (failure, timeout, result) in [
            (None, Duration::ZERO, "ok"),
            (unavailable.clone(), Duration::MAX, "error"),
            (unavailable, Duration::ZERO, "timeout"),
            (rejected, Duration::ZERO, "circuit_open"),
        ] {
            let (log, registry) = (Arc::new(MemoryLog::new()), Registry::new());
            log.fail(failure);
            let account = BareJid::parse("romeo@montague.example").unwrap();
            drop(measured(log, timeout, &registry).tail(&account).await);
            let line = format!("backend=\"memory\",operation=\"read_log\",result=\"{result}\"}} 1");
            assert!(registry.render().contains(&line), "{line}");
        }
    }
}
