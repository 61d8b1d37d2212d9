//! Login metrics.

use rookery_telemetry::{Counter, CounterFamily, CounterFamily4, Gauge, Label, Registry, label};

use crate::login::Login;
use crate::mechanism::Mechanism;

label! {
    /// The transport of a client stream.
    pub enum Transport("transport") {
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
    pub enum Profile("profile") {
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
        /// The client authenticated, but binding failed or it disconnected first.
        Unbound = "unbound",
        /// The credentials were wrong, or the client aborted.
        AuthFailed = "auth_failed",
        /// The client asked for something that is not offered, or has failed too often.
        Policy = "policy",
        /// The client timed out.
        Timeout = "timeout",
        /// The store did not answer.
        StoreError = "store_error",
        /// The hashing queue was full, or no random bytes were available.
        Internal = "internal",
    }
}

label! {
    /// Lifecycle events of FAST tokens (XEP-0484).
    pub(crate) enum TokenEvent("event") {
        /// A token was issued.
        Issued = "issued",
        /// A client logged out and invalidated its tokens.
        Invalidated = "invalidated",
        /// A token had expired, or the password had changed.
        Expired = "expired",
        /// A token was used with a counter value that was already seen.
        Replayed = "replayed",
        /// A client and its tokens were evicted because the account has too many clients.
        Evicted = "evicted",
        /// The user revoked a client's access.
        Revoked = "revoked",
    }
}

/// A SASL mechanism as a metric label. An unsupported mechanism gets the value `unknown`.
#[derive(Clone, Copy, Debug)]
pub struct MechanismLabel(pub Option<Mechanism>);

/// Guard that counts an authenticated login: as a success if it gets a session, otherwise as unbound.
#[derive(Debug)]
#[must_use]
pub struct Authenticated {
    /// The counter to increment on drop.
    counts: Counter,
    /// The success counter, which `has_session` swaps in.
    otherwise: Counter,
}

/// Metrics of logins and FAST tokens.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    /// Logins by transport, profile, mechanism and result.
    pub(crate) logins: CounterFamily4<Transport, Profile, MechanismLabel, LoginResult>,
    /// Token lifecycle events.
    pub(crate) tokens: CounterFamily<TokenEvent>,
    /// Number of passwords queued for hashing.
    pub(crate) queue: Gauge,
    /// Number of IP addresses that the failed-login limiter tracks.
    pub(crate) addresses: Gauge,
}

// === impl Metrics ===

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        Self {
            logins: registry.counters4(
                "logins_total",
                "Logins by transport, SASL profile, mechanism and result.",
            ),
            tokens: registry.counters(
                "login_tokens_total",
                "Lifecycle events of FAST login tokens.",
            ),
            queue: registry.gauge("login_queue", "Logins waiting for a password to be hashed"),
            addresses: registry.gauge(
                "login_failure_addresses",
                "Addresses with failed logins that are remembered",
            ),
        }
    }

    /// Returns the counter for this login's labels and result.
    pub(crate) fn login(
        &self,
        login: &Login,
        mechanism: Option<Mechanism>,
        result: LoginResult,
    ) -> &Counter {
        let (transport, mechanism) = (login.origin().transport, MechanismLabel(mechanism));
        self.logins
            .of(transport, login.profile(), mechanism, result)
    }

    pub(crate) fn authenticated(&self, login: &Login, mechanism: Mechanism) -> Authenticated {
        let counter = |result| self.login(login, Some(mechanism), result).clone();
        Authenticated {
            counts: counter(LoginResult::Unbound),
            otherwise: counter(LoginResult::Success),
        }
    }
}

// === impl Authenticated ===

impl Authenticated {
    /// Counts the login as a success.
    pub fn has_session(mut self) {
        std::mem::swap(&mut self.counts, &mut self.otherwise);
    }
}

impl Drop for Authenticated {
    fn drop(&mut self) {
        self.counts.increment();
    }
}

// === impl MechanismLabel ===

impl Label for MechanismLabel {
    const NAME: &'static str = "mechanism";
    const VALUES: &'static [Self] = &[
        Self(Some(Mechanism::External)),
        Self(Some(Mechanism::ScramSha512Plus)),
        Self(Some(Mechanism::ScramSha256Plus)),
        Self(Some(Mechanism::ScramSha1Plus)),
        Self(Some(Mechanism::ScramSha512)),
        Self(Some(Mechanism::ScramSha256)),
        Self(Some(Mechanism::ScramSha1)),
        Self(Some(Mechanism::Plain)),
        Self(Some(Mechanism::Anonymous)),
        Self(Some(Mechanism::HtSha256Expr)),
        Self(Some(Mechanism::HtSha256Endp)),
        Self(Some(Mechanism::HtSha256None)),
        Self(None),
    ];

    fn value(self) -> &'static str {
        self.0.map_or("unknown", Mechanism::name)
    }

    fn index(self) -> usize {
        self.0
            .map_or(Mechanism::ALL.len(), |mechanism| mechanism as usize)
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
        let metrics = Metrics::new(&Registry::new());
        metrics
            .logins
            .of(
                Transport::Tls,
                Profile::Legacy,
                MechanismLabel(None),
                LoginResult::Internal,
            )
            .increment();
    }
}
