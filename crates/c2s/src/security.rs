//! Session counts by TLS version, mechanism and channel binding. They show whom a stricter setting would lock out.

use rookery_auth::{ChannelBinding, MechanismLabel, Success};
use rookery_telemetry::{Gauge, GaugeFamily3, Registry, label};

label! {
    /// The TLS version of a session's connection, as a metric label.
    pub(crate) enum TlsVersion("tls_version") {
        None = "none",
        Tls12 = "1.2",
        Tls13 = "1.3",
        Https = "https",
    }
}

label! {
    /// The channel binding type of a login (RFC 5802 §6).
    pub(crate) enum Binding("channel_binding") {
        None = "none",
        TlsExporter = "tls-exporter",
        TlsServerEndPoint = "tls-server-end-point",
    }
}

/// Placeholder TLS version for streams over HTTPS, where a proxy may have terminated TLS.
pub(crate) const HTTPS: &str = "https";

/// Gauges that count sessions by TLS version, SASL mechanism and channel binding.
#[derive(Clone, Debug)]
pub(crate) struct SecuredSessions(GaugeFamily3<TlsVersion, MechanismLabel, Binding>);

/// TLS version, mechanism and channel binding of a login.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoginSecurity {
    tls: TlsVersion,
    mechanism: MechanismLabel,
    binding: Binding,
}

/// Guard that counts one session in a gauge until it is dropped.
#[derive(Debug)]
pub(crate) struct SessionGauge(Gauge);

// === impl SecuredSessions ===

impl SecuredSessions {
    pub(crate) fn register(registry: &Registry) -> Self {
        Self(registry.gauges3(
            "sessions_by_security",
            "Sessions by TLS version, SASL mechanism and channel binding.",
        ))
    }

    /// Counts one session under its security labels until the returned guard is dropped.
    pub(crate) fn count(&self, how: LoginSecurity) -> SessionGauge {
        let gauge = self.0.of(how.tls, how.mechanism, how.binding).clone();
        gauge.add(1);
        SessionGauge(gauge)
    }
}

// === impl LoginSecurity ===

impl LoginSecurity {
    /// Builds the security labels of a successful login. `tls_version` is `None` for an unencrypted connection.
    pub(crate) fn new(tls_version: Option<&str>, login: &Success) -> Self {
        Self {
            tls: match tls_version {
                Some(HTTPS) => TlsVersion::Https,
                Some("1.3") => TlsVersion::Tls13,
                Some(_) => TlsVersion::Tls12,
                None => TlsVersion::None,
            },
            mechanism: MechanismLabel(Some(login.mechanism)),
            binding: match login.channel_binding {
                Some(ChannelBinding::TlsExporter) => Binding::TlsExporter,
                Some(ChannelBinding::TlsServerEndPoint) => Binding::TlsServerEndPoint,
                None => Binding::None,
            },
        }
    }
}

impl Drop for SessionGauge {
    fn drop(&mut self) {
        self.0.add(-1);
    }
}
