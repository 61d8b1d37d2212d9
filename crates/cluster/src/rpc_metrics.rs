//! Metrics of RPCs to other nodes.

use rookery_telemetry::{Counter, CounterFamily2, DynamicFamily, HistogramFamily, Registry, label};
use tonic::{Code, Status};

use crate::metrics::{Metrics, PEER};

label! {
    /// The RPC method.
    pub(crate) enum Rpc("method") {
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
    pub(crate) enum RpcResult("code") {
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
pub(crate) struct RpcMetrics {
    answers: CounterFamily2<Rpc, RpcResult>,
    durations: HistogramFamily<Rpc>,
    failures: DynamicFamily<Counter, ()>,
}

// === impl RpcMetrics ===

impl RpcMetrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        Self {
            answers: registry.family(
                "cluster_rpc_client_total",
                "RPCs to other nodes, by method and result.",
            ),
            durations: registry.histograms(
                "cluster_rpc_client_duration_seconds",
                "Duration of RPCs to other nodes, by method.",
            ),
            failures: registry.growing(
                "cluster_rpc_peer_failures_total",
                "Failed RPCs, by peer.",
                PEER,
            ),
        }
    }

    /// Awaits an RPC to `address` and records its duration and result.
    pub(crate) async fn note<T>(
        &self,
        rpc: Rpc,
        address: &str,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let done = Metrics::time(self.durations.of(rpc));
        let failures = self.failures.of(address);
        let answer = call.await;
        done();
        let code = match answer.as_ref().map_err(Status::code) {
            Ok(_) => RpcResult::Ok,
            Err(Code::Unavailable) => RpcResult::Unavailable,
            Err(Code::DeadlineExceeded | Code::Cancelled) => RpcResult::Timeout,
            Err(_) => RpcResult::Refused,
        };
        self.answers.of(rpc, code).increment();
        if answer.is_err() {
            failures.get(()).increment();
        }
        answer
    }
}
