//! Constructors of `LoginFailure`, the SASL failure that a refused login gets.

use super::LoginFailure;
use crate::exchange::SaslFailure;
use crate::metrics::LoginResult;
use rookery_stream::SaslCondition;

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
