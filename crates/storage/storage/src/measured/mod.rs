//! Metrics wrapper that counts and times the operations of any storage backend.

mod log;

use rookery_telemetry::{Fault, FaultMonitor};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use rookery_stanza::BareJid;
use rookery_telemetry::{CounterFamily3, HistogramFamily2, MetricLabel, MetricRegistry};
use tokio::time::Instant;

use crate::metrics::{StoreOperationLabel, StoreOperationOutcome};
use crate::{
    AccountRecord, AccountRecordStore, AccountRecordUpdate, AccountStore, ClusterBootstrapStore,
    EntityCreateOutcome, RecordUpdateOutcome, RosterStore, RosterUpdate, ScramCredentials,
    SearchTerm, StoreError, StoreGate, StoredAccountState, StoredEntityKind, WriteFencingToken,
};

type Result<T> = std::result::Result<T, StoreError>;

/// An append that takes longer counts as failed in the health report.
const SLOW_APPEND: Duration = Duration::from_secs(5);

/// Wraps a storage backend with metrics, and implements the same storage traits.
#[derive(Debug)]
pub struct MeteredStore<S: ?Sized, Backend: MetricLabel> {
    appends: FaultMonitor,
    inner: Arc<S>,
    gate: StoreGate,
    backend: Backend,
    /// An operation that fails after at least this duration is counted as a timeout.
    timeout: Duration,
    operations: CounterFamily3<Backend, StoreOperationLabel, StoreOperationOutcome>,
    duration: HistogramFamily2<Backend, StoreOperationLabel>,
}

impl<S: ?Sized, Backend: MetricLabel> MeteredStore<S, Backend> {
    /// Wraps a storage backend whose operations time out after `timeout`.
    pub fn new(
        inner: Arc<S>,
        backend: Backend,
        timeout: Duration,
        registry: &MetricRegistry,
    ) -> Self {
        Self {
            inner,
            gate: StoreGate::default(),
            appends: FaultMonitor::of(registry, Fault::MessageStore),
            backend,
            timeout,
            operations: registry.counters3(
                "store_operations_total",
                "Store operations. `*_data`: records such as vCards. `*_log`: archived and offline \
                 messages; `confirm_log` marks them as delivered. `claim`: the keys through which \
                 nodes form a cluster. Result `circuit_open`: not attempted, because the queue is \
                 full or the store is closed.",
            ),
            duration: registry.histograms2(
                "store_operation_duration_seconds",
                "Duration of store operations. `*_data`: records such as vCards. `*_log`: archived \
                 and offline messages; `confirm_log` marks them as delivered. `claim`: the keys \
                 through which nodes form a cluster.",
            ),
        }
    }

    /// Makes operations fail while `gate` is closed.
    pub fn with_gate(self, gate: StoreGate) -> Self {
        Self { gate, ..self }
    }

    /// Wraps another part of the same store, such as its message log, with the same metrics.
    pub fn wrap_with_same_metrics<T: ?Sized>(&self, inner: Arc<T>) -> MeteredStore<T, Backend> {
        MeteredStore {
            inner,
            gate: self.gate.clone(),
            appends: self.appends.clone(),
            backend: self.backend,
            timeout: self.timeout,
            operations: self.operations.clone(),
            duration: self.duration.clone(),
        }
    }

    async fn measure<T>(
        &self,
        operation: StoreOperationLabel,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let started = Instant::now();
        let check = || match operation {
            StoreOperationLabel::Claim => Ok(()),
            _ => self.gate.check(),
        };
        let result = match check() {
            // The operation itself may have reconnected to a database that has lost data.
            Ok(()) => work.await.and_then(|value| check().map(|()| value)),
            Err(error) => Err(error),
        };
        let elapsed = started.elapsed();
        let outcome = match &result {
            Ok(_) => StoreOperationOutcome::Ok,
            Err(StoreError::Rejected(_)) => StoreOperationOutcome::CircuitOpen,
            Err(_) if elapsed >= self.timeout => StoreOperationOutcome::Timeout,
            Err(_) => StoreOperationOutcome::Error,
        };
        self.operations
            .of(self.backend, operation, outcome)
            .increment();
        self.duration.of(self.backend, operation).observe(elapsed);
        if operation == StoreOperationLabel::AppendLog {
            match &result {
                Ok(_) if elapsed < SLOW_APPEND => self.appends.succeeded(),
                Ok(_) => self
                    .appends
                    .failed(format_args!("a write took {} seconds", elapsed.as_secs())),
                Err(StoreError::Fenced) => {}
                Err(error) => self.appends.failed(error),
            }
        }
        result
    }
}

