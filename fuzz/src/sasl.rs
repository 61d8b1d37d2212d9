//! Fuzz target for SASL. An exchange must not succeed without valid credentials, as the wrong user, or twice.
//!
//! The first byte selects the mechanism and the second the TLS state and whether the host has a directory. The client's
//! messages follow, separated by 0xFF. A fuzzer cannot guess a proof, so `%r` stands for the server's nonce and `%p` for
//! the proof computed from the correct password.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use rookery_auth::directory::Credential;
use rookery_auth::{
    HostAuthConfig, SaslContext, SaslEntropy, SaslExchange, SaslMechanism, SaslOffer,
    SaslStepOutcome, SaslSuccess, SaslprepMode, ScramKeyLookupResult, ScramSalts, TlsAuthDetails,
    derive, saslprep,
};
use rookery_stanza::BareJid;
use rookery_storage::ScramHash;
use sha2::Digest as _;

const HOST: &str = "h.example";
const USER: &str = "juliet";
const PASSWORD: &str = "pencil";
const SALT: [u8; 16] = [1; 16];
/// Flag in the second byte: the host has a directory.
const HAS_DIRECTORY: u8 = 16;
/// Flag in the second byte: [`USER`] is in `local_accounts`.
const USER_IS_LOCAL: u8 = 32;

/// A SASL exchange under test, with the messages that both sides have sent so far.
struct SaslHarness {
    mechanism: SaslMechanism,
    flags: u8,
    context: SaslContext,
    exchange: SaslExchange,
    /// The client's messages and the server's challenges so far.
    sent: Vec<Vec<u8>>,
    challenges: Vec<Vec<u8>>,
    /// The authenticated account.
    account: Option<BareJid>,
}

/// Runs a SASL exchange on the fuzzer's input, and panics if it succeeds when it must not.
pub fn check(bytes: &[u8]) {
    login(bytes);
}

/// Runs one exchange, and returns the authenticated account, if any.
pub fn login(bytes: &[u8]) -> Option<BareJid> {
    let [mechanism, flags, messages @ ..] = bytes else {
        return None;
    };
    let context = context(*flags);
    let mut offered = context.offer.mechanisms().to_vec();
    if flags & HAS_DIRECTORY != 0 && context.tls.is_some() {
        offered.push(SaslMechanism::OAuthBearer);
    }
    let &mechanism = offered.get(usize::from(*mechanism) % offered.len().max(1))?;
    let mut harness = SaslHarness {
        mechanism,
        flags: *flags,
        context,
        exchange: SaslExchange::new(mechanism, SaslEntropy([9; 24])),
        sent: Vec::new(),
        challenges: Vec::new(),
        account: None,
    };
    for message in messages.split(|&byte| byte == 0xFF).take(4) {
        let message = harness.filled_in(message);
        let outcome = harness.exchange.receive(&harness.context, &message);
        harness.sent.push(message);
        if harness.drive(outcome) {
            let late = harness.exchange.receive(&harness.context, b"");
            assert!(
                matches!(late, SaslStepOutcome::Failure(_)),
                "finished twice"
            );
            break;
        }
    }
    harness.account
}

/// Builds the SASL context that `flags` selects: with or without TLS, a client certificate and a directory.
fn context(flags: u8) -> SaslContext {
    let identities = [format!("{USER}@{HOST}"), format!("nurse@{HOST}")];
    let known = usize::from(flags >> 1 & 3).min(2);
    let tls = (flags & 1 == 1).then(|| TlsAuthDetails {
        exporter: (flags & 8 == 0).then_some([7; 32]),
        server_end_point: Some(vec![8; 32]),
        identities: identities
            .iter()
            .take(known)
            .filter_map(|jid| BareJid::parse(jid).ok())
            .collect(),
    });
    let policy = HostAuthConfig {
        directory: (flags & HAS_DIRECTORY != 0).then(|| "app".to_owned()),
        local_accounts: Vec::from_iter((flags & USER_IS_LOCAL != 0).then(|| USER.to_owned())),
        plain: true,
        anonymous: true,
        fast: false,
        ..HostAuthConfig::default()
    };
    SaslContext {
        host: HOST.to_owned(),
        offer: SaslOffer::new(
            HOST,
            &policy,
            tls.as_ref().map(TlsAuthDetails::protection).as_ref(),
        ),
        tls,
    }
}

// === impl SaslHarness ===

