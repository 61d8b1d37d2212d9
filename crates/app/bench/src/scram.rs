//! The client side of SCRAM (RFC 5802, RFC 7677), with optional channel binding (RFC 9266).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use sha1::Sha1;
use sha2::{Digest as _, Sha256};

use crate::error::BenchError;

/// The highest iteration count that is accepted. With more, key derivation would dominate the generator's CPU time.
const MAX_ITERATIONS: u32 = 1_000_000;

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientScramHash {
    Sha1,
    Sha256,
}

/// The SCRAM keys derived from a password and salt. They are cached between logins, as
/// RFC 5802 §5.1 allows.
#[derive(Clone, Debug)]
pub(crate) struct ClientScramKeys {
    hash: ClientScramHash,
    salt: Vec<u8>,
    iterations: u32,
    client_key: Vec<u8>,
    server_key: Vec<u8>,
}

/// The client's state in a SCRAM exchange.
#[derive(Debug)]
pub(crate) struct ClientScramExchange {
    hash: ClientScramHash,
    bare: String,
    nonce: String,
    /// The channel binding data; empty without channel binding.
    binding: Vec<u8>,
}

/// The client's final message, and the expected server signature.
#[derive(Debug)]
pub(crate) struct ScramClientFinalMessage {
    pub(crate) message: String,
    signature: Vec<u8>,
}

// === impl ClientScramExchange ===

impl ClientScramExchange {
    /// Starts a SCRAM exchange. [`first`](Self::first) returns its `client-first-message`.
    pub(crate) fn new(hash: ClientScramHash, user: &str, nonce: &str) -> Self {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        Self {
            hash,
            bare: format!("n={user},r={nonce}"),
            nonce: nonce.to_owned(),
            binding: Vec::new(),
        }
    }

    /// Adds channel binding with this `tls-exporter` value.
    pub(crate) fn bound_to(self, exported: Option<[u8; 32]>) -> Self {
        let binding = exported.map(Vec::from).unwrap_or_default();
        Self { binding, ..self }
    }

    pub(crate) fn first(&self) -> String {
        format!("{}{}", self.header(), self.bare)
    }

    /// SCRAM's GS2 header, which says whether the client uses channel binding (RFC 5802 §7).
    fn header(&self) -> &'static str {
        if self.binding.is_empty() {
            "n,,"
        } else {
            "p=tls-exporter,,"
        }
    }

    /// Answers `server-first-message`. `keys` caches the derived keys between logins.
    pub(crate) fn prove(
        &self,
        server_first: &str,
        password: &str,
        keys: &mut Option<ClientScramKeys>,
    ) -> Result<ScramClientFinalMessage, BenchError> {
        let wrong = BenchError::Scram("the server's first message is malformed");
        let mut parts = server_first.split(',');
        let mut value = |name| parts.next()?.strip_prefix(name);
        let (Some(nonce), Some(salt), Some(iterations)) = (value("r="), value("s="), value("i="))
        else {
            return Err(wrong);
        };
        let (Ok(salt), Ok(iterations)) = (STANDARD.decode(salt), iterations.parse()) else {
            return Err(wrong);
        };
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err(BenchError::Scram(
                "the server's nonce is not an extension of ours",
            ));
        }
        if iterations > MAX_ITERATIONS {
            return Err(BenchError::Scram(
                "the server's iteration count is too high",
            ));
        }
        let fits = |keys: &ClientScramKeys| {
            keys.hash == self.hash && keys.salt == salt && keys.iterations == iterations
        };
        let known = keys.take().filter(fits);
        let known =
            known.unwrap_or_else(|| ClientScramKeys::derive(self.hash, password, salt, iterations));
        let channel = STANDARD.encode([self.header().as_bytes(), &self.binding].concat());
        let without_proof = format!("c={channel},r={nonce}");
        let auth_message = [&self.bare, server_first, &without_proof].join(",");
        let stored_key = self.hash.of(&known.client_key);
        let mut proof = self.hash.mac(&stored_key, auth_message.as_bytes());
        for (byte, key) in proof.iter_mut().zip(&known.client_key) {
            *byte ^= key;
        }
        let signature = self.hash.mac(&known.server_key, auth_message.as_bytes());
        *keys = Some(known);
        Ok(ScramClientFinalMessage {
            message: format!("{without_proof},p={}", STANDARD.encode(proof)),
            signature,
        })
    }
}

