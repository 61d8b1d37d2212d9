//! One SASL exchange (RFC 4422 §3) without I/O, clock and randomness.
//!
//! The client's messages go in, an [`Outcome`] comes out. When it is [`Outcome::Find`] or
//! [`Outcome::Verify`], the exchange waits for [`Exchange::found`] or [`Exchange::verified`], not for the
//! client.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_stanza::BareJid;
use rookery_storage::{ScramHash, ScramKeys};
use rookery_stream::{LoginGrants, SaslCondition};
use rookery_xml::Element;
use zeroize::Zeroizing;

use crate::anonymous;
use crate::clients::TokenCandidate;
use crate::clients::tokens::TokenSlot;
use crate::external;
use crate::hashed_token;
use crate::identity::Claim;
use crate::mechanism::{Mechanism, TokenBinding};
use crate::offer::{ChannelBinding, Offer, TlsFacts};
use crate::password;
use crate::plain;
use crate::saslprep::StringUse;
use crate::scram::{Channel, ScramError, ServerFinal, ServerFirst};

/// Host, offer and TLS details, shared by all exchanges of one stream.
#[derive(Clone, Debug)]
pub struct Context {
    /// The normalised domain that the client logs in to.
    pub host: String,
    /// The mechanisms that the stream offers.
    pub offer: Offer,
    /// Details of the TLS session, if there is one.
    pub tls: Option<TlsFacts>,
}

/// Random bytes for one exchange: a nonce, or the name of an anonymous user.
#[derive(Clone, Copy)]
pub struct Entropy(pub [u8; 24]);

/// State machine of one SASL exchange in progress.
#[derive(Debug)]
pub struct Exchange {
    mechanism: Mechanism,
    entropy: Entropy,
    state: State,
}

#[derive(Debug)]
enum State {
    /// Waiting for the client's first message. The client starts in all supported mechanisms (RFC 4422 §3).
    First,
    /// Waiting for the account's SCRAM keys from the store.
    Finding(Claim, Pending),
    /// Waiting for the client's FAST tokens from the store.
    FindingTokens(Claim, hashed_token::Proof),
    /// Waiting for the result of the password check.
    Verifying(Claim),
    /// Waiting for the client's SCRAM proof.
    Proof(Claim, Option<ChannelBinding>, Box<ServerFinal>),
    /// The exchange has ended.
    Over,
}

/// The mechanism state that is waiting for the account's keys.
#[derive(Debug)]
enum Pending {
    Scram(Box<ServerFirst>),
    Plain(plain::Password),
    External,
}

/// Result of one step of an exchange.
#[derive(Debug)]
pub enum Outcome {
    /// Send this SASL challenge to the client and wait for its response.
    Challenge(Vec<u8>),
    /// Find the keys of an account, then call [`Exchange::found`].
    Find(KeyRequest),
    /// Look up the client's tokens and pass them to the exchange.
    FindTokens(Claim),
    /// Compare a password, which takes about a millisecond, then call [`Exchange::verified`].
    Verify(PasswordCheck),
    /// Authentication succeeded.
    Success(Success),
    /// The credentials are valid, but the client must first complete an upgrade task (XEP-0480).
    Task {
        /// Additional data with success.
        data: Option<Vec<u8>>,
        /// The name of the task.
        task: &'static str,
    },
    /// Send this task data to the client.
    TaskData(Element),
    /// The exchange has failed.
    Failure(Failure),
}

/// A request for an account's SCRAM keys.
#[derive(Clone, Debug)]
pub struct KeyRequest {
    /// The claimed identity.
    pub claim: Claim,
    /// The hash of the SCRAM mechanism. `None` for PLAIN and EXTERNAL, which can use any.
    pub hash: Option<ScramHash>,
}

/// The requested keys, or decoys if the account does not exist.
#[derive(Debug)]
pub struct FoundKeys {
    /// The account's SCRAM keys, or decoy keys.
    pub keys: ScramKeys,
    /// The hash that the keys were derived with.
    pub hash: ScramHash,
    /// Whether the account exists and has these keys. If not, they are decoys.
    pub known: bool,
}

/// A PLAIN password and the stored SCRAM keys to verify it against.
pub struct PasswordCheck {
    password: Zeroizing<String>,
    keys: ScramKeys,
    hash: ScramHash,
    known: bool,
}

/// The account and mechanism of a successful login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Success {
    /// The authenticated account.
    pub account: BareJid,
    /// Additional data with success (RFC 4422 §3.6).
    pub data: Option<Vec<u8>>,
    /// The SASL mechanism that the client used.
    pub mechanism: Mechanism,
    /// The channel binding type that the client used, if any.
    pub channel_binding: Option<ChannelBinding>,
    /// Client id, resource and token for a SASL2 client (XEP-0388).
    pub grants: LoginGrants,
}

