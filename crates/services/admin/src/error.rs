//! Why an administration request was not carried out.

use rookery_auth::AccountError;
use rookery_stanza::{StanzaError, StanzaErrorType};
use rookery_storage::StoreError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The result of an operation.
pub type AdminResult<T> = Result<T, AdminError>;

/// The cause of an error, for programs. Codes keep their meaning, and later versions may add others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    /// The field named in `field` is missing, unknown or invalid.
    InvalidField,
    /// The JID is not a valid name for an account.
    InvalidAccount,
    /// The password cannot be used.
    InvalidPassword,
    /// The host, room, affiliation or room option in `field` is not valid.
    InvalidValue,
    /// The token is missing, unknown, revoked or expired.
    Unauthenticated,
    /// The token lacks the role or the host.
    Forbidden,
    /// There is no such operation.
    UnknownOperation,
    /// The operation needs the method in the header `Allow`.
    WrongMethod,
    /// The account exists already.
    AccountExists,
    /// There is no such account.
    AccountNotFound,
    /// The domain is already a host or a service.
    HostExists,
    /// The store has data of the domain. Repeat the request with `keep` or `erase`.
    HostHasData,
    /// The host is not served here.
    HostNotFound,
    /// The host is suspended.
    HostSuspended,
    /// The host can be changed only in the configuration file.
    HostInConfiguration,
    /// The room exists already.
    RoomExists,
    /// There is no such room.
    RoomNotFound,
    /// Another object, such as a token, exists already.
    AlreadyExists,
    /// Another object, such as a file or an invitation, does not exist.
    NotFound,
    /// The name is reserved.
    NameReserved,
    /// A quota or a limit is reached.
    LimitReached,
    /// The operation needs a feature that is not configured.
    NotEnabled,
    /// The link is unknown, used or expired.
    InvalidLink,
    /// `after` is no longer valid; start again.
    CursorExpired,
    /// The state of the cluster or the node does not allow this.
    ClusterState,
    /// The stanza was answered with the XMPP error in `condition`.
    StanzaError,
    /// The request's body is too large.
    TooLarge,
    /// Repeat the request with `confirmed`.
    Unconfirmed,
    /// Nothing was done. Repeat the request after `Retry-After` seconds.
    Busy,
    /// Retry later. The request may have taken effect.
    Failed,
    /// The request was refused for another reason.
    #[default]
    #[serde(other)]
    Refused,
}

/// The body of an error response.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "AdminError")]
pub(crate) struct ErrorResponse<'a> {
    #[serde(flatten)]
    error: &'a AdminError,
    code: ErrorCode,
}

/// Why a request was not carried out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, thiserror::Error)]
#[serde(tag = "answer", rename_all = "snake_case")]
pub enum AdminError {
    /// The request is invalid, not allowed or not needed. Nothing was changed, and a retry will not help.
    #[error("{reason}")]
    Refused {
        /// Why the request was refused, and what to do.
        reason: String,
        /// The request's field that is missing or invalid.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        field: Option<String>,
        /// The condition of a stanza error (RFC 6120 §8.3.3), such as `service-unavailable`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        condition: Option<String>,
        /// The cause. [`ErrorCode::response`] serialises it.
        #[serde(default, skip_serializing)]
        #[schemars(skip)]
        code: ErrorCode,
    },
    /// The caller lacks permission.
    #[error("{reason}")]
    Forbidden {
        /// The missing permission.
        reason: String,
    },
    /// The operation is irreversible: repeat the request with `confirmed`.
    #[error("{consequence}")]
    Unconfirmed {
        /// The consequences of confirming.
        consequence: String,
    },
    /// The operation failed; a retry may succeed.
    #[error("{reason}")]
    Failed {
        /// Why the operation failed, and what to do.
        reason: String,
    },
    /// The node is overloaded. Nothing was done, so the request can safely be repeated.
    #[error("{reason}")]
    Busy {
        /// What the node waits for.
        reason: String,
    },
    /// A command opened the store itself, but the operation needs a running server.
    #[error("no server answers here, and this command needs one: run it on a running node")]
    #[serde(skip)]
    NoServer,
}

impl ErrorCode {
    /// Refuses a valid request that cannot be carried out.
    pub fn refuse(self, reason: impl Into<String>) -> AdminError {
        AdminError::Refused {
            reason: reason.into(),
            field: None,
            condition: None,
            code: self,
        }
    }

    /// Refuses a request because of one field.
    pub fn refuse_field(self, field: &str, reason: impl Into<String>) -> AdminError {
        AdminError::Refused {
            reason: reason.into(),
            field: Some(field.to_owned()),
            condition: None,
            code: self,
        }
    }

    /// The body of the HTTP response for an error with this code.
    pub fn response(self, error: &AdminError) -> impl Serialize {
        ErrorResponse { error, code: self }
    }

