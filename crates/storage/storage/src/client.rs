//! Stored state of an account's client: one installation, across all its sessions.

use std::fmt;

/// A client that has logged in with its own id (XEP-0388 §"Initiation"), with its login tokens (XEP-0484) and the
/// details shown to the account's owner (XEP-0494).
///
/// Times are seconds since 1970-01-01T00:00:00Z.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredClient {
    /// The account's password salt when this client last used the password or got a login token.
    ///
    /// Changing the password changes the salt. If this salt is not the account's current one, the
    /// client's tokens and `knows_password` are outdated.
    pub salt: Vec<u8>,
    /// The [credential version](crate::access) of the client's tokens.
    pub credential_version: Option<u64>,
    /// No token is valid beyond this time, because the credential that the client logged in with ends then.
    pub tokens_expire: Option<u64>,
    /// Time of the client's first login.
    pub first_seen: u64,
    /// Time of the client's last login, accurate to about an hour.
    pub last_seen: u64,
    /// The name of the software, as the client gave it.
    pub software: Option<String>,
    /// The name of the device, as the client gave it.
    pub device: Option<String>,
    /// Whether the client has logged in with the account's password. Ignored if the password has changed since, which
    /// shows as a different `salt`.
    pub knows_password: bool,
    /// The current login token: the one with which the client has already logged in.
    pub current_token: Option<StoredFastToken>,
    /// The newest login token, which was issued to the client but is still unused.
    pub unused_token: Option<StoredFastToken>,
}

/// Stored form of a FAST login token (XEP-0484). The token itself can be derived only with the server's secret.
#[derive(Clone, PartialEq, Eq)]
pub struct StoredFastToken {
    /// Seed from which the token is derived with the server's secret.
    pub seed: Vec<u8>,
    /// The only SASL mechanism with which the token can be used.
    pub mechanism: String,
    /// When the token was issued, in seconds since the Unix epoch.
    pub issued: u64,
    /// When the token expires, in seconds since the Unix epoch.
    pub expires: u64,
    /// The highest counter (`count` in XEP-0484) that the client has sent with this token, if any. Used to detect
    /// replayed logins.
    pub replay_counter: u64,
}

impl fmt::Debug for StoredFastToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredFastToken")
            .field("mechanism", &self.mechanism)
            .field("expires", &self.expires)
            .finish_non_exhaustive()
    }
}
