//! Metrics shared by connections, sessions and the actors of accounts.

use std::time::Instant;

use rookery_stanza::{Condition, StanzaType};
use rookery_telemetry::{
    Counter, CounterFamily, CounterFamily2, Gauge, HistogramFamily, MetricLabel, MetricRegistry,
    Tracer, label,
};

use crate::session::SessionDelivery;

label! {
    /// The three kinds of stanza.
    pub enum StanzaKind("kind") {
        /// A `<message/>` stanza.
        Message = "message",
        /// A `<presence/>` stanza.
        Presence = "presence",
        /// An `<iq/>` stanza.
        Iq = "iq",
    }
}

label! {
    /// A limit that was exceeded. The label value is the name of its setting, if it has one.
    pub enum ExceededLimit("limit") {
        /// The limit on the size of a stanza, or of an element during stream negotiation.
        StanzaBytes = "stream.max_stanza_bytes",
        /// The limit on the nesting depth of XML elements.
        Depth = "stream.max_depth",
        /// The limit on the number of attributes of one XML element.
        Attributes = "stream.max_attributes",
        /// The limit on the number of XML namespace declarations in scope.
        Namespaces = "stream.max_namespaces",
        /// The limit on the length of an XML name, in bytes.
        NameBytes = "stream.max_name_bytes",
        /// The limit on the bytes that a client may send before authentication.
        BytesBeforeAuth = "stream.max_bytes_before_auth",
        /// The limit on authentication attempts on one stream.
        SaslRetries = "stream.sasl_retries",
        /// The limit on attempts to bind a resource on one stream.
        BindRetries = "stream.bind_retries",
        /// The node's memory limit. Only logins refused for this reason are counted here; refused
        /// connections have their own metric.
        Memory = "limits.memory_bytes",
        /// The limit on the number of bound resources of one account.
        Sessions = "router.sessions_per_account",
        /// The limit on the number of contacts in one roster.
        RosterItems = "router.roster_items",
        /// The limit on the size of one roster, in bytes.
        RosterBytes = "router.roster_bytes",
        /// The limit on the number of unanswered presence subscription requests to one account.
        SubscriptionRequests = "router.subscription_requests",
        /// The limit on the number or total size of one account's offline messages.
        Offline = "router.offline_messages",
        /// The limit on the number or total size of the stanzas queued for one account.
        QueuedStanzas = "router.waiting_stanzas",
        /// The limit on the bytes that one worker thread buffers for another whose mailbox is full.
        CrossThreadBytes = "router.waiting_parcel_bytes",
        /// The limit on the number of recipients of one session's directed presence.
        DirectedPresence = "directed_presence",
        /// The limit on concurrent background tasks that wait for the store or for an XMPP feature's handler.
        Tasks = "tasks",
    }
}

label! {
    /// Whether a message was delivered to a client or stored offline.
    pub enum DeliveryPath("path") {
        /// The message was delivered to a client of this node.
        Local = "local",
        /// The message was stored for an offline account.
        Offline = "offline",
    }
}

label! {
    /// Why a message was lost.
    pub enum MessageLossReason("reason") {
        /// An internal queue was full, and the message was an error, which cannot be bounced.
        Overflow = "overflow",
        /// A stored message could not be read.
        Decode = "decode",
        /// No client fetched the message within the configured time.
        Expired = "expired",
    }
}

/// Declares the label for stanza error conditions and the conversion to it.
macro_rules! conditions {
    ($($variant:ident = $name:literal),+ $(,)?) => {
        label! {
            /// A stanza error condition (RFC 6120 §8.3.3).
            pub enum ErrorCondition("condition") {
                $(
                    /// The stanza error condition with the same name as this variant.
                    $variant = $name
                ),+
            }
        }

        impl From<Condition> for ErrorCondition {
            fn from(condition: Condition) -> Self {
                match condition { $(Condition::$variant => Self::$variant),+ }
            }
        }
    };
}

