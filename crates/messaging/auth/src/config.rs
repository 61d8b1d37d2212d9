//! `[auth]` and `[host.auth]`: authentication settings.

use std::time::Duration;

use rookery_stanza::BareJid;
use rookery_storage::ScramHash;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most PBKDF2 iterations that clients can handle.
pub(crate) const MAX_ITERATIONS: u32 = 10_000_000;
/// One day, in seconds.
const DAY: u64 = 86_400;
/// Ten years, in seconds: the upper limit of the duration settings.
const TEN_YEARS: u64 = 3650 * DAY;

/// `[auth]`: password hashing and limits on failed logins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AuthConfig {
    /// PBKDF2 iterations for new passwords; at least 4096 (RFC 7677 §4; XEP-0438 recommends 10000).
    /// Doubling it doubles the server's cost of a PLAIN login and the client's cost of every login.
    /// Existing accounts keep their old count until their password is set again. SCRAM reveals the
    /// count, so an attacker can tell that such an account exists.
    pub iterations: u32,
    /// Failed logins allowed from one address (IPv6: one /64 network) within `window_seconds`.
    #[schemars(extend("x-reload" = true))]
    pub failures_per_address: u32,
    /// Seconds after which an address that reached `failures_per_address` has its full allowance again.
    #[schemars(extend("x-reload" = true))]
    pub window_seconds: u64,
    /// Maximum number of IP addresses whose failed logins are tracked. Beyond that, the server
    /// forgets half of them: those whose failures would expire soonest.
    pub addresses: usize,
    /// Number of passwords hashed concurrently (PLAIN logins and new passwords). 0 means half of the CPUs.
    pub hashers: usize,
    /// Maximum number of logins queued for password hashing. Further ones get a temporary failure.
    pub hasher_queue: usize,
    /// Whether deleting an account reserves its name, so that not even an operator or a directory can use it again.
    /// `rookery name release` frees a name.
    pub reserve_deleted_names: bool,
    /// FAST login tokens.
    pub fast: FastConfig,
    /// Records of each account's clients.
    pub clients: ClientRecordsConfig,
}

/// `[auth.fast]`: tokens that clients log in with instead of a password (XEP-0484). Turned on or off per host by
/// `fast` in `[host.auth]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct FastConfig {
    /// Lifetime of a token, in seconds. A client that stays offline for longer needs its password again.
    pub lifetime_seconds: u64,
    /// A client that logs in with a token older than this many seconds is given a new token.
    pub rotation_seconds: u64,
}

/// `[auth.clients]`: records of clients that send a user agent id (XEP-0388), so that users can list them and revoke
/// their access (XEP-0494).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct ClientRecordsConfig {
    /// Whether to record clients that have no token. Clients with a valid token are always recorded.
    pub remember: bool,
    /// How long a client's record is kept after its last login, in seconds.
    pub forget_seconds: u64,
    /// Maximum number of recorded clients per account. A new client evicts the least recently seen one and its token.
    pub per_account: usize,
}

/// `[host.auth]`: authentication settings of one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct HostAuthConfig {
    /// The name of the `[[directory]]` that has this host's users and checks their logins. Without it, the store does.
    pub directory: Option<String>,
    /// With `directory`: the names before the `@` whose passwords the store checks, such as those of bots. The directory's
    /// users of these names cannot log in.
    pub local_accounts: Vec<String>,
    /// Whether PLAIN is offered to clients that use TLS.
    pub plain: bool,
    /// Whether anybody may log in without an account (ANONYMOUS), under a name made up for the session.
    pub anonymous: bool,
    /// Whether anonymous logins may send stanzas to other servers. If not, they get `not-allowed` (XEP-0175).
    pub anonymous_federation: bool,
    /// Whether clients that use TLS can log in with tokens that the server gave them, in one round trip (XEP-0484).
    pub fast: bool,
    /// Whether clients that use TLS can log in by X-OAUTH2, with tokens that your backend has created. By default, on if
    /// `admin.ejabberd_api` is and the host has no directory.
    pub login_tokens: Option<bool>,
    /// Whether mechanisms with channel binding, such as SCRAM-SHA-1-PLUS, are offered. Turn it off only for clients that
    /// insist on the unsupported type `tls-unique`, as gloox 1.0.24 does.
    pub channel_binding: bool,
    /// The strongest SCRAM mechanism to offer. Lower it if imported accounts have keys only for a
    /// weaker mechanism, because many clients try only the strongest on offer. Raise it again once
    /// the clients have upgraded those keys (XEP-0480).
    pub strongest_scram: MaxScramMechanism,
    /// Whether users may register the name of a deleted account. They then get what its former contacts still send.
    pub reuse_deleted_names: bool,
    /// When the domain was last erased, in Unix milliseconds. This comes from the store, not from the file.
    #[serde(skip)]
    pub erased_at: Option<u64>,
    /// Whether all logins are refused. This comes from the store, not from the file.
    #[serde(skip)]
    pub is_suspended: bool,
}

/// The strongest SCRAM mechanism to offer. Each value includes its `-PLUS` variant (channel binding).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MaxScramMechanism {
    /// SCRAM with SHA-1 (RFC 5802).
    #[serde(rename = "SCRAM-SHA-1")]
    Sha1,
    /// SCRAM with SHA-256 (RFC 7677).
    #[serde(rename = "SCRAM-SHA-256")]
    Sha256,
    /// SCRAM with SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    Sha512,
}

