//! State machine of one SASL exchange (RFC 4422 §3). It uses no I/O, clock or randomness.
//!
//! Each message of the client yields a [`SaslStepOutcome`]. Two outcomes ask the caller for work before the exchange can
//! continue: answer [`SaslStepOutcome::FindKeys`] with [`SaslExchange::on_keys_found`], and [`SaslStepOutcome::Verify`] with
//! [`SaslExchange::on_password_verified`].

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_stanza::BareJid;
use rookery_storage::{ScramHash, ScramKeys};
use rookery_stream::{Sasl2SuccessDetails, SaslCondition};
use rookery_xml::Element;
use zeroize::Zeroizing;

use crate::anonymous;
use crate::clients::FastTokenCandidate;
use crate::clients::tokens::FastTokenSlot;
use crate::directory::Credential;
use crate::external;
use crate::hashed_token;
use crate::identity::ClaimedIdentity;
use crate::mechanism::{SaslMechanism, TokenChannelBinding};
use crate::oauth;
use crate::offer::{ChannelBinding, SaslOffer, TlsAuthDetails};
use crate::password;
use crate::plain;
pub use crate::sasl_failure::SaslFailure;
use crate::saslprep::SaslprepMode;
use crate::scram::{ScramAwaitingKeys, ScramAwaitingProof, ScramChannelBindingInputs};

/// The host, offered SASL mechanisms and TLS details that all authentication attempts on one stream share.
#[derive(Clone, Debug)]
pub struct SaslContext {
    /// The normalised domain that the client logs in to.
    pub host: String,
    /// The mechanisms that the stream offers.
    pub offer: SaslOffer,
    /// Details of the TLS session, if there is one.
    pub tls: Option<TlsAuthDetails>,
}

/// Random bytes for one exchange: a nonce, or the name of an anonymous user.
#[derive(Clone, Copy)]
pub struct SaslEntropy(pub [u8; 24]);

/// State machine of one SASL exchange in progress.
#[derive(Debug)]
pub struct SaslExchange {
    mechanism: SaslMechanism,
    entropy: SaslEntropy,
    state: SaslExchangeState,
}

#[derive(Debug)]
enum SaslExchangeState {
    /// Waiting for the client's first message. In all supported mechanisms, the client sends first (RFC 4422 §3).
    AwaitingFirstMessage,
    /// Waiting for the account's SCRAM keys from the store.
    AwaitingKeys(ClaimedIdentity, SaslLoginAwaitingScramKeys),
    /// Waiting for the client's FAST tokens from the store.
    AwaitingTokens(ClaimedIdentity, hashed_token::HashedTokenProof),
    /// Waiting for the result of the password check.
    Verifying(ClaimedIdentity),
    /// Waiting for the client's SCRAM proof.
    Proof(
        ClaimedIdentity,
        Option<ChannelBinding>,
        Box<ScramAwaitingProof>,
    ),
    /// Waiting for the client to confirm the error for its token (RFC 7628 §3.2.3).
    TokenRefused,
    /// The exchange has ended.
    Finished,
}

/// The mechanism and client data of a SASL login that is waiting for the store to return the
/// account's SCRAM keys.
#[derive(Debug)]
enum SaslLoginAwaitingScramKeys {
    Scram(Box<ScramAwaitingKeys>),
    Plain(plain::PlaintextPassword),
    External,
}

