//! The server's side of a SCRAM exchange (RFC 5802 §5).

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_storage::{ScramHash, ScramKeys};
use subtle::{Choice, ConstantTimeEq as _};
use zeroize::Zeroizing;

use super::ScramError;
use super::hash;
use super::message::{ChannelBindingFlag, ScramClientFinal, ScramClientFirst};
use crate::offer::{ChannelBinding, TlsAuthDetails};

/// Channel binding inputs of a SCRAM exchange.
#[derive(Clone, Copy, Debug)]
pub struct ScramChannelBindingInputs<'a> {
    /// Whether the client chose a `-PLUS` mechanism.
    pub plus: bool,
    /// Whether `-PLUS` mechanisms were offered.
    pub plus_offered: bool,
    /// The TLS session that supplies the channel binding data.
    pub tls: Option<&'a TlsAuthDetails>,
}

/// The exchange after `client-first-message`, waiting for the user's keys.
#[derive(Debug)]
pub struct ScramAwaitingKeys {
    hash: ScramHash,
    binding: Option<ChannelBinding>,
    channel_binding: String,
    client_first_bare: String,
    client_nonce: String,
    username: String,
    authzid: Option<String>,
}

/// The exchange after `server-first-message`, waiting for the client's proof.
pub struct ScramAwaitingProof {
    hash: ScramHash,
    channel_binding: String,
    nonce: String,
    /// The start of SCRAM's `AuthMessage`, the text that both sides sign. The client's final message is appended
    /// later.
    auth_message: String,
    keys: ScramKeys,
    account_exists: bool,
}

// === impl ScramChannelBindingInputs ===

impl ScramChannelBindingInputs<'_> {
    /// Validates the client's SCRAM channel binding flag (RFC 5802 §6). Returns the binding type and its data.
    fn bind(
        &self,
        flag: ChannelBindingFlag<'_>,
    ) -> Result<Option<(ChannelBinding, &[u8])>, ScramError> {
        match flag {
            ChannelBindingFlag::Unoffered if self.plus_offered => Err(ScramError::Downgrade),
            ChannelBindingFlag::Unsupported | ChannelBindingFlag::Unoffered if !self.plus => {
                Ok(None)
            }
            ChannelBindingFlag::Required(name) if self.plus => {
                let unsupported = ScramError::UnsupportedBinding;
                let binding = ChannelBinding::named(name).ok_or(unsupported)?;
                let data = self
                    .tls
                    .and_then(|tls| tls.binding(binding))
                    .ok_or(unsupported)?;
                Ok(Some((binding, data)))
            }
            _ => Err(ScramError::Flag),
        }
    }
}

// === impl ScramAwaitingKeys ===

impl ScramAwaitingKeys {
    /// Reads `client-first-message`.
    pub fn new(
        hash: ScramHash,
        channel: &ScramChannelBindingInputs<'_>,
        message: &[u8],
    ) -> Result<Self, ScramError> {
        let first = ScramClientFirst::parse(message)?;
        let bound = channel.bind(first.flag)?;
        // The client's attribute `c` must be the GS2 header plus the channel binding data, in base64 (RFC 5802 §5.1).
        let mut input = first.gs2_header.as_bytes().to_vec();
        input.extend_from_slice(bound.map_or(&[], |(_, data)| data));
        Ok(Self {
            hash,
            binding: bound.map(|(binding, _)| binding),
            channel_binding: STANDARD.encode(input),
            client_first_bare: first.bare.to_owned(),
            client_nonce: first.nonce.to_owned(),
            username: first.username,
            authzid: first.authzid,
        })
    }

    /// The user name that the client sent, unescaped but not yet normalised with SASLprep.
    pub fn username(&self) -> &str {
        &self.username
    }

    /// The authorization identity that the client sent, unescaped but not yet normalised.
    pub fn authzid(&self) -> Option<&str> {
        self.authzid.as_deref()
    }

    /// The type of channel binding that the client uses.
    pub fn binding(&self) -> Option<ChannelBinding> {
        self.binding
    }

    /// Builds SCRAM's `server-first-message`.
    ///
    /// `nonce` is the server's part of the nonce: printable ASCII without commas, never used before. `downgrade_hash`
    /// goes into the attribute `h` (XEP-0474). If the user is not `known`, the keys are fakes and every proof fails.
    pub fn answer(
        self,
        keys: ScramKeys,
        known: bool,
        nonce: &str,
        downgrade_hash: Option<&str>,
    ) -> (ScramAwaitingProof, Vec<u8>) {
        let nonce = self.client_nonce + nonce;
        let salt = STANDARD.encode(&keys.salt);
        let mut message = format!("r={nonce},s={salt},i={}", keys.iterations);
        if let Some(downgrade_hash) = downgrade_hash {
            message.push_str(",h=");
            message.push_str(downgrade_hash);
        }
        let next = ScramAwaitingProof {
            hash: self.hash,
            channel_binding: self.channel_binding,
            nonce,
            auth_message: format!("{},{message}", self.client_first_bare),
            keys,
            account_exists: known,
        };
        (next, message.into_bytes())
    }
}

// === impl ScramAwaitingProof ===

impl ScramAwaitingProof {
    /// Verifies `client-final-message`, and returns `server-final-message` if the proof is valid.
    pub fn finish(self, message: &[u8]) -> Result<Vec<u8>, ScramError> {
        let last = ScramClientFinal::parse(message)?;
        if last.channel_binding != self.channel_binding {
            return Err(ScramError::Mismatch);
        }
        if last.nonce != self.nonce {
            return Err(ScramError::Nonce);
        }
        let auth_message = [self.auth_message.as_str(), last.without_proof].join(",");
        if !self.is_proven(&last.proof, auth_message.as_bytes()) {
            return Err(ScramError::Proof);
        }
        let signature = hash::hmac(self.hash, &self.keys.server_key, auth_message.as_bytes());
        Ok(format!("v={}", STANDARD.encode(signature)).into_bytes())
    }

    /// Whether the proof was made with the account's client key (RFC 5802 §3). Takes the same time for unknown users.
    fn is_proven(&self, proof: &[u8], auth_message: &[u8]) -> bool {
        let signature = hash::hmac(self.hash, &self.keys.stored_key, auth_message);
        let client_key: Zeroizing<Vec<u8>> =
            Zeroizing::new(signature.iter().zip(proof).map(|(s, p)| s ^ p).collect());
        let stored_key = hash::h(self.hash, &client_key);
        let proven = stored_key.ct_eq(&self.keys.stored_key);
        let whole = Choice::from(u8::from(proof.len() == signature.len()));
        (proven & whole & Choice::from(u8::from(self.account_exists))).into()
    }
}

impl fmt::Debug for ScramAwaitingProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramAwaitingProof")
            .field("hash", &self.hash)
            .finish_non_exhaustive()
    }
}
