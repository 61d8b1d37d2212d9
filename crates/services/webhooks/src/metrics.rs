//! Webhook metrics.

use rookery_telemetry::{
    CounterFamily, CounterFamily2, Gauge, HistogramFamily, MetricRegistry, label,
};
use rookery_telemetry::{Fault, FaultMonitor};

use crate::payload::EventType;

label! {
    /// Metric label: the purpose of a request.
    pub(crate) enum RequestKind("kind") {
        /// A batch of events.
        Events = "events",
        /// A batch of events for a host's own webhook.
        HostEvents = "host_events",
        /// A batch of checks.
        Check = "check",
        /// An app's request.
        Request = "request",
        /// An app's request for a host's own backend.
        HostRequest = "host_request",
    }
}

label! {
    /// Metric label: how a request ended.
    pub(crate) enum RequestResult("result") {
        /// The service gave a valid answer.
        Ok = "ok",
        /// The connection failed, or the answer was not HTTP.
        Connection = "connection",
        /// The answer did not come in time.
        Timeout = "timeout",
        /// The status was not 2xx.
        Status = "status",
        /// The answer to a check or request was too large or malformed.
        Invalid = "invalid",
    }
}

label! {
    /// Metric label: why an event was not delivered.
    pub(crate) enum DropReason("reason") {
        /// The queue was full.
        QueueFull = "queue_full",
        /// The retries took longer than `webhooks.retry_seconds`.
        Expired = "expired",
        /// The service answered 422.
        Rejected = "rejected",
        /// `webhooks.url` or the host's webhook was removed.
        Disabled = "disabled",
    }
}

label! {
    /// Metric label: how a check ended.
    pub(crate) enum CheckResult("result") {
        /// The service allowed it.
        Allowed = "allowed",
        /// The service replaced its payload.
        Rewritten = "rewritten",
        /// The service refused it.
        Refused = "refused",
        /// `webhooks.check.on_failure` decided.
        Failed = "failed",
    }
}

pub(crate) struct WebhookMetrics {
    pub(crate) check_monitor: FaultMonitor,
    pub(crate) event_monitor: FaultMonitor,
    pub(crate) request_monitor: FaultMonitor,
    pub(crate) events: CounterFamily<EventType>,
    pub(crate) dropped: CounterFamily<DropReason>,
    pub(crate) dropped_for_hosts: CounterFamily<DropReason>,
    pub(crate) queued_events: Gauge,
    pub(crate) queued_bytes: Gauge,
    pub(crate) requests: CounterFamily2<RequestKind, RequestResult>,
    pub(crate) durations: HistogramFamily<RequestKind>,
    pub(crate) checks: CounterFamily<CheckResult>,
    pub(crate) waiting_clients: Gauge,
}

impl WebhookMetrics {
    pub(crate) fn register(registry: &MetricRegistry) -> Self {
        Self {
            check_monitor: FaultMonitor::of(registry, Fault::WebhookChecks),
            event_monitor: FaultMonitor::of(registry, Fault::WebhookEvents),
            request_monitor: FaultMonitor::of(registry, Fault::WebhookRequests),
            events: registry.counters("webhook_events_total", "Events that passed the webhook filters, by type."),
            dropped: registry.counters("webhook_events_dropped_total", "Events that the webhook service will never get, by reason."),
            dropped_for_hosts: registry.counters("webhook_host_events_dropped_total", "Events that a host's own webhook will never get, by reason."),
            queued_events: registry.gauge("webhook_queue_events", "Events that the webhook service has not yet accepted."),
            queued_bytes: registry.gauge("webhook_queue_bytes", "Size of the events that the webhook service has not yet accepted."),
            requests: registry.counters2("webhook_requests_total", "Requests to the webhook service, by kind and result."),
            durations: registry.histograms("webhook_request_duration_seconds", "Duration of requests to the webhook service, by kind."),
            checks: registry.counters("webhook_checks_total", "Webhook checks of stanzas and registrations, by result. A failed check gets the default verdict."),
            waiting_clients: registry.gauge("webhook_waiting_clients", "Clients and remote senders that wait for a webhook check, and apps' requests that wait for a backend."),
        }
    }
}
