//! Traces the stanzas of one account on all nodes.

use rookery_delivery::{MAX_TRACES, TrafficMeter};

use super::prelude::*;
use crate::error::ErrorCode;

/// Record the envelopes of an account's stanzas, and the fate of its messages, for a time and without content.
///
/// Each node keeps the last 1,000 in memory. A new trace replaces the account's earlier one.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct StartTrace {
    /// The account's JID.
    jid: BareAddress,
    /// For how many seconds to record, up to 3600.
    #[serde(default)]
    seconds: Bounded<3600, 300>,
}

/// A trace has started.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct TraceStarted {
    until: Timestamp,
}

impl StartTrace {
    fn end(&self, now: u64) -> u64 {
        now + u64::from(self.seconds.0) * 1000
    }
}

impl Operation for StartTrace {
    type Answer = TraceStarted;
    const SPEC: OperationSpec = OperationSpec::write("start_trace", "trace_started", SUPPORT)
        .host_field("jid")
        .command("trace", "start")
        .message("tracing {jid} until {until}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<TraceStarted> {
        cx.check_account(&self.jid.0).await?;
        let until = Timestamp::rounded(self.end(cx.now()));
        if cx.on_all_nodes(self).await?.complete()?.contains(&false) {
            return Err(ErrorCode::LimitReached.refuse(format!(
                "{MAX_TRACES} traces are running; wait until one has ended"
            )));
        }
        Ok(TraceStarted { until })
    }
}

impl NodeQuery for StartTrace {
    type Row = bool;
    const NAME: &'static str = "start_trace";

    fn answer(&self, node: &LocalNode, now: u64) -> Vec<bool> {
        vec![
            node.sessions
                .traces()
                .start(self.jid.0.clone(), now, self.end(now)),
        ]
    }
}

/// List the stanzas that an account's trace has recorded, oldest first.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ShowTrace {
    /// The account's JID.
    jid: BareAddress,
}

/// The stanzas of a trace.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Trace {
    stanzas: Vec<TracedStanza>,
    /// The nodes that did not answer, whose stanzas are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    missing_nodes: Vec<u64>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct TracedStanza {
    time: Timestamp,
    resource: String,
    /// `sent` by the account, or `received` for it.
    direction: String,
    /// The element's name, type and error condition.
    stanza: String,
    /// The recipient or the sender.
    peer: Option<String>,
    id: Option<String>,
    /// The namespace or name of each child element.
    payloads: Vec<String>,
    /// For a message: `delivered`, `unconfirmed`, `confirmed`, `written`, `stored`, `pushed`, `filtered`, `refused` or
    /// `dropped`. For a push service's answer: `push_taken` or `push_refused`.
    #[serde(default)]
    fate: Option<String>,
    /// The rule or error behind the fate.
    #[serde(default)]
    reason: Option<String>,
}

impl Operation for ShowTrace {
    type Answer = Trace;
    const SPEC: OperationSpec = OperationSpec::read("show_trace", "trace", SUPPORT)
        .host_field("jid")
        .command("trace", "show");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Trace> {
        let NodeRows {
            rows: mut stanzas,
            missing_nodes,
        } = cx.on_all_nodes(self).await?;
        stanzas.sort_by_key(|it| it.time);
        Ok(Trace {
            stanzas,
            missing_nodes,
        })
    }
}

impl NodeQuery for ShowTrace {
    type Row = TracedStanza;
    const NAME: &'static str = "show_trace";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<TracedStanza> {
        let rows = node
            .sessions
            .traces()
            .read(&self.jid.0)
            .into_iter()
            .map(|it| TracedStanza {
                time: Timestamp(it.at),
                resource: it.session.resource().unwrap_or_default().to_owned(),
                direction: if it.is_from_client {
                    "sent"
                } else {
                    "received"
                }
                .to_owned(),
                stanza: it.kind,
                peer: it.peer.map(|peer| peer.to_string()),
                id: it.id,
                payloads: it.payloads,
                fate: it.fate.map(|it| it.name().to_owned()),
                reason: Some(it.reason).filter(|it| !it.is_empty()),
            });
        rows.collect()
    }
}

/// Discards the trace and the traffic counts of an erased account.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct DiscardTrace(pub(super) BareAddress);

impl NodeQuery for DiscardTrace {
    type Row = ();
    const NAME: &'static str = "discard_trace";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<()> {
        node.sessions.traces().remove(&self.0.0);
        TrafficMeter::of(&node.metrics).forget(&self.0.0);
        Vec::new()
    }
}
