//! Tests of the delivery probes.

use super::super::{PeerQueueLimits, RoutingTableView as _};
use super::nodes::ForwardingTestNode;
use super::{SECOND, until};

/// Probes the second node, and waits until one probe is counted with this result.
async fn until_counted(first: &ForwardingTestNode, result: &str) {
    let forwarder = first.forwarder.clone();
    let probing = async move { forwarder.probe_all(|| vec![SECOND]).await };
    first.scope.spawn("probes", probing).unwrap();
    let address = first.view.address(SECOND).unwrap();
    let series =
        format!("rookery_cluster_probes_total{{peer=\"{address}\",result=\"{result}\"}} 1\n");
    until(&series, || first.registry.render().contains(&series)).await;
}

fn has_measured(end: &ForwardingTestNode, count: u32) -> bool {
    let series = format!("rookery_cluster_probe_duration_seconds_count {count}\n");
    end.registry.render().contains(&series)
}

#[tokio::test]
async fn a_probe_succeeds_when_the_peer_settles_it() {
    let (first, mut second) = ForwardingTestNode::two(PeerQueueLimits::default()).await;
    tokio::join!(until_counted(&first, "ok"), async {
        drop(second.next().await);
    });
    assert!(has_measured(&first, 1));
}

#[tokio::test]
async fn a_probe_is_lost_when_the_peer_queue_is_full() {
    let full = PeerQueueLimits {
        messages: 0,
        bytes: 0,
    };
    let (first, _second) = ForwardingTestNode::two(full).await;
    until_counted(&first, "lost").await;
    assert!(has_measured(&first, 0));
}
