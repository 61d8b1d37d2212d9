//! Errors in ejabberd's two forms: an object with a code, or a bare string.

use rookery_admin::{AdminError, ErrorCode};
use serde_json::{Value, json};

/// The result of a command.
pub type CommandResult<T> = Result<T, CommandError>;

/// The ways in which an operation reports that an address is no account.
pub(crate) const NO_ACCOUNT: &[ErrorCode] = &[
    ErrorCode::AccountNotFound,
    ErrorCode::InvalidAccount,
    ErrorCode::HostNotFound,
];

/// ejabberd's message for a domain that is not served.
pub(crate) const UNKNOWN_HOST: &str = "Unknown virtual host";

/// Why a command was not carried out.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CommandError {
    status: u16,
    /// ejabberd's error code. Without one, the body is only the message.
    code: Option<u32>,
    message: String,
    cause: Option<ErrorCode>,
    /// The condition of the stanza error that caused this one.
    pub(crate) condition: Option<String>,
}

impl CommandError {
    pub(crate) fn plain(status: u16, message: impl Into<String>) -> Self {
        Self {
            status,
            code: None,
            message: message.into(),
            cause: None,
            condition: None,
        }
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::plain(400, message)
    }

    pub(crate) fn coded(status: u16, code: u32, message: impl Into<String>) -> Self {
        Self {
            code: Some(code),
            ..Self::plain(status, message)
        }
    }

    pub(crate) fn unknown_command() -> Self {
        Self::coded(
            404,
            40,
            "Endpoint not found. Rookery does not have this command; see /admin/v1/openapi.json for its own operations.",
        )
    }

    /// The API is not enabled.
    pub fn disabled() -> Self {
        Self::coded(404, 40, "this API is off; set admin.ejabberd_api.enabled")
    }

    /// The method is neither `GET` nor `POST`.
    pub fn wrong_method() -> Self {
        Self::coded(400, 40, "a command needs the method GET or POST")
    }

    /// The credentials are wrong.
    pub fn unauthenticated(reason: &str) -> Self {
        Self::coded(401, 10, reason)
    }

    /// The HTTP status code.
    pub fn status(&self) -> u16 {
        self.status
    }

    /// The code of the operation's error, if one caused this.
    pub fn cause(&self) -> Option<ErrorCode> {
        self.cause
    }

    /// The body of the response.
    pub fn body(&self) -> Value {
        match self.code {
            Some(code) => json!({ "status": "error", "code": code, "message": self.message }),
            None => json!(self.message),
        }
    }

    pub(crate) fn is_any(&self, causes: &[ErrorCode]) -> bool {
        self.cause.is_some_and(|it| causes.contains(&it))
    }
}

impl From<AdminError> for CommandError {
    fn from(error: AdminError) -> Self {
        let (status, cause, message) = (error.status(), Some(error.code()), error.to_string());
        let (status, code, condition) = match error {
            AdminError::Forbidden { .. } => (status, Some(32), None),
            AdminError::Refused {
                code, condition, ..
            } if code != ErrorCode::TooLarge => (400, None, condition),
            _ => (status, Some(0), None),
        };
        Self {
            status,
            code,
            message,
            cause,
            condition,
        }
    }
}

/// Translates the errors of an operation that ejabberd reports in its own way.
pub(crate) trait Translate<T> {
    /// Returns `None` for an error with one of these causes.
    fn unless(self, causes: &[ErrorCode]) -> CommandResult<Option<T>>;

    /// Replaces the message for one cause. A bare string has no code, so clients compare its text.
    fn reword(self, cause: ErrorCode, message: &str) -> Self;
}

impl<T> Translate<T> for CommandResult<T> {
    fn unless(self, causes: &[ErrorCode]) -> CommandResult<Option<T>> {
        match self {
            Err(error) if error.is_any(causes) => Ok(None),
            other => other.map(Some),
        }
    }

    fn reword(self, cause: ErrorCode, message: &str) -> Self {
        self.unless(&[cause])?
            .ok_or_else(|| CommandError::bad_request(message))
    }
}
