//! Symmetric signatures of the Standard Webhooks specification.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use zeroize::Zeroizing;

const MIN_KEY_BYTES: usize = 24;
const KEY_FORMAT: &str = "must hold whsec_ and at least 24 bytes in base64; create a key with: echo whsec_$(openssl rand -base64 32)";

/// The keys that sign each request. There are several while a key is rotated.
pub(crate) struct SigningKeys(Vec<Hmac<Sha256>>);

impl SigningKeys {
    /// Parses keys that are separated by white space.
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let parse = |word: &str| {
            let key = Zeroizing::new(STANDARD.decode(word.strip_prefix("whsec_")?).ok()?);
            Hmac::new_from_slice(&key)
                .ok()
                .filter(|_| key.len() >= MIN_KEY_BYTES)
        };
        let keys: Option<Vec<_>> = text.split_whitespace().map(parse).collect();
        keys.filter(|it| !it.is_empty()).map(Self).ok_or(KEY_FORMAT)
    }

    /// The value of the `webhook-signature` header.
    pub(crate) fn sign(&self, id: &str, unix_seconds: i64, body: &[u8]) -> String {
        let sign = |mut mac: Hmac<Sha256>| {
            mac.update(format!("{id}.{unix_seconds}.").as_bytes());
            mac.update(body);
            format!("v1,{}", STANDARD.encode(mac.finalize().into_bytes()))
        };
        let signatures: Vec<_> = self.0.iter().cloned().map(sign).collect();
        signatures.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_signs_as_the_reference_libraries_do() {
        let key = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
        let keys = SigningKeys::parse(&format!("{key}\n{key}\n")).unwrap();
        let header = keys.sign(
            "msg_p5jXN8AQM9LWM0D4loKWxJek",
            1_614_265_330,
            br#"{"test": 2432232314}"#,
        );
        let expected = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
        assert_eq!(header, format!("{expected} {expected}"));
    }

    #[test]
    fn empty_and_short_keys_are_refused() {
        for text in ["", "\n", "whsec_", "whsec_c2hvcnQ="] {
            assert!(SigningKeys::parse(text).is_err(), "{text}");
        }
    }
}
