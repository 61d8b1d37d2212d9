//! Text formats of SCRAM keys, for importing accounts from another server: RFC 5803 §2, and MongooseIM's.
//!
//! Other password hashes are recognised too, so that they do not become passwords.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_storage::{ScramCredentials, ScramHash, ScramKeys};
use zeroize::Zeroizing;

use crate::mechanism::SaslMechanism;
use crate::scram::hash;

/// Prefixes of hashes from which no SCRAM keys can be derived, in lower case.
const FOREIGN_HASHES: [(&str, &[&str]); 8] = [
    (
        "bcrypt",
        &[
            "$2$",
            "$2a$",
            "$2b$",
            "$2x$",
            "$2y$",
            "$bcrypt",
            "bcrypt$",
            "bcrypt_sha256$",
        ],
    ),
    ("Argon2", &["$argon2", "argon2$"]),
    ("scrypt", &["$7$", "$scrypt$", "scrypt$", "scrypt:"]),
    ("PBKDF2", &["$pbkdf2", "pbkdf2_sha", "pbkdf2:", "pbkdf2$"]),
    (
        "crypt",
        &[
            "$1$", "$5$", "$6$", "$y$", "$gy$", "$apr1$", "$md5", "$sha1$", "$a$005$",
        ],
    ),
    ("phpass", &["$p$", "$h$", "$s$", "$wp$"]),
    (
        "MD5 or SHA",
        &["md5$", "sha1$", "sha256$", "sha1:", "sha256:", "sha512:"],
    ),
    (
        "SCRAM in an unknown format",
        &["$scram$", "scram:", "{scram"],
    ),
];
/// Parts of the scheme names that LDAP and Dovecot write in braces, as in `{SSHA}`.
const SCHEME_WORDS: [&str; 6] = ["sha", "md5", "crypt", "argon2", "pbkdf2", "pkcs5"];
/// Shorter text is a password, whatever it starts with.
const MIN_HASH_LENGTH: usize = 26;

/// An imported password is a hash that cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidScramKeys {
    /// Keys in the format of RFC 5803 are malformed or name an unsupported hash.
    #[error("invalid SCRAM keys: expected `SCRAM-SHA-1$iterations:salt$StoredKey:ServerKey`")]
    Malformed,
    /// Keys in MongooseIM's format are malformed or have no supported hash.
    #[error(
        "invalid SCRAM keys of MongooseIM: they are damaged, or none is for SHA-1, SHA-256 or SHA-512"
    )]
    MongooseIm,
    /// The hash is of this other kind.
    #[error(
        "the password looks like a hash ({0}), which cannot be imported: set a new password, or use `rookery user add` if it is none"
    )]
    ForeignHash(&'static str),
}

/// Parses the keys for one or more hashes. Returns `None` if the text is a password.
pub(crate) fn read(text: &str) -> Option<Result<ScramCredentials, InvalidScramKeys>> {
    let text = text.trim();
    if text.starts_with("SCRAM-") && text.contains('$') {
        let keys = credentials(text.split_whitespace().map(read_one));
        Some(keys.ok_or(InvalidScramKeys::Malformed))
    } else if text.starts_with("==SCRAM==") || text.starts_with("==MULTI_SCRAM==") {
        Some(read_mongooseim(text).ok_or(InvalidScramKeys::MongooseIm))
    } else {
        foreign_hash(text).map(|name| Err(InvalidScramKeys::ForeignHash(name)))
    }
}

/// Combines the keys of several hashes; `None` if there are none, or any are malformed.
fn credentials(
    all: impl IntoIterator<Item = Option<(ScramHash, ScramKeys)>>,
) -> Option<ScramCredentials> {
    let mut credentials: Option<ScramCredentials> = None;
    for one in all {
        let (hash, keys) = one?;
        credentials = Some(credentials.unwrap_or_default().with_keys(hash, keys));
    }
    credentials
}

fn read_one(text: &str) -> Option<(ScramHash, ScramKeys)> {
    let (mechanism, rest) = text.split_once('$')?;
    let mechanism = SaslMechanism::named(mechanism)?;
    let hash = mechanism.scram_hash().filter(|_| !mechanism.is_plus())?;
    let (parameters, keys) = rest.split_once('$')?;
    let (iterations, salt) = parameters.split_once(':')?;
    let (stored, server) = keys.split_once(':')?;
    decode(hash, iterations, salt, stored, server)
}

