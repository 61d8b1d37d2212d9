//! Generated documentation: metrics, supported standards and commands.

use std::fmt::Write;
use std::sync::Arc;

use clap_complete::Shell;
use rookery_auth::{AccountManager, Authenticator, AuthenticatorServices};
use rookery_extension::{InstalledFeatures, VirtualHosts};
use rookery_features::support;
use rookery_lifecycle::{Clock, ReloadableSettings, TaskScope};
use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::MemoryMessageLog;
use rookery_telemetry::{MetricDescription, MetricKind, MetricRegistry};
use rookery_web::{SERIES, process};
use serde_json::{Value, json};

use crate::exit::CliError;
use rookery_config::RookeryConfig;
use rookery_node::NodeError;

const METRICS_HEAD: &str = "\
# Metrics

This page is printed by `rookery metrics reference`; do not edit it. `rookery metrics list --format json` prints
the same as JSON. The metrics are read from `/metrics` of `[listener.ops]`, in the text format of Prometheus.
Every series exists, at zero, from the start; no label holds an address of a client, a name of an account or anything else
that comes from outside. A label without values here has those of the build or the configuration: at most 32 hosts, or
other nodes by their addresses, and `other`.

Metrics that begin with `rookery_raft_`, `rookery_cluster_`, `rookery_routing_` or `rookery_rebalance_` are exported by the nodes of a
[cluster](cluster.md);
`rookery_store_reconnects_total` and `rookery_store_degraded_writes_total` by those that keep their data in [Redis](redis.md), and most
`rookery_message_log_` metrics by the others.

| metric | type | labels | description |
|---|---|---|---|
";

/// The description of one metric.
pub(crate) struct MetricInfo {
    pub(crate) name: String,
    pub(crate) kind: &'static str,
    pub(crate) labels: Vec<(&'static str, Vec<&'static str>)>,
    pub(crate) help: &'static str,
}

/// Renders the metrics reference as Markdown.
pub(crate) fn metrics_reference() -> Result<String, CliError> {
    let mut text = METRICS_HEAD.to_owned();
    for MetricInfo {
        name,
        kind,
        labels,
        help,
    } in all_metrics()?
    {
        let labels: Vec<String> = labels.iter().map(label_text).collect();
        let line = writeln!(
            text,
            "| `{name}` | {kind} | {} | {help} |",
            labels.join("; ")
        );
        line.unwrap_or_default();
    }
    Ok(text)
}

/// Lists the metrics as text, one per line.
pub(crate) fn metrics_text() -> Result<String, CliError> {
    let mut text = String::new();
    for MetricInfo {
        name,
        kind,
        labels,
        help,
    } in all_metrics()?
    {
        let labels: Vec<&str> = labels.iter().map(|(label, _)| *label).collect();
        let line = writeln!(text, "{name} {kind} [{}] {help}", labels.join(","));
        line.unwrap_or_default();
    }
    Ok(text)
}

/// Lists the metrics as JSON.
pub(crate) fn metrics_json() -> Result<String, CliError> {
    let rows = all_metrics()?.into_iter().map(
        |MetricInfo {
             name,
             kind,
             labels,
             help,
         }| {
            let labels = labels
                .into_iter()
                .map(|(label, values)| (label.to_owned(), json!(values)));
            let labels = Value::Object(labels.collect());
            json!({ "name": name, "type": kind, "labels": labels, "help": help })
        },
    );
    Ok(format!("{:#}\n", Value::Array(rows.collect())))
}

/// The shell completion script.
pub(crate) fn completions(shell: Shell, mut command: clap::Command) -> String {
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut command, "rookery", &mut text);
    String::from_utf8_lossy(&text).into_owned()
}

/// The manual page.
pub(crate) fn man(command: clap::Command) -> Result<String, CliError> {
    let mut text = Vec::new();
    let written = clap_mangen::Man::new(command).render(&mut text);
    written.map_err(NodeError::Output)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// The table of supported standards.
pub(crate) fn support() -> Result<String, CliError> {
    Ok(support::support_table(features()?.specs()))
}

/// The DOAP file (XEP-0453), which lists the supported standards.
pub(crate) fn doap() -> Result<String, CliError> {
    Ok(support::doap(features()?.specs()))
}

/// The OpenAPI document of the administration API.
pub(crate) fn openapi() -> String {
    format!("{:#}\n", rookery_admin::openapi::document())
}

fn features() -> Result<InstalledFeatures, NodeError> {
    // Nothing runs on this runtime: the features are only built to list their specifications.
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.map_err(NodeError::Threads)?;
    let (config, clock, metrics) = (
        RookeryConfig::default(),
        Clock::system(),
        MetricRegistry::new(),
    );
    let store = Arc::new(MemoryStore::new());
    let services = AuthenticatorServices {
        store: store.clone(),
        scope: TaskScope::new("documents", runtime.handle().clone(), 1),
        clock: clock.clone(),
        registry: metrics.clone(),
        secret: [0; 32],
    };
    let authenticator = Authenticator::new(&config.auth, [], services);
    let hashing = authenticator.hashing().clone();
    let parts = rookery_features::FeatureDependencies {
        clock,
        accounts: AccountManager::new(&config.auth, [], store.clone(), hashing)
            .with_clients(authenticator.clients().clone()),
        store,
        log: Arc::new(MemoryMessageLog::new()),
        archive: ReloadableSettings::new(config.archive),
        files: None,
        hosts: VirtualHosts::default(),
        metrics,
    };
    rookery_node::features(&ReloadableSettings::new(config.features), &parts)
}

/// All metrics, in the order of their names.
pub(crate) fn all_metrics() -> Result<Vec<MetricInfo>, CliError> {
    let described = |MetricDescription {
                         name,
                         kind,
                         labels,
                         help,
                     }| MetricInfo {
        name,
        kind: match kind {
            MetricKind::Counter => "counter",
            MetricKind::Gauge => "gauge",
            MetricKind::Histogram => "histogram",
        },
        labels,
        help,
    };
    let of_process = process::METRICS
        .iter()
        .chain([&SERIES])
        .map(|metric| MetricInfo {
            name: metric.name.to_owned(),
            kind: metric.kind,
            labels: Vec::new(),
            help: metric.help,
        });
    let mut rows: Vec<MetricInfo> = rookery_node::metrics()?
        .into_iter()
        .map(described)
        .collect();
    rows.extend(of_process);
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(rows)
}

fn label_text((label, values): &(&'static str, Vec<&'static str>)) -> String {
    if values.is_empty() {
        return format!("`{label}`");
    }
    format!("`{label}`: {}", values.join(", "))
}
