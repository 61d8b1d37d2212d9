//! The SASL failure that a refused login gets.

use rookery_stream::SaslCondition;

use crate::SaslMechanism;
use crate::exchange::SaslFailure;
use crate::login::SaslLogin;
use crate::metrics::LoginResult;

/// A failed login: the SASL failure to send, the labels for the login metric, and whether to close
/// the stream.
pub(crate) struct LoginFailure {
    pub(crate) failure: SaslFailure,
    /// Replaces the text of `failure`.
    pub(crate) text: Option<String>,
    pub(crate) mechanism: Option<SaslMechanism>,
    pub(crate) result: LoginResult,
    pub(crate) close: bool,
    /// The cause for operators, if the condition does not tell it.
    pub(crate) cause: Option<&'static str>,
    /// Whether the failure counts against the client's address.
    pub(crate) may_be_a_guess: bool,
}

// === impl LoginFailure ===

impl From<SaslCondition> for LoginFailure {
    fn from(condition: SaslCondition) -> Self {
        Self::new(condition.into(), LoginResult::AuthFailed)
    }
}

impl From<SaslFailure> for LoginFailure {
    fn from(failure: SaslFailure) -> Self {
        let result = if failure.is_about_channel_binding() {
            LoginResult::Policy
        } else {
            LoginResult::AuthFailed
        };
        Self::new(failure, result)
    }
}

impl LoginFailure {
    pub(crate) fn new(failure: SaslFailure, result: LoginResult) -> Self {
        Self {
            failure,
            text: None,
            mechanism: None,
            result,
            close: false,
            cause: None,
            may_be_a_guess: failure.may_be_a_guess(),
        }
    }

    pub(crate) fn temporary(result: LoginResult) -> Self {
        Self::new(SaslCondition::TemporaryAuthFailure.into(), result)
    }

    /// Builds the temporary failure for a full password hashing queue (RFC 6120 §6.5.11).
    pub(super) fn busy() -> Self {
        let failure = SaslFailure {
            condition: SaslCondition::TemporaryAuthFailure,
            text: Some("the server is busy; try again later"),
            is_incompatible: false,
        };
        Self::new(failure, LoginResult::Internal)
    }

    pub(crate) fn internal() -> Self {
        Self::temporary(LoginResult::Internal)
    }
}

/// Looks up the SASL mechanism `name`, and fails unless this stream offers it. A FAST token mechanism also requires the
/// client to send `<fast/>` (XEP-0484 §"Client authenticates using FAST").
pub(super) fn require_offered_mechanism(
    login: &SaslLogin,
    name: &str,
) -> Result<SaslMechanism, LoginFailure> {
    let offer = login.offer();
    let mechanism = SaslMechanism::named(name);
    let has_token = login
        .sasl2_options()
        .is_some_and(|wishes| wishes.fast.is_some());
    let condition = match mechanism {
        Some(mechanism) if offer.mechanisms().contains(&mechanism) => return Ok(mechanism),
        Some(mechanism) if has_token && offer.tokens().contains(&mechanism) => {
            return Ok(mechanism);
        }
        Some(SaslMechanism::Plain) if !offer.is_encrypted() => SaslCondition::EncryptionRequired,
        Some(SaslMechanism::Plain) => SaslCondition::MechanismTooWeak,
        _ => SaslCondition::InvalidMechanism,
    };
    Err(LoginFailure {
        mechanism,
        ..LoginFailure::new(condition.into(), LoginResult::Policy)
    })
}