// === impl ScramClientFinalMessage ===

impl ScramClientFinalMessage {
    /// Whether `server-final-message` shows that the server knows the password's keys.
    pub(crate) fn verify_server_final(&self, server_final: &str) -> bool {
        let verifier = server_final.strip_prefix("v=");
        let verifier = verifier.and_then(|verifier| STANDARD.decode(verifier).ok());
        verifier.as_deref() == Some(self.signature.as_slice())
    }
}

// === impl ClientScramKeys ===

impl ClientScramKeys {
    fn derive(hash: ClientScramHash, password: &str, salt: Vec<u8>, iterations: u32) -> Self {
        let salted = hash.hi(password.as_bytes(), &salt, iterations);
        Self {
            hash,
            client_key: hash.mac(&salted, b"Client Key"),
            server_key: hash.mac(&salted, b"Server Key"),
            salt,
            iterations,
        }
    }
}

// === impl ClientScramHash ===

impl ClientScramHash {
    fn of(self, text: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha1 => Sha1::digest(text).to_vec(),
            Self::Sha256 => Sha256::digest(text).to_vec(),
        }
    }

    fn hi(self, text: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let mut key = vec![0; if self == Self::Sha1 { 20 } else { 32 }];
        match self {
            Self::Sha1 => rookery_kdf::sha1(text, salt, iterations, &mut key),
            Self::Sha256 => rookery_kdf::sha256(text, salt, iterations, &mut key),
        }
        key
    }

    fn mac(self, key: &[u8], text: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha1 => mac::<Hmac<Sha1>>(key, text),
            Self::Sha256 => mac::<Hmac<Sha256>>(key, text),
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = "r=fyko+d2lbbFgONRv9qkxdawL3rfcNHYJY1ZVvWVs7j,s=QSXCR+Q6sek8bf92,i=4096";

    #[test]
    fn the_exchange_is_that_of_rfc_5802_s5() {
        let exchange =
            ClientScramExchange::new(ClientScramHash::Sha1, "user", "fyko+d2lbbFgONRv9qkxdawL");
        assert_eq!(exchange.first(), "n,,n=user,r=fyko+d2lbbFgONRv9qkxdawL");
        let mut keys = None;
        for _ in 0..2 {
            let last = exchange.prove(FIRST, "pencil", &mut keys).unwrap();
            assert_eq!(
                last.message,
                "c=biws,r=fyko+d2lbbFgONRv9qkxdawL3rfcNHYJY1ZVvWVs7j,p=v0X8v3Bz2T0CJGbJQyF0X+HI4Ts="
            );
            assert!(last.verify_server_final("v=rmF9pqV8S7suAoZWja4dJRkFsKQ="));
            assert!(!last.verify_server_final("v=rmF9pqV8S7suAoZWja4dJRkFsKR="));
        }
    }

    #[test]
    fn the_exchange_is_that_of_rfc_7677_s3() {
        let exchange =
            ClientScramExchange::new(ClientScramHash::Sha256, "user", "rOprNGfwEbeRWgbNEkqO");
        let first = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let last = exchange.prove(first, "pencil", &mut None).unwrap();
        assert!(
            last.message
                .ends_with("p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=")
        );
        assert!(last.verify_server_final("v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="));
    }

    #[test]
    fn channel_binding_input_is_the_gs2_header_and_exporter_data_s7() {
        let exchange =
            ClientScramExchange::new(ClientScramHash::Sha1, "user", "fyko+d2lbbFgONRv9qkxdawL");
        let exchange = exchange.bound_to(Some([7; 32]));
        assert!(exchange.first().starts_with("p=tls-exporter,,n=user,"));
        let last = exchange.prove(FIRST, "pencil", &mut None).unwrap();
        let bound = STANDARD.encode([&b"p=tls-exporter,,"[..], &[7; 32]].concat());
        assert!(last.message.starts_with(&format!("c={bound},r=")));
    }

    #[test]
    fn a_nonce_that_is_not_ours_is_refused() {
        let exchange = ClientScramExchange::new(ClientScramHash::Sha1, "user", "another");
        assert!(exchange.prove(FIRST, "pencil", &mut None).is_err());
        assert!(
            exchange
                .prove("e=other-error", "pencil", &mut None)
                .is_err()
        );
    }
}
