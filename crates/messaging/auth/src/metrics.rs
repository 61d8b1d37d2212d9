//! Login metrics.

use rookery_telemetry::{
    Counter, CounterFamily, CounterFamily4, Gauge, MetricLabel, MetricRegistry, label,
};
use rookery_telemetry::{Fault, FaultMonitor};

use crate::login::SaslLogin;
use crate::mechanism::SaslMechanism;

label! {
    /// The transport of a client stream.
    pub enum LoginTransport("transport") {
        /// TCP, where TLS may begin later.
        Tcp = "tcp",
        /// Direct TLS (XEP-0368).
        Tls = "tls",
        /// WebSocket (RFC 7395).
        Websocket = "websocket",
        /// BOSH (XEP-0124).
        Bosh = "bosh",
    }
}

label! {
    /// The SASL profile that a client uses.
    pub enum SaslProfile("profile") {
        /// SASL as in RFC 6120 §6.
        Legacy = "legacy",
        /// The extensible SASL profile (XEP-0388).
        Sasl2 = "sasl2",
        /// SASL2 with a FAST token (XEP-0484).
        Fast = "fast",
    }
}

label! {
    /// How a login ended.
    pub(crate) enum LoginResult("result") {
        /// The client authenticated and has a session.
        Success = "success",
        /// The client authenticated, but got no session: resource binding failed, or the client disconnected before it.
        Unbound = "unbound",
        /// The credentials were wrong, or the client aborted.
        AuthFailed = "auth_failed",
        /// The login was refused by policy: the client asked for something that is not offered, or
        /// has failed too often.
        Policy = "policy",
        /// The client timed out.
        Timeout = "timeout",
        /// The store did not answer.
        StoreError = "store_error",
        /// The hashing queue was full, the directory did not answer, or no random bytes were available.
        Internal = "internal",
    }
}

label! {
    /// Lifecycle events of FAST tokens (XEP-0484).
    pub(crate) enum FastTokenEvent("event") {
        /// A token was issued.
        Issued = "issued",
        /// A client logged out and invalidated its tokens.
        Invalidated = "invalidated",
        /// A token had expired, or the password had changed.
        Expired = "expired",
        /// A FAST login was rejected as a replay: its counter value had been used before.
        Replayed = "replayed",
        /// A client and its tokens were evicted because the account has too many clients.
        Evicted = "evicted",
        /// The user revoked a client's access.
        Revoked = "revoked",
    }
}

/// A SASL mechanism as a metric label. An unsupported mechanism gets the value `unknown`.
#[derive(Clone, Copy, Debug)]
pub struct MechanismLabel(pub Option<SaslMechanism>);

/// Guard that counts an authenticated login in the metrics when dropped: as `success` if the client got a session,
/// otherwise as `unbound`.
#[derive(Debug)]
#[must_use]
pub struct LoginMetricGuard {
    /// The counter to increment on drop. At first it is the counter of logins that bound no
    /// resource; `record_success` replaces it with the counter of successful logins.
    counter_on_drop: Counter,
    /// The counter of successful logins. It is incremented on drop if `record_success` was called.
    success_counter: Counter,
}

/// Metrics of logins and FAST tokens.
#[derive(Clone, Debug)]
pub(crate) struct AuthMetrics {
    pub(crate) blocked: FaultMonitor,
    pub(crate) errors: FaultMonitor,
    pub(crate) store: FaultMonitor,
    /// Logins by transport, profile, mechanism and result.
    pub(crate) logins: CounterFamily4<LoginTransport, SaslProfile, MechanismLabel, LoginResult>,
    /// Token lifecycle events.
    pub(crate) tokens: CounterFamily<FastTokenEvent>,
    /// Number of passwords queued for hashing.
    pub(crate) queue: Gauge,
    /// Number of IP addresses that the failed-login limiter tracks.
    pub(crate) addresses: Gauge,
}

// === impl AuthMetrics ===

