//! Signed tokens and the keys that verify them. The key decides which algorithms are possible (RFC 8725 §3.1).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey};
use serde_json::Value;
use x509_parser::oid_registry::{
    OID_KEY_TYPE_EC_PUBLIC_KEY, OID_PKCS1_RSAENCRYPTION, OID_SIG_ED25519,
};
use x509_parser::pem::Pem;
use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo};

use crate::http_client::text;

/// Bounds the work for a token that names no key.
const MAX_KEYS: usize = 64;

/// A JWT whose signature has not been checked yet (RFC 7515 §7.1).
pub(crate) struct SignedToken<'a> {
    pub(super) header: Value,
    pub(super) claims: Value,
    message: &'a str,
    signature: &'a str,
}

#[derive(Default)]
pub(super) struct KeySet(Vec<Key>);

struct Key {
    id: Option<String>,
    algorithm: Option<Algorithm>,
    key: DecodingKey,
}

impl<'a> SignedToken<'a> {
    pub(crate) fn parse(token: &'a str) -> Option<Self> {
        let (message, signature) = token.rsplit_once('.')?;
        let (header, claims) = message.split_once('.')?;
        let decode = |part: &str| {
            serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part.trim_end_matches('=')).ok()?)
                .ok()
                .filter(Value::is_object)
        };
        Some(Self {
            header: decode(header)?,
            claims: decode(claims)?,
            message,
            signature: signature.trim_end_matches('='),
        })
    }

    pub(super) fn algorithm(&self) -> Option<Algorithm> {
        text(&self.header, "alg")?.parse().ok()
    }
}

impl KeySet {
    /// Reads a JWK, a JWK set or PEM.
    pub(super) fn from_file(content: &str) -> Self {
        if let Ok(json) = serde_json::from_str(content) {
            return Self::from_json(&json, true);
        }
        let lines = content
            .split(['\r', '\n'])
            .map(str::trim)
            .collect::<Vec<_>>()
            .join("\n");
        let keys = Pem::iter_from_buffer(lines.as_bytes())
            .take(MAX_KEYS)
            .map(|it| pem_key(&it.ok()?).map(Key::from));
        Self(keys.collect::<Option<_>>().unwrap_or_default())
    }

    /// Reads the signature keys of a JWK or a JWK set, and skips others (RFC 7517 §5). A published secret is no secret.
    pub(super) fn from_json(json: &Value, allows_secrets: bool) -> Self {
        let keys = json
            .get("keys")
            .and_then(Value::as_array)
            .map_or(std::slice::from_ref(json), Vec::as_slice);
        let keys = keys
            .iter()
            .filter(|it| text(it, "use").is_none_or(|it| it == "sig"));
        Self(
            keys.filter_map(|it| jwk(it, allows_secrets))
                .take(MAX_KEYS)
                .collect(),
        )
    }

    pub(super) fn add_secret(&mut self, secret: &[u8]) {
        self.0
            .extend(DecodingKey::from_secret(secret).map(Key::from));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the token names one of the keys.
    pub(super) fn has_key_of(&self, token: &SignedToken<'_>) -> bool {
        text(&token.header, "kid")
            .is_some_and(|id| self.0.iter().any(|it| it.id.as_deref() == Some(id)))
    }

    pub(super) fn verifies(&self, token: &SignedToken<'_>) -> bool {
        let (Some(algorithm), id) = (token.algorithm(), text(&token.header, "kid")) else {
            return false;
        };
        self.0.iter().any(|it| {
            it.key.family() == algorithm.family()
                && it.algorithm.is_none_or(|it| it == algorithm)
                && it.id.as_deref().zip(id).is_none_or(|(own, id)| own == id)
                && jsonwebtoken::crypto::verify(
                    token.signature,
                    token.message.as_bytes(),
                    &it.key,
                    algorithm,
                )
                .unwrap_or(false)
        })
    }
}

impl From<DecodingKey> for Key {
    fn from(key: DecodingKey) -> Self {
        Self {
            id: None,
            algorithm: None,
            key,
        }
    }
}

fn jwk(jwk: &Value, allows_secrets: bool) -> Option<Key> {
    let part = |name| text(jwk, name).map(|it| it.trim_end_matches('='));
    let key = match (text(jwk, "kty")?, text(jwk, "crv")) {
        ("RSA", _) => {
            // Some providers write the modulus with a leading zero (RFC 7518 §6.3.1.1).
            let [n, e] = ["n", "e"].map(|name| {
                Some(
                    URL_SAFE_NO_PAD
                        .decode(part(name)?)
                        .ok()?
                        .into_iter()
                        .skip_while(|it| *it == 0)
                        .collect::<Vec<_>>(),
                )
            });
            Ok(DecodingKey::from_rsa_raw_components(&n?, &e?))
        }
        ("EC", Some("P-256" | "P-384")) => DecodingKey::from_ec_components(part("x")?, part("y")?),
        ("OKP", Some("Ed25519")) => DecodingKey::from_ed_components(part("x")?),
        ("oct", _) if allows_secrets => {
            DecodingKey::from_secret(&URL_SAFE_NO_PAD.decode(part("k")?).ok()?)
        }
        _ => return None,
    };
    Some(Key {
        id: text(jwk, "kid").map(str::to_owned),
        algorithm: text(jwk, "alg").map(str::parse).transpose().ok()?,
        key: key.ok()?,
    })
}

fn pem_key(pem: &Pem) -> Option<DecodingKey> {
    let info = match pem.label.as_str() {
        "CERTIFICATE" => pem.parse_x509().ok()?.tbs_certificate.subject_pki,
        "PUBLIC KEY" => SubjectPublicKeyInfo::from_der(&pem.contents).ok()?.1,
        "RSA PUBLIC KEY" => return Some(DecodingKey::from_rsa_der(&pem.contents)),
        _ => return None,
    };
    let (kind, key) = (&info.algorithm.algorithm, &*info.subject_public_key.data);
    if *kind == OID_PKCS1_RSAENCRYPTION {
        Some(DecodingKey::from_rsa_der(key))
    } else if *kind == OID_KEY_TYPE_EC_PUBLIC_KEY {
        // The points of P-256 and P-384.
        [65, 97]
            .contains(&key.len())
            .then(|| DecodingKey::from_ec_der(key))
    } else {
        (*kind == OID_SIG_ED25519).then(|| DecodingKey::from_ed_der(key))
    }
}
