//! The metrics of the SIP gateway.

use rookery_telemetry::{CounterFamily, CounterFamily3, Gauge, GaugeFamily, MetricRegistry, label};

use crate::message::SipMethod;

label! {
    /// Metric label: whether the gateway received or sent a SIP request.
    pub(crate) enum SipRequestDirection("direction") {
        /// From a SIP user.
        In = "in",
        /// To a SIP user.
        Out = "out",
    }
}

label! {
    /// Metric label: the status code class of a SIP request's final response.
    pub(crate) enum SipResponseClass("status") {
        /// The SIP request succeeded.
        Success = "2xx",
        /// The SIP request was redirected to another address.
        Redirection = "3xx",
        /// The SIP request failed with a client error, such as 404 Not Found.
        ClientError = "4xx",
        /// The SIP request failed with a server error, such as 503 Service Unavailable.
        ServerError = "5xx",
        /// The SIP request failed for all of the recipient's devices, for example with 603 Decline.
        GlobalFailure = "6xx",
        /// The proxy could not be reached, or did not respond in time.
        None = "none",
    }
}

label! {
    /// Why the gateway refused a request, a connection or a stanza.
    pub(crate) enum SipRefusalReason("reason") {
        /// The source IP address is not a trusted proxy for the sender's SIP domain.
        Untrusted = "untrusted",
        /// The SIP message cannot be parsed, is too large, or has an unknown method or version.
        Malformed = "malformed",
        /// `sip.requests_per_second` was exceeded.
        Rate = "rate",
        /// Too many transactions or connections are open, or the cluster node that handles the SIP
        /// domain does not answer.
        Overload = "overload",
        /// `sip.max_queued_messages` was reached.
        QueueFull = "queue_full",
        /// `sip.max_subscriptions` or `sip.max_subscriptions_per_user` was reached.
        Subscriptions = "subscriptions",
    }
}

#[derive(Clone, Debug)]
pub(crate) struct SipMetrics {
    requests: CounterFamily3<SipRequestDirection, SipMethod, SipResponseClass>,
    refused: CounterFamily<SipRefusalReason>,
    pub(crate) subscriptions: GaugeFamily<SipRequestDirection>,
    pub(crate) queued_messages: Gauge,
}

impl SipResponseClass {
    pub(crate) fn of(status: u32) -> Self {
        match status {
            ..300 => Self::Success,
            300..400 => Self::Redirection,
            400..500 => Self::ClientError,
            500..600 => Self::ServerError,
            600.. => Self::GlobalFailure,
        }
    }
}

impl SipMetrics {
    pub(crate) fn new(registry: &MetricRegistry) -> Self {
        Self {
            requests: registry.counters3(
                "sip_requests_total",
                "SIP requests from (in) and to (out) SIP users, by the class of their final response. none: the proxy could not be reached, or did not respond.",
            ),
            refused: registry.counters(
                "sip_refused_total",
                "Requests, connections and stanzas that the SIP gateway refused. untrusted: the source is not the proxy of the sender's domain. rate, queue_full, subscriptions: a limit under [sip] was reached.",
            ),
            subscriptions: registry.gauges(
                "sip_subscriptions",
                "Presence subscriptions of SIP users to XMPP users (in), and of XMPP users to SIP users (out).",
            ),
            queued_messages: registry.gauge(
                "sip_queued_messages",
                "Messages to SIP users that are queued or await a response.",
            ),
        }
    }

    pub(crate) fn count_request(
        &self,
        direction: SipRequestDirection,
        method: SipMethod,
        class: SipResponseClass,
    ) {
        self.requests.of(direction, method, class).increment();
    }

    pub(crate) fn count_refusal(&self, reason: SipRefusalReason) {
        self.refused.of(reason).increment();
    }
}