/// Why an exchange has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The SASL error condition (RFC 6120 §6.5).
    pub condition: SaslCondition,
    /// Human-readable error text.
    pub text: Option<&'static str>,
}

// === impl Exchange ===

impl Exchange {
    /// Starts an exchange with an offered mechanism.
    ///
    /// Pass the client's initial response to [`receive`](Self::receive). If it sent none, call
    /// [`invite`](Self::invite).
    pub fn new(mechanism: Mechanism, entropy: Entropy) -> Self {
        Self {
            mechanism,
            entropy,
            state: State::First,
        }
    }

    /// The SASL mechanism of this exchange.
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Starts an exchange whose client sent no initial response, by asking for it with an empty challenge
    /// (RFC 4422 §3).
    ///
    /// ANONYMOUS needs no challenge: an absent message counts as an empty one (XEP-0175 §"Protocol Flow").
    pub fn invite(&mut self, context: &Context) -> Outcome {
        match self.mechanism {
            Mechanism::Anonymous => self.receive(context, &[]),
            _ => Outcome::Challenge(Vec::new()),
        }
    }

    /// Processes the client's next SASL message: its initial response, or its response to a challenge.
    pub fn receive(&mut self, context: &Context, message: &[u8]) -> Outcome {
        let outcome = match std::mem::replace(&mut self.state, State::Over) {
            State::First => self.first(context, message),
            State::Proof(claim, binding, scram) => match scram.finish(message) {
                Ok(data) => self.success(&claim, Some(data), binding),
                Err(error) => Err(error.into()),
            },
            State::Finding(..) | State::FindingTokens(..) | State::Verifying(_) | State::Over => {
                Err(SaslCondition::MalformedRequest.into())
            }
        };
        outcome.unwrap_or_else(Outcome::Failure)
    }

    /// Continues the exchange with the keys that [`Outcome::Find`] requested.
    pub fn found(&mut self, context: &Context, found: FoundKeys) -> Outcome {
        let State::Finding(claim, pending) = std::mem::replace(&mut self.state, State::Over) else {
            return Outcome::Failure(SaslCondition::MalformedRequest.into());
        };
        match pending {
            Pending::Scram(scram) => self.challenge(context, claim, *scram, found),
            Pending::Plain(plain::Password(password)) => {
                self.state = State::Verifying(claim);
                let FoundKeys { keys, hash, known } = found;
                Outcome::Verify(PasswordCheck {
                    password,
                    keys,
                    hash,
                    known,
                })
            }
            Pending::External => self.verdict(&claim, found.known),
        }
    }

    /// Continues after [`Outcome::FindTokens`]. On success, also returns the slot of the matching token. Checks every
    /// candidate, so that timing does not reveal which one matched.
    pub(crate) fn found_tokens(
        &mut self,
        tokens: &[TokenCandidate],
    ) -> (Outcome, Option<TokenSlot>) {
        let State::FindingTokens(claim, proof) = std::mem::replace(&mut self.state, State::Over)
        else {
            return (
                Outcome::Failure(SaslCondition::MalformedRequest.into()),
                None,
            );
        };
        let mut found = None;
        for token in tokens {
            let is_it = proof.is_of(&token.secret);
            if let (true, Some(slot), None) = (is_it, token.slot, &found) {
                found = Some((slot, proof.answer(&token.secret)));
            }
        }
        let Some((slot, answer)) = found else {
            return (Outcome::Failure(SaslCondition::NotAuthorized.into()), None);
        };
        let binding = self.mechanism.token_binding().flatten();
        let success = self.success(&claim, Some(answer), binding);
        (success.unwrap_or_else(Outcome::Failure), Some(slot))
    }

    /// Continues the exchange with the result of the password check that [`Outcome::Verify`] requested.
    pub fn verified(&mut self, right: bool) -> Outcome {
        match std::mem::replace(&mut self.state, State::Over) {
            State::Verifying(claim) => self.verdict(&claim, right),
            _ => Outcome::Failure(SaslCondition::MalformedRequest.into()),
        }
    }

    /// Handles the client's first SASL message, according to the mechanism.
    fn first(&mut self, context: &Context, message: &[u8]) -> Result<Outcome, Failure> {
        if let Some(binding) = self.mechanism.token_binding() {
            return self.first_of_token(context, binding, message);
        }
        match (self.mechanism, self.mechanism.scram_hash()) {
            (_, Some(hash)) => self.first_of_scram(context, hash, message),
            (Mechanism::External, _) => {
                let tls = context
                    .tls
                    .as_ref()
                    .ok_or(SaslCondition::InvalidMechanism)?;
                let account = external::account(message, &context.host, tls)?;
                Ok(self.find(Claim::account_of(account), None, Pending::External))
            }
            (Mechanism::Anonymous, _) => {
                anonymous::check_trace(message)?;
                let [uuid @ .., _, _, _, _, _, _, _, _] = self.entropy.0;
                let claim = Claim::user(&anonymous::localpart(uuid), &context.host);
                self.success(&claim, None, None)
            }
            _ => {
                let message = plain::Message::parse(message)?;
                let claim = Claim::user(&message.authcid, &context.host);
                claim.authorize(message.authzid.as_deref())?;
                let password = password::prepare(&message.password.0, StringUse::Query)
                    .map_err(|_| SaslCondition::NotAuthorized)?;
                let pending = Pending::Plain(plain::Password(password));
                Ok(self.find(claim, None, pending))
            }
        }
    }