impl AuthMetrics {
    pub(crate) fn new(registry: &MetricRegistry) -> Self {
        Self {
            blocked: FaultMonitor::of(registry, Fault::AddressBlocked),
            errors: FaultMonitor::of(registry, Fault::LoginError),
            store: FaultMonitor::of(registry, Fault::LoginStore),
            logins: registry.counters4(
                "logins_total",
                "Login attempts. Profile `legacy`: RFC 6120 SASL; `fast`: with a token (XEP-0484). \
                 Result `unbound`: authenticated, but bound no resource; `policy`: asked for \
                 something not offered, or failed too often; `internal`: a server problem, such as \
                 a full password hashing queue or an unavailable directory.",
            ),
            tokens: registry.counters(
                "login_tokens_total",
                "Events of FAST login tokens (XEP-0484). `invalidated`: the client logged out. \
                 `expired`: too old, or the password changed. `replayed`: a login was rejected as \
                 a replay. `evicted`: the account has too many clients. `revoked`: the user \
                 revoked the client's access.",
            ),
            queue: registry.gauge("login_queue", "Logins waiting for a password to be hashed."),
            addresses: registry.gauge(
                "login_failure_addresses",
                "IP addresses whose recent failed logins are tracked, to enforce \
                 `auth.failures_per_address`.",
            ),
        }
    }

    /// Returns the counter for this login's labels and result.
    pub(crate) fn login(
        &self,
        login: &SaslLogin,
        mechanism: Option<SaslMechanism>,
        result: LoginResult,
    ) -> &Counter {
        let (transport, mechanism) = (login.origin().transport, MechanismLabel(mechanism));
        self.logins
            .of(transport, login.profile(), mechanism, result)
    }

    pub(crate) fn authenticated(
        &self,
        login: &SaslLogin,
        mechanism: SaslMechanism,
    ) -> LoginMetricGuard {
        let counter = |result| self.login(login, Some(mechanism), result).clone();
        LoginMetricGuard {
            counter_on_drop: counter(LoginResult::Unbound),
            success_counter: counter(LoginResult::Success),
        }
    }
}

// === impl LoginMetricGuard ===

impl LoginMetricGuard {
    /// Counts the login as a success.
    pub fn record_success(mut self) {
        std::mem::swap(&mut self.counter_on_drop, &mut self.success_counter);
    }
}

impl Drop for LoginMetricGuard {
    fn drop(&mut self) {
        self.counter_on_drop.increment();
    }
}

// === impl MechanismLabel ===

impl MetricLabel for MechanismLabel {
    const NAME: &'static str = "mechanism";
    const VALUES: &'static [Self] = &[
        Self(Some(SaslMechanism::External)),
        Self(Some(SaslMechanism::ScramSha512Plus)),
        Self(Some(SaslMechanism::ScramSha256Plus)),
        Self(Some(SaslMechanism::ScramSha1Plus)),
        Self(Some(SaslMechanism::ScramSha512)),
        Self(Some(SaslMechanism::ScramSha256)),
        Self(Some(SaslMechanism::ScramSha1)),
        Self(Some(SaslMechanism::Plain)),
        Self(Some(SaslMechanism::OAuthBearer)),
        Self(Some(SaslMechanism::XOAuth2)),
        Self(Some(SaslMechanism::Anonymous)),
        Self(Some(SaslMechanism::HtSha256Expr)),
        Self(Some(SaslMechanism::HtSha256Endp)),
        Self(Some(SaslMechanism::HtSha256None)),
        Self(None),
    ];

    fn value(self) -> &'static str {
        self.0.map_or("unknown", SaslMechanism::name)
    }

    fn index(self) -> usize {
        self.0
            .map_or(SaslMechanism::ALL.len(), |mechanism| mechanism as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mechanism_label_indices_match_their_positions() {
        for (index, label) in MechanismLabel::VALUES.iter().enumerate() {
            assert_eq!(label.index(), index);
        }
        let metrics = AuthMetrics::new(&MetricRegistry::new());
        metrics
            .logins
            .of(
                LoginTransport::Tls,
                SaslProfile::Legacy,
                MechanismLabel(None),
                LoginResult::Internal,
            )
            .increment();
    }
}
