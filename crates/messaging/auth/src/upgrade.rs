//! SASL upgrade tasks (XEP-0480), in which a client supplies stronger SCRAM keys. Uses no I/O or randomness.
//!
//! Stored keys may have fewer iterations than are now configured, and an imported account may have only SHA-1 keys.
//! Deriving new keys needs the password, so the client computes SCRAM's `SaltedPassword` and sends it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_stanza::ns;
use rookery_storage::{ScramCredentials, ScramHash, ScramKeys};
use rookery_stream::SaslCondition;
use rookery_xml::Element;
use zeroize::Zeroizing;

use crate::password::{self, SALT_BYTES};
use crate::scram::hash;

/// The SCRAM hashes to which an account's keys can be upgraded (XEP-0480). SHA-1 is left out as the weakest.
pub(crate) const HASHES: [ScramHash; 2] = [ScramHash::Sha512, ScramHash::Sha256];

/// An XEP-0480 upgrade task, in which the client derives new SCRAM keys for one hash.
#[derive(Debug)]
pub(crate) struct ScramUpgradeTask {
    hash: ScramHash,
    salt: [u8; SALT_BYTES],
    iterations: u32,
}

// === impl ScramUpgradeTask ===

impl ScramUpgradeTask {
    /// Creates a task that derives new keys for `hash`. `salt` must never have been used before.
    pub(crate) fn new(hash: ScramHash, salt: [u8; SALT_BYTES], iterations: u32) -> Self {
        Self {
            hash,
            salt,
            iterations,
        }
    }

    /// The hash being upgraded.
    pub(crate) fn hash(&self) -> ScramHash {
        self.hash
    }

    /// Builds the element that sends the new salt and iteration count to the client (XEP-0480
    /// §"SCRAM upgrade tasks").
    pub(crate) fn salt_element(&self) -> Element {
        Element::new("salt", ns::SCRAM_UPGRADE)
            .with_attribute("iterations", self.iterations.to_string())
            .with_text(STANDARD.encode(self.salt))
    }

    /// Derives the new SCRAM keys from the `SaltedPassword` in the client's task data.
    pub(crate) fn finish(&self, answer: Option<&Element>) -> Result<ScramKeys, SaslCondition> {
        let answer = answer
            .filter(|answer| answer.is("hash", ns::SCRAM_UPGRADE))
            .ok_or(SaslCondition::MalformedRequest)?;
        let salted = STANDARD
            .decode(answer.text().trim())
            .map_err(|_| SaslCondition::IncorrectEncoding)?;
        let salted = Zeroizing::new(salted);
        if salted.len() != hash::length(self.hash) {
            return Err(SaslCondition::MalformedRequest);
        }
        Ok(password::keys_from_salted_password(
            self.hash,
            &salted,
            &self.salt,
            self.iterations,
        ))
    }
}

/// The name of the upgrade task for a SCRAM hash (XEP-0480 §"Server advertising possible upgrade
/// tasks").
pub(crate) fn name(hash: ScramHash) -> &'static str {
    match hash {
        ScramHash::Sha1 => "UPGR-SCRAM-SHA-1",
        ScramHash::Sha256 => "UPGR-SCRAM-SHA-256",
        ScramHash::Sha512 => "UPGR-SCRAM-SHA-512",
    }
}

/// The SCRAM hashes for which the account has no keys, or keys with fewer iterations than are now configured.
pub(crate) fn outdated(credentials: &ScramCredentials, iterations: u32) -> Vec<ScramHash> {
    let old = |hash: &ScramHash| credentials.keys(*hash).iterations < iterations;
    HASHES.into_iter().filter(old).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::password::verify;

    fn answer(text: &str) -> Element {
        Element::new("hash", ns::SCRAM_UPGRADE).with_text(text)
    }

    #[test]
    fn salted_password_from_the_client_becomes_scram_keys_s_scram_upgrade_tasks() {
        for hash in HASHES {
            let task = ScramUpgradeTask::new(hash, [7; SALT_BYTES], 4096);
            let asked = task.salt_element();
            assert_eq!(asked.attribute("iterations"), Some("4096"));
            assert_eq!(STANDARD.decode(&*asked.text()).unwrap(), [7; SALT_BYTES]);
            let salted = hash::hi(hash, b"pencil", &[7; SALT_BYTES], 4096);
            let keys = task.finish(Some(&answer(&STANDARD.encode(&*salted))));
            assert!(verify("pencil", hash, &keys.unwrap()));
        }
    }

    #[test]
    fn malformed_task_data_is_rejected() {
        let task = ScramUpgradeTask::new(ScramHash::Sha256, [7; SALT_BYTES], 4096);
        let refused = |answer: Option<&Element>| task.finish(answer).unwrap_err();
        assert_eq!(refused(None), SaslCondition::MalformedRequest);
        let other = Element::new("hash", ns::SASL2);
        assert_eq!(refused(Some(&other)), SaslCondition::MalformedRequest);
        assert_eq!(
            refused(Some(&answer("?"))),
            SaslCondition::IncorrectEncoding
        );
        for text in ["", "AAAA"] {
            assert_eq!(
                refused(Some(&answer(text))),
                SaslCondition::MalformedRequest
            );
        }
    }

    #[test]
    fn keys_with_fewer_iterations_are_outdated() {
        let credentials = crate::tests::credentials();
        let old = outdated(&credentials, crate::tests::ITERATIONS + 1);
        assert_eq!(old, HASHES);
        assert_eq!(outdated(&credentials, crate::tests::ITERATIONS), []);
    }
}