/// An invalid `[auth]` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthConfigError {
    /// Fewer iterations than RFC 7677 §4 allows, or more than clients can handle.
    #[error("auth.iterations must be from 4096 to 10000000")]
    Iterations,
    /// The named limit is 0, which would prevent all logins.
    #[error("auth.{0} must be at least 1")]
    Zero(&'static str),
    /// A duration setting is out of range. Holds the setting's name and its minimum, in seconds.
    #[error("auth.{0} must be from {1} to 315360000 (ten years)")]
    Seconds(&'static str, u64),
    /// `auth.fast.rotation_seconds` is not below `lifetime_seconds`, so a FAST token would expire before it is
    /// replaced.
    #[error("auth.fast.rotation_seconds must be less than auth.fast.lifetime_seconds")]
    Rotation,
}

// === impl AuthConfig ===

impl Default for AuthConfig {
    fn default() -> Self {
        Self {
            iterations: 10_000,
            failures_per_address: 20,
            window_seconds: 60,
            addresses: 65_536,
            hashers: 0,
            hasher_queue: 1024,
            reserve_deleted_names: false,
            fast: FastConfig::default(),
            clients: ClientRecordsConfig::default(),
        }
    }
}

impl Default for FastConfig {
    fn default() -> Self {
        Self {
            lifetime_seconds: 30 * DAY,
            rotation_seconds: DAY,
        }
    }
}

impl Default for ClientRecordsConfig {
    fn default() -> Self {
        Self {
            remember: true,
            forget_seconds: 90 * DAY,
            per_account: 32,
        }
    }
}

impl AuthConfig {
    /// Checks the ranges of the settings.
    pub fn validate(&self) -> Result<(), AuthConfigError> {
        if !(4096..=MAX_ITERATIONS).contains(&self.iterations) {
            return Err(AuthConfigError::Iterations);
        }
        let at_least_one = [
            ("failures_per_address", self.failures_per_address == 0),
            ("window_seconds", self.window_seconds == 0),
            ("addresses", self.addresses == 0),
            ("hasher_queue", self.hasher_queue == 0),
            ("clients.per_account", self.clients.per_account == 0),
        ];
        if let Some((name, _)) = at_least_one.iter().find(|(_, zero)| *zero) {
            return Err(AuthConfigError::Zero(name));
        }
        let times = [
            ("fast.lifetime_seconds", self.fast.lifetime_seconds, 60),
            ("fast.rotation_seconds", self.fast.rotation_seconds, 0),
            ("clients.forget_seconds", self.clients.forget_seconds, 60),
        ];
        let wrong =
            |(_, seconds, least): &&(&str, u64, u64)| !(*least..=TEN_YEARS).contains(seconds);
        if let Some((name, _, least)) = times.iter().find(wrong) {
            return Err(AuthConfigError::Seconds(name, *least));
        }
        if self.fast.rotation_seconds >= self.fast.lifetime_seconds {
            return Err(AuthConfigError::Rotation);
        }
        Ok(())
    }

    /// How long a failed login counts against its IP address.
    pub(crate) fn window(&self) -> Duration {
        Duration::from_secs(self.window_seconds)
    }

    /// How many passwords are hashed at once.
    pub(crate) fn hashers(&self) -> usize {
        if self.hashers > 0 {
            return self.hashers;
        }
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        processors.div_ceil(2)
    }
}

// === impl HostAuthConfig ===

impl HostAuthConfig {
    /// Whether `local_accounts` lists this account.
    pub fn is_local_account(&self, account: &BareJid) -> bool {
        self.local_accounts
            .iter()
            .any(|it| account.local() == Some(it))
    }
}

impl Default for HostAuthConfig {
    fn default() -> Self {
        Self {
            directory: None,
            local_accounts: Vec::new(),
            plain: true,
            anonymous: false,
            anonymous_federation: false,
            fast: true,
            login_tokens: None,
            channel_binding: true,
            strongest_scram: MaxScramMechanism::Sha512,
            reuse_deleted_names: false,
            erased_at: None,
            is_suspended: false,
        }
    }
}

// === impl MaxScramMechanism ===

impl MaxScramMechanism {
    /// Whether SCRAM with this hash may be offered: it is no stronger than the configured maximum.
    pub(crate) fn allows(self, hash: ScramHash) -> bool {
        match self {
            Self::Sha1 => hash == ScramHash::Sha1,
            Self::Sha256 => hash != ScramHash::Sha512,
            Self::Sha512 => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anonymous_is_off_by_default_as_rfc_4505_s5_asks() {
        assert!(!HostAuthConfig::default().anonymous);
    }

    #[test]
    fn values_that_would_weaken_passwords_or_lock_everybody_out_are_refused() {
        assert_eq!(AuthConfig::default().validate(), Ok(()));
        let config = AuthConfig {
            iterations: 1000,
            ..AuthConfig::default()
        };
        assert_eq!(config.validate(), Err(AuthConfigError::Iterations));
        let config = AuthConfig {
            addresses: 0,
            ..AuthConfig::default()
        };
        assert_eq!(config.validate(), Err(AuthConfigError::Zero("addresses")));
        let fast = FastConfig {
            lifetime_seconds: 3600,
            rotation_seconds: 3600,
        };
        let config = AuthConfig {
            fast,
            ..AuthConfig::default()
        };
        assert_eq!(config.validate(), Err(AuthConfigError::Rotation));
        let clients = ClientRecordsConfig {
            forget_seconds: 1,
            ..ClientRecordsConfig::default()
        };
        let config = AuthConfig {
            clients,
            ..AuthConfig::default()
        };
        let refused = config.validate().unwrap_err();
        assert_eq!(
            refused.to_string(),
            "auth.clients.forget_seconds must be from 60 to 315360000 (ten years)"
        );
    }
}
