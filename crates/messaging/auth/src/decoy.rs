//! Fake (decoy) SCRAM keys, which make a login to an unknown account look like one to an existing account
//! (RFC 6120 §6.5.10).

use std::fmt;

use rookery_storage::{ScramHash, ScramKeys};
use zeroize::Zeroizing;

use crate::identity::ClaimedIdentity;
use crate::password::SALT_BYTES;
use crate::scram::hash;

/// Derives fake SCRAM keys for accounts that do not exist. A user name always gets the same keys, on every node.
pub(crate) struct FakeScramKeyGenerator {
    secret: Zeroizing<[u8; 32]>,
    iterations: u32,
}

// === impl FakeScramKeyGenerator ===

impl FakeScramKeyGenerator {
    /// Creates a generator whose decoy keys have the same iteration count as new accounts.
    pub(crate) fn new(secret: [u8; 32], iterations: u32) -> Self {
        Self {
            secret: Zeroizing::new(secret),
            iterations,
        }
    }

    /// Derives the decoy SCRAM keys for a user name. Without the server secret, their salt looks random.
    ///
    /// No password is known to match these fake keys, and a login to an unknown account is refused in any case.
    pub(crate) fn keys(&self, hash: ScramHash, host: &str, claim: &ClaimedIdentity) -> ScramKeys {
        let label = match hash {
            ScramHash::Sha1 => "SHA-1",
            ScramHash::Sha256 => "SHA-256",
            ScramHash::Sha512 => "SHA-512",
        };
        // Join the parts with NUL, which neither the hash label nor the host contains. Different
        // user names thus never give the same HMAC input.
        let text = [label, host, &claim.name()].join("\0");
        let mut salt = hash::hmac(ScramHash::Sha256, self.secret.as_slice(), text.as_bytes());
        salt.truncate(SALT_BYTES);
        let nothing = vec![0; hash::length(hash)];
        ScramKeys {
            salt,
            iterations: self.iterations,
            stored_key: nothing.clone(),
            server_key: nothing,
        }
    }
}

impl fmt::Debug for FakeScramKeyGenerator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FakeScramKeyGenerator")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoy_salts_are_realistic_and_deterministic() {
        let decoys = FakeScramKeyGenerator::new([1; 32], 10_000);
        let salt = |name: &str, hash| {
            decoys
                .keys(hash, "localhost", &ClaimedIdentity::user(name, "localhost"))
                .salt
        };
        let nobody = salt("nobody", ScramHash::Sha256);
        assert_eq!(nobody.len(), SALT_BYTES);
        assert_eq!(
            nobody,
            salt("NOBODY", ScramHash::Sha256),
            "spellings of one name"
        );
        assert_ne!(nobody, salt("nobody2", ScramHash::Sha256));
        assert_ne!(
            nobody,
            salt("nobody", ScramHash::Sha1),
            "each hash has a salt of its own"
        );
        let other = FakeScramKeyGenerator::new([2; 32], 10_000);
        let other = other.keys(
            ScramHash::Sha256,
            "localhost",
            &ClaimedIdentity::user("nobody", "localhost"),
        );
        assert_ne!(nobody, other.salt, "the salt depends on the secret");
    }
}
