//! Removes the members that a scale-down has left behind.
//!
//! The intended number of nodes is in a file beside the configuration file, and not a setting: the Helm chart always
//! writes it, and earlier versions would refuse an unknown setting. Under an autoscaler, the file names the StatefulSet's
//! `scale` in the Kubernetes API instead.

mod kubernetes;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::ClusterNode;
use rookery_routing::MemberId;
use rookery_telemetry::{Gauge, MetricRegistry};
use tokio::time::{Instant, sleep, timeout};

const FILE: &str = "cluster-size";
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long members must be surplus. Kubernetes takes up to a minute to update the file after a scale-up.
const FILE_GRACE: Duration = Duration::from_secs(120);
const API_GRACE: Duration = Duration::from_secs(10);
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(45);

/// The intended number of nodes.
#[derive(Clone, Copy, Debug)]
struct Size {
    nodes: u64,
    /// How long members must be surplus; `None` while the number of processes is changing.
    grace: Option<Duration>,
}

/// The members that are down although the cluster has its intended size, and since when.
#[derive(Debug, Default)]
struct SurplusMembers(Option<(BTreeSet<MemberId>, Instant)>);

/// The file that goes with this configuration file.
pub(crate) fn file(configuration: &Path) -> PathBuf {
    configuration.with_file_name(FILE)
}

pub(crate) fn metric(registry: &MetricRegistry) -> Gauge {
    registry.gauge(
        "cluster_intended_nodes",
        "On the leader, the number of nodes according to the file `cluster-size`; otherwise 0.",
    )
}

/// Removes surplus members whenever this node is the leader.
pub(crate) async fn run(node: Arc<ClusterNode>, file: PathBuf, intended: Gauge) -> ! {
    let (mut surplus, mut problem) = (SurplusMembers::default(), None);
    loop {
        sleep(POLL_INTERVAL).await;
        let leads = node.has_leader() && node.leader() == Some(node.id());
        let read = if leads {
            read_size(&file).await
        } else {
            Ok(None)
        };
        let before = std::mem::replace(&mut problem, read.clone().err());
        if let Some(error) = problem.as_ref().filter(|_| problem != before) {
            tracing::warn!(file = %file.display(), error, "cannot read the intended number of nodes, so members that are scaled away stay");
        }
        let size = read.ok().flatten();
        intended.set(size.map_or(0, |it| it.nodes.try_into().unwrap_or(i64::MAX)));
        let members = node.table().members();
        let serving = members.serving().count() as u64;
        let grace = size
            .filter(|it| it.nodes == serving)
            .and_then(|it| it.grace);
        let down = members
            .iter()
            .filter(|(_, it)| grace.is_some() && it.run.is_none());
        let down = down.map(|(id, _)| id).collect();
        for member in surplus.due(down, grace.unwrap_or(FILE_GRACE), Instant::now()) {
            if let Ok(Ok(())) = timeout(REMOVAL_TIMEOUT, node.remove(member)).await {
                tracing::info!(%member, "removed a member that is down, because the cluster has its intended size");
            }
        }
    }
}

/// `None` if there is no such file.
async fn read_size(file: &Path) -> Result<Option<Size>, String> {
    let path = file.to_owned();
    let text = tokio::task::spawn_blocking(|| std::fs::read_to_string(path)).await;
    let text = match text.map_err(|error| error.to_string())? {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        text => text.map_err(|error| error.to_string())?,
    };
    let text = text.trim_start_matches('\u{feff}').trim();
    if !text.starts_with("/apis/") {
        let nodes = text
            .parse()
            .map_err(|_| "this file must contain the intended number of nodes")?;
        let grace = Some(FILE_GRACE);
        return Ok(Some(Size { nodes, grace }));
    }
    let scale = kubernetes::read_scale(text).await.map_err(|error| {
        let causes = std::iter::successors(error.source(), |it| (*it).source());
        causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
    })?;
    // A pod that is being scaled away may still serve, and so make up for one that has crashed.
    let grace = (scale.existing == scale.wanted).then_some(API_GRACE);
    Ok(Some(Size {
        nodes: scale.wanted,
        grace,
    }))
}

impl SurplusMembers {
    /// Records which members are surplus, and returns them once that has not changed for a while.
    fn due(
        &mut self,
        members: BTreeSet<MemberId>,
        grace: Duration,
        now: Instant,
    ) -> BTreeSet<MemberId> {
        match &self.0 {
            Some((known, since)) if *known == members && now - *since >= grace => return members,
            Some((known, _)) if *known == members => {}
            _ => self.0 = Some((members, now)),
        }
        BTreeSet::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_removed_only_after_two_minutes_without_a_change() {
        let (mut surplus, start) = (SurplusMembers::default(), Instant::now());
        let mut due = |members: &[u64], seconds| {
            let members = members.iter().copied().map(MemberId).collect();
            let due = surplus.due(members, FILE_GRACE, start + Duration::from_secs(seconds));
            due.len()
        };
        let counts = [
            due(&[4], 0),
            due(&[], 100),
            due(&[4], 130),
            due(&[4, 5], 200),
            due(&[4, 5], 319),
            due(&[4, 5], 320),
        ];
        assert_eq!(counts, [0, 0, 0, 0, 0, 2]);
    }
}
