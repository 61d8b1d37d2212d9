//! `[session]`: per-client queue limits, and how long a session outlives its connection.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::client_state;
use crate::stream_management::StreamManagementLimits;

/// Upper limit of every timeout: one day, in seconds.
const MAX_TIMEOUT_SECONDS: u32 = 86_400;

/// The default of `resume_timeout_seconds`.
pub(crate) const DEFAULT_RESUME_TIMEOUT: u32 = 600;

/// `[session]`: bounds on one client's session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct SessionConfig {
    /// Maximum bytes queued for a client that reads slowly or does not acknowledge (XEP-0198).
    ///
    /// Once an eighth of it is unread, or a 64th for a client without a connection, the messages of this server's rooms
    /// wait in the store, and only the latest presence is kept. Beyond the maximum the client is disconnected with
    /// `policy-violation`, and its undelivered messages go to its other sessions or to offline storage.
    pub max_outgoing_bytes: usize,
    /// Maximum number of one client's stanzas in flight inside the server. At the limit, the server stops reading from
    /// the client.
    pub max_in_flight_stanzas: usize,
    /// Maximum bytes of one client's stanzas in flight inside the server. At the limit, the server stops reading from
    /// the client.
    pub max_in_flight_bytes: usize,
    /// Seconds for which a session stays resumable (XEP-0198) after its connection is lost, up to a day. A client may
    /// ask for less. 0 turns resumption off.
    ///
    /// Stanzas that arrive meanwhile are queued within the limits of this section.
    #[schemars(extend("x-reload" = false))]
    pub resume_timeout_seconds: u32,
    /// A longer `resume_timeout_seconds`, up to a day, for a session that has enabled push
    /// notifications (XEP-0357) and joined a room on another server or a component. Such a room causes push
    /// notifications only while the session is still in it. It does not apply if
    /// `resume_timeout_seconds` is below 600, or if the client asks for less than 600 seconds. 0
    /// turns it off.
    pub push_resume_timeout_seconds: u32,
    /// Maximum number of stanzas that a client may leave unacknowledged (XEP-0198). Exceeding it
    /// has the same effect as exceeding `max_outgoing_bytes`.
    pub max_unacknowledged_stanzas: usize,
    /// Seconds that a client has to answer an acknowledgement request (XEP-0198). After that its connection counts as
    /// lost.
    pub acknowledge_timeout_seconds: u32,
    /// Maximum number of detached sessions (resumable, without a connection) on this node. At the
    /// limit, a session that loses its connection ends at once.
    pub max_detached: usize,
    /// Maximum bytes queued for all detached sessions together. A session that would exceed it ends.
    pub max_detached_bytes: usize,
    /// Maximum number of detached sessions of one account. Beyond it, the one that has been detached longest ends.
    pub max_detached_per_account: usize,
    /// Which stanzas are held back from inactive clients (XEP-0352).
    pub client_state: client_state::ClientStateConfig,
}

/// A `[session]` setting whose value is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} must be {allowed}")]
pub struct SessionConfigError {
    /// The name of the invalid setting.
    pub key: &'static str,
    /// The allowed range.
    pub allowed: &'static str,
}

// === impl SessionConfig ===

impl Default for SessionConfig {
    fn default() -> Self {
        Self {
            max_outgoing_bytes: 4 * 1024 * 1024,
            max_in_flight_stanzas: 512,
            max_in_flight_bytes: 4 * 1024 * 1024,
            resume_timeout_seconds: DEFAULT_RESUME_TIMEOUT,
            push_resume_timeout_seconds: MAX_TIMEOUT_SECONDS,
            max_unacknowledged_stanzas: 10_000,
            acknowledge_timeout_seconds: 60,
            max_detached: 100_000,
            max_detached_bytes: 512 * 1024 * 1024,
            max_detached_per_account: 10,
            client_state: client_state::ClientStateConfig::default(),
        }
    }
}

impl SessionConfig {
    /// Checks that the `[session]` settings are within their allowed ranges.
    ///
    /// # Errors
    /// The first value that is out of bounds.
    pub fn validate(&self) -> Result<(), SessionConfigError> {
        let check = |holds: bool, key, allowed| {
            if holds {
                Ok(())
            } else {
                Err(SessionConfigError { key, allowed })
            }
        };
        check(
            self.resume_timeout_seconds <= MAX_TIMEOUT_SECONDS,
            "resume_timeout_seconds",
            "0 to 86400",
        )?;
        check(
            self.push_resume_timeout_seconds <= MAX_TIMEOUT_SECONDS,
            "push_resume_timeout_seconds",
            "0 to 86400",
        )?;
        check(
            (1..=MAX_TIMEOUT_SECONDS).contains(&self.acknowledge_timeout_seconds),
            "acknowledge_timeout_seconds",
            "1 to 86400",
        )?;
        check(
            self.client_state.acknowledge_timeout_seconds >= 1,
            "client_state.acknowledge_timeout_seconds",
            "at least 1",
        )?;
        check(
            self.max_unacknowledged_stanzas >= 100,
            "max_unacknowledged_stanzas",
            "at least 100",
        )?;
        check(
            self.max_detached_per_account >= 1,
            "max_detached_per_account",
            "at least 1",
        )
    }

    /// Caps `client_state.max_bytes` at half of `max_outgoing_bytes`, because stanzas held for an
    /// inactive client count against both.
    pub(crate) fn with_capped_held_bytes(mut self) -> Self {
        let most = self.max_outgoing_bytes / 2;
        self.client_state.max_bytes = self.client_state.max_bytes.min(most);
        self
    }

    /// For how many seconds a stream can be resumed after its connection is lost; `None` if resumption is off.
    pub fn resumption(&self) -> Option<u32> {
        (self.resume_timeout_seconds > 0).then_some(self.resume_timeout_seconds)
    }

    /// The acknowledgement timeout for an active or an inactive client.
    pub(crate) fn ack_timeout(&self, is_active: bool) -> Duration {
        let (all, inactive) = (
            self.acknowledge_timeout_seconds,
            self.client_state.acknowledge_timeout_seconds,
        );
        let seconds = if is_active { all } else { all.min(inactive) };
        Duration::from_secs(seconds.into())
    }

    /// The limits for stream management.
    pub(crate) fn limits(&self) -> StreamManagementLimits {
        StreamManagementLimits {
            stanzas: self.max_unacknowledged_stanzas,
            bytes: self.max_outgoing_bytes,
            ack_timeout: self.ack_timeout(true),
            ..StreamManagementLimits::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_out_of_range_value_is_reported_with_its_key() {
        assert_eq!(SessionConfig::default().validate(), Ok(()));
        let config = SessionConfig {
            resume_timeout_seconds: MAX_TIMEOUT_SECONDS + 1,
            ..SessionConfig::default()
        };
        let error = config.validate().unwrap_err().to_string();
        assert_eq!(error, "resume_timeout_seconds must be 0 to 86400");
    }

    #[test]
    fn the_csi_buffer_is_at_most_half_of_the_outgoing_limit() {
        let with = |max_outgoing_bytes| {
            let config = SessionConfig {
                max_outgoing_bytes,
                ..SessionConfig::default()
            };
            assert_eq!(config.validate(), Ok(()));
            config.with_capped_held_bytes().client_state.max_bytes
        };
        let usual = client_state::ClientStateConfig::default().max_bytes;
        assert_eq!([with(4 * 1024 * 1024), with(100_000)], [usual, 50_000]);
    }
}
