//! Text format of SCRAM keys, for importing accounts from another server (RFC 5803 §2).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_storage::{ScramCredentials, ScramHash, ScramKeys};

use crate::mechanism::SaslMechanism;
use crate::scram::hash;

/// Imported SCRAM keys are malformed or name an unsupported hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid SCRAM keys: expected `SCRAM-SHA-1$iterations:salt$StoredKey:ServerKey`")]
pub struct InvalidScramKeys;

/// Parses space-separated keys for one or more hashes. Returns `None` if the text is a password.
pub(crate) fn read(text: &str) -> Option<Result<ScramCredentials, InvalidScramKeys>> {
    let is_keys = text.starts_with("SCRAM-") && text.contains('$');
    is_keys.then(|| {
        let mut credentials = ScramCredentials::default();
        for one in text.split_whitespace() {
            let (hash, keys) = read_one(one).ok_or(InvalidScramKeys)?;
            credentials = credentials.with_keys(hash, keys);
        }
        Ok(credentials)
    })
}

fn read_one(text: &str) -> Option<(ScramHash, ScramKeys)> {
    let mut parts = text.split('$');
    let mechanism = SaslMechanism::named(parts.next()?)?;
    let hash = mechanism.scram_hash().filter(|_| !mechanism.is_plus())?;
    let (iterations, salt) = parts.next()?.split_once(':')?;
    let (stored, server) = parts.next()?.split_once(':')?;
    let bytes = |text: &str| STANDARD.decode(text).ok();
    let key = |text: &str| bytes(text).filter(|key| key.len() == hash::length(hash));
    let keys = ScramKeys {
        salt: bytes(salt)?,
        iterations: iterations.parse().ok()?,
        stored_key: key(stored)?,
        server_key: key(server)?,
    };
    let is_whole = keys.iterations > 0 && !keys.salt.is_empty() && parts.next().is_none();
    is_whole.then_some((hash, keys))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::password::verify;

    /// SCRAM keys for the password `pencil`, with the salt and iteration count of RFC 5802 §5.
    const PENCIL: &str = "SCRAM-SHA-1$4096:QSXCR+Q6sek8bf92$\
        6dlGYMOdZcOPutkcNY8U2g7vK9Y=:D+CSWLOshSulAsxiupA+qs2/fTE=";

    #[test]
    fn imported_scram_keys_verify_their_password() {
        let credentials = read(PENCIL).unwrap().unwrap();
        assert!(verify("pencil", ScramHash::Sha1, &credentials.sha1));
        assert!(credentials.sha256.is_missing() && credentials.sha512.is_missing());
    }

    #[test]
    fn other_text_is_a_password_and_malformed_keys_are_rejected() {
        for password in ["pencil", "SCRAM-SHA-1", "a$b", "$SCRAM-SHA-1$"] {
            assert_eq!(read(password), None, "{password}");
        }
        for text in [
            "SCRAM-SHA-1$4096:QSXC",
            "SCRAM-SHA-1$0:QSXC$AAAA:AAAA",
            "SCRAM-MD5$4096:QSXC$AAAA:AAAA",
            &PENCIL.replace("SHA-1", "SHA-256"),
            &PENCIL.replace("SHA-1", "SHA-1-PLUS"),
            &format!("{PENCIL}$"),
            &format!("{PENCIL} pencil"),
        ] {
            assert_eq!(read(text), Some(Err(InvalidScramKeys)), "{text}");
        }
    }
}
