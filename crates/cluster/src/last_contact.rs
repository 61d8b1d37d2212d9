//! Times of the last contact between the leader and its followers.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Times of the last Raft contact with other nodes.
#[derive(Debug)]
pub(crate) struct LastContact {
    /// When each follower last replied, while this node is the leader.
    followers: Mutex<BTreeMap<u64, Instant>>,
    /// When the last message from the leader arrived.
    leader: Mutex<Instant>,
}

// === impl LastContact ===

impl LastContact {
    /// Starts tracking a member that this node begins to call as leader or candidate.
    pub(crate) fn follower_is_asked(&self, member: u64) {
        let mut followers = self.followers.lock();
        followers.entry(member).or_insert_with(Instant::now);
    }

    /// Records a reply from a follower.
    pub(crate) fn follower_answers(&self, member: u64) {
        self.followers.lock().insert(member, Instant::now());
    }

    /// Time since a follower's last reply.
    pub(crate) fn of_follower(&self, member: u64) -> Duration {
        let followers = self.followers.lock();
        followers
            .get(&member)
            .map_or(Duration::ZERO, Instant::elapsed)
    }

    /// Clears the followers' reply times. Called while this node is not the leader.
    pub(crate) fn nobody_follows(&self) {
        self.followers.lock().clear();
    }

    /// Records a message from the leader.
    pub(crate) fn leader_speaks(&self) {
        *self.leader.lock() = Instant::now();
    }

    /// Time since the last message from the leader.
    pub(crate) fn of_leader(&self) -> Duration {
        self.leader.lock().elapsed()
    }
}

impl Default for LastContact {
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
    async fn follower_silence_counts_from_its_last_reply_or_the_first_request() {
        let unresponsive = LastContact::default();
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