conditions! {
    BadRequest = "bad-request",
    Conflict = "conflict",
    FeatureNotImplemented = "feature-not-implemented",
    Forbidden = "forbidden",
    Gone = "gone",
    InternalServerError = "internal-server-error",
    ItemNotFound = "item-not-found",
    JidMalformed = "jid-malformed",
    NotAcceptable = "not-acceptable",
    NotAllowed = "not-allowed",
    NotAuthorized = "not-authorized",
    PolicyViolation = "policy-violation",
    RecipientUnavailable = "recipient-unavailable",
    Redirect = "redirect",
    RegistrationRequired = "registration-required",
    RemoteServerNotFound = "remote-server-not-found",
    RemoteServerTimeout = "remote-server-timeout",
    ResourceConstraint = "resource-constraint",
    ServiceUnavailable = "service-unavailable",
    SubscriptionRequired = "subscription-required",
    UndefinedCondition = "undefined-condition",
    UnexpectedRequest = "unexpected-request",
}

/// Handles of the shared metrics. All instances from one registry update the same series.
#[derive(Clone, Debug)]
pub struct DeliveryMetrics {
    errors: CounterFamily2<StanzaKind, ErrorCondition>,
    durations: HistogramFamily<DeliveryPath>,
    limits: CounterFamily<ExceededLimit>,
    accepted: Counter,
    lost: CounterFamily<MessageLossReason>,
    /// Bytes queued for clients.
    pub queued: Gauge,
    /// The node's budget of stanzas in flight.
    pub admission: crate::StanzaAdmission,
    /// Traces a sample of the inbound stanzas.
    pub tracer: Tracer,
    /// The traffic of each sender.
    pub traffic: crate::TrafficMeter,
    /// The accounts that an administrator traces.
    pub traces: crate::StanzaTraces,
}

// === impl DeliveryMetrics ===

impl DeliveryMetrics {
    /// Returns the delivery metrics of `registry`, and registers them on first use.
    pub fn of(registry: &MetricRegistry) -> Self {
        let tracer = Tracer::of(registry);
        let admission = crate::StanzaAdmission::of(registry);
        let traffic = crate::TrafficMeter::of(registry);
        registry.shared(|registry| Self {
            traffic,
            traces: crate::StanzaTraces::default(),
            tracer,
            admission,
            errors: registry.counters2("stanza_errors_total", "Stanza errors sent by the server."),
            durations: registry.histograms(
                "message_delivery_duration_seconds",
                "Time from reading a message until it reaches the recipient's connection on this \
                 node (`local`), or is stored for an offline recipient (`offline`).",
            ),
            limits: registry.counters(
                "limits_exceeded_total",
                "Refusals because a limit was exceeded. A label with a dot names the setting. \
                 `router.waiting_parcel_bytes` is the alias of `router.cross_thread_bytes`. \
                 `directed_presence`: recipients of one session's directed presence. `tasks`: \
                 background tasks, such as archive queries.",
            ),
            accepted: registry.counter(
                "messages_accepted_total",
                "Messages that this node took responsibility for. Each is later counted as either \
                 settled or lost.",
            ),
            lost: registry.counters(
                "messages_lost_total",
                "Lost messages; should stay 0. `overflow`: an error message, which cannot be \
                 bounced, met a full queue. `decode`: a stored message was unreadable. `expired`: \
                 no client fetched an offline message within `archive.max_offline_days`.",
            ),
            queued: registry.gauge("session_queue_bytes", "Bytes queued for clients."),
        })
    }

    /// Counts an error reply to a stanza of this kind.
    pub fn count_error_reply(&self, kind: StanzaType, condition: Condition) {
        self.errors.of(kind.into(), condition.into()).increment();
    }

    /// Counts a refusal caused by `limit`.
    pub fn count_exceeded(&self, limit: ExceededLimit) {
        self.limits.of(limit).increment();
    }

    /// Counts accepted messages.
    pub fn count_accepted(&self, count: u64) {
        self.accepted.add(count);
    }

    /// Counts accepted messages that were lost.
    pub fn count_lost(&self, reason: MessageLossReason, count: u64) {
        self.lost.of(reason).add(count);
    }

