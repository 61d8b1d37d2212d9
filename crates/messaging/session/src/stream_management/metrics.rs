//! Stream management metrics.

use rookery_telemetry::{
    Counter, CounterFamily, CounterFamily2, Gauge, GaugeFamily, Histogram, HistogramFamily,
    MaxGauge, MetricRegistry, label,
};

use super::resumption::{ResumeLookupResult, ResumeRequester};

const SM_DETACHED_REFUSED_HELP: &str = "Sessions that could not wait for resumption after losing their connection, \
    because a limit on detached sessions was reached.";
const SM_DETACHED_ENDED_HELP: &str = "Sessions that lost their connection and ended without being resumed. `expired`: \
    not resumed in time. `full`: too many stanzas were queued. `displaced`: the \
    account had too many such sessions. `closed`: another session took the resource, \
    or the account was removed. `stopped`: node shutdown.";
const SM_RESUMPTIONS_HELP: &str = "Attempts to resume a stream, by where the session was (`store` is not used) and \
    result. `h_invalid`: the client acknowledged more stanzas than it was sent. \
    `out_of_order`: it had already bound a resource. `handover_failed`: the session's \
    node did not hand it over.";

label! {
    /// Whether a stream uses XEP-0198 for acknowledgements only or also for resumption, as a metric label.
    pub enum StreamManagementMode("mode") {
        /// The stream uses acknowledgements only, and cannot be resumed.
        Acknowledging = "ack_only",
        /// The stream uses acknowledgements and can be resumed.
        Resumable = "resumable",
    }
}

label! {
    /// Where a session was when its client asked to resume it.
    pub enum ResumedSessionOrigin("origin") {
        /// The session was on the node that the client connected to.
        SameNode = "same_node",
        /// The session was on another node.
        OtherNode = "other_node",
        /// The session had been saved in the store by a node that has stopped.
        Store = "store",
    }
}

label! {
    /// How an attempt to resume a stream ended.
    pub enum ResumeResult("result") {
        /// The stream was resumed.
        Ok = "ok",
        /// No stream has the requested id, or the stream is not resumable.
        NotFound = "not_found",
        /// The session had ended before the client tried to resume it.
        Expired = "expired",
        /// The stream belongs to another account.
        WrongUser = "wrong_user",
        /// The client acknowledged more stanzas than it was sent.
        TooHigh = "h_invalid",
        /// The client has already bound a resource on its new stream.
        OutOfOrder = "out_of_order",
        /// The node that has the session did not hand it over.
        HandoverFailed = "handover_failed",
    }
}

label! {
    /// Why a session that had lost its connection ended.
    pub enum DetachedSessionEndReason("reason") {
        /// The client did not resume the session in time.
        Expired = "expired",
        /// The session's queue exceeded a limit.
        Full = "full",
        /// The account had too many detached sessions, and this was the oldest.
        Displaced = "displaced",
        /// Another session took the resource, or the account was removed.
        Closed = "closed",
        /// The node is shutting down.
        Stopped = "stopped",
    }
}

/// Metrics of stream management (XEP-0198) on all streams.
#[derive(Clone, Debug)]
pub struct StreamManagementMetrics {
    /// Current number of streams with stream management enabled, by whether they are resumable.
    pub streams: GaugeFamily<StreamManagementMode>,
    /// Current number of sessions that have lost their connection and wait to be resumed.
    pub detached: Gauge,
    /// Current number of resume requests that wait until the old connection's stanzas are delivered, stored or bounced.
    pub waiting: Gauge,
    unacknowledged: Gauge,
    max_unacknowledged: MaxGauge,
    /// Time that clients take to answer `<r/>`.
    pub ack_seconds: Histogram,
    /// How long it takes to resume a stream.
    pub resume_seconds: HistogramFamily<ResumedSessionOrigin>,
    /// Stanzas that were sent again when a stream was resumed.
    pub replayed: Counter,
    /// Counts the sessions that lost their connection and began to wait for resumption.
    pub lost: Counter,
    /// Clients that did not answer `<r/>` in time.
    pub ack_timeouts: Counter,
    /// Detached sessions that ended without being resumed.
    pub ended: CounterFamily<DetachedSessionEndReason>,
    /// Sessions that ended when their connection was lost, because the node had no room to keep them for resumption.
    pub detach_refused: Counter,
    /// Counts the streams that the server ended because the client left too many stanzas unacknowledged.
    pub queue_limit: Counter,
    resumptions: CounterFamily2<ResumedSessionOrigin, ResumeResult>,
}