fn read_mongooseim(text: &str) -> Option<ScramCredentials> {
    match text.split(',').collect::<Vec<_>>().as_slice() {
        ["==SCRAM==", stored, server, salt, iterations] => {
            credentials([decode(ScramHash::Sha1, iterations, salt, stored, server)])
        }
        ["==MULTI_SCRAM==", iterations, hashes @ ..] => {
            let supported = hashes
                .iter()
                .filter(|it| !it.starts_with("==SHA224=") && !it.starts_with("==SHA384="));
            credentials(supported.map(|it| read_mongooseim_hash(iterations, it)))
        }
        _ => None,
    }
}

/// Parses `==SHA256==salt|StoredKey|ServerKey`.
fn read_mongooseim_hash(iterations: &str, text: &str) -> Option<(ScramHash, ScramKeys)> {
    let (name, rest) = text.trim_start_matches('=').split_once('=')?;
    let hash = match name {
        "SHA1" => ScramHash::Sha1,
        "SHA256" => ScramHash::Sha256,
        "SHA512" => ScramHash::Sha512,
        _ => return None,
    };
    let (salt, keys) = rest.trim_start_matches('=').split_once('|')?;
    let (stored, server) = keys.split_once('|')?;
    decode(hash, iterations, salt, stored, server)
}

fn decode(
    hash: ScramHash,
    iterations: &str,
    salt: &str,
    stored: &str,
    server: &str,
) -> Option<(ScramHash, ScramKeys)> {
    let bytes = |text: &str| STANDARD.decode(text).ok();
    let key = |text: &str| bytes(text).filter(|key| key.len() == hash::length(hash));
    let keys = ScramKeys {
        salt: bytes(salt)?,
        iterations: iterations.parse().ok()?,
        stored_key: key(stored)?,
        server_key: key(server)?,
    };
    (keys.iterations > 0 && !keys.salt.is_empty()).then_some((hash, keys))
}

/// Names the kind of hash that the text is marked as. Unmarked hex digits may be a generated password.
fn foreign_hash(text: &str) -> Option<&'static str> {
    if text.len() < MIN_HASH_LENGTH {
        return None;
    }
    let text = Zeroizing::new(text.to_ascii_lowercase());
    let is_hex = |prefix: &str, length| {
        let digits = text.strip_prefix(prefix).unwrap_or_default();
        digits.len() == length && digits.bytes().all(|it| it.is_ascii_hexdigit())
    };
    let scheme = text.strip_prefix('{').and_then(|it| it.split_once('}'));
    let has_scheme =
        scheme.is_some_and(|(name, _)| SCHEME_WORDS.iter().any(|it| name.contains(it)));
    let prefixed = FOREIGN_HASHES
        .map(|(name, prefixes)| (name, prefixes.iter().any(|it| text.starts_with(it))));
    let others = [
        ("LDAP", has_scheme),
        ("MySQL", is_hex("*", 40)),
        ("MD5", is_hex("md5", 32)),
    ];
    prefixed
        .into_iter()
        .chain(others)
        .find_map(|(name, is_it)| is_it.then_some(name))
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
    fn both_formats_of_mongooseim_are_read_or_refused() {
        let parts: Vec<_> = PENCIL.split(['$', ':']).collect();
        let [_, count, salt, stored, server] = parts[..] else {
            panic!()
        };
        let unsupported = format!("==MULTI_SCRAM==,{count},==SHA224=={salt}|AAAA|AAAA");
        let multi = format!("{unsupported},===SHA1==={salt}|{stored}|{server}");
        assert_eq!(read(&multi), read(PENCIL));
        assert_eq!(
            read(&format!("==SCRAM==,{stored},{server},{salt},{count}")),
            read(PENCIL)
        );
        for text in [
            "==SCRAM==",
            &unsupported,
            &multi.replace("SHA1", "SHA256"),
            &format!("{multi},x"),
        ] {
            assert_eq!(
                read(text),
                Some(Err(InvalidScramKeys::MongooseIm)),
                "{text}"
            );
        }
    }

    #[test]
    fn a_marked_hash_never_becomes_the_password() {
        let digest = "0123456789".repeat(4);
        assert_eq!(read(&digest), None);
        for mark in [
            "$2y$10$",
            "$argon2id$v=19$",
            "$6$salt$",
            "$P$",
            "{SSHA}",
            "{BLF-CRYPT}",
            "pbkdf2_sha256$1$",
            "*",
        ] {
            let found = read(&format!("{mark}{digest}"));
            assert!(
                matches!(found, Some(Err(InvalidScramKeys::ForeignHash(_)))),
                "{mark}"
            );
            assert_eq!(read(&format!("{mark}word")), None, "{mark}");
        }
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
            assert_eq!(read(text), Some(Err(InvalidScramKeys::Malformed)), "{text}");
        }
    }
}
