//! Start-up and shutdown errors, worded for operators.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use rookery_admin::AdminTokenError;
use rookery_auth::AccountError;
use rookery_cluster::ClusterError;
use rookery_extension::FeatureConflictError;
use rookery_identity::{AdoptionError, KeyError, StoreMismatch};
use rookery_lifecycle::{StartupOrShutdownWait, TaskSpawnError};
use rookery_storage::StoreError;
use rookery_storage_embedded::EmbeddedOpenError;
use rookery_storage_postgres::PostgresOpenError;
use rookery_storage_redis::RedisOpenError as RedisError;
use rookery_telemetry::LogSetupError;
use rookery_tls::CertificateError;
use rookery_web::{AdminSocketError, OpsListenerError};

use rookery_config::RookeryConfig;

/// Why a node failed to start or to stop cleanly.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// Logging cannot be set up as configured.
    #[error(transparent)]
    Log(#[from] LogSetupError),
    /// Traces cannot be sent as configured.
    #[error("tracing.{0}")]
    Tracing(#[from] rookery_traces::TraceExporterError),
    /// A file of a `[[directory]]` cannot be used.
    #[error(transparent)]
    UserDirectory(#[from] rookery_directory::DirectoryConfigError),
    /// A file of the webhooks cannot be used.
    #[error(transparent)]
    Webhooks(#[from] rookery_webhooks::WebhooksConfigError),
    /// A certificate cannot be used.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// An administration token entry is invalid.
    #[error(transparent)]
    Token(#[from] AdminTokenError),
    /// The upload store cannot be opened.
    #[error(transparent)]
    Files(#[from] rookery_files::FileStoreOpenError),
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] EmbeddedOpenError),
    /// The store in PostgreSQL cannot be opened.
    #[error(transparent)]
    Postgres(#[from] PostgresOpenError),
    /// The store in Redis cannot be opened.
    #[error(transparent)]
    Redis(#[from] RedisError),
    /// The node cannot take part in its cluster.
    #[error("cluster: {0}")]
    Cluster(#[from] ClusterError),
    /// Messages stored by an earlier version cannot be migrated into the message log.
    #[error(
        "cannot convert the messages that an earlier Rookery version stored to the current format: {0}"
    )]
    MessageMigration(#[from] StoreError),
    /// The stored hosts cannot be read.
    #[error("cannot read the hosts from the store: {0}")]
    Hosts(StoreError),
    /// A block list or the phrase file cannot be loaded.
    #[error(transparent)]
    SpamLists(#[from] rookery_spam_lists::ListFileError),
    /// The DNS resolver cannot be set up.
    #[error(transparent)]
    Federation(#[from] rookery_s2s::FederationStartError),
    /// An address cannot be listened on.
    #[error("{key}: {address} {what}")]
    Address {
        /// The configuration key that contains the address.
        key: &'static str,
        /// The address that could not be bound.
        address: SocketAddr,
        /// The problem and its remedy.
        what: String,
    },
    /// A directory cannot be used.
    #[error("data_dir: {} cannot be created or used: {source}; choose a directory that this user can write", path.display())]
    Directory {
        /// The path of the unusable directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// Another server runs with this data directory.
    #[error("data_dir: {} is in use by {}; stop that server, or give this one a directory of its own", .0.display(), describe_lock_holder(*.1))]
    DirectoryInUse(PathBuf, Option<u32>),
    /// A file in the data directory cannot be used.
    #[error("{} cannot be read or written: {source}; check its owner and permissions", path.display())]
    File {
        /// The path of the unusable file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The server's secret file is damaged.
    #[error("the server's secret file {} is damaged; restore it, or remove it and run `rookery store adopt`, so that the server generates a new secret", .0.display())]
    Secret(PathBuf),
    /// `store.key_file` cannot be used.
    #[error("store.key_file: {} {}", .0.display(), .1)]
    KeyFile(PathBuf, String),
    /// The server's keys cannot be decoded.
    #[error("cannot use the server's keys: {0}")]
    Keys(#[from] KeyError),
    /// A command needs the keys of a shared store that has none.
    #[error(
        "the store has no keys: it is empty, or no server of version 0.2.0 or later has used it yet"
    )]
    NoKeys,
    /// The store's identity cannot be read or written.
    #[error("cannot check whose store this is: {0}")]
    Identity(StoreError),
    /// The store does not fit this node.
    #[error(transparent)]
    Mismatch(#[from] StoreMismatch),
    /// The target of a copy is an embedded store that the server has left.
    #[error(
        "{} has the data from before the move to another store: move it away, with `messages` and `store-parts` beside it",
        .0.display()
    )]
    FormerEmbeddedStore(PathBuf),
    /// The store cannot be adopted.
    #[error(transparent)]
    Adoption(#[from] AdoptionError),
    /// The node must start again with nothing in memory.
    #[error("the store was restored or has a new owner, so this node must start again")]
    Restart,
    /// The secret of a component cannot be read.
    #[error("component.{index}.secret_file: {} {what}", path.display())]
    ComponentSecret {
        /// The index of the `[[component]]` table, counted from 0.
        index: usize,
        /// The path of the secret file.
        path: PathBuf,
        /// What is wrong with the secret file.
        what: String,
    },
    /// No random bytes are available.
    #[error("no random bytes available from the operating system: {0}")]
    Randomness(getrandom::Error),
    /// Two features conflict.
    #[error(transparent)]
    Features(#[from] FeatureConflictError),
    /// The administration socket cannot be created.
    #[error(transparent)]
    Admin(#[from] AdminSocketError),
    /// The operations listener cannot serve the administration socket.
    #[error(transparent)]
    OpsListener(#[from] OpsListenerError),
    /// A development account cannot be created.
    #[error("cannot create a development account: {0}")]
    Account(#[from] AccountError),
    /// A task cannot be started.
    #[error(transparent)]
    Scope(#[from] TaskSpawnError),
    /// Threads cannot be started.
    #[error("threads cannot be started: {0}; check the resource limits of this user")]
    Threads(io::Error),
    /// Signals cannot be received.
    #[error("cannot install the signal handlers: {0}")]
    Signals(io::Error),
    /// The development server's instructions or the man page cannot be printed.
    #[error("cannot write to standard output: {0}")]
    Output(io::Error),
    /// The other nodes declared this node dead.
    #[error(
        "the other nodes declared this node dead while it was cut off or frozen; it exits so that its \
         supervisor restarts it"
    )]
    DeclaredDead,
    /// A new cluster has replaced this node's cluster.
    #[error(
        "the cluster of this node was replaced; the node exits, and joins the new cluster when it restarts"
    )]
    ClusterReplaced,
    /// Shutdown timed out.
    #[error(
        "shutdown took longer than shutdown.timeout_seconds{}; some clients were not notified, but no \
         acknowledged data is lost",
        .0.as_ref().map(|wait| format!(", {wait}")).unwrap_or_default()
    )]
    ShutdownTimeout(Option<StartupOrShutdownWait>),
    /// A second shutdown signal interrupted the graceful shutdown.
    #[error("stopped at once by a second signal; no acknowledged data is lost")]
    ForcedShutdown,
}

fn describe_lock_holder(process: Option<u32>) -> String {
    process.map_or_else(
        || "another process".to_owned(),
        |id| format!("process {id}"),
    )
}

// === impl NodeError ===

impl NodeError {
    /// Whether the operator has to change the configuration to fix this error.
    pub fn is_configuration_error(&self) -> bool {
        matches!(
            self,
            Self::Log(_)
                | Self::Tracing(_)
                | Self::Certificate(_)
                | Self::ComponentSecret { .. }
                | Self::Token(_)
                | Self::KeyFile(..)
                | Self::Mismatch(StoreMismatch::OtherKind(_) | StoreMismatch::Former)
                | Self::Store(EmbeddedOpenError::PartLost { .. })
                | Self::Keys(KeyError::NoWrappingKey)
                | Self::Files(_)
                | Self::Federation(_)
                | Self::SpamLists(_)
                | Self::Postgres(PostgresOpenError::Config(_))
                | Self::Redis(RedisError::Config(_) | RedisError::File { .. })
                | Self::Cluster(
                    ClusterError::DifferentClusters(..)
                        | ClusterError::AddressInUse { .. }
                        | ClusterError::UnsupportedPeer { .. }
                        | ClusterError::TlsMismatch(_)
                        | ClusterError::OtherCluster { .. }
                        | ClusterError::OtherStore { .. }
                        | ClusterError::EmptyStore { .. }
                )
        )
    }

    /// The error for a configured address that could not be bound.
    pub(crate) fn address(config: &RookeryConfig, address: SocketAddr, error: &io::Error) -> Self {
        let listeners = [
            ("listener.c2s.address", &config.listener.c2s.address),
            ("listener.c2s_tls.address", &config.listener.c2s_tls.address),
            (
                "listener.component.address",
                &config.listener.component.address,
            ),
            ("listener.http.address", &config.listener.http.address),
            (
                "listener.http.tls_address",
                &config.listener.http.tls_address,
            ),
            ("listener.relay.address", &config.listener.relay.address),
            ("listener.ops.address", &config.listener.ops.address),
            ("federation.address", &config.federation.address),
            ("federation.tls_address", &config.federation.tls_address),
            ("sip.address", &config.sip.address),
            ("sip.tls_address", &config.sip.tls_address),
        ];
        let named = listeners
            .iter()
            .find(|(_, addresses)| addresses.contains(&address));
        let cluster = (config.cluster.listen == Some(address)).then_some("cluster.listen");
        let what = match error.kind() {
            io::ErrorKind::AddrInUse => {
                "is in use by another process; stop it or choose another port".to_owned()
            }
            io::ErrorKind::AddrNotAvailable => {
                "is not an address of this machine; choose one that is".to_owned()
            }
            io::ErrorKind::PermissionDenied => {
                "is not allowed for this user; choose a port above 1023, or grant CAP_NET_BIND_SERVICE"
                    .to_owned()
            }
            _ => format!("cannot be listened on: {error}"),
        };
        Self::Address {
            key: cluster.or(named.map(|(key, _)| *key)).unwrap_or("listener"),
            address,
            what,
        }
    }
}