/// Result of one step of an exchange.
#[derive(Debug)]
pub enum SaslStepOutcome {
    /// Send this SASL challenge to the client and wait for its response.
    Challenge(Vec<u8>),
    /// The caller must load the account's SCRAM keys, and then call
    /// [`SaslExchange::on_keys_found`].
    FindKeys(ScramKeyRequest),
    /// The caller must look up the client's FAST tokens and pass them to the exchange.
    FindTokens(ClaimedIdentity),
    /// The caller must verify this password, which takes about a millisecond, and then call
    /// [`SaslExchange::on_password_verified`].
    Verify(PasswordCheck),
    /// The caller must have the host's directory check this credential, or for X-OAUTH2 the store.
    AskDirectory(Credential),
    /// Authentication succeeded.
    Success(SaslSuccess),
    /// The credentials are valid, but the client must first complete an upgrade task (XEP-0480).
    Task {
        /// The SASL mechanism's final data for the client ("additional data with success", RFC 4422 §3.6).
        data: Option<Vec<u8>>,
        /// The name of the SCRAM upgrade task that the client must complete.
        task: &'static str,
    },
    /// Send this element to the client in a SASL2 `<task-data/>` (XEP-0388).
    TaskData(Element),
    /// The exchange has failed.
    Failure(SaslFailure),
}

/// A request for an account's SCRAM keys.
#[derive(Clone, Debug)]
pub struct ScramKeyRequest {
    /// The user name and account that the client claims, whose keys are to be loaded.
    pub claim: ClaimedIdentity,
    /// The hash function whose keys are needed. `None` for PLAIN and EXTERNAL, which accept the
    /// keys of any hash function.
    pub hash: Option<ScramHash>,
}

/// An account's SCRAM keys as loaded for a login. An account that does not exist gets fake keys, so that the client
/// cannot tell it from a real one.
#[derive(Debug)]
pub struct ScramKeyLookupResult {
    /// The account's SCRAM keys, or decoy keys.
    pub keys: ScramKeys,
    /// The hash that the keys were derived with.
    pub hash: ScramHash,
    /// Whether the account exists and has these keys. If not, the keys are fakes (decoys).
    pub account_exists: bool,
}

/// A PLAIN password and the stored SCRAM keys to verify it against.
pub struct PasswordCheck {
    password: Zeroizing<String>,
    keys: ScramKeys,
    hash: ScramHash,
    account_exists: bool,
}

/// The account and mechanism of a successful login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaslSuccess {
    /// The authenticated account.
    pub account: BareJid,
    /// The SASL mechanism's final data for the client ("additional data with success", RFC 4422 §3.6).
    pub data: Option<Vec<u8>>,
    /// The SASL mechanism that the client used.
    pub mechanism: SaslMechanism,
    /// The channel binding type that the client used, if any.
    pub channel_binding: Option<ChannelBinding>,
    /// The client id, resource and FAST token that the server grants to a SASL2 client (XEP-0388).
    pub grants: Sasl2SuccessDetails,
}

// === impl SaslExchange ===

impl SaslExchange {
    /// Starts an exchange with an offered mechanism.
    ///
    /// Pass the client's initial response to [`receive`](Self::receive). If it sent none, call
    /// [`start_without_response`](Self::start_without_response).
    pub fn new(mechanism: SaslMechanism, entropy: SaslEntropy) -> Self {
        Self {
            mechanism,
            entropy,
            state: SaslExchangeState::AwaitingFirstMessage,
        }
    }

    /// The SASL mechanism of this exchange.
    pub fn mechanism(&self) -> SaslMechanism {
        self.mechanism
    }

    /// Starts an exchange whose client sent no initial response, by asking for it with an empty challenge
    /// (RFC 4422 §3).
    ///
    /// ANONYMOUS needs no challenge: an absent message counts as an empty one (XEP-0175 §"Protocol Flow").
    pub fn start_without_response(&mut self, context: &SaslContext) -> SaslStepOutcome {
        match self.mechanism {
            SaslMechanism::Anonymous => self.receive(context, &[]),
            _ => SaslStepOutcome::Challenge(Vec::new()),
        }
    }

