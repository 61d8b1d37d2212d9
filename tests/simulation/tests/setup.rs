//! Parameters of a simulation that are fixed for a whole run.

/// The topology of a run, and the kinds of fault that it injects.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Setup {
    pub(crate) nodes: usize,
    /// Queues are short, so that stanzas are refused.
    pub(crate) has_short_queues: bool,
    /// Clients join the rooms, and a user of another server is in each.
    pub(crate) has_rooms: bool,
    /// Clients use the pubsub service, the remote domain and the component.
    pub(crate) has_services: bool,
    /// Nodes drain and restart, and nothing crashes or fails. No exception to a guarantee applies.
    pub(crate) is_graceful: bool,
    /// The names of new nodes and of the remote domain take seconds to resolve.
    pub(crate) has_slow_dns: bool,
}

impl Setup {
    /// The setup of a generated run.
    pub(crate) fn of(seed: u64) -> Self {
        let is_graceful = seed % 11 < 2;
        Self {
            nodes: [1, 1, 2, 3][usize::try_from(seed / 2 % 4).unwrap()],
            has_short_queues: seed % 2 == 1 && !is_graceful,
            has_rooms: is_graceful || seed.is_multiple_of(3),
            has_services: is_graceful || seed % 5 < 2,
            is_graceful,
            has_slow_dns: seed.is_multiple_of(7),
        }
    }
}