    /// Handles the `initiator-msg` of a hashed-token login (draft-schmaus-kitten-sasl-ht-09).
    fn first_of_token(
        &mut self,
        context: &Context,
        binding: TokenBinding,
        message: &[u8],
    ) -> Result<Outcome, Failure> {
        let data = |binding| context.tls.as_ref()?.binding(binding);
        let data = match binding {
            None => &[],
            Some(binding) => data(binding).ok_or(SaslCondition::InvalidMechanism)?,
        };
        let message = hashed_token::Message::parse(message, data)?;
        let claim = Claim::user(&message.authcid, &context.host);
        self.state = State::FindingTokens(claim.clone(), message.proof);
        Ok(Outcome::FindTokens(claim))
    }

    /// Handles SCRAM's `client-first-message` (RFC 5802 §5).
    fn first_of_scram(
        &mut self,
        context: &Context,
        hash: ScramHash,
        message: &[u8],
    ) -> Result<Outcome, Failure> {
        let channel = Channel {
            plus: self.mechanism.is_plus(),
            plus_offered: context.offer.mechanisms().iter().any(|one| one.is_plus()),
            tls: context.tls.as_ref(),
        };
        let scram = ServerFirst::new(hash, &channel, message)?;
        let claim = Claim::user(scram.username(), &context.host);
        claim.authorize(scram.authzid())?;
        Ok(self.find(claim, Some(hash), Pending::Scram(Box::new(scram))))
    }

    /// Builds SCRAM's `server-first-message` as a challenge (RFC 5802 §5).
    fn challenge(
        &mut self,
        context: &Context,
        claim: Claim,
        scram: ServerFirst,
        found: FoundKeys,
    ) -> Outcome {
        let binding = scram.binding();
        let nonce = STANDARD.encode(self.entropy.0);
        let downgrade_hash = self
            .mechanism
            .scram_hash()
            .map(|hash| context.offer.downgrade_hash(hash));
        let (scram, message) =
            scram.answer(found.keys, found.known, &nonce, downgrade_hash.as_deref());
        self.state = State::Proof(claim, binding, Box::new(scram));
        Outcome::Challenge(message)
    }

    fn find(&mut self, claim: Claim, hash: Option<ScramHash>, pending: Pending) -> Outcome {
        self.state = State::Finding(claim.clone(), pending);
        Outcome::Find(KeyRequest { claim, hash })
    }

    fn verdict(&self, claim: &Claim, right: bool) -> Outcome {
        let verdict = if right {
            self.success(claim, None, None)
        } else {
            Err(SaslCondition::NotAuthorized.into())
        };
        verdict.unwrap_or_else(Outcome::Failure)
    }

    fn success(
        &self,
        claim: &Claim,
        data: Option<Vec<u8>>,
        channel_binding: Option<ChannelBinding>,
    ) -> Result<Outcome, Failure> {
        let account = claim
            .account()
            .cloned()
            .ok_or(SaslCondition::NotAuthorized)?;
        let mechanism = self.mechanism;
        Ok(Outcome::Success(Success {
            account,
            data,
            mechanism,
            channel_binding,
            grants: LoginGrants::default(),
        }))
    }
}

// === impl Entropy ===

impl Entropy {
    /// Draws the bytes from the operating system's random number generator.
    pub fn random() -> Result<Self, getrandom::Error> {
        let mut bytes = [0; 24];
        getrandom::fill(&mut bytes)?;
        Ok(Self(bytes))
    }
}

impl fmt::Debug for Entropy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Entropy")
    }
}

// === impl PasswordCheck ===

impl PasswordCheck {
    /// Verifies the password. Takes the same time for an unknown account.
    pub fn run(&self) -> bool {
        let right = password::verify(&self.password, self.hash, &self.keys);
        right & self.known
    }
}

impl fmt::Debug for PasswordCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordCheck")
    }
}

// === impl Failure ===

impl From<SaslCondition> for Failure {
    fn from(condition: SaslCondition) -> Self {
        Self {
            condition,
            text: None,
        }
    }
}

impl From<ScramError> for Failure {
    fn from(error: ScramError) -> Self {
        Self {
            condition: error.condition(),
            text: error.text(),
        }
    }
}