// === impl StreamManagementMetrics ===

impl StreamManagementMetrics {
    /// Registers the stream management metrics.
    pub fn register(registry: &MetricRegistry) -> Self {
        Self {
            streams: registry.gauges("sm_streams", "Streams with stream management (XEP-0198), by mode."),
            detached: registry.gauge(
                "sm_detached_sessions",
                "Sessions that have lost their connection and wait for their client to resume \
                 (XEP-0198).",
            ),
            waiting: registry.gauge(
                "sm_resumptions_waiting",
                "Resume requests that wait for stanzas from the old connection to be processed.",
            ),
            unacknowledged: registry.gauge(
                "sm_unacked_stanzas",
                "Stanzas that clients have not acknowledged.",
            ),
            max_unacknowledged: registry
                .family::<MaxGauge, ()>(
                    "sm_unacked_stanzas_max",
                    "Most stanzas that any one client has not acknowledged, rounded up to a power of two.",
                )
                .get(())
                .clone(),
            ack_seconds: registry.histogram(
                "sm_ack_duration_seconds",
                "Time that clients take to answer an acknowledgement request.",
            ),
            resume_seconds: registry.histograms(
                "sm_resume_duration_seconds",
                "Time to resume a stream, by where its session was: on this node or on another. \
                 The origin `store` is not used.",
            ),
            replayed: registry.counter(
                "sm_replayed_stanzas_total",
                "Stanzas resent on resumed streams.",
            ),
            lost: registry.counter(
                "sm_detached_total",
                "Sessions that lost their connection and stayed resumable.",
            ),
            ack_timeouts: registry.counter(
                "sm_silent_clients_total",
                "Connections closed because an acknowledgement request timed out.",
            ),
            ended: registry.counters(
                "sm_detached_ended_total",
                SM_DETACHED_ENDED_HELP,
            ),
            detach_refused: registry.counter("sm_detached_refused_total", SM_DETACHED_REFUSED_HELP),
            queue_limit: registry.counter(
                "sm_queue_limit_closed_total",
                "Streams closed because too many stanzas were unacknowledged.",
            ),
            resumptions: registry.counters2(
                "sm_resumptions_total",
                SM_RESUMPTIONS_HELP,
            ),
        }
    }

    /// Counts an attempt to resume a stream.
    pub fn resumed(&self, origin: ResumedSessionOrigin, how: ResumeResult) {
        self.resumptions.of(origin, how).increment();
    }

    /// Records a change in one client's number of unacknowledged stanzas.
    pub(crate) fn unacknowledged_changed(&self, before: usize, now: usize) {
        let signed = |count| i64::try_from(count).unwrap_or(i64::MAX);
        self.unacknowledged.add(signed(now) - signed(before));
        self.max_unacknowledged.change(before, now);
    }
}

// === impl ResumeResult ===

impl ResumeResult {
    /// The metric label that says why [`may_resume`](super::may_resume) refused a client's request to resume.
    pub(crate) fn refused(asker: ResumeRequester<'_>, former: ResumeLookupResult<'_>) -> Self {
        match former {
            _ if asker.bound || asker.account.is_none() => Self::OutOfOrder,
            ResumeLookupResult::Unknown => Self::NotFound,
            ResumeLookupResult::Resumable { account }
            | ResumeLookupResult::Expired { account, .. }
                if asker.account != Some(account) =>
            {
                Self::WrongUser
            }
            ResumeLookupResult::Expired { .. } => Self::Expired,
            ResumeLookupResult::Resumable { .. } => Self::Ok,
        }
    }
}
