//! The shape of a simulated world, which stays the same during a run.

/// What a world consists of, and which faults it has.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Setup {
    pub(crate) nodes: usize,
    /// Queues are short, so that stanzas are refused.
    pub(crate) is_narrow: bool,
    /// Clients join the rooms, and a user of another server is in each.
    pub(crate) has_rooms: bool,
    /// Clients use the pubsub service, the remote domain and the component.
    pub(crate) has_services: bool,
    /// Nodes drain and restart, and nothing crashes or fails. No exception to a guarantee applies.
    pub(crate) is_orderly: bool,
    /// The names of new nodes and of the remote domain take seconds to resolve.
    pub(crate) has_slow_dns: bool,
}

impl Setup {
    /// The setup of a generated run.
    pub(crate) fn of(seed: u64) -> Self {
        let is_orderly = seed % 11 < 2;
        Self {
            nodes: [1, 1, 2, 3][usize::try_from(seed / 2 % 4).unwrap()],
            is_narrow: seed % 2 == 1 && !is_orderly,
            has_rooms: is_orderly || seed.is_multiple_of(3),
            has_services: is_orderly || seed % 5 < 2,
            is_orderly,
            has_slow_dns: seed.is_multiple_of(7),
        }
    }
}
