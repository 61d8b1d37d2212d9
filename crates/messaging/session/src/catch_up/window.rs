//! How much a client may leave unread before its session defers stanzas.

use crate::config::SessionConfig;
use crate::stream_management::StreamManagementLimits;

/// An amount of stanzas, by number and size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Volume {
    pub(super) stanzas: usize,
    pub(super) bytes: usize,
}

impl Volume {
    pub(super) fn fills(self, limit: Self) -> bool {
        self.stanzas >= limit.stanzas || self.bytes >= limit.bytes
    }

    pub(super) fn add(&mut self, bytes: usize) {
        self.stanzas += 1;
        self.bytes += bytes;
    }

    pub(super) fn half(self) -> Self {
        Self {
            stanzas: self.stanzas.div_ceil(2),
            bytes: self.bytes.div_ceil(2),
        }
    }
}

impl SessionConfig {
    /// The window of a connected client: an eighth of its queue, but enough to make the server ask for an
    /// acknowledgement.
    pub(super) fn window(&self) -> Volume {
        let acks = StreamManagementLimits::default();
        let least = (acks.request_ack_after_bytes).min(self.max_outgoing_bytes / 2);
        Volume {
            stanzas: (self.max_unacknowledged_stanzas / 8).max(acks.request_ack_after_stanzas),
            bytes: (self.max_outgoing_bytes / 8).max(least).max(1),
        }
    }

    /// The unread volume at which the session also defers one-to-one messages and carbons. It exceeds the home's default
    /// window, so that the home's cheaper backlog applies first.
    pub(super) fn account_window(&self) -> Volume {
        Volume {
            stanzas: self.max_unacknowledged_stanzas / 8 * 5,
            bytes: self.max_outgoing_bytes / 8 * 5,
        }
    }

    /// The window of a client without a connection. It is small, because a node has very many of them.
    pub(super) fn detached_window(&self) -> Volume {
        Volume {
            bytes: self.max_outgoing_bytes / 64,
            ..self.window()
        }
    }
}