impl SaslHarness {
    /// Answers the exchange's requests from a store with one account. Returns true when the exchange has ended.
    fn drive(&mut self, outcome: SaslStepOutcome) -> bool {
        match outcome {
            SaslStepOutcome::Challenge(challenge) => {
                self.challenges.push(challenge);
                false
            }
            SaslStepOutcome::FindKeys(wanted) => {
                let account = wanted.claim.account();
                let known = account.is_some_and(|one| one.local() == Some(USER));
                let salts = ScramSalts {
                    sha1: SALT,
                    sha256: SALT,
                    sha512: SALT,
                };
                let Ok(credentials) = derive(PASSWORD, 1, &salts) else {
                    return true;
                };
                let hash = wanted.hash.unwrap_or(ScramHash::Sha256);
                let keys = credentials.keys(hash).clone();
                let outcome = self.exchange.on_keys_found(
                    &self.context,
                    ScramKeyLookupResult {
                        keys,
                        hash,
                        account_exists: known,
                    },
                );
                self.drive(outcome)
            }
            SaslStepOutcome::Verify(check) => {
                let outcome = self.exchange.on_password_verified(check.run());
                self.drive(outcome)
            }
            SaslStepOutcome::AskDirectory(credential) => {
                self.check_credential(&credential);
                if *credential.secret == PASSWORD {
                    self.account = credential.account;
                }
                true
            }
            // `FindTokens`, `Task` and `TaskData` end the run like a failure: this harness offers
            // no token mechanisms or SASL2 tasks.
            SaslStepOutcome::FindTokens(_)
            | SaslStepOutcome::Task { .. }
            | SaslStepOutcome::TaskData(_)
            | SaslStepOutcome::Failure(_) => true,
            SaslStepOutcome::Success(success) => {
                self.check_success(&success);
                self.account = Some(success.account);
                true
            }
        }
    }

    fn is_external(&self, account: &BareJid) -> bool {
        let is_local = self.flags & USER_IS_LOCAL != 0 && account.local() == Some(USER);
        self.flags & HAS_DIRECTORY != 0 && !is_local
    }

    /// Checks that the directory gets the client's secret, and only for an account of this host.
    fn check_credential(&self, credential: &Credential) {
        assert!(self.context.tls.is_some(), "a secret in the clear");
        assert_eq!(credential.host, HOST);
        let account = credential.account.as_ref();
        assert!(account.is_none_or(|it| it.domain() == HOST && it.local().is_some()));
        let (message, secret) = (self.first(), credential.secret.as_str());
        if credential.is_token {
            assert_eq!(self.mechanism, SaslMechanism::OAuthBearer);
            let pairs = message.split('\u{1}').skip(1);
            let values: Vec<_> = pairs.filter_map(|it| it.strip_prefix("auth=")).collect();
            assert!(matches!(values[..], [value] if value.trim_end().ends_with(secret)));
        } else {
            assert_eq!(self.mechanism, SaslMechanism::Plain);
            assert!(
                account.is_some_and(|it| self.is_external(it)),
                "the password of a local account"
            );
            assert_eq!(message.rsplit('\0').next(), Some(secret));
            let authzid = message.split('\0').next().unwrap_or_default();
            let is_own = BareJid::parse(authzid).ok().as_ref() == account;
            assert!(authzid.is_empty() || is_own, "another user's authzid");
        }
    }

    /// Checks that a successful client has proved its identity.
    fn check_success(&self, success: &SaslSuccess) {
        assert_eq!(success.mechanism, self.mechanism);
        assert_eq!(success.account.domain(), HOST);
        assert_ne!(
            self.mechanism,
            SaslMechanism::OAuthBearer,
            "an unchecked token"
        );
        let needs_no_password = matches!(
            self.mechanism,
            SaslMechanism::External | SaslMechanism::Anonymous
        );
        assert!(
            needs_no_password || !self.is_external(&success.account),
            "the stored password of an external account"
        );
        let last = self.sent.last().map_or(&[][..], Vec::as_slice);
        let tls = self.context.tls.as_ref();
        match (self.mechanism, self.mechanism.scram_hash()) {
            (_, Some(hash)) => {
                assert_eq!(success.account.local(), Some(USER));
                let text = String::from_utf8_lossy(last);
                let (without_proof, proof) = text.rsplit_once(",p=").unwrap_or_default();
                assert_eq!(proof, self.proof(hash, without_proof), "a wrong proof");
                self.check_channel(success, without_proof);
            }
            (SaslMechanism::External, _) => {
                assert!(tls.is_some_and(|tls| tls.identities.contains(&success.account)));
                assert_eq!(
                    success.account.local(),
                    Some(USER),
                    "there is no such account"
                );
            }
            (SaslMechanism::Plain, _) => {
                assert!(tls.is_some(), "a password in the clear");
                assert_eq!(success.account.local(), Some(USER));
                let text = String::from_utf8_lossy(last);
                let password = text.rsplit('\0').next().unwrap_or_default();
                let prepared = saslprep(password, SaslprepMode::Query);
                assert_eq!(prepared.ok().as_deref(), Some(PASSWORD), "a wrong password");
                let authzid = text.split('\0').next().unwrap_or_default();
                let is_own = BareJid::parse(authzid).is_ok_and(|jid| jid == success.account);
                assert!(authzid.is_empty() || is_own, "another user's authzid");
            }
            _ => assert_ne!(
                success.account.local(),
                Some(USER),
                "an account without a password"
            ),
        }
    }

