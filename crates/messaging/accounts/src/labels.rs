//! Metric labels for the routing outcome of stanzas and the state of sessions.

use rookery_stanza::payload::client_state::ClientState;
use rookery_telemetry::label;

label! {
    /// The routing outcome of a stanza.
    pub enum RoutingOutcome("outcome") {
        /// Delivered to a session, or answered by the server.
        Local = "local",
        /// Written to the component that serves its domain.
        Component = "component",
        /// Stored for an offline account.
        Offline = "offline",
        /// Forwarded to the node that owns the recipient's account, which takes responsibility for the stanza.
        Node = "node",
        /// Returned to the sender with an error.
        Bounced = "bounced",
        /// Dropped silently, as a standard requires or allows.
        Dropped = "dropped_policy",
    }
}

label! {
    /// The state of a session.
    pub enum SessionStateLabel("state") {
        /// A client is connected.
        Active = "active",
        /// A client is connected and inactive (XEP-0352).
        Inactive = "inactive",
        /// A client has lost its connection, and may resume its stream (XEP-0198).
        Detached = "detached",
    }
}

impl From<ClientState> for SessionStateLabel {
    fn from(state: ClientState) -> Self {
        match state {
            ClientState::Active => Self::Active,
            ClientState::Inactive => Self::Inactive,
        }
    }
}