#[async_trait]
impl<S: AccountStore + ?Sized, B: MetricLabel> AccountStore for MeteredStore<S, B> {
    async fn create_entities(
        &self,
        entities: Vec<(BareJid, StoredEntityKind)>,
    ) -> Result<Vec<EntityCreateOutcome>> {
        self.measure(
            StoreOperationLabel::CreateAccounts,
            self.inner.create_entities(entities),
        )
        .await
    }

    async fn entity(&self, address: &BareJid) -> Result<Option<StoredEntityKind>> {
        self.measure(StoreOperationLabel::Credentials, self.inner.entity(address))
            .await
    }

    async fn set_credentials(
        &self,
        account: &BareJid,
        credentials: ScramCredentials,
    ) -> Result<bool> {
        self.measure(
            StoreOperationLabel::SetCredentials,
            self.inner.set_credentials(account, credentials),
        )
        .await
    }

    async fn replace_credentials(
        &self,
        account: &BareJid,
        before: ScramCredentials,
        after: ScramCredentials,
    ) -> Result<bool> {
        self.measure(
            StoreOperationLabel::SetCredentials,
            self.inner.replace_credentials(account, before, after),
        )
        .await
    }

    async fn delete_account(&self, account: &BareJid) -> Result<bool> {
        self.measure(
            StoreOperationLabel::DeleteAccount,
            self.inner.delete_account(account),
        )
        .await
    }

    async fn account_exists(&self, account: &BareJid) -> Result<bool> {
        self.measure(
            StoreOperationLabel::AccountExists,
            self.inner.account_exists(account),
        )
        .await
    }

