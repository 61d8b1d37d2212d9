//! The SASL failure that a refused login gets.

use rookery_stream::SaslCondition;

use crate::SaslMechanism;
use crate::exchange::SaslFailure;
use crate::metrics::LoginResult;

/// A SASL failure, with its metric labels and whether it closes the stream.
pub(crate) struct LoginFailure {
    pub(super) failure: SaslFailure,
    pub(super) mechanism: Option<SaslMechanism>,
    pub(super) result: LoginResult,
    pub(super) close: bool,
}

// === impl LoginFailure ===

impl From<SaslCondition> for LoginFailure {
    fn from(condition: SaslCondition) -> Self {
        Self::new(condition.into(), LoginResult::AuthFailed)
    }
}

impl LoginFailure {
    pub(super) fn new(failure: SaslFailure, result: LoginResult) -> Self {
        Self {
            failure,
            mechanism: None,
            result,
            close: false,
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
        };
        Self::new(failure, LoginResult::Internal)
    }

    pub(crate) fn internal() -> Self {
        Self::temporary(LoginResult::Internal)
    }
}
