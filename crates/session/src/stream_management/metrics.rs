//! Stream management metrics.

use rookery_telemetry::{
    Counter, CounterFamily, CounterFamily2, Gauge, GaugeFamily, Histogram, HistogramFamily,
    MaxGauge, Registry, label,
};

use super::resumption::{PreviousStream, Requester};

label! {
    /// What stream management is used for.
    pub enum Mode("mode") {
        /// Acknowledgements.
        Acknowledging = "ack_only",
        /// Acknowledgements, and the stream can be resumed.
        Resumable = "resumable",
    }
}

label! {
    /// Where a session was when its client asked to resume it.
    pub enum Origin("origin") {
        /// On the node that the client reached.
        SameNode = "same_node",
        /// On another node.
        OtherNode = "other_node",
        /// Saved in the store by a node that has stopped.
        Store = "store",
    }
}

label! {
    /// How an attempt to resume a stream ended.
    pub enum ResumeResult("result") {
        /// The stream was resumed.
        Ok = "ok",
        /// There is no such stream, or it cannot be resumed.
        NotFound = "not_found",
        /// It was not resumed in time.
        Expired = "expired",
        /// It is another account's.
        WrongUser = "wrong_user",
        /// The client acknowledged what it was never sent.
        TooHigh = "h_invalid",
        /// The client has a resource already.
        OutOfOrder = "out_of_order",
        /// The node that has the session did not hand it over.
        HandoverFailed = "handover_failed",
    }
}

label! {
    /// Why a session that had lost its connection ended.
    pub enum DetachedEnd("reason") {
        /// It was not resumed in time.
        Expired = "expired",
        /// Its queue exceeded a limit.
        Full = "full",
        /// A later one of the same account took its place.
        Displaced = "displaced",
        /// Its resource was taken, or its account is gone.
        Closed = "closed",
        /// The node stops.
        Stopped = "stopped",
    }
}

/// The metrics of all streams.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// Streams with stream management.
    pub streams: GaugeFamily<Mode>,
    /// Sessions without a connection.
    pub detached: Gauge,
    /// Resume requests that wait for the old connection's stanzas to settle.
    pub waiting: Gauge,
    unacknowledged: Gauge,
    worst: MaxGauge,
    /// Time that clients take to answer `<r/>`.
    pub answer_seconds: Histogram,
    /// How long it takes to resume a stream.
    pub resume_seconds: HistogramFamily<Origin>,
    /// Stanzas that were sent again when a stream was resumed.
    pub replayed: Counter,
    /// Sessions that became detached.
    pub lost: Counter,
    /// Clients that did not answer `<r/>` in time.
    pub silent: Counter,
    /// Detached sessions that ended without being resumed.
    pub ended: CounterFamily<DetachedEnd>,
    /// Sessions that could not be detached because of the limits.
    pub no_place: Counter,
    /// Streams that ended because the client did not acknowledge.
    pub queue_limit: Counter,
    resumptions: CounterFamily2<Origin, ResumeResult>,
}

// === impl Metrics ===

impl Metrics {
    /// Registers them.
    pub fn register(registry: &Registry) -> Self {
        Self {
            streams: registry.gauges("sm_streams", "Streams with stream management (XEP-0198), by mode."),
            detached: registry.gauge(
                "sm_detached_sessions",
                "Detached sessions that wait for their client to resume.",
            ),
            waiting: registry.gauge(
                "sm_resumptions_waiting",
                "Resume requests that wait for stanzas from the old connection to be processed.",
            ),
            unacknowledged: registry.gauge(
                "sm_unacked_stanzas",
                "Stanzas that clients have not acknowledged.",
            ),
            worst: registry
                .family::<MaxGauge, ()>(
                    "sm_unacked_stanzas_max",
                    "Most stanzas that any one client has not acknowledged, rounded up to a power of two.",
                )
                .get(())
                .clone(),
            answer_seconds: registry.histogram(
                "sm_ack_duration_seconds",
                "Time that clients take to answer an acknowledgement request.",
            ),
            resume_seconds: registry.histograms(
                "sm_resume_duration_seconds",
                "Time to resume a stream, by where its session was.",
            ),
            replayed: registry.counter(
                "sm_replayed_stanzas_total",
                "Stanzas resent on resumed streams.",
            ),
            lost: registry.counter(
                "sm_detached_total",
                "Sessions that lost their connection and stayed resumable.",
            ),
            silent: registry.counter(
                "sm_silent_clients_total",
                "Connections closed because an acknowledgement request timed out.",
            ),
            ended: registry.counters(
                "sm_detached_ended_total",
                "Detached sessions that ended without being resumed, by reason.",
            ),
            no_place: registry.counter(
                "sm_detached_refused_total",
                "Sessions that ended with their connection because a limit on detached sessions was reached.",
            ),
            queue_limit: registry.counter(
                "sm_queue_limit_closed_total",
                "Streams closed because too many stanzas were unacknowledged.",
            ),
            resumptions: registry.counters2(
                "sm_resumptions_total",
                "Attempts to resume a stream, by session origin and result.",
            ),
        }
    }

    /// Counts an attempt to resume a stream.
    pub fn resumed(&self, origin: Origin, how: ResumeResult) {
        self.resumptions.of(origin, how).increment();
    }

    /// Records a change in one client's number of unacknowledged stanzas.
    pub(crate) fn waiting_changed(&self, before: usize, now: usize) {
        let signed = |count| i64::try_from(count).unwrap_or(i64::MAX);
        self.unacknowledged.add(signed(now) - signed(before));
        self.worst.change(before, now);
    }
}

// === impl ResumeResult ===

impl ResumeResult {
    /// The reason why [`may_resume`](super::may_resume) refused.
    pub(crate) fn refused(asker: Requester<'_>, former: PreviousStream<'_>) -> Self {
        match former {
            _ if asker.bound || asker.account.is_none() => Self::OutOfOrder,
            PreviousStream::Unknown => Self::NotFound,
            PreviousStream::Resumable { account } | PreviousStream::Expired { account, .. }
                if asker.account != Some(account) =>
            {
                Self::WrongUser
            }
            PreviousStream::Expired { .. } => Self::Expired,
            PreviousStream::Resumable { .. } => Self::Ok,
        }
    }
}
