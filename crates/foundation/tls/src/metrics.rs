//! Certificate metrics, and the labels for TLS handshake results.

use rookery_telemetry::{
    CounterFamily, DynamicLabelMetric, Gauge, MetricRegistry, ReloadMetrics, ReloadedFileKind,
    label,
};
use rookery_telemetry::{Fault, FaultMonitor};

label! {
    /// How a TLS handshake with a client ended.
    pub enum TlsHandshakeResult("result") {
        /// A full handshake succeeded.
        Ok = "ok",
        /// A session was resumed.
        Resumed = "resumed",
        /// The client sent a fatal alert.
        ClientAlert = "client_alert",
        /// One side does not accept the other's certificate.
        Certificate = "certificate",
        /// The handshake timed out.
        Timeout = "timeout",
        /// The client violates TLS, or has no version or cipher in common with us.
        Protocol = "protocol",
        /// The handshake failed for another reason.
        Other = "other",
    }
}

label! {
    /// Result of reloading changed certificate files.
    pub enum CertificateReloadResult("result") {
        /// The changed files were loaded and are in use.
        Ok = "ok",
        /// The changed files are invalid. The previous files stay in use.
        Error = "error",
    }
}

/// Handles to the metrics of certificates.
#[derive(Clone, Debug)]
pub(crate) struct CertificateMetrics {
    pub(crate) rejected: FaultMonitor,
    not_after: DynamicLabelMetric<Gauge, ()>,
    pub(crate) reloads: CounterFamily<CertificateReloadResult>,
    files: ReloadMetrics,
}

// === impl CertificateMetrics ===

impl CertificateMetrics {
    pub(crate) fn new(registry: &MetricRegistry) -> Self {
        Self {
            rejected: FaultMonitor::of(registry, Fault::CertificateRejected),
            not_after: registry.dynamic_family(
                "tls_certificate_not_after_timestamp_seconds",
                "Unix time at which each loaded certificate expires. The label names the \
                 configuration section that sets the certificate.",
                "certificate",
            ),
            reloads: registry.counters(
                "tls_certificate_reloads_total",
                "Reloads of changed certificate files, by result.",
            ),
            files: ReloadMetrics::of(registry),
        }
    }

    /// Sets the metric of each certificate's expiry time, in Unix seconds. If there are too many certificates for the
    /// metric's limit on series, only those that expire first are reported.
    pub(crate) fn set_expiry_times(&self, mut certificates: Vec<(&str, i64)>) {
        certificates.sort_by_key(|(_, not_after)| *not_after);
        self.not_after.set_all(&certificates);
    }

    /// Records that all certificate files were loaded at `now`, in Unix seconds.
    pub(crate) fn record_load_success(&self, now: i64) {
        self.files
            .record_success(ReloadedFileKind::Certificates, now);
    }

    /// Records that a certificate file was rejected.
    pub(crate) fn record_load_failure(&self) {
        self.files.record_failure(ReloadedFileKind::Certificates);
    }
}
