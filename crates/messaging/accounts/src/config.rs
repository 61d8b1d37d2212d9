//! `[router]`: limits and policies of accounts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `[router]`: limits and policies for each account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct RouterConfig {
    /// Maximum resources that one account may have connected at once. Further binds are refused with
    /// `resource-constraint` (RFC 6120 §7.6.2.1).
    pub sessions_per_account: usize,
    /// What happens when a client binds a resource that another session holds (RFC 6120 §7.7.2.2).
    /// `terminate-old`: the old session ends. `deny-new`: the new client gets `conflict`.
    /// `new-resource`: the server picks another resource for it. A session that has lost its
    /// connection is always replaced.
    #[schemars(extend("x-reload" = false))]
    pub resource_conflict: BindConflictPolicy,
    /// Policy for IQ requests to a full JID from senders who may not see its presence (RFC 6121 §8.5.3.1).
    pub iq_from_strangers: StrangerIqPolicy,
    /// Whether remote JIDs with emoji in their localpart may send chat messages and subscription requests, and use rooms.
    /// Remote rooms and components with such JIDs always work.
    pub remote_emoji_jids: bool,
    /// Maximum contacts in one roster.
    pub roster_items: usize,
    /// Maximum groups of one contact.
    pub roster_groups: usize,
    /// Maximum length of a contact's or group's name, in bytes.
    pub roster_name_bytes: usize,
    /// Maximum total size of the names and groups in one roster, in bytes. A change that exceeds this or
    /// `roster_items` gets `resource-constraint`.
    pub roster_bytes: usize,
    /// Maximum pending subscription requests for one account (RFC 6121 §3.1.3). At the limit, the
    /// server makes room by dropping the requests of blocked senders, or else one request from the
    /// domain that has sent the most. If none can be dropped, the new request gets
    /// `resource-constraint`.
    pub subscription_requests: usize,
    /// Offline messages that one sender may leave for an account (XEP-0160). Senders who are not its contacts may leave ten
    /// times as many together. Further messages are still delivered if the account archives them, until 100,000 wait. All
    /// others bounce with `service-unavailable`. Messages that arrived while a client was online do not count.
    pub offline_messages: usize,
    /// Total size of the offline messages that one sender may leave for an account, in bytes. It applies like
    /// `offline_messages`.
    pub offline_bytes: u64,
    /// Seconds for which a client counts as in use after its user has written a message. While one
    /// client is in use, the account's other devices get no push notifications (XEP-0357). A client
    /// that reports its state (XEP-0352) is in use whenever it is active. A client that is `away`
    /// or `xa` is never in use. With 0, other devices are always notified.
    pub active_client_seconds: u64,
    /// Milliseconds for which an overloaded node lets a stanza queue before it is stored and delivered. The node reads
    /// only as many stanzas as it finishes in this time, and the rest waits in the senders' sockets. Raise it if a
    /// message takes longer than this on an idle node. 0 turns the limit off.
    pub overload_delay_ms: u16,
    /// Maximum stored messages that one client has been sent and has not confirmed. Further ones wait in the store,
    /// and follow at the client's pace. Keep it well below `session.max_unacknowledged_stanzas`.
    pub window_messages: usize,
    /// Maximum size of those messages, in bytes. Keep it well below `session.max_outgoing_bytes`.
    pub window_bytes: usize,
    /// A copy of `session.max_outgoing_bytes`, into which a page of offline messages must fit.
    #[serde(skip)]
    pub session_queue_bytes: Option<usize>,
    /// Maximum stanzas queued for one account while its data is read or written. Further ones get
    /// `resource-constraint`. Keep it well above `session.max_in_flight_stanzas` and
    /// `federation.in_flight_stanzas`, so that a single fast sender is slowed down instead of
    /// refused. Also leave room for a closing s2s stream, which can deliver up to 1 MiB of buffered
    /// stanzas at once.
    pub waiting_stanzas: usize,
    /// Maximum bytes of stanzas queued for one account while its data is read or written. Further
    /// ones get `resource-constraint`. Keep it well above `session.max_in_flight_bytes` and
    /// `federation.in_flight_bytes`.
    pub waiting_bytes: usize,
    /// Maximum bytes of presence, IQ results and errors that one worker thread buffers for another
    /// that is overloaded. The excess is dropped, and counted in `rookery_limits_exceeded_total`.
    /// Messages and IQ requests are never buffered: they get `resource-constraint`.
    pub cross_thread_bytes: usize,
    /// Maximum accounts without a session that each worker thread keeps in memory.
    pub idle_accounts: usize,
}

/// Policy for a client that binds a resource which another session holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum BindConflictPolicy {
    /// The old session ends with the stream error `conflict`, and the new one gets the resource.
    TerminateOld,
    /// The new session gets the stanza error `conflict`, and the old one stays.
    DenyNew,
    /// The new session gets another resource, made by the server.
    NewResource,
}

/// Policy for IQ requests to a full JID from senders who neither subscribe to its presence nor have its directed
/// presence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StrangerIqPolicy {
    /// Deliver them to the client. Rooms, file transfers and calls rely on this.
    Deliver,
    /// Answer them with `service-unavailable`, as if the resource were offline.
    Refuse,
}

/// The allowance of each sender of offline messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OfflineStorageLimits {
    pub(crate) messages: usize,
    pub(crate) bytes: u64,
}

/// How many stored messages a session may have unconfirmed before it falls behind.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeliveryWindow {
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
}

// === impl DeliveryWindow ===

impl DeliveryWindow {
    pub(crate) fn half(self) -> Self {
        Self {
            messages: self.messages.div_ceil(2),
            bytes: self.bytes.div_ceil(2),
        }
    }
}

// === impl RouterConfig ===

impl RouterConfig {
    /// The window of each session. It has room for at least one message.
    pub(crate) fn window(&self) -> DeliveryWindow {
        DeliveryWindow {
            messages: self.window_messages.max(1),
            bytes: self.window_bytes.max(1),
        }
    }

    /// The further window for the messages of subscribed rooms.
    pub(crate) fn room_window(&self) -> DeliveryWindow {
        let mut window = self.window();
        window.bytes = window
            .bytes
            .min(self.session_queue_bytes.map_or(usize::MAX, |it| it / 2));
        window.half().half()
    }

    /// The allowance of each sender of offline messages.
    pub(crate) fn offline_limit(&self) -> OfflineStorageLimits {
        OfflineStorageLimits {
            messages: self.offline_messages,
            bytes: self.offline_bytes,
        }
    }
}

impl Default for RouterConfig {
    fn default() -> Self {
        Self {
            sessions_per_account: 100,
            resource_conflict: BindConflictPolicy::TerminateOld,
            iq_from_strangers: StrangerIqPolicy::Deliver,
            remote_emoji_jids: true,
            roster_items: 1000,
            roster_groups: 50,
            roster_name_bytes: 1023,
            roster_bytes: 512 * 1024,
            subscription_requests: 200,
            offline_messages: 1000,
            offline_bytes: 4 * 1024 * 1024,
            active_client_seconds: 120,
            overload_delay_ms: 100,
            window_messages: 5000,
            window_bytes: 2 * 1024 * 1024,
            session_queue_bytes: None,
            waiting_stanzas: 16_000,
            waiting_bytes: 8 * 1024 * 1024,
            cross_thread_bytes: 64 * 1024 * 1024,
            idle_accounts: 10_000,
        }
    }
}
