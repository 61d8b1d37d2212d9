//! The failure of a SASL exchange.

use rookery_stream::SaslCondition;

use crate::scram::ScramError;

/// Why an exchange has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SaslFailure {
    /// The SASL error condition (RFC 6120 §6.5).
    pub condition: SaslCondition,
    /// Human-readable error text.
    pub text: Option<&'static str>,
    /// Whether the mechanism failed before it tested a credential, because the two sides are incompatible.
    pub is_incompatible: bool,
}

impl SaslFailure {
    /// Whether the two sides disagree about channel binding (RFC 5802 §6).
    pub(crate) fn is_about_channel_binding(self) -> bool {
        self.is_incompatible && self.condition == SaslCondition::NotAuthorized
    }

    /// Whether the client may have been guessing a password or a token.
    pub(crate) fn may_be_a_guess(self) -> bool {
        use SaslCondition::{CredentialsExpired, NotAuthorized};
        !self.is_incompatible && matches!(self.condition, NotAuthorized | CredentialsExpired)
    }
}

impl From<SaslCondition> for SaslFailure {
    fn from(condition: SaslCondition) -> Self {
        Self {
            condition,
            text: None,
            is_incompatible: false,
        }
    }
}

impl From<ScramError> for SaslFailure {
    fn from(error: ScramError) -> Self {
        Self {
            condition: error.condition(),
            text: error.text(),
            is_incompatible: !matches!(error, ScramError::Nonce | ScramError::Proof),
        }
    }
}
