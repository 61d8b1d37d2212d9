//! A component's shared secret, and the handshake that proves it (XEP-0114 §3).

use std::fmt;
use std::sync::Arc;

use sha1::{Digest as _, Sha1};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

/// The secret that a component shares with the server. Cheap to clone. Its `Debug` output hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct ComponentSecret(Arc<Zeroizing<String>>);

// === impl ComponentSecret ===

impl ComponentSecret {
    /// Wraps a secret.
    pub fn new(text: &str) -> Self {
        Self(Arc::new(Zeroizing::new(text.to_owned())))
    }

    /// Whether `handshake` is the lowercase hexadecimal SHA-1 of the stream id and the secret. Compares in constant
    /// time.
    pub(crate) fn is_proved_by(&self, handshake: &str, stream: &str) -> bool {
        let right = self.handshake(stream);
        right.as_bytes().ct_eq(handshake.as_bytes()).into()
    }

    /// Computes the handshake for a stream id.
    pub(crate) fn handshake(&self, stream: &str) -> String {
        const DIGITS: &[char; 16] = &[
            '0', '1', '2', '3', '4', '5', '6', '7', '8', '9', 'a', 'b', 'c', 'd', 'e', 'f',
        ];
        let digest = Sha1::new()
            .chain_update(stream)
            .chain_update(self.0.as_bytes())
            .finalize();
        let digits = digest.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        digits
            .filter_map(|digit| DIGITS.get(usize::from(digit)))
            .collect()
    }
}

impl fmt::Debug for ComponentSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handshake_is_the_sha1_of_id_and_secret_in_lowercase_by_s3() {
        // The example handshake from XEP-0114.
        let right = "aaee83c26aeeafcbabeabfcbcd50df997e0a2a1e";
        assert!(ComponentSecret::new("test").is_proved_by(right, "3BF96D32"));
    }

    #[test]
    fn handshake_with_wrong_id_secret_case_or_length_is_rejected_by_s3() {
        let secret = ComponentSecret::new("test");
        let right = secret.handshake("3BF96D32");
        for wrong in [
            secret.handshake("3BF96D33"),
            ComponentSecret::new("tesT").handshake("3BF96D32"),
            right.to_uppercase(),
            right.chars().take(39).collect(),
            String::new(),
        ] {
            assert!(!secret.is_proved_by(&wrong, "3BF96D32"), "{wrong}");
        }
    }

    #[test]
    fn debug_output_hides_the_secret() {
        assert_eq!(format!("{:?}", ComponentSecret::new("hush")), "Secret");
    }
}
