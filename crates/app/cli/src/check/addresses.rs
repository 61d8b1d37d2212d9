//! Resolves the node names given to `rookery check`, and repeats a failed check if DNS was out of date.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::super::exit::CliError;

/// How long a DNS answer in Kubernetes may be out of date: CoreDNS caches for 30 seconds by default.
const MAX_DNS_STALENESS: Duration = Duration::from_secs(45);

const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

/// Resolves `names` to node addresses, and runs `check` on them.
///
/// In a Kubernetes pod, as under `helm test`, a failed check is repeated if the DNS answer changes soon after. Right
/// after an install or a rollout, the headless service's records may be missing, incomplete, or those of deleted pods.
pub(super) async fn with_nodes(
    names: &[String],
    check: impl AsyncFn(&[SocketAddr]) -> Result<String, CliError>,
) -> Result<String, CliError> {
    let has_names = names.iter().any(|name| name.parse::<SocketAddr>().is_err());
    let is_in_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    let deadline = Instant::now()
        + if has_names && is_in_pod {
            MAX_DNS_STALENESS
        } else {
            Duration::ZERO
        };
    let mut checked = Vec::new();
    let mut outcome = Err(CliError::Failed(
        "the node names resolve to no address".to_owned(),
    ));
    loop {
        match resolve_nodes(names).await {
            Ok(nodes) if nodes != checked => {
                outcome = check(&nodes).await;
                checked = nodes;
            }
            Err(failure) if checked.is_empty() => outcome = Err(failure),
            Ok(_) | Err(_) => {}
        }
        if !matches!(outcome, Err(CliError::Failed(_))) || Instant::now() >= deadline {
            return outcome;
        }
        sleep(LOOKUP_INTERVAL).await;
    }
}

/// Resolves `HOST:PORT` to all its socket addresses.
pub(super) async fn look_up(name: &str) -> Result<Vec<SocketAddr>, CliError> {
    let found = tokio::net::lookup_host(name).await;
    let found = found.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidInput => CliError::Usage(format!("{name}: write it like HOST:PORT")),
        _ => CliError::Failed(format!("{name}: {error}")),
    })?;
    Ok(found.collect())
}

/// Resolves the names to node addresses. IPv4 is preferred, so that a node with both IPv4 and IPv6 is checked once.
async fn resolve_nodes(names: &[String]) -> Result<Vec<SocketAddr>, CliError> {
    let mut nodes = Vec::new();
    for name in names {
        let mut found = look_up(name).await?;
        let has_ipv4 = found.iter().any(SocketAddr::is_ipv4);
        found.retain(|it| it.is_ipv4() == has_ipv4 && !nodes.contains(it));
        nodes.extend(found);
    }
    nodes.sort_unstable();
    Ok(nodes)
}
