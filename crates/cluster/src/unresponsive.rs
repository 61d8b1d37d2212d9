//! When the leader and its followers last heard each other.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// What this node hears of them.
#[derive(Debug)]
pub(crate) struct Unresponsive {
    /// When those that follow this node have answered it last, while it leads.
    followers: Mutex<BTreeMap<u64, Instant>>,
    /// When the leader said something last.
    leader: Mutex<Instant>,
}

// === impl Unresponsive ===

impl Unresponsive {
    /// This node leads, or wants to, and has something to say to a member from now on.
    pub(crate) fn follower_is_asked(&self, member: u64) {
        let mut followers = self.followers.lock();
        followers.entry(member).or_insert_with(Instant::now);
    }

    /// A member has heard this node as its leader.
    pub(crate) fn follower_answers(&self, member: u64) {
        self.followers.lock().insert(member, Instant::now());
    }

    /// How long a member has not answered this node as its leader.
    pub(crate) fn of_follower(&self, member: u64) -> Duration {
        let followers = self.followers.lock();
        followers
            .get(&member)
            .map_or(Duration::ZERO, Instant::elapsed)
    }

    /// This node does not lead.
    pub(crate) fn nobody_follows(&self) {
        self.followers.lock().clear();
    }

    /// The leader says something.
    pub(crate) fn leader_speaks(&self) {
        *self.leader.lock() = Instant::now();
    }

    /// How long the leader has said nothing.
    pub(crate) fn of_leader(&self) -> Duration {
        self.leader.lock().elapsed()
    }
}

impl Default for Unresponsive {
    fn default() -> Self {
        Self {
            followers: Mutex::default(),
            leader: Mutex::new(Instant::now()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_follower_is_silent_since_it_answered_or_was_asked_first() {
        let unresponsive = Unresponsive::default();
        let minute = Duration::from_secs(60);
        unresponsive.follower_is_asked(2);
        unresponsive.follower_is_asked(3);
        tokio::time::advance(minute).await;
        unresponsive.follower_answers(2);
        unresponsive.follower_is_asked(3);
        let both = || [2, 3].map(|member| unresponsive.of_follower(member));
        assert_eq!(both(), [Duration::ZERO, minute]);
        unresponsive.nobody_follows();
        assert_eq!(both(), [Duration::ZERO; 2]);
    }
}
