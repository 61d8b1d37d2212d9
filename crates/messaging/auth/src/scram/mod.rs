//! SCRAM, the server's side (RFC 5802, RFC 7677), without I/O and randomness.
//!
//! * `message` reads what the client sends (RFC 5802 §7);
//! * `server` is the exchange: [`ScramAwaitingKeys`], then [`ScramAwaitingProof`];
//! * `hash` has the functions `H`, `HMAC` and `Hi`.

pub(crate) mod hash;
mod message;
mod server;

pub use message::{ChannelBindingFlag, ScramClientFinal, ScramClientFirst};
pub use server::{ScramAwaitingKeys, ScramAwaitingProof, ScramChannelBindingInputs};

use rookery_stream::SaslCondition;

/// Why a SCRAM exchange failed. Most variants correspond to a `server-error-value` of RFC 5802 §7.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScramError {
    /// The client's message violates the SCRAM syntax.
    #[error("invalid encoding of a SCRAM message")]
    Syntax,
    /// The client sent a mandatory extension (`m=`). None are defined yet (RFC 5802 §5.1).
    #[error("the client requires a SCRAM extension, but the server supports none")]
    Extension,
    /// The client's channel binding flag contradicts its mechanism: the flag `p` is required with
    /// `-PLUS` and forbidden otherwise (RFC 5802 §6).
    #[error("SCRAM channel binding is required with -PLUS mechanisms, forbidden otherwise")]
    Flag,
    /// The client believes that the server offers no channel binding, but it does. An attacker may have removed the
    /// `-PLUS` mechanisms from the list (RFC 5802 §6).
    #[error("possible downgrade attack: channel binding was offered, but the client saw none")]
    Downgrade,
    /// The client chose a channel binding type that this connection does not support (RFC 5802 §6).
    #[error("the client chose a channel binding type that this connection does not support")]
    UnsupportedBinding,
    /// The client's channel binding data belongs to a different TLS session (RFC 5802 §6).
    #[error("SCRAM channel bindings don't match: client and server see different TLS sessions")]
    Mismatch,
    /// The nonce is not the one that the server sent (RFC 5802 §5.1).
    #[error("the client's SCRAM nonce differs from the one that the server sent")]
    Nonce,
    /// The proof is wrong, or there is no such user.
    #[error("invalid proof in the SCRAM exchange: wrong password or unknown user")]
    Proof,
}

// === impl ScramError ===

impl ScramError {
    /// The SASL condition to send to the client (RFC 6120 §6.5).
    pub fn condition(self) -> SaslCondition {
        match self {
            Self::Syntax | Self::Extension | Self::Flag => SaslCondition::MalformedRequest,
            Self::Downgrade
            | Self::UnsupportedBinding
            | Self::Mismatch
            | Self::Nonce
            | Self::Proof => SaslCondition::NotAuthorized,
        }
    }

    /// Human-readable error text for the client. `None` for a syntax error or a wrong proof, so that the text gives no
    /// help in guessing passwords.
    pub fn text(self) -> Option<&'static str> {
        match self {
            Self::Syntax | Self::Proof => None,
            Self::Extension => Some("mandatory SCRAM extensions are not supported"),
            Self::Flag => Some("the channel binding flag does not go with the mechanism"),
            Self::Downgrade => Some("the server does support channel binding"),
            Self::UnsupportedBinding => Some("the channel binding type is not offered"),
            Self::Mismatch => Some("the channel bindings do not match"),
            Self::Nonce => Some("the nonce is not that of this exchange"),
        }
    }
}
