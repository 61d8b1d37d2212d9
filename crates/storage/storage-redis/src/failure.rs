//! Classification of Redis and connection errors.

use redis::{ErrorKind, RedisError, ServerError, ServerErrorKind, Value};
use rookery_storage::StoreError;

/// A failed request, classified by how to handle it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RedisFailure {
    /// The connection is lost or unusable. Commands in flight may have run.
    ConnectionLost(String),
    /// Temporary server error; the connection is still usable.
    Temporary(String),
    /// `MOVED`: the slot is on another server. Refresh the slot map.
    Moved,
    /// `ASK`: the slot is migrating. Send only this request to the given server.
    Ask(String),
    /// Permanent error; a retry does not help.
    Permanent(StoreError),
}

// === impl RedisFailure ===

impl RedisFailure {
    /// Whether a retry on the same server may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::ConnectionLost(_) | Self::Temporary(_))
    }

    /// Transforms the error text with a function, if the failure has a text.
    pub(crate) fn map_text(self, say: impl FnOnce(String) -> String) -> Self {
        match self {
            Self::ConnectionLost(text) => Self::ConnectionLost(say(text)),
            Self::Temporary(text) => Self::Temporary(say(text)),
            Self::Permanent(StoreError::Unavailable(text)) => {
                Self::Permanent(StoreError::Unavailable(say(text)))
            }
            other => other,
        }
    }

    /// Converts to the error that the caller gets when retries are exhausted.
    pub(crate) fn into_error(self) -> StoreError {
        match self {
            Self::ConnectionLost(text) | Self::Temporary(text) => StoreError::Unavailable(text),
            Self::Moved | Self::Ask(_) => {
                StoreError::Unavailable("Redis Cluster is migrating slots".to_owned())
            }
            Self::Permanent(error) => error,
        }
    }
}

impl From<&ServerError> for RedisFailure {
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
            Some(ServerErrorKind::ReadOnly | ServerErrorKind::NoScript) => {
                Self::ConnectionLost(text)
            }
            Some(
                ServerErrorKind::BusyLoading
                | ServerErrorKind::TryAgain
                | ServerErrorKind::ClusterDown
                | ServerErrorKind::MasterDown,
            ) => Self::Temporary(text),
            _ if error.code() == "NOREPLICAS" || error.code() == "BUSY" => Self::Temporary(text),
            // Redis is at its client limit and closes this connection. Reconnecting works once another client has
            // left.
            _ if text.contains("max number of clients") => Self::ConnectionLost(text),
            // The primary was demoted to a replica, so reconnect. A demotion makes `WAIT` fail with
            // `UNBLOCKED`, and writes with `READONLY`. Look for `READONLY` in the error text,
            // because before Redis 7.0 a Lua script does not return it as the error code.
            _ if error.code() == "UNBLOCKED" || text.contains("-READONLY ") => {
                Self::ConnectionLost(text)
            }
            _ if text.contains("-NOREPLICAS ") => Self::Temporary(text),
            _ => Self::Permanent(StoreError::Unavailable(text)),
        }
    }
}

impl From<RedisError> for RedisFailure {
    fn from(error: RedisError) -> Self {
        let text = without_arguments(error.to_string());
        match error.kind() {
            ErrorKind::Server(ServerErrorKind::Moved) => Self::Moved,
            ErrorKind::Server(ServerErrorKind::NoPerm) | ErrorKind::InvalidClientConfig => {
                Self::Permanent(StoreError::Unavailable(text))
            }
            ErrorKind::Server(
                ServerErrorKind::BusyLoading
                | ServerErrorKind::TryAgain
                | ServerErrorKind::ClusterDown
                | ServerErrorKind::MasterDown,
            ) => Self::Temporary(text),
            _ => Self::ConnectionLost(text),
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
pub(crate) fn is_connection_lost(values: &[Value]) -> bool {
    let mut answers = values.iter();
    answers.any(|one| {
        matches!(
            first_error(std::slice::from_ref(one)),
            Some(RedisFailure::ConnectionLost(_))
        )
    })
}

/// The first error among the replies to a request.
pub(crate) fn first_error(values: &[Value]) -> Option<RedisFailure> {
    values.iter().find_map(|value| match value {
        Value::ServerError(error) => Some(RedisFailure::from(error)),
        _ => None,
    })
}