    /// Processes the client's next SASL message: its initial response, or its response to a challenge.
    pub fn receive(&mut self, context: &SaslContext, message: &[u8]) -> SaslStepOutcome {
        let outcome = match std::mem::replace(&mut self.state, SaslExchangeState::Finished) {
            SaslExchangeState::AwaitingFirstMessage => self.handle_first_message(context, message),
            SaslExchangeState::Proof(claim, binding, scram) => match scram.finish(message) {
                Ok(data) => self.success(&claim, Some(data), binding),
                Err(error) => Err(error.into()),
            },
            SaslExchangeState::TokenRefused => Err(SaslCondition::NotAuthorized.into()),
            SaslExchangeState::AwaitingKeys(..)
            | SaslExchangeState::AwaitingTokens(..)
            | SaslExchangeState::Verifying(_)
            | SaslExchangeState::Finished => Err(SaslCondition::MalformedRequest.into()),
        };
        outcome.unwrap_or_else(SaslStepOutcome::Failure)
    }

    /// Replaces the identity whose keys or tokens are being looked up.
    pub(crate) fn replace_claim(&mut self, new: ClaimedIdentity) {
        if let SaslExchangeState::AwaitingKeys(claim, _)
        | SaslExchangeState::AwaitingTokens(claim, _) = &mut self.state
        {
            *claim = new;
        }
    }

    /// Continues the exchange with the keys that [`SaslStepOutcome::FindKeys`] requested.
    pub fn on_keys_found(
        &mut self,
        context: &SaslContext,
        found: ScramKeyLookupResult,
    ) -> SaslStepOutcome {
        let SaslExchangeState::AwaitingKeys(claim, pending) =
            std::mem::replace(&mut self.state, SaslExchangeState::Finished)
        else {
            return SaslStepOutcome::Failure(SaslCondition::MalformedRequest.into());
        };
        match pending {
            SaslLoginAwaitingScramKeys::Scram(scram) => {
                self.challenge(context, claim, *scram, found)
            }
            SaslLoginAwaitingScramKeys::Plain(plain::PlaintextPassword(password)) => {
                self.state = SaslExchangeState::Verifying(claim);
                let ScramKeyLookupResult {
                    keys,
                    hash,
                    account_exists: known,
                } = found;
                SaslStepOutcome::Verify(PasswordCheck {
                    password,
                    keys,
                    hash,
                    account_exists: known,
                })
            }
            SaslLoginAwaitingScramKeys::External => {
                self.success_or_not_authorized(&claim, found.account_exists)
            }
        }
    }

    /// Checks the client's proof against the FAST tokens that [`SaslStepOutcome::FindTokens`] requested. On success, also
    /// returns which token matched.
    ///
    /// Always checks every token, so that timing does not reveal which one matched.
    pub(crate) fn on_tokens_found(
        &mut self,
        tokens: &[FastTokenCandidate],
    ) -> (SaslStepOutcome, Option<FastTokenSlot>) {
        let SaslExchangeState::AwaitingTokens(claim, proof) =
            std::mem::replace(&mut self.state, SaslExchangeState::Finished)
        else {
            return (
                SaslStepOutcome::Failure(SaslCondition::MalformedRequest.into()),
                None,
            );
        };
        let mut found = None;
        for token in tokens {
            let is_it = proof.matches_token(&token.secret);
            if let (true, Some(slot), None) = (is_it, token.slot, &found) {
                found = Some((slot, proof.server_proof(&token.secret)));
            }
        }
        let Some((slot, answer)) = found else {
            return (
                SaslStepOutcome::Failure(SaslCondition::NotAuthorized.into()),
                None,
            );
        };
        let binding = self.mechanism.token_binding().flatten();
        let success = self.success(&claim, Some(answer), binding);
        (success.unwrap_or_else(SaslStepOutcome::Failure), Some(slot))
    }

    /// Continues the exchange with the result of the password check that [`SaslStepOutcome::Verify`] requested.
    pub fn on_password_verified(&mut self, right: bool) -> SaslStepOutcome {
        match std::mem::replace(&mut self.state, SaslExchangeState::Finished) {
            SaslExchangeState::Verifying(claim) => self.success_or_not_authorized(&claim, right),
            _ => SaslStepOutcome::Failure(SaslCondition::MalformedRequest.into()),
        }
    }

