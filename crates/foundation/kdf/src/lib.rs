//! PBKDF2 (RFC 8018 §5.2) for the hashes of SCRAM.
//!
//! The library's code is generic, so it is compiled in the crate that calls it. A development build optimises this small
//! crate instead of each caller.

use pbkdf2::pbkdf2_hmac;

/// Fills `key` using HMAC-SHA-1.
pub fn sha1(password: &[u8], salt: &[u8], iterations: u32, key: &mut [u8]) {
    pbkdf2_hmac::<sha1::Sha1>(password, salt, iterations, key);
}

/// Fills `key` using HMAC-SHA-256.
pub fn sha256(password: &[u8], salt: &[u8], iterations: u32, key: &mut [u8]) {
    pbkdf2_hmac::<sha2::Sha256>(password, salt, iterations, key);
}

/// Fills `key` using HMAC-SHA-512.
pub fn sha512(password: &[u8], salt: &[u8], iterations: u32, key: &mut [u8]) {
    pbkdf2_hmac::<sha2::Sha512>(password, salt, iterations, key);
}
