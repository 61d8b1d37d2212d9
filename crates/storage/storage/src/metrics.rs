//! The metrics that all storage backends have in common.

use rookery_telemetry::{
    Counter, Gauge, GaugeFamily, Histogram, LabeledMetric, MetricLabel, MetricRegistry, label,
};

label! {
    /// A store operation.
    pub(crate) enum StoreOperationLabel("operation") {
        /// Create accounts.
        CreateAccounts = "create_accounts",
        /// Read an account's credentials.
        Credentials = "credentials",
        /// Replace an account's credentials.
        SetCredentials = "set_credentials",
        /// Delete an account.
        DeleteAccount = "delete_account",
        /// Check whether an account exists.
        AccountExists = "account_exists",
        /// List accounts.
        ListAccounts = "list_accounts",
        /// Read an account's roster and the records that are kept in memory.
        LoadAccount = "load_account",
        /// Read records of an account.
        ReadData = "read_data",
        /// Change records of an account.
        UpdateData = "update_data",
        /// Search records of a host.
        FindData = "find_data",
        /// Change a roster.
        UpdateRoster = "update_roster",
        /// Open a message log.
        OpenLog = "open_log",
        /// Append to message logs.
        AppendLog = "append_log",
        /// Mark stored messages as delivered.
        ConfirmLog = "confirm_log",
        /// Read from a message log.
        ReadLog = "read_log",
        /// Replace a stored message, remove expired messages, or erase a message log.
        ChangeLog = "change_log",
        /// Read or write one of the shared keys through which nodes form a cluster.
        Claim = "claim",
    }
}

label! {
    /// The job queues of a storage backend.
    pub enum StoreQueueKind("queue") {
        /// The queue of write operations.
        Writer = "writer",
        /// The queue of read operations.
        Readers = "readers",
    }
}

label! {
    /// The result of a store operation, as a metric label.
    pub(crate) enum StoreOperationOutcome("result") {
        /// The operation succeeded.
        Ok = "ok",
        /// The operation failed.
        Error = "error",
        /// The operation failed after the storage backend's timeout.
        Timeout = "timeout",
        /// The operation was not attempted, because the queue is full or the store is closed.
        CircuitOpen = "circuit_open",
    }
}

/// The gauges that a storage backend sets itself. Operations are counted by [`MeteredStore`](crate::MeteredStore).
///
/// The type parameter is a metric label whose only value is the name of the backend.
#[derive(Clone, Debug)]
pub struct StoreGauges<Backend: MetricLabel> {
    /// Whether the store is reachable and writable.
    pub up: GaugeFamily<Backend>,
    /// Size of the store in bytes.
    pub bytes: GaugeFamily<Backend>,
    /// Length of the store's read queue and write queue.
    pub queue_length: LabeledMetric<Gauge, (Backend, StoreQueueKind)>,
}

impl<Backend: MetricLabel> StoreGauges<Backend> {
    /// Registers the gauges.
    pub fn register(registry: &MetricRegistry) -> Self {
        Self {
            up: registry.gauges(
                "store_up",
                "1 if the store is reachable and writable, otherwise 0.",
            ),
            bytes: registry.gauges("store_bytes", "Size of the store in bytes."),
            queue_length: registry
                .family("store_queue_operations", "Operations queued for the store."),
        }
    }
}

/// The metrics of a backend that is reached over the network.
#[derive(Clone, Debug)]
pub struct RemoteStoreMetrics<Backend: MetricLabel> {
    /// Connections that replaced a lost one.
    pub reconnects: LabeledMetric<Counter, (Backend,)>,
    /// Writes that the required replicas did not confirm.
    pub degraded: LabeledMetric<Counter, (Backend,)>,
    /// Messages appended to message logs.
    pub rows: Counter,
    /// How long a batch of writes took until it was acknowledged.
    pub commits: Histogram,
}

impl<Backend: MetricLabel> RemoteStoreMetrics<Backend> {
    /// Registers the metrics.
    pub fn register(registry: &MetricRegistry) -> Self {
        Self {
            reconnects: registry.counters("store_reconnects_total", "Reconnections to the store."),
            degraded: registry.counters(
                "store_degraded_writes_total",
                "Writes that were not acknowledged, because too few Redis replicas or PostgreSQL \
                 standbys confirmed them.",
            ),
            rows: registry.counter(
                "message_log_rows_total",
                "Messages appended to the message log (archive and offline storage), counted once \
                 for each account that stores them.",
            ),
            commits: registry.histogram(
                "message_log_commit_duration_seconds",
                "Time to durably write one batch to the message log, which holds archived and \
                 offline messages.",
            ),
        }
    }
}
