//! Starts, runs and stops a node.
//!
//! * `node` starts and stops the subsystems in order; `context.rs` builds them; `slow_waits.rs` reports slow steps;
//! * `directory.rs` has the layout of `data_dir`; `certificates.rs`, `acme.rs`, `accounts.rs` and `components.rs`
//!   build the subsystems that need more than their configuration;
//! * `threads.rs` starts the threads and their heartbeats; `readiness.rs` monitors readiness, and `memory.rs` memory use;
//! * `cluster.rs` joins the cluster, `cluster_size` finishes a scale-down, and `administration.rs` exposes it to
//!   operators; `handover.rs` moves sessions, and `auto_rebalance` decides when
//!   to other nodes, and `saved_sessions.rs` writes them to disk when there are none;
//! * `stores.rs` opens the configured store, and `identity` checks that it is this node's; `stopwatch.rs` times start-up;
//! * `settings.rs` reloads the configuration; `hosts` tracks the hosts; `clients.rs` sets up the client listeners;
//! * `systemd.rs` notifies systemd; `signals.rs` and `panics.rs` handle signals and panics;
//! * `development` is the development server.

mod accounts;
mod acme;
mod administration;
mod admission;
mod auto_rebalance;
pub mod build;
mod certificates;
mod clients;
mod cluster;
mod cluster_size;
mod components;
mod console;
mod context;
mod development;
mod directories;
mod directory;
mod drain_gate;
mod drain_metrics;
mod error;
mod federation;
mod files;
mod groups;
mod handover;
mod hosts;
mod identity;
mod log_limit;
mod memory;
mod node;
mod operations;
mod panics;
mod pubsub;
mod readiness;
mod relay;
mod rooms;
mod saved_sessions;
mod scopes;
mod service_health;
mod service_names;
mod settings;
mod signals;
mod sip;
mod slow_waits;
mod spam_lists;
mod stopwatch;
mod stores;
mod systemd;
mod threads;
mod web;
mod webhooks;

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use actix_rt::System;
use rookery_cluster::ClusterError;
use rookery_telemetry::{MetricDescription, MetricRegistry};
use tokio::runtime::Handle;
use tokio::time::sleep;

pub use accounts::AccountDependencies;
pub use acme::warning as acme_warning;
pub use certificates::check as check_certificates;
pub use components::check as check_components;
pub use context::features;
pub use directories::check_files as check_directory_files;
pub use directory::DataDirectory;
pub use error::NodeError;
pub use federation::{check as check_federation, check_files as check_federation_files};
pub use files::{
    open as open_files, open_with_secret as open_files_with_secret, warning as uploads_warning,
};
pub use hosts::{HostRegistry, TenantBackup, TenantRestore};
pub use identity::{KeyStore, StoreKindMark, wrapping_keys};
pub use sip::check_files as check_sip_files;
pub use spam_lists::check_files as check_spam_list_files;
pub use stores::{OpenedStoreBackend, OpenedStores, SharedBackend, has_user_data};
pub use threads::control_runtime;
pub use webhooks::{check_files as check_webhook_files, start as start_webhooks};

use identity::StoreChange;
use node::ServerNode;
use rookery_config::{ConfigSources, LoadedConfig, RookeryConfig, StoreKind};
use signals::{SignalAction, SignalListener};

/// How long background tasks may delay the exit of the process.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs a node until it receives a shutdown signal.
///
/// # Errors
/// When start-up fails, or shutdown times out or is forced.
pub fn serve(loaded: LoadedConfig) -> Result<(), NodeError> {
    rookery_telemetry::init_log(&loaded.config.log)?;
    threads::raise_open_file_limit();
    let control = control_runtime(&loaded.config)?;
    let result = System::new().block_on(Box::pin(run_node(loaded, control.handle().clone())));
    control.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    if let Err(NodeError::Restart | NodeError::Cluster(ClusterError::Replaced(_))) = &result {
        let error = restart_process();
        tracing::error!(%error, "cannot restart this process; exiting instead");
    }
    result
}

/// Replaces this process with a new run of the same command, which needs no supervisor. Returns only after a failure.
fn restart_process() -> std::io::Error {
    tracing::warn!("the store was restored or has a new owner; this node restarts itself");
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    match std::env::current_exe() {
        Ok(binary) => Command::new(binary).arg0(name).args(arguments).exec(),
        Err(error) => error,
    }
}

