//! Removes the members that a scale-down has left behind.
//!
//! The intended number of nodes is in a file beside the configuration file, and not a setting: the Helm chart always
//! writes it, and earlier versions would refuse an unknown setting.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::ClusterNode;
use rookery_routing::{MemberId, MemberState};
use tokio::time::{Instant, sleep, timeout};

const FILE: &str = "cluster-size";
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long members must be surplus. Kubernetes takes up to a minute to update the file after a scale-up.
const GRACE: Duration = Duration::from_secs(120);
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(45);

/// The members that are down although the cluster has its intended size, and since when.
#[derive(Debug, Default)]
struct SurplusMembers(Option<(BTreeSet<MemberId>, Instant)>);

/// The file that goes with this configuration file.
pub(crate) fn file(configuration: &Path) -> PathBuf {
    configuration.with_file_name(FILE)
}

/// Removes surplus members whenever this node is the leader.
pub(crate) async fn run(node: Arc<ClusterNode>, file: PathBuf) -> ! {
    let mut surplus = SurplusMembers::default();
    loop {
        sleep(POLL_INTERVAL).await;
        let (mut down, mut serving) = (BTreeSet::new(), 0);
        for (id, member) in node.table().members().iter() {
            if member.run.is_none() {
                down.insert(id);
            } else if member.state == MemberState::Serving {
                serving += 1;
            }
        }
        let leads = node.has_leader() && node.leader() == Some(node.id());
        if !leads || down.is_empty() || read_size(&file).await != Some(serving) {
            down.clear();
        }
        for member in surplus.due(down, Instant::now()) {
            if let Ok(Ok(())) = timeout(REMOVAL_TIMEOUT, node.remove(member)).await {
                tracing::info!(%member, "removed a member that is down, because the cluster has its intended size");
            }
        }
    }
}

async fn read_size(file: &Path) -> Option<usize> {
    let path = file.to_owned();
    let text = tokio::task::spawn_blocking(|| std::fs::read_to_string(path));
    let text = text.await.ok()?.ok()?;
    let size = text.trim_start_matches('\u{feff}').trim().parse().ok();
    if size.is_none() {
        tracing::warn!(file = %file.display(), "this file must contain the intended number of nodes");
    }
    size
}

impl SurplusMembers {
    /// Records which members are surplus, and returns them once that has not changed for a while.
    fn due(&mut self, members: BTreeSet<MemberId>, now: Instant) -> BTreeSet<MemberId> {
        match &self.0 {
            Some((known, since)) if *known == members && now - *since >= GRACE => return members,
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
            let due = surplus.due(members, start + Duration::from_secs(seconds));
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
