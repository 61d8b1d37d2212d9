//! The Hashed Token (HT) SASL mechanisms that FAST uses (draft-schmaus-kitten-sasl-ht-09). Client and server each
//! send one message.

use rookery_storage::ScramHash;
use rookery_stream::SaslCondition;
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

use crate::scram::hash;

/// Maximum length of a user name, in bytes. The SASL HT draft requires at least 255 (§"Initiator
/// First Message").
const MAX_NAME: usize = 1023;
/// The hash function of all offered Hashed Token (HT) mechanisms.
const HASH: ScramHash = ScramHash::Sha256;

/// The client's only message in a Hashed Token login: `authcid NUL initiator-hashed-token`.
pub(crate) struct SaslHtInitialResponse {
    /// The user name of the token's owner.
    pub(crate) authcid: String,
    /// Proof that the client has the token.
    pub(crate) proof: HashedTokenProof,
}

/// The client's proof that it has a token, with the channel binding data that the proof must cover.
pub(crate) struct HashedTokenProof {
    hashed: Vec<u8>,
    binding: Vec<u8>,
}

/// The value of a FAST token. It is as sensitive as a password.
#[derive(Clone)]
pub(crate) struct FastTokenSecret(pub(crate) Zeroizing<String>);

// === impl SaslHtInitialResponse ===

impl SaslHtInitialResponse {
    /// Parses the message. `binding` is the channel binding data, or empty if the mechanism has none.
    pub(crate) fn parse(message: &[u8], binding: &[u8]) -> Result<Self, SaslCondition> {
        const MALFORMED: SaslCondition = SaslCondition::MalformedRequest;
        let end = message.iter().position(|&byte| byte == 0);
        let (authcid, rest) = end
            .and_then(|end| message.split_at_checked(end))
            .ok_or(MALFORMED)?;
        let hashed = rest.get(1..).unwrap_or_default();
        let authcid = std::str::from_utf8(authcid).map_err(|_| MALFORMED)?;
        if authcid.is_empty() || authcid.len() > MAX_NAME || hashed.is_empty() {
            return Err(MALFORMED);
        }
        Ok(Self {
            authcid: authcid.to_owned(),
            proof: HashedTokenProof {
                hashed: hashed.to_vec(),
                binding: binding.to_vec(),
            },
        })
    }
}

// === impl HashedTokenProof ===

impl HashedTokenProof {
    /// Whether the client's proof was made with this token. The comparison takes constant time.
    pub(crate) fn matches_token(&self, token: &FastTokenSecret) -> bool {
        let expected = token.hashed("Initiator", &self.binding);
        expected.ct_eq(&self.hashed).into()
    }

    /// Computes the server's reply, which proves to the client that the server has the token too.
    pub(crate) fn server_proof(&self, token: &FastTokenSecret) -> Vec<u8> {
        token.hashed("Responder", &self.binding)
    }
}

// === impl FastTokenSecret ===

impl FastTokenSecret {
    /// Computes `HMAC(token, role || cb-data)`, the proof of the client or the server.
    fn hashed(&self, role: &str, binding: &[u8]) -> Vec<u8> {
        hash::hmac(
            HASH,
            self.0.as_bytes(),
            &[role.as_bytes(), binding].concat(),
        )
    }
}

impl std::fmt::Debug for HashedTokenProof {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Proof")
    }
}

impl std::fmt::Debug for FastTokenSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Builds the SASL initial response with which a client logs in with this FAST token.
    pub(crate) fn initiate(authcid: &str, token: &str, binding: &[u8]) -> Vec<u8> {
        let token = FastTokenSecret(Zeroizing::new(token.to_owned()));
        let hashed = token.hashed("Initiator", binding);
        [authcid.as_bytes(), b"\0", &hashed].concat()
    }

    fn secret(text: &str) -> FastTokenSecret {
        FastTokenSecret(Zeroizing::new(text.to_owned()))
    }

    #[test]
    fn client_and_server_both_prove_that_they_have_the_token() {
        let initial = initiate("juliet", "token", b"channel");
        let message = SaslHtInitialResponse::parse(&initial, b"channel").unwrap();
        assert_eq!(message.authcid, "juliet");
        assert!(message.proof.matches_token(&secret("token")));
        assert!(!message.proof.matches_token(&secret("Token")));
        let answer = message.proof.server_proof(&secret("token"));
        assert_eq!(answer, hash::hmac(HASH, b"token", b"Responderchannel"));
    }

    #[test]
    fn proof_is_valid_only_for_its_channel_binding() {
        let initial = initiate("juliet", "token", b"channel");
        let elsewhere = SaslHtInitialResponse::parse(&initial, b"another").unwrap();
        assert!(!elsewhere.proof.matches_token(&secret("token")));
        let unbound = SaslHtInitialResponse::parse(&initial, b"").unwrap();
        assert!(!unbound.proof.matches_token(&secret("token")));
    }

    #[test]
    fn a_message_outside_of_the_grammar_is_malformed() {
        let malformed: [&[u8]; 5] = [b"", b"\0", b"juliet", b"juliet\0", b"\0hash"];
        for message in malformed {
            let refused = SaslHtInitialResponse::parse(message, b"")
                .map(|_| ())
                .unwrap_err();
            assert_eq!(refused, SaslCondition::MalformedRequest);
        }
        assert!(SaslHtInitialResponse::parse(b"\xFF\0hash", b"").is_err());
        let long = ["x".repeat(255).as_bytes(), b"\0hash"].concat();
        assert!(
            SaslHtInitialResponse::parse(&long, b"").is_ok(),
            "255 octets are accepted"
        );
    }

    proptest! {
        #[test]
        fn no_message_breaks_the_parser(message in prop::collection::vec(0u8..=255, 0..60)) {
            drop(SaslHtInitialResponse::parse(&message, b""));
        }
    }
}
