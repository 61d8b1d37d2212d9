//! `[session.client_state]`: settings for inactive clients (XEP-0352).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `[session.client_state]`: which stanzas are held back from an inactive client (XEP-0352). They are sent when it
/// becomes active, or ahead of the next important stanza.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ClientStateConfig {
    /// Whether presence is held back. Only each sender's latest presence is then delivered, except
    /// that presence from rooms is delivered in full.
    pub hold_presence: bool,
    /// Whether chat states (typing notifications) are held back. Only the latest of each sender is sent.
    pub hold_chat_states: bool,
    /// Maximum number of stanzas held for one client. Beyond it, all of them are sent.
    pub max_stanzas: usize,
    /// Maximum bytes held for one client. Beyond it, all held stanzas are sent. They count towards
    /// `session.max_outgoing_bytes`, so this is capped at half of that.
    pub max_bytes: usize,
    /// Seconds that an inactive client has to answer an acknowledgement request (XEP-0198), if less than
    /// `session.acknowledge_timeout_seconds`.
    ///
    /// A sleeping phone leaves its connection open, and gets push notifications (XEP-0357) only once that connection
    /// is found to be dead.
    pub acknowledge_timeout_seconds: u32,
}

// === impl ClientStateConfig ===

impl Default for ClientStateConfig {
    fn default() -> Self {
        Self {
            hold_presence: true,
            hold_chat_states: true,
            max_stanzas: 500,
            max_bytes: 256 * 1024,
            acknowledge_timeout_seconds: 20,
        }
    }
}
