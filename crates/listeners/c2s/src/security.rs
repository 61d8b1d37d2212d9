//! Session counts by TLS version, SASL mechanism and channel binding. They show operators how many clients would be
//! locked out by disabling one of these.

use rookery_auth::{ChannelBinding, MechanismLabel, SaslSuccess};
use rookery_telemetry::{Gauge, GaugeFamily3, MetricRegistry, label};

label! {
    /// The TLS version of a session's connection, as a metric label.
    pub(crate) enum TlsVersionLabel("tls_version") {
        None = "none",
        Tls12 = "1.2",
        Tls13 = "1.3",
        Https = "https",
    }
}

label! {
    /// The channel binding type of a login (RFC 5802 §6).
    pub(crate) enum ChannelBindingLabel("channel_binding") {
        None = "none",
        TlsExporter = "tls-exporter",
        TlsServerEndPoint = "tls-server-end-point",
    }
}

/// The value of the `tls_version` metric label for WebSocket and BOSH over HTTPS. Their real TLS
/// version is unknown if a proxy terminated TLS.
pub(crate) const HTTPS: &str = "https";

/// Gauges that count sessions by TLS version, SASL mechanism and channel binding.
#[derive(Clone, Debug)]
pub(crate) struct SessionSecurityGauges(
    GaugeFamily3<TlsVersionLabel, MechanismLabel, ChannelBindingLabel>,
);

/// TLS version, mechanism and channel binding of a login.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoginSecurityLabels {
    tls: TlsVersionLabel,
    mechanism: MechanismLabel,
    binding: ChannelBindingLabel,
}

/// Guard that counts one session in a gauge until it is dropped.
#[derive(Debug)]
pub(crate) struct SessionGaugeGuard(Gauge);

// === impl SessionSecurityGauges ===

impl SessionSecurityGauges {
    pub(crate) fn register(registry: &MetricRegistry) -> Self {
        Self(registry.gauges3(
            "sessions_by_security",
            "Sessions by TLS version, SASL mechanism and channel binding. `https`: WebSocket or \
             BOSH over TLS.",
        ))
    }

    /// Counts one session under its security labels until the returned guard is dropped.
    pub(crate) fn count(&self, how: LoginSecurityLabels) -> SessionGaugeGuard {
        let gauge = self.0.of(how.tls, how.mechanism, how.binding).clone();
        gauge.add(1);
        SessionGaugeGuard(gauge)
    }
}

// === impl LoginSecurityLabels ===

impl LoginSecurityLabels {
    /// Builds the security labels of a successful login. `tls_version` is `None` for an unencrypted connection.
    pub(crate) fn new(tls_version: Option<&str>, login: &SaslSuccess) -> Self {
        Self {
            tls: match tls_version {
                Some(HTTPS) => TlsVersionLabel::Https,
                Some("1.3") => TlsVersionLabel::Tls13,
                Some(_) => TlsVersionLabel::Tls12,
                None => TlsVersionLabel::None,
            },
            mechanism: MechanismLabel(Some(login.mechanism)),
            binding: match login.channel_binding {
                Some(ChannelBinding::TlsExporter) => ChannelBindingLabel::TlsExporter,
                Some(ChannelBinding::TlsServerEndPoint) => ChannelBindingLabel::TlsServerEndPoint,
                None => ChannelBindingLabel::None,
            },
        }
    }
}

impl Drop for SessionGaugeGuard {
    fn drop(&mut self) {
        self.0.add(-1);
    }
}