    /// Ends the exchange after the directory or the store has accepted the credential.
    pub(crate) fn on_directory_accepted(&self, account: BareJid) -> SaslStepOutcome {
        self.success_or_not_authorized(&ClaimedIdentity::from_account(account), true)
    }

    /// Sends the error for a refused token as a challenge (RFC 7628 §3.2.2).
    pub(crate) fn on_token_refused(&mut self, error: &str) -> SaslStepOutcome {
        self.state = SaslExchangeState::TokenRefused;
        SaslStepOutcome::Challenge(error.into())
    }

    /// Handles the client's first SASL message, according to the mechanism.
    fn handle_first_message(
        &mut self,
        context: &SaslContext,
        message: &[u8],
    ) -> Result<SaslStepOutcome, SaslFailure> {
        if let Some(binding) = self.mechanism.token_binding() {
            return self.handle_token_message(context, binding, message);
        }
        match (self.mechanism, self.mechanism.scram_hash()) {
            (_, Some(hash)) => self.handle_scram_first_message(context, hash, message),
            (SaslMechanism::External, _) => {
                let tls = context
                    .tls
                    .as_ref()
                    .ok_or(SaslCondition::InvalidMechanism)?;
                let account = external::account(message, &context.host, tls)?;
                Ok(self.request_keys(
                    ClaimedIdentity::from_account(account),
                    None,
                    SaslLoginAwaitingScramKeys::External,
                ))
            }
            (SaslMechanism::OAuthBearer, _) => Ok(SaslStepOutcome::AskDirectory(oauth::parse(
                message,
                &context.host,
            )?)),
            (SaslMechanism::XOAuth2, _) => {
                oauth::parse_login_token(message, &context.host).map(SaslStepOutcome::AskDirectory)
            }
            (SaslMechanism::Anonymous, _) => {
                anonymous::check_trace(message)?;
                let [uuid @ .., _, _, _, _, _, _, _, _] = self.entropy.0;
                let claim = ClaimedIdentity::user(&anonymous::localpart(uuid), &context.host);
                self.success(&claim, None, None)
            }
            _ => {
                let message = plain::SaslPlainMessage::parse(message)?;
                let is_external = |claim: &ClaimedIdentity| {
                    claim
                        .account()
                        .is_some_and(|it| context.offer.is_external(it))
                };
                let mut claim = ClaimedIdentity::user(&message.authcid, &context.host);
                if claim.account().is_none() {
                    // Some clients send a directory's name as the user has typed it, without the escapes of XEP-0106.
                    let name = rookery_stanza::jid::escape(&message.authcid.to_lowercase());
                    claim = Some(ClaimedIdentity::user(&name, &context.host))
                        .filter(is_external)
                        .unwrap_or(claim);
                }
                claim.authorize(message.authzid.as_deref())?;
                if is_external(&claim) {
                    return Ok(SaslStepOutcome::AskDirectory(Credential {
                        host: context.host.clone(),
                        account: claim.account().cloned(),
                        secret: message.password.0,
                        is_token: false,
                        address: None,
                    }));
                }
                let password = password::prepare(&message.password.0, SaslprepMode::Query)
                    .map_err(|_| SaslCondition::NotAuthorized)?;
                let pending = SaslLoginAwaitingScramKeys::Plain(plain::PlaintextPassword(password));
                Ok(self.request_keys(claim, None, pending))
            }
        }
    }

    /// Handles the `initiator-msg` of a hashed-token login (draft-schmaus-kitten-sasl-ht-09).
    fn handle_token_message(
        &mut self,
        context: &SaslContext,
        binding: TokenChannelBinding,
        message: &[u8],
    ) -> Result<SaslStepOutcome, SaslFailure> {
        let data = |binding| context.tls.as_ref()?.binding(binding);
        let data = match binding {
            None => &[],
            Some(binding) => data(binding).ok_or(SaslCondition::InvalidMechanism)?,
        };
        let message = hashed_token::SaslHtInitialResponse::parse(message, data)?;
        let claim = ClaimedIdentity::user(&message.authcid, &context.host);
        self.state = SaslExchangeState::AwaitingTokens(claim.clone(), message.proof);
        Ok(SaslStepOutcome::FindTokens(claim))
    }

