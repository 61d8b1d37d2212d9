//! Metrics of RPCs to other nodes.

use rookery_telemetry::{
    Counter, CounterFamily2, DynamicLabelMetric, HistogramFamily, MetricRegistry, label,
};
use tonic::{Code, Status};

use crate::metrics::{ClusterMetrics, PEER_LABEL};

label! {
    /// The RPC method.
    pub(crate) enum RpcMethod("method") {
        /// Append log entries.
        Append = "append",
        /// Request a vote.
        Vote = "vote",
        /// Install a snapshot.
        Snapshot = "install_snapshot",
        /// Propose a command.
        Propose = "propose",
        /// Read the node's status.
        Status = "status",
        /// Transfer leadership.
        Lead = "lead",
        /// Renew the lease.
        Renew = "renew",
        /// Ask a voter whether it considers a node dead.
        Inquire = "inquire",
        /// Fetch the cluster secret.
        Secret = "secret",
    }
}

label! {
    /// The result of an RPC.
    pub(crate) enum RpcResultLabel("code") {
        /// The RPC succeeded.
        Ok = "ok",
        /// The peer was unreachable.
        Unavailable = "unavailable",
        /// The RPC timed out or was cancelled.
        Timeout = "timeout",
        /// The peer returned another error.
        Refused = "refused",
    }
}

/// Metric handles for outgoing RPCs.
#[derive(Clone, Debug)]
pub(crate) struct PeerRpcMetrics {
    answers: CounterFamily2<RpcMethod, RpcResultLabel>,
    durations: HistogramFamily<RpcMethod>,
    failures: DynamicLabelMetric<Counter, ()>,
}

// === impl PeerRpcMetrics ===

impl PeerRpcMetrics {
    pub(crate) fn new(registry: &MetricRegistry) -> Self {
        Self {
            answers: registry.family(
                "cluster_rpc_client_total",
                "RPCs to other nodes. `append`, `vote`, `install_snapshot`, `propose`: Raft. \
                 `lead`: transfer leadership. `renew`: renew this node's lease. `inquire`: ask a \
                 voter whether it considers a node dead. `secret`: fetch the cluster's shared \
                 secret. Code `refused`: the peer returned an error.",
            ),
            durations: registry.histograms(
                "cluster_rpc_client_duration_seconds",
                "Duration of RPCs to other nodes. `append`, `vote`, `install_snapshot`, `propose`: \
                 Raft. `lead`: transfer leadership. `renew`: renew this node's lease. `inquire`: \
                 ask a voter whether it considers a node dead. `secret`: fetch the cluster's \
                 shared secret.",
            ),
            failures: registry.dynamic_family(
                "cluster_rpc_peer_failures_total",
                "Failed RPCs, by peer.",
                PEER_LABEL,
            ),
        }
    }

    /// Awaits an RPC to `address` and records its duration and result.
    pub(crate) async fn measure<T>(
        &self,
        rpc: RpcMethod,
        address: &str,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let done = ClusterMetrics::time(self.durations.of(rpc));
        let failures = self.failures.of(address);
        let answer = call.await;
        done();
        let code = match answer.as_ref().map_err(Status::code) {
            Ok(_) => RpcResultLabel::Ok,
            Err(Code::Unavailable) => RpcResultLabel::Unavailable,
            Err(Code::DeadlineExceeded | Code::Cancelled) => RpcResultLabel::Timeout,
            Err(_) => RpcResultLabel::Refused,
        };
        self.answers.of(rpc, code).increment();
        if answer.is_err() {
            failures.get(()).increment();
        }
        answer
    }
}