async fn run_node(loaded: LoadedConfig, control: Handle) -> Result<(), NodeError> {
    let mut signals = SignalListener::listen().map_err(NodeError::Signals)?;
    let registry = MetricRegistry::new();
    panics::install(&registry);
    let development = development::is_development_server(&loaded);
    let file = loaded.file.as_ref();
    let file = file.map_or_else(|| "none".to_owned(), |file| file.display().to_string());
    tracing::info!(file, "configuration loaded");
    let started = tokio::select! {
        started = Box::pin(ServerNode::start(loaded, control, registry)) => started,
        () = signals.wait_for_shutdown() => {
            tracing::info!("stopped by a signal during start-up");
            return Ok(());
        }
    };
    let mut node = started?;
    if development {
        development::welcome(&node).await?;
    }
    loop {
        tokio::select! {
            signal = signals.next() => match signal {
                SignalAction::Reload => {
                    systemd::reloading();
                    node.reload().await;
                    systemd::reloaded();
                }
                SignalAction::Shutdown => break,
            },
            // Other nodes have taken over this node's sessions, accounts and rooms. Exit as in a crash, and let the
            // supervisor restart the process.
            () = node.declared_dead() => return Err(NodeError::DeclaredDead),
            change = node.store_changed() => {
                // Sessions must not outlive the data that they were served from, so none is moved or saved.
                if change == StoreChange::Outdated {
                    return Err(NodeError::Restart);
                }
                // Shut down gracefully, so that the sessions can resume in the new cluster.
                shut_down(&mut node, &mut signals).await?;
                return Err(NodeError::ClusterReplaced);
            }
        }
    }
    shut_down(&mut node, &mut signals).await
}

/// Shuts the node down gracefully, unless the timeout expires or a second signal arrives.
async fn shut_down(node: &mut ServerNode, signals: &mut SignalListener) -> Result<(), NodeError> {
    let timeout = Duration::from_secs(node.config().shutdown.timeout_seconds);
    let grace = node.mark_not_ready();
    systemd::stopping(grace.saturating_add(timeout));
    let wait = node.wait_status().clone();
    let (grace_seconds, seconds) = (grace.as_secs(), timeout.as_secs());
    tracing::info!(
        grace_seconds,
        seconds,
        "shutting down; a second signal stops the server at once"
    );
    let stop = async {
        sleep(grace).await;
        node.stop().await;
    };
    tokio::select! {
        () = stop => Ok(()),
        () = sleep(grace.saturating_add(timeout)) => Err(NodeError::ShutdownTimeout(wait.current())),
        () = signals.wait_for_shutdown() => Err(NodeError::ForcedShutdown),
    }
}

/// Describes all metrics, by starting a temporary node without listeners.
///
/// # Errors
/// When that node fails to start.
pub fn metrics() -> Result<Vec<MetricDescription>, NodeError> {
    let directory = TemporaryDirectory::create()?;
    let mut config = RookeryConfig {
        data_dir: directory.0.clone(),
        ..RookeryConfig::default()
    };
    config.listener.c2s.address.clear();
    config.listener.c2s_tls.address.clear();
    config.listener.component.address.clear();
    config.listener.http.address.clear();
    config.listener.relay.address.clear();
    config.listener.ops.address.clear();
    config.runtime.arbiters = 1;
    config.runtime.control_threads = 1;
    config.store.kind = StoreKind::Embedded;
    let control = control_runtime(&config)?;
    let registry = MetricRegistry::new();
    panics::describe(&registry);
    drain_metrics::DrainMetrics::of(&registry);
    auto_rebalance::metric(&registry);
    cluster_size::metric(&registry);
    rookery_cluster::describe(&registry);
    let loaded = LoadedConfig {
        config,
        file: None,
        is_empty: true,
        sources: ConfigSources::default(),
    };
    let described: Result<_, NodeError> = System::new().block_on(Box::pin(async {
        let starting = ServerNode::start(loaded, control.handle().clone(), registry.clone());
        let mut node = Box::pin(starting).await?;
        node.stop().await;
        Ok(registry.descriptions())
    }));
    control.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    Ok(with_other_stores(described?))
}

/// Adds the metrics and label values that only the PostgreSQL and Redis stores have.
fn with_other_stores(mut known: Vec<MetricDescription>) -> Vec<MetricDescription> {
    let stores = [
        rookery_storage_postgres::describe,
        rookery_storage_redis::describe,
    ];
    let descriptions = stores.map(|describe| {
        let registry = MetricRegistry::new();
        describe(&registry);
        registry.descriptions()
    });
    for other in descriptions.into_iter().flatten() {
        let Some(one) = known.iter_mut().find(|one| one.name == other.name) else {
            known.push(other);
            continue;
        };
        for ((_, values), (_, more)) in one.labels.iter_mut().zip(other.labels) {
            let new: Vec<_> = more.into_iter().filter(|it| !values.contains(it)).collect();
            values.extend(new);
        }
    }
    known
}

/// A temporary directory that is removed on drop.
struct TemporaryDirectory(PathBuf);

// === impl TemporaryDirectory ===

impl TemporaryDirectory {
    fn create() -> Result<Self, NodeError> {
        let path = std::env::temp_dir().join(format!("rookery-{}", std::process::id()));
        // `create_dir` fails if the directory exists, so a directory that another user has placed
        // at this path is never used.
        match fs::create_dir(&path) {
            Ok(()) => Ok(Self(path)),
            Err(source) => Err(NodeError::Directory { path, source }),
        }
    }
}

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            tracing::debug!(%error, "cannot remove the temporary directory used to list the metrics");
        }
    }
}
