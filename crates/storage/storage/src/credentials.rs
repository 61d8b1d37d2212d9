//! Stored form of a password: SCRAM keys for each offered hash (RFC 5802 §3, XEP-0438).

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ScramHash {
    /// SCRAM-SHA-1 (RFC 5802).
    Sha1,
    /// SCRAM-SHA-256 (RFC 7677).
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

/// SCRAM keys for one hash function. They let the server verify a login, but are not enough to log in as the user.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ScramKeys {
    /// The salt with which the password was hashed.
    pub salt: Vec<u8>,
    /// The PBKDF2 iteration count with which the password was hashed.
    pub iterations: u32,
    /// `StoredKey` (RFC 5802 §3).
    pub stored_key: Vec<u8>,
    /// `ServerKey` (RFC 5802 §3).
    pub server_key: Vec<u8>,
}

/// An account's SCRAM keys, one set per hash function. An account imported from another server may lack some sets
/// until a client supplies the missing keys in a SASL upgrade task (XEP-0480).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScramCredentials {
    /// Keys for SCRAM-SHA-1.
    pub sha1: ScramKeys,
    /// Keys for SCRAM-SHA-256.
    pub sha256: ScramKeys,
    /// Keys for SCRAM-SHA-512.
    pub sha512: ScramKeys,
}

// === impl ScramCredentials ===

impl ScramCredentials {
    /// The salt of the first available set of SCRAM keys. Each new password gets a new salt, so comparing salts
    /// detects a password change.
    pub fn salt(&self) -> &[u8] {
        let mut all = [&self.sha1, &self.sha256, &self.sha512].into_iter();
        let first = all.find(|keys| !keys.is_missing());
        first.map(|keys| keys.salt.as_slice()).unwrap_or_default()
    }

    /// The keys for `hash`.
    pub fn keys(&self, hash: ScramHash) -> &ScramKeys {
        match hash {
            ScramHash::Sha1 => &self.sha1,
            ScramHash::Sha256 => &self.sha256,
            ScramHash::Sha512 => &self.sha512,
        }
    }

    /// Replaces the keys for `hash`.
    #[must_use]
    pub fn with_keys(mut self, hash: ScramHash, keys: ScramKeys) -> Self {
        match hash {
            ScramHash::Sha1 => self.sha1 = keys,
            ScramHash::Sha256 => self.sha256 = keys,
            ScramHash::Sha512 => self.sha512 = keys,
        }
        self
    }
}

// === impl ScramKeys ===

impl ScramKeys {
    /// Whether the account has no keys for this hash.
    pub fn is_missing(&self) -> bool {
        self.stored_key.is_empty()
    }
}

impl std::fmt::Debug for ScramKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScramKeys")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}
