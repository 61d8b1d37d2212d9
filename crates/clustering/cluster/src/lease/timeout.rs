//! The failure timeout, and the lease duration that follows from it.
//!
//! Each node process has one timeout for its lifetime, and states it in every renewal request. A voter judges a process
//! by that process's timeout, never by its own. So nodes with different settings can run together.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Minimum time between the end of a node's lease and its being declared dead.
const LEASE_MARGIN: Duration = Duration::from_secs(1);

/// The longest lease.
const MAX_LEASE: Duration = Duration::from_secs(10);

/// How long a node may fail to renew its lease before the voters consider it dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailureTimeout(u32);

impl FailureTimeout {
    /// The longest timeout. It applies to a process whose own timeout is unknown.
    pub const MAX: Self = Self(15);

    pub(crate) const SECONDS: RangeInclusive<u32> = 5..=Self::MAX.0;

    /// Returns [`Self::MAX`] for a value out of range.
    pub(crate) fn from_seconds(seconds: u32) -> Self {
        if Self::SECONDS.contains(&seconds) {
            Self(seconds)
        } else {
            Self::MAX
        }
    }

    pub(crate) fn seconds(self) -> u32 {
        self.0
    }

    pub(super) fn duration(self) -> Duration {
        Duration::from_secs(self.0.into())
    }

    /// How long a lease lasts, counted from when the node sent its renewal requests.
    pub(super) fn lease(self) -> Duration {
        self.duration().saturating_sub(LEASE_MARGIN).min(MAX_LEASE)
    }
}
