//! Classification of Redis and connection errors.

use redis::{ErrorKind, RedisError, ServerError, ServerErrorKind, Value};
use rookery_storage::StoreError;

/// A failed request, classified by how to handle it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The connection is lost or unusable. Commands in flight may have run.
    Lost(String),
    /// Temporary server error; the connection is still usable.
    Later(String),
    /// `MOVED`: the slot is on another server. Refresh the slot map.
    Moved,
    /// `ASK`: the slot is migrating. Send only this request to the given server.
    Ask(String),
    /// Permanent error; a retry does not help.
    Refused(StoreError),
}

// === impl Failure ===

impl Failure {
    /// Whether a retry on the same server may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::Lost(_) | Self::Later(_))
    }

    /// Transforms the error text with a function, if the failure has a text.
    pub(crate) fn map_text(self, say: impl FnOnce(String) -> String) -> Self {
        match self {
            Self::Lost(text) => Self::Lost(say(text)),
            Self::Later(text) => Self::Later(say(text)),
            Self::Refused(StoreError::Unavailable(text)) => {
                Self::Refused(StoreError::Unavailable(say(text)))
            }
            other => other,
        }
    }

    /// Converts to the error that the caller gets when retries are exhausted.
    pub(crate) fn into_error(self) -> StoreError {
        match self {
            Self::Lost(text) | Self::Later(text) => StoreError::Unavailable(text),
            Self::Moved | Self::Ask(_) => {
                StoreError::Unavailable("Redis Cluster is migrating slots".to_owned())
            }
            Self::Refused(error) => error,
        }
    }
}

impl From<&ServerError> for Failure {
    fn from(error: &ServerError) -> Self {
        let text = match error.details() {
            Some(details) => format!("{} {details}", error.code()),
            None => error.code().to_owned(),
        };
        let text = without_arguments(text);
        match error.kind() {
            Some(ServerErrorKind::Moved) => Self::Moved,
            Some(ServerErrorKind::Ask) => {
                let to = error
                    .details()
                    .and_then(|details| details.split(' ').nth(1));
                to.map_or(Self::Moved, |to| Self::Ask(to.to_owned()))
            }
            // The primary has become a replica or lacks the Lua scripts, so reconnect.
            Some(ServerErrorKind::ReadOnly | ServerErrorKind::NoScript) => Self::Lost(text),
            Some(
                ServerErrorKind::BusyLoading
                | ServerErrorKind::TryAgain
                | ServerErrorKind::ClusterDown
                | ServerErrorKind::MasterDown,
            ) => Self::Later(text),
            _ if error.code() == "NOREPLICAS" || error.code() == "BUSY" => Self::Later(text),
            // The server closes the connection, and accepts a new one when another client has left.
            _ if text.contains("max number of clients") => Self::Lost(text),
            // The server became a replica during the wait. Before 7.0, a script's error code is inside the text.
            _ if error.code() == "UNBLOCKED" || text.contains("-READONLY ") => Self::Lost(text),
            _ if text.contains("-NOREPLICAS ") => Self::Later(text),
            _ => Self::Refused(StoreError::Unavailable(text)),
        }
    }
}

impl From<RedisError> for Failure {
    fn from(error: RedisError) -> Self {
        let text = without_arguments(error.to_string());
        match error.kind() {
            ErrorKind::Server(ServerErrorKind::Moved) => Self::Moved,
            ErrorKind::Server(ServerErrorKind::NoPerm) | ErrorKind::InvalidClientConfig => {
                Self::Refused(StoreError::Unavailable(text))
            }
            ErrorKind::Server(
                ServerErrorKind::BusyLoading
                | ServerErrorKind::TryAgain
                | ServerErrorKind::ClusterDown
                | ServerErrorKind::MasterDown,
            ) => Self::Later(text),
            _ => Self::Lost(text),
        }
    }
}

/// Strips the arguments that an "unknown command" error echoes: they may contain a password or a message.
fn without_arguments(mut text: String) -> String {
    if let Some(end) = text.find(", with args beginning with") {
        text.truncate(end);
    }
    text
}

/// Whether any reply makes the connection unusable.
pub(crate) fn is_lost(values: &[Value]) -> bool {
    let mut answers = values.iter();
    answers.any(|one| matches!(among(std::slice::from_ref(one)), Some(Failure::Lost(_))))
}

/// The first error among the replies to a request.
pub(crate) fn among(values: &[Value]) -> Option<Failure> {
    values.iter().find_map(|value| match value {
        Value::ServerError(error) => Some(Failure::from(error)),
        _ => None,
    })
}