    async fn list_accounts(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>> {
        self.measure(
            StoreOperationLabel::ListAccounts,
            self.inner.list_accounts(host, after, limit),
        )
        .await
    }
}

#[async_trait]
impl<S: RosterStore + ?Sized, B: MetricLabel> RosterStore for MeteredStore<S, B> {
    async fn update_roster(&self, update: RosterUpdate, fence: WriteFencingToken) -> Result<bool> {
        self.measure(
            StoreOperationLabel::UpdateRoster,
            self.inner.update_roster(update, fence),
        )
        .await
    }
}

#[async_trait]
impl<S: AccountRecordStore + ?Sized, B: MetricLabel> AccountRecordStore for MeteredStore<S, B> {
    async fn load_account(
        &self,
        account: &BareJid,
        kinds: &[&'static str],
    ) -> Result<Option<StoredAccountState>> {
        self.measure(
            StoreOperationLabel::LoadAccount,
            self.inner.load_account(account, kinds),
        )
        .await
    }

    async fn read_data(
        &self,
        account: &BareJid,
        kind: &'static str,
        name: Option<&str>,
    ) -> Result<Vec<AccountRecord>> {
        self.measure(
            StoreOperationLabel::ReadData,
            self.inner.read_data(account, kind, name),
        )
        .await
    }

    async fn read_data_and_credentials(
        &self,
        account: &BareJid,
        kind: &'static str,
    ) -> Result<(Vec<AccountRecord>, Option<ScramCredentials>)> {
        let read = self.inner.read_data_and_credentials(account, kind);
        self.measure(StoreOperationLabel::Credentials, read).await
    }

    async fn update_data(
        &self,
        update: AccountRecordUpdate,
        fence: WriteFencingToken,
    ) -> Result<RecordUpdateOutcome> {
        self.measure(
            StoreOperationLabel::UpdateData,
            self.inner.update_data(update, fence),
        )
        .await
    }

    async fn find_in_domains(
        &self,
        domains: &[String],
        kind: &'static str,
        terms: Vec<SearchTerm>,
    ) -> Result<Vec<(BareJid, AccountRecord)>> {
        let search = self.inner.find_in_domains(domains, kind, terms);
        self.measure(StoreOperationLabel::FindData, search).await
    }

    async fn find_data(
        &self,
        host: &str,
        kind: &'static str,
        terms: Vec<SearchTerm>,
        limit: usize,
    ) -> Result<Vec<(BareJid, AccountRecord)>> {
        self.measure(
            StoreOperationLabel::FindData,
            self.inner.find_data(host, kind, terms, limit),
        )
        .await
    }
}

#[async_trait]
impl<S: ClusterBootstrapStore + ?Sized, B: MetricLabel> ClusterBootstrapStore
    for MeteredStore<S, B>
{
    async fn claim(&self, name: &str, value: &str) -> Result<String> {
        self.measure(StoreOperationLabel::Claim, self.inner.claim(name, value))
            .await
    }

    async fn claimed(&self, name: &str) -> Result<Option<String>> {
        self.measure(StoreOperationLabel::Claim, self.inner.claimed(name))
            .await
    }

    async fn replace_claim(&self, name: &str, old: &str, new: &str) -> Result<bool> {
        let replace = self.inner.replace_claim(name, old, new);
        self.measure(StoreOperationLabel::Claim, replace).await
    }

    async fn release_claim(&self, name: &str, value: &str) -> Result<()> {
        self.measure(
            StoreOperationLabel::Claim,
            self.inner.release_claim(name, value),
        )
        .await
    }

    async fn announce(&self, name: &str, value: &str, lifetime: Duration) -> Result<()> {
        self.measure(
            StoreOperationLabel::Claim,
            self.inner.announce(name, value, lifetime),
        )
        .await
    }

    async fn announcements(&self) -> Result<BTreeMap<String, String>> {
        self.measure(StoreOperationLabel::Claim, self.inner.announcements())
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message_log::{MemoryMessageLog, MessageLog};

    rookery_telemetry::label! {
        /// The store backend.
        enum Backend("backend") {
            /// The in-memory backend.
            Memory = "memory",
        }
    }

    fn measured(
        log: Arc<MemoryMessageLog>,
        timeout: Duration,
        registry: &MetricRegistry,
    ) -> MeteredStore<MemoryMessageLog, Backend> {
        MeteredStore::new(log, Backend::Memory, timeout, registry)
    }

    #[tokio::test]
    async fn a_closed_gate_or_a_loss_fails_all_but_claims() {
        use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

        // Each look at the count raises it, once it has left 0.
        let losses = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&losses);
        let gate =
            StoreGate::watching(move || counted.fetch_add(counted.load(SeqCst).min(1), SeqCst) / 3);
        let store = Arc::new(crate::memory::MemoryStore::new());
        let store = MeteredStore::new(
            store,
            Backend::Memory,
            Duration::MAX,
            &MetricRegistry::new(),
        );
        let store = store.with_gate(gate.clone());
        let account = BareJid::parse("romeo@montague.example").unwrap();
        gate.close("emptied".to_owned());
        let refused = Err(StoreError::Unavailable("emptied".to_owned()));
        assert_eq!(store.account_exists(&account).await, refused);
        assert_eq!(store.claimed("cluster").await, Ok(None));
        gate.open();
        assert_eq!(store.account_exists(&account).await, Ok(false));
        // The loss shows only after the operation has run.
        losses.store(2, SeqCst);
        assert!(store.account_exists(&account).await.is_err());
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
            let (log, registry) = (Arc::new(MemoryMessageLog::new()), MetricRegistry::new());
            log.inject_failure(failure);
            let account = BareJid::parse("romeo@montague.example").unwrap();
            drop(measured(log, timeout, &registry).tail(&account).await);
            let line = format!("backend=\"memory\",operation=\"read_log\",result=\"{result}\"}} 1");
            assert!(registry.render().contains(&line), "{line}");
        }
    }
}
