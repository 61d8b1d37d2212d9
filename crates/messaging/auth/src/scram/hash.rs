//! The functions of RFC 5802 §2.2: `H`, `HMAC` and `Hi`, for each hash.

use hmac::{Hmac, KeyInit, Mac};
use rookery_storage::ScramHash;
use sha1::Sha1;
use sha2::{Digest as _, Sha256, Sha512};
use zeroize::Zeroizing;

/// Output length of the hash function, in bytes.
pub(crate) fn length(hash: ScramHash) -> usize {
    match hash {
        ScramHash::Sha1 => 20,
        ScramHash::Sha256 => 32,
        ScramHash::Sha512 => 64,
    }
}

/// Computes SCRAM's `H(text)`, the plain hash.
pub(crate) fn h(hash: ScramHash, text: &[u8]) -> Vec<u8> {
    work::count();
    match hash {
        ScramHash::Sha1 => Sha1::digest(text).to_vec(),
        ScramHash::Sha256 => Sha256::digest(text).to_vec(),
        ScramHash::Sha512 => Sha512::digest(text).to_vec(),
    }
}

/// Computes SCRAM's `HMAC(key, text)` with this hash.
pub(crate) fn hmac(hash: ScramHash, key: &[u8], text: &[u8]) -> Vec<u8> {
    work::count();
    match hash {
        ScramHash::Sha1 => mac::<Hmac<Sha1>>(key, text),
        ScramHash::Sha256 => mac::<Hmac<Sha256>>(key, text),
        ScramHash::Sha512 => mac::<Hmac<Sha512>>(key, text),
    }
}

/// `Hi(text, salt, iterations)`: PBKDF2 with an output as long as the hash.
pub(crate) fn hi(hash: ScramHash, text: &[u8], salt: &[u8], iterations: u32) -> Zeroizing<Vec<u8>> {
    work::count();
    let mut salted = Zeroizing::new(vec![0; length(hash)]);
    match hash {
        ScramHash::Sha1 => rookery_kdf::sha1(text, salt, iterations, &mut salted),
        ScramHash::Sha256 => rookery_kdf::sha256(text, salt, iterations, &mut salted),
        ScramHash::Sha512 => rookery_kdf::sha512(text, salt, iterations, &mut salted),
    }
    salted
}

#[expect(
    clippy::expect_used,
    reason = "HMAC takes keys of any length (RFC 2104 §3)"
)]
fn mac<M: Mac + KeyInit>(key: &[u8], text: &[u8]) -> Vec<u8> {
    let mut mac = <M as KeyInit>::new_from_slice(key).expect("a key of any length");
    mac.update(text);
    mac.finalize().into_bytes().to_vec()
}

/// Does nothing outside tests. In tests, this module counts hash operations, to check that a login
/// takes the same work whether or not the account exists.
#[cfg(not(test))]
mod work {
    pub(super) fn count() {}
}

#[cfg(test)]
pub(crate) mod work {
    use std::cell::Cell;

    thread_local!(static COUNT: Cell<u32> = const { Cell::new(0) });

    pub(super) fn count() {
        COUNT.set(COUNT.get() + 1);
    }

    /// Runs `work`, and returns how many hashes and HMACs it computed, along with its result.
    pub(crate) fn of<T>(work: impl FnOnce() -> T) -> (u32, T) {
        let before = COUNT.get();
        let result = work();
        (COUNT.get() - before, result)
    }
}
