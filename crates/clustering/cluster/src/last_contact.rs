//! Times of the last contact between the leader and its followers.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Times of the last Raft contact with other nodes.
#[derive(Debug)]
pub(crate) struct LastRaftContact {
    /// When each follower last replied, while this node is the leader.
    followers: Mutex<BTreeMap<u64, Instant>>,
    /// When the last message from the leader arrived.
    leader: Mutex<Instant>,
}

// === impl LastRaftContact ===

impl LastRaftContact {
    /// Starts tracking the reply times of a member. Called when this node, as leader or candidate, first contacts it.
    pub(crate) fn track_follower(&self, member: u64) {
        let mut followers = self.followers.lock();
        followers.entry(member).or_insert_with(Instant::now);
    }

    /// Records a reply from a follower.
    pub(crate) fn record_follower_reply(&self, member: u64) {
        self.followers.lock().insert(member, Instant::now());
    }

    /// Time since a follower's last reply.
    pub(crate) fn since_follower_reply(&self, member: u64) -> Duration {
        let followers = self.followers.lock();
        followers
            .get(&member)
            .map_or(Duration::ZERO, Instant::elapsed)
    }

    /// Clears the followers' reply times. Called while this node is not the leader.
    pub(crate) fn clear_followers(&self) {
        self.followers.lock().clear();
    }

    /// Records a message from the leader.
    pub(crate) fn record_leader_message(&self) {
        *self.leader.lock() = Instant::now();
    }

    /// Time since the last message from the leader.
    pub(crate) fn since_leader_message(&self) -> Duration {
        self.leader.lock().elapsed()
    }
}

impl Default for LastRaftContact {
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
        let unresponsive = LastRaftContact::default();
        let minute = Duration::from_secs(60);
        unresponsive.track_follower(2);
        unresponsive.track_follower(3);
        tokio::time::advance(minute).await;
        unresponsive.record_follower_reply(2);
        unresponsive.track_follower(3);
        let both = || [2, 3].map(|member| unresponsive.since_follower_reply(member));
        assert_eq!(both(), [Duration::ZERO, minute]);
        unresponsive.clear_followers();
        assert_eq!(both(), [Duration::ZERO; 2]);
    }
}
