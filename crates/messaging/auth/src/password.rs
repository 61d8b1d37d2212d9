//! Derives SCRAM keys from passwords and verifies passwords against them (RFC 5802 §3, XEP-0438).

use rookery_storage::{ScramCredentials, ScramHash, ScramKeys};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

use crate::saslprep::{SaslprepError, SaslprepMode, saslprep};
use crate::scram::hash;

/// Maximum length of a password, in bytes. RFC 4616 §2 requires at least 255; XEP-0438 advises a limit.
const MAX_PASSWORD: usize = 1024;

/// Length of a password salt, in bytes (XEP-0438 §"Storage").
pub(crate) const SALT_BYTES: usize = 16;

/// A SCRAM key that no password yields.
pub(crate) const UNUSABLE_KEY: [u8; 20] = [0; 20];

/// Random password salts, one for each SCRAM hash (XEP-0438 §"Storage").
#[derive(Clone, Copy)]
pub struct ScramSalts {
    /// The salt of the SCRAM-SHA-1 keys.
    pub sha1: [u8; SALT_BYTES],
    /// The salt of the SCRAM-SHA-256 keys.
    pub sha256: [u8; SALT_BYTES],
    /// The salt of the SCRAM-SHA-512 keys.
    pub sha512: [u8; SALT_BYTES],
}

/// Why a password cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    /// The password is empty after SASLprep.
    #[error("the password is empty")]
    Empty,
    /// The password is longer than 1024 bytes.
    #[error("the password is longer than {MAX_PASSWORD} bytes")]
    TooLong,
    /// SASLprep rejects the password (RFC 4013).
    #[error("the password cannot be used: {0}")]
    NotAllowed(#[from] SaslprepError),
}

// === impl ScramSalts ===

impl ScramSalts {
    /// Draws new salts from the operating system's random number generator.
    pub fn random() -> Result<Self, getrandom::Error> {
        let mut salts = Self {
            sha1: [0; SALT_BYTES],
            sha256: [0; SALT_BYTES],
            sha512: [0; SALT_BYTES],
        };
        getrandom::fill(&mut salts.sha1)?;
        getrandom::fill(&mut salts.sha256)?;
        getrandom::fill(&mut salts.sha512)?;
        Ok(salts)
    }
}

/// Derives a password's SCRAM keys for all hashes. Blocks for several milliseconds, so do not call it on a worker
/// thread.
pub fn derive(
    password: &str,
    iterations: u32,
    salts: &ScramSalts,
) -> Result<ScramCredentials, PasswordError> {
    let password = prepare(password, SaslprepMode::Stored)?;
    let keys = |hash, salt: &[u8; SALT_BYTES]| scram_keys(hash, &password, salt, iterations);
    Ok(ScramCredentials {
        sha1: keys(ScramHash::Sha1, &salts.sha1),
        sha256: keys(ScramHash::Sha256, &salts.sha256),
        sha512: keys(ScramHash::Sha512, &salts.sha512),
    })
}

/// The keys of an account that has no password.
pub(crate) fn unusable_keys(iterations: u32, salts: &ScramSalts) -> ScramCredentials {
    let keys = ScramKeys {
        salt: salts.sha1.to_vec(),
        iterations,
        stored_key: UNUSABLE_KEY.to_vec(),
        server_key: UNUSABLE_KEY.to_vec(),
    };
    ScramCredentials::default().with_keys(ScramHash::Sha1, keys)
}

/// Checks a SASLprep-normalised password against stored SCRAM keys. Blocks for about a millisecond, so do not call it
/// on a worker thread.
pub fn verify(password: &str, hash: ScramHash, keys: &ScramKeys) -> bool {
    let found = scram_keys(hash, password, &keys.salt, keys.iterations);
    found.stored_key.ct_eq(&keys.stored_key).into()
}

/// Prepares a password by SASLprep and checks its length (RFC 4616 §2).
pub(crate) fn prepare(
    password: &str,
    strings: SaslprepMode,
) -> Result<Zeroizing<String>, PasswordError> {
    if password.len() > MAX_PASSWORD {
        return Err(PasswordError::TooLong);
    }
    let prepared = Zeroizing::new(saslprep(password, strings)?.into_owned());
    if prepared.is_empty() {
        Err(PasswordError::Empty)
    } else {
        Ok(prepared)
    }
}

/// Derives SCRAM's `StoredKey` and `ServerKey` from a SASLprep-normalised password (RFC 5802 §3).
pub(crate) fn scram_keys(
    hash: ScramHash,
    password: &str,
    salt: &[u8],
    iterations: u32,
) -> ScramKeys {
    let salted = hash::hi(hash, password.as_bytes(), salt, iterations);
    keys_from_salted_password(hash, &salted, salt, iterations)
}

/// Derives SCRAM's `StoredKey` and `ServerKey` from a `SaltedPassword`.
pub(crate) fn keys_from_salted_password(
    hash: ScramHash,
    salted: &[u8],
    salt: &[u8],
    iterations: u32,
) -> ScramKeys {
    let client_key = Zeroizing::new(hash::hmac(hash, salted, b"Client Key"));
    ScramKeys {
        salt: salt.to_vec(),
        iterations,
        stored_key: hash::h(hash, &client_key),
        server_key: hash::hmac(hash, salted, b"Server Key"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SALTS: ScramSalts = ScramSalts {
        sha1: [1; SALT_BYTES],
        sha256: [2; SALT_BYTES],
        sha512: [3; SALT_BYTES],
    };

    #[test]
    fn a_password_is_verified_by_each_of_its_hashes() {
        let credentials = derive("pencil", 4096, &SALTS).unwrap();
        for hash in [ScramHash::Sha1, ScramHash::Sha256, ScramHash::Sha512] {
            assert!(verify("pencil", hash, credentials.keys(hash)));
            assert!(!verify("Pencil", hash, credentials.keys(hash)));
        }
    }

    #[test]
    fn each_hash_has_a_salt_of_its_own_of_16_bytes_as_xep_0438_demands() {
        let salts = ScramSalts::random().unwrap();
        assert_ne!(salts.sha1, salts.sha256);
        assert_ne!(salts.sha256, salts.sha512);
        let credentials = derive("pencil", 4096, &salts).unwrap();
        assert_eq!(credentials.sha1.salt.len(), 16);
    }

    #[test]
    fn passwords_with_the_same_saslprep_form_match() {
        let credentials = derive("I\u{AD}X", 4096, &SALTS).unwrap();
        let other = prepare("\u{2168}", SaslprepMode::Query).unwrap();
        assert!(verify(&other, ScramHash::Sha256, &credentials.sha256));
    }

    #[test]
    fn empty_long_and_prohibited_passwords_are_refused() {
        let error = |password: &str| derive(password, 4096, &SALTS).unwrap_err();
        assert_eq!(error(""), PasswordError::Empty);
        assert_eq!(error("\u{AD}"), PasswordError::Empty);
        assert_eq!(error(&"x".repeat(1025)), PasswordError::TooLong);
        assert_eq!(
            error("a\0b"),
            PasswordError::NotAllowed(SaslprepError::Prohibited)
        );
    }
}
