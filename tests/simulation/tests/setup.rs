//! Parameters of a simulation that are fixed for a whole run.

use std::time::Duration;

/// The topology of a run, and the kinds of fault that it injects.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SimulationSetup {
    pub(crate) nodes: usize,
    /// Whether the server's queues are made so short that they overflow and reject stanzas.
    pub(crate) has_short_queues: bool,
    /// Whether clients join the rooms. Each room then also has an occupant from a remote server.
    pub(crate) has_rooms: bool,
    /// Clients use the pubsub service, the remote domain and the component.
    pub(crate) has_services: bool,
    /// Whether nodes only drain and restart, without crashes or other faults. All delivery guarantees must then hold
    /// without exception.
    pub(crate) is_graceful: bool,
    /// The names of new nodes and of the remote domain take seconds to resolve.
    pub(crate) has_slow_dns: bool,
    /// Whether the store is sometimes away, for less than its timeout, instead of failing. That excuses no error.
    pub(crate) has_outages: bool,
    /// Whether a session's window is so small that it often falls behind.
    pub(crate) has_small_window: bool,
    /// Whether clients sometimes send dozens of messages at once.
    pub(crate) has_bursts: bool,
    /// Whether all accounts are subscribed to each other's presence.
    pub(crate) has_contacts: bool,
    /// Whether a node may be starved of CPU, and may fail while another is failing.
    pub(crate) has_overlapping_faults: bool,
    /// Whether the run has the workload of room followers.
    pub(crate) has_followers: bool,
    /// Whether each account's last logout is stored (XEP-0012), and writes of records are slow.
    pub(crate) has_last_activity: bool,
}

impl SimulationSetup {
    /// Derives the setup of a randomly generated simulation from its seed.
    pub(crate) fn of(seed: u64) -> Self {
        let is_graceful = seed % 11 < 2;
        Self {
            nodes: [1, 1, 2, 3][usize::try_from(seed / 2 % 4).unwrap()],
            has_short_queues: seed % 2 == 1 && !is_graceful,
            has_rooms: is_graceful || seed.is_multiple_of(3),
            has_services: is_graceful || seed % 5 < 2,
            is_graceful,
            has_slow_dns: seed.is_multiple_of(7),
            has_outages: seed.is_multiple_of(2) && !is_graceful && seed % 13 < 4,
            has_small_window: seed % 17 < 4,
            has_bursts: seed % 19 < 3,
            has_contacts: seed % 29 < 7,
            has_overlapping_faults: seed % 23 < 5,
            has_followers: seed % 31 < 5,
            has_last_activity: false,
        }
    }

    /// How long the server waits for the store: the default, or less, so that hanging operations end within a run.
    pub(crate) fn store_timeout(self) -> Duration {
        Duration::from_secs(if self.has_outages { 60 } else { 15 })
    }
}