    /// Handles SCRAM's `client-first-message` (RFC 5802 §5).
    fn handle_scram_first_message(
        &mut self,
        context: &SaslContext,
        hash: ScramHash,
        message: &[u8],
    ) -> Result<SaslStepOutcome, SaslFailure> {
        let channel = ScramChannelBindingInputs {
            plus: self.mechanism.is_plus(),
            plus_offered: context.offer.mechanisms().iter().any(|one| one.is_plus()),
            tls: context.tls.as_ref(),
        };
        let scram = ScramAwaitingKeys::new(hash, &channel, message)?;
        let claim = ClaimedIdentity::user(scram.username(), &context.host);
        claim.authorize(scram.authzid())?;
        Ok(self.request_keys(
            claim,
            Some(hash),
            SaslLoginAwaitingScramKeys::Scram(Box::new(scram)),
        ))
    }

    /// Builds SCRAM's `server-first-message` as a challenge (RFC 5802 §5).
    fn challenge(
        &mut self,
        context: &SaslContext,
        claim: ClaimedIdentity,
        scram: ScramAwaitingKeys,
        found: ScramKeyLookupResult,
    ) -> SaslStepOutcome {
        let binding = scram.binding();
        let nonce = STANDARD.encode(self.entropy.0);
        let downgrade_hash = self
            .mechanism
            .scram_hash()
            .map(|hash| context.offer.downgrade_hash(hash));
        let (scram, message) = scram.answer(
            found.keys,
            found.account_exists,
            &nonce,
            downgrade_hash.as_deref(),
        );
        self.state = SaslExchangeState::Proof(claim, binding, Box::new(scram));
        SaslStepOutcome::Challenge(message)
    }

    fn request_keys(
        &mut self,
        claim: ClaimedIdentity,
        hash: Option<ScramHash>,
        pending: SaslLoginAwaitingScramKeys,
    ) -> SaslStepOutcome {
        self.state = SaslExchangeState::AwaitingKeys(claim.clone(), pending);
        SaslStepOutcome::FindKeys(ScramKeyRequest { claim, hash })
    }

    fn success_or_not_authorized(&self, claim: &ClaimedIdentity, right: bool) -> SaslStepOutcome {
        let verdict = if right {
            self.success(claim, None, None)
        } else {
            Err(SaslCondition::NotAuthorized.into())
        };
        verdict.unwrap_or_else(SaslStepOutcome::Failure)
    }

    fn success(
        &self,
        claim: &ClaimedIdentity,
        data: Option<Vec<u8>>,
        channel_binding: Option<ChannelBinding>,
    ) -> Result<SaslStepOutcome, SaslFailure> {
        let account = claim
            .account()
            .cloned()
            .ok_or(SaslCondition::NotAuthorized)?;
        let mechanism = self.mechanism;
        Ok(SaslStepOutcome::Success(SaslSuccess {
            account,
            data,
            mechanism,
            channel_binding,
            grants: Sasl2SuccessDetails::default(),
        }))
    }
}

// === impl SaslEntropy ===

impl SaslEntropy {
    /// Draws the bytes from the operating system's random number generator.
    pub fn random() -> Result<Self, getrandom::Error> {
        let mut bytes = [0; 24];
        getrandom::fill(&mut bytes)?;
        Ok(Self(bytes))
    }
}

impl fmt::Debug for SaslEntropy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Entropy")
    }
}

// === impl PasswordCheck ===

impl PasswordCheck {
    /// Verifies the password. Takes the same time for an unknown account.
    pub fn run(&self) -> bool {
        let right = password::verify(&self.password, self.hash, &self.keys);
        right & self.account_exists
    }
}

impl fmt::Debug for PasswordCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordCheck")
    }
}