    /// Checks that the client's proof is bound to this channel and this exchange (RFC 5802 §5.1).
    fn check_channel(&self, success: &SaslSuccess, without_proof: &str) {
        let binding = success.channel_binding;
        assert_eq!(binding.is_some(), self.mechanism.is_plus());
        let data = binding.and_then(|binding| self.context.tls.as_ref()?.binding(binding));
        let first = self.first();
        let header_end = first.match_indices(',').nth(1).map_or(0, |(at, _)| at + 1);
        let header = first.as_bytes().get(..header_end).unwrap_or_default();
        let input = STANDARD.encode([header, data.unwrap_or_default()].concat());
        let begin = format!("c={input},r={}", self.nonce());
        assert!(
            without_proof.starts_with(&begin),
            "{without_proof}: not {begin}"
        );
        assert!(self.nonce().ends_with(&STANDARD.encode([9; 24])));
    }

    /// Replaces the placeholders `%r` and `%p` in a message.
    fn filled_in(&self, message: &[u8]) -> Vec<u8> {
        let Ok(text) = std::str::from_utf8(message) else {
            return message.to_vec();
        };
        let text = text.replace("%r", &self.nonce());
        let Some((without_proof, rest)) = text.split_once(",p=%p") else {
            return text.into_bytes();
        };
        let hash = self.mechanism.scram_hash().unwrap_or(ScramHash::Sha1);
        format!(
            "{without_proof},p={}{rest}",
            self.proof(hash, without_proof)
        )
        .into_bytes()
    }

    fn first(&self) -> String {
        let first = self.sent.first().map_or(&[][..], Vec::as_slice);
        String::from_utf8_lossy(first).into_owned()
    }

    fn challenge(&self) -> String {
        let challenge = self.challenges.last().map_or(&[][..], Vec::as_slice);
        String::from_utf8_lossy(challenge).into_owned()
    }

    /// The nonce in the server's challenge.
    fn nonce(&self) -> String {
        let challenge = self.challenge();
        let nonce = challenge.split(',').next().unwrap_or_default();
        nonce.trim_start_matches("r=").to_owned()
    }

    /// Computes `ClientProof` (RFC 5802 §3) without using the server's code.
    fn proof(&self, hash: ScramHash, without_proof: &str) -> String {
        let first = self.first();
        let bare = first.splitn(3, ',').nth(2).unwrap_or_default();
        let auth_message = [bare, &self.challenge(), without_proof].join(",");
        // With one iteration, `Hi()` (PBKDF2, RFC 5802 §2.2) is a single HMAC.
        let salted = mac(
            hash,
            PASSWORD.as_bytes(),
            &[&SALT[..], &[0, 0, 0, 1]].concat(),
        );
        let client_key = mac(hash, &salted, b"Client Key");
        let stored_key = digest(hash, &client_key);
        let signature = mac(hash, &stored_key, auth_message.as_bytes());
        let proof: Vec<u8> = client_key
            .iter()
            .zip(signature)
            .map(|(a, b)| a ^ b)
            .collect();
        STANDARD.encode(proof)
    }
}

fn mac(hash: ScramHash, key: &[u8], text: &[u8]) -> Vec<u8> {
    macro_rules! with {
        ($hash:ty) => {
            Hmac::<$hash>::new_from_slice(key)
                .map(|mac| mac.chain_update(text).finalize().into_bytes().to_vec())
                .unwrap_or_default()
        };
    }
    match hash {
        ScramHash::Sha1 => with!(sha1::Sha1),
        ScramHash::Sha256 => with!(sha2::Sha256),
        ScramHash::Sha512 => with!(sha2::Sha512),
    }
}

fn digest(hash: ScramHash, text: &[u8]) -> Vec<u8> {
    match hash {
        ScramHash::Sha1 => sha1::Sha1::digest(text).to_vec(),
        ScramHash::Sha256 => sha2::Sha256::digest(text).to_vec(),
        ScramHash::Sha512 => sha2::Sha512::digest(text).to_vec(),
    }
}