    /// The HTTP status code.
    pub fn status(self) -> u16 {
        match self {
            Self::InvalidField
            | Self::InvalidAccount
            | Self::InvalidPassword
            | Self::InvalidValue => 400,
            Self::Unauthenticated => 401,
            Self::Forbidden => 403,
            Self::UnknownOperation => 404,
            Self::WrongMethod => 405,
            Self::TooLarge => 413,
            Self::Unconfirmed => 428,
            Self::Busy => 429,
            Self::Failed => 503,
            _ => 409,
        }
    }
}

impl AdminError {
    /// A valid request that cannot be carried out, if no [`ErrorCode`] names the cause.
    pub fn refused(reason: impl Into<String>) -> Self {
        ErrorCode::Refused.refuse(reason)
    }

    /// A request with a missing or invalid field.
    pub fn invalid(field: &str, problem: impl std::fmt::Display) -> Self {
        ErrorCode::InvalidField.refuse_field(field, format!("{field}: {problem}"))
    }

    /// Like [`Self::invalid`], for a value that commands report as refused, not as a usage error.
    pub fn invalid_value(field: &str, problem: impl std::fmt::Display) -> Self {
        ErrorCode::InvalidValue.refuse_field(field, format!("{field}: {problem}"))
    }

    /// A failure that a retry may overcome.
    pub fn failed(reason: impl Into<String>) -> Self {
        Self::Failed {
            reason: reason.into(),
        }
    }

    /// An operation needs all nodes, and this one did not answer.
    pub fn node_missing(node: u64) -> Self {
        Self::failed(format!(
            "node {node} did not answer, or runs an older version; try again when it is back, upgraded or declared dead"
        ))
    }

    /// The cause, for programs.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Refused { code, .. } => *code,
            Self::Forbidden { .. } => ErrorCode::Forbidden,
            Self::Unconfirmed { .. } => ErrorCode::Unconfirmed,
            Self::Busy { .. } => ErrorCode::Busy,
            Self::Failed { .. } | Self::NoServer => ErrorCode::Failed,
        }
    }

    /// The HTTP status code.
    pub fn status(&self) -> u16 {
        self.code().status()
    }
}

impl From<AccountError> for AdminError {
    fn from(error: AccountError) -> Self {
        let reason = error.to_string();
        match error {
            AccountError::Store(_)
            | AccountError::Directory(_)
            | AccountError::Hashing(_)
            | AccountError::Randomness(_) => Self::failed(reason),
            AccountError::Address(_) | AccountError::NoLocalpart => {
                ErrorCode::InvalidAccount.refuse_field("jid", format!("jid: {reason}"))
            }
            AccountError::Password(_) | AccountError::Keys(_) => {
                ErrorCode::InvalidPassword.refuse_field("password", reason)
            }
            AccountError::UnknownHost(_) => ErrorCode::HostNotFound.refuse(reason),
            AccountError::Exists | AccountError::Replaced => {
                ErrorCode::AccountExists.refuse(reason)
            }
            AccountError::Reserved => ErrorCode::NameReserved.refuse(reason),
            AccountError::InvalidLink => ErrorCode::InvalidLink.refuse(reason),
            AccountError::HostFull(_) => ErrorCode::LimitReached.refuse(reason),
            AccountError::External | AccountError::NotExternal => Self::refused(reason),
            AccountError::NoSuchAccount | AccountError::Refused(_) => {
                ErrorCode::AccountNotFound.refuse(reason)
            }
        }
    }
}

impl From<StoreError> for AdminError {
    fn from(error: StoreError) -> Self {
        Self::failed(error.to_string())
    }
}

impl From<StanzaError> for AdminError {
    fn from(error: StanzaError) -> Self {
        let reason = format!("the stanza was answered with the error {error}");
        if error.error_type == StanzaErrorType::Wait {
            Self::failed(reason)
        } else {
            Self::Refused {
                reason,
                field: None,
                condition: Some(error.condition.as_str().to_owned()),
                code: ErrorCode::StanzaError,
            }
        }
    }
}

impl From<serde_json::Error> for AdminError {
    fn from(error: serde_json::Error) -> Self {
        Self::failed(format!(
            "cannot convert JSON ({error}); use the same version of rookery everywhere"
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn errors_of_older_and_newer_servers_are_understood() {
        for body in [
            json!({"answer": "refused", "reason": "no"}),
            json!({"answer": "refused", "reason": "no", "code": "new"}),
        ] {
            assert_eq!(
                AdminError::deserialize(body).unwrap(),
                AdminError::refused("no")
            );
        }
    }

    #[test]
    fn the_manual_lists_every_code_with_its_status() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../docs/operations/backend.md"
        );
        let manual = std::fs::read_to_string(path).unwrap();
        let schema = schemars::schema_for!(ErrorCode).to_value();
        for variant in schema["oneOf"].as_array().unwrap() {
            let code = &variant["const"];
            let status = ErrorCode::deserialize(code).unwrap().status();
            let row = format!("| {status} | `{}` |", code.as_str().unwrap());
            assert!(manual.contains(&row), "{row}");
        }
    }
}
