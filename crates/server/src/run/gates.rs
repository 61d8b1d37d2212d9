//! Watches what readiness depends on while the node serves: the store, the other nodes and the certificates.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::Node;
use rookery_lifecycle::{Clock, TaskScope};
use rookery_routing::Standing;
use rookery_tls::{CertificateInfo, CertificateStore};
use rookery_web::{Gate, Health, State};
use tokio::time::Instant;

use super::error::StartError;
use super::stores::Stores;

/// How often is looked.
const PERIOD: Duration = Duration::from_secs(1);
/// For how long the store has to fail until its gate is shut: a short trouble passes by itself, and
/// meanwhile logins are told to try again.
const PATIENCE: Duration = Duration::from_secs(30);

/// For how long nobody may lead the cluster until its gate is shut: an election is over sooner.
const ELECTION: Duration = Duration::from_secs(10);

/// Whether something fails, and for how long.
#[derive(Debug, Default)]
struct Trouble {
    since: Option<Instant>,
}

/// Keeps the store gate true while the node starts, which may take long.
pub(super) fn watch_start(
    stores: Stores,
    health: Health,
    scope: &TaskScope,
) -> Result<(), StartError> {
    health.set(Gate::Store, stores.health().is_ok());
    let watch = async move {
        while matches!(health.state(), State::Starting | State::Joining) {
            health.set(Gate::Store, stores.health().is_ok());
            tokio::time::sleep(PERIOD).await;
        }
    };
    Ok(scope.spawn("start gates", watch)?)
}

/// Starts the watch.
pub(super) fn watch(
    stores: Stores,
    cluster: Option<Arc<Node>>,
    certificates: Arc<CertificateStore>,
    health: Health,
    clock: Clock,
    scope: &TaskScope,
) -> Result<(), StartError> {
    // Whoever has loaded them has told of these.
    let mut expired = look_at_certificates(&certificates, &health, &clock);
    let watch = async move {
        let (mut trouble, mut leaderless) = (Trouble::default(), Trouble::default());
        // A store that has never been well is not given time.
        let mut begun = stores.health().is_ok();
        loop {
            tokio::time::sleep(PERIOD).await;
            let well = stores.health().is_ok();
            begun |= well;
            let open = trouble.is_bearable(well, clock.now(), PATIENCE);
            health.set(Gate::Store, begun && open);
            if let Some(node) = cluster
                .as_ref()
                .filter(|_| health.state() == State::Serving)
            {
                let follows = node.is_led() && !node.has_stopped();
                let open =
                    leaderless.is_bearable(follows, clock.now(), ELECTION) && node.lease().holds();
                look_at_cluster(node, open, &health);
            }
            let over = look_at_certificates(&certificates, &health, &clock);
            for table in over.difference(&expired) {
                tracing::error!(
                    table,
                    "a certificate has expired, and clients refuse it: renew it"
                );
            }
            expired = over;
            if let Some(node) = &cluster {
                node.report_closed_gates(health.closed_gates());
            }
        }
    };
    Ok(scope.spawn("gates", watch)?)
}

/// Takes note of what the cluster says about this node.
fn look_at_cluster(node: &Node, follows: bool, health: &Health) {
    health.set(Gate::Cluster, follows);
    if follows {
        health.wait().end();
    } else if health.wait().current().is_none() {
        health
            .wait()
            .begin("a leader and a lease from a quorum; see `rookery cluster status`");
    }
    let members = node.table().members();
    let own = members.get(node.id());
    let drains = own.is_none_or(|own| own.standing == Standing::Draining);
    health.set(Gate::NotDraining, !drains);
    if own.is_some() && !members.is_alive(node.run_id()) {
        health.fail("the other nodes have given this run of the node up");
    }
    if node.has_stopped() {
        health.fail("the log that this node shares with its cluster has stopped");
    }
}

/// Which have expired. One must not keep clients of other hosts away.
pub(super) fn look_at_certificates(
    certificates: &CertificateStore,
    health: &Health,
    clock: &Clock,
) -> BTreeSet<String> {
    let now = i64::try_from(clock.unix_millis() / 1000).unwrap_or(i64::MAX);
    let all = certificates.certificates();
    let is_over = |one: &&CertificateInfo| one.not_after <= now;
    health.set(Gate::Certificate, !all.iter().all(|one| is_over(&one)));
    let over = all.iter().filter(is_over);
    over.map(|one| one.table.clone()).collect()
}

// === impl Trouble ===

impl Trouble {
    /// Takes note of how the store is, and says whether that is bearable.
    fn is_bearable(&mut self, well: bool, now: Instant, patience: Duration) -> bool {
        if well {
            self.since = None;
            return true;
        }
        let since = *self.since.get_or_insert(now);
        now.duration_since(since) < patience
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_may_fail_for_30_seconds() {
        let (mut trouble, start) = (Trouble::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(trouble.is_bearable(false, at(0), PATIENCE));
        assert!(trouble.is_bearable(false, at(29), PATIENCE));
        assert!(!trouble.is_bearable(false, at(30), PATIENCE));
        assert!(
            trouble.is_bearable(true, at(31), PATIENCE),
            "it recovers at once"
        );
        assert!(
            trouble.is_bearable(false, at(32), PATIENCE),
            "and is given time again"
        );
    }
}
