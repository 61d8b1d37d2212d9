//! The metrics that all adapters have in common.

use rookery_telemetry::{Family, Gauge, GaugeFamily, Label, Registry, label};

label! {
    /// A store operation.
    pub(crate) enum Operation("operation") {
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
        /// Mark rows of a message log as delivered.
        ConfirmLog = "confirm_log",
        /// Read from a message log.
        ReadLog = "read_log",
        /// Replace a row of a message log, take old rows out of it, or remove it.
        ChangeLog = "change_log",
        /// Read or write a claim or an announcement of the cluster.
        Claim = "claim",
    }
}

label! {
    /// The queues of an adapter.
    pub enum QueueKind("queue") {
        /// Writes.
        Writer = "writer",
        /// Reads.
        Readers = "readers",
    }
}

label! {
    /// The result of an operation.
    pub(crate) enum Outcome("result") {
        /// It was done.
        Ok = "ok",
        /// It failed.
        Error = "error",
        /// It failed after the adapter's timeout.
        Timeout = "timeout",
        /// It was not attempted, because the queue is full or the store is closed.
        CircuitOpen = "circuit_open",
    }
}

/// The gauges that an adapter sets itself. [`Measured`](crate::Measured) counts its operations.
///
/// `Backend` is the adapter's label, with its name as the only value.
#[derive(Clone, Debug)]
pub struct Gauges<Backend: Label> {
    /// Whether the store is reachable and writable.
    pub up: GaugeFamily<Backend>,
    /// Its size.
    pub bytes: GaugeFamily<Backend>,
    /// The length of its queues.
    pub waiting: Family<Gauge, (Backend, QueueKind)>,
}

impl<Backend: Label> Gauges<Backend> {
    /// Registers the gauges.
    pub fn register(registry: &Registry) -> Self {
        Self {
            up: registry.gauges(
                "store_up",
                "1 if the store is reachable and writable, otherwise 0.",
            ),
            bytes: registry.gauges("store_bytes", "Size of the store in bytes."),
            waiting: registry.family("store_queue_operations", "Operations queued for the store."),
        }
    }
}