    /// The totals of accepted and of lost messages.
    pub fn accepted_and_lost(&self) -> (u64, u64) {
        let lost = MessageLossReason::VALUES
            .iter()
            .map(|&reason| self.lost.of(reason).get());
        (self.accepted.get(), lost.sum())
    }

    /// Records the latency of a message that was read at `since` and stored at `now`.
    pub fn record_stored(&self, since: Instant, now: Instant) {
        let duration = now.saturating_duration_since(since);
        self.durations.of(DeliveryPath::Offline).observe(duration);
    }

    /// Records the delivery latency of the messages in a batch that was passed to a client's
    /// connection. Stored messages are skipped. `now` is called at most once, and only if there is
    /// a latency to record.
    pub fn record_delivered(&self, batch: &[SessionDelivery], now: impl FnOnce() -> Instant) {
        let mut fresh = batch.iter().filter_map(read_at).peekable();
        if fresh.peek().is_none() {
            return;
        }
        let (now, durations) = (now(), self.durations.of(DeliveryPath::Local));
        // Messages from one socket read share a timestamp, so their latency is recorded in one update.
        while let Some(since) = fresh.next() {
            let mut times = 1;
            while fresh.next_if_eq(&since).is_some() {
                times += 1;
            }
            durations.observe_times(now.saturating_duration_since(since), times);
        }
    }
}

/// When the server read a message that is delivered live. `None` for stored messages and other stanzas.
fn read_at(delivery: &SessionDelivery) -> Option<Instant> {
    match delivery.stanza.kind {
        StanzaType::Message(_) => delivery.since,
        StanzaType::Presence(_) | StanzaType::Iq(_) => None,
    }
}

impl From<StanzaType> for StanzaKind {
    fn from(kind: StanzaType) -> Self {
        match kind {
            StanzaType::Message(_) => Self::Message,
            StanzaType::Presence(_) => Self::Presence,
            StanzaType::Iq(_) => Self::Iq,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rookery_stanza::{MessageType, PresenceType, Stanza};

    use super::*;

    fn since(stanza: Stanza, since: Option<Instant>) -> SessionDelivery {
        SessionDelivery {
            since,
            ..SessionDelivery::from(stanza)
        }
    }

    #[test]
    #[expect(
        clippy::disallowed_methods,
        reason = "the test needs an arbitrary instant and never sleeps"
    )]
    fn delivery_latency_is_recorded_only_for_messages_with_a_read_time() {
        let registry = MetricRegistry::new();
        let metrics = DeliveryMetrics::of(&registry);
        let begin = Instant::now();
        let (message, presence) = (
            || Stanza::message(MessageType::Chat),
            Stanza::presence(PresenceType::Available),
        );
        let later = begin + Duration::from_millis(20);
        let batch = [
            since(message(), Some(begin)),
            since(message(), Some(begin)),
            since(presence.clone(), Some(begin)),
            since(message(), None),
            since(message(), Some(later)),
        ];
        metrics.record_delivered(&batch, || begin + Duration::from_millis(200));
        metrics.record_delivered(&[since(presence, Some(begin))], || {
            panic!("nothing to time")
        });
        metrics.record_stored(begin, later);
        let text = registry.render();
        let name = "rookery_message_delivery_duration_seconds";
        for line in [
            format!("{name}_count{{path=\"local\"}} 3\n"),
            format!("{name}_sum{{path=\"local\"}} 0.58\n"),
            format!("{name}_bucket{{path=\"local\",le=\"0.1\"}} 0\n"),
            format!("{name}_bucket{{path=\"local\",le=\"0.25\"}} 3\n"),
            format!("{name}_count{{path=\"offline\"}} 1\n"),
        ] {
            assert!(text.contains(&line), "{line} is not in {text}");
        }
    }

    #[test]
    fn all_metrics_handles_share_one_error_counter() {
        let registry = MetricRegistry::new();
        for _ in 0..2 {
            let kind = StanzaType::Message(MessageType::Chat);
            DeliveryMetrics::of(&registry).count_error_reply(kind, Condition::JidMalformed);
        }
        let line = "rookery_stanza_errors_total{condition=\"jid-malformed\",kind=\"message\"} 2\n";
        assert!(registry.render().contains(line));
    }
}
