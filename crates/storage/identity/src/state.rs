//! Compares a store with what a node remembers of it. `docs/operations/disaster-recovery.md` has the table of cases.

use rookery_storage::{ClusterBootstrapStore, StoreError};
use serde::{Deserialize, Serialize};

use crate::heartbeat::Heartbeat;
use crate::owner::CLUSTER_CLAIM;
use crate::record::StoreIdentity;

/// How many heartbeats a store may lose under a running node. Redis can be configured to lose its last second of writes
/// in a failover, and that is no reason to disconnect all clients.
const TOLERATED_LOSS: u64 = 5;

/// The claims that say whose store this is.
#[derive(Clone, Debug, Default)]
pub struct StoreState {
    /// The keys and the generation.
    pub identity: Option<StoreIdentity>,
    /// The cluster that owns the store.
    pub cluster: Option<String>,
    /// The last heartbeat.
    pub heartbeat: Heartbeat,
}

/// What a node remembers of the store that it has served. It is also kept in the node's data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// The name under which the node writes heartbeats.
    pub writer: String,
    /// The fingerprint of the store's keys.
    pub fingerprint: String,
    /// The store's generation.
    pub generation: u64,
    /// The count of the last heartbeat that the node has seen.
    pub heartbeat: u64,
    /// The store's [`StoreIdentity::filled_at`], or 0; `u64::MAX` once the node has served the embedded store instead.
    #[serde(default)]
    pub filled_at: u64,
}

impl Attachment {
    /// Whether the node has moved on from this store, and nobody has adopted or refilled it since.
    fn has_left(&self, store: &StoreIdentity) -> bool {
        store.fingerprint == self.fingerprint
            && store.filled_at.unwrap_or(0) < self.filled_at
            && store.generation <= self.generation
    }
}

/// What a starting node finds in its data directory.
#[derive(Clone, Debug, Default)]
pub struct NodeVolume {
    /// `None` if the node has never served a shared store, or only with 0.1.0.
    pub attachment: Option<Attachment>,
    /// The cluster that the node is a member of.
    pub cluster: Option<String>,
    /// Whether the node is configured as a member of a cluster.
    pub is_clustered: bool,
}

/// Why a node must not serve a store. The text names the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreMismatch {
    /// The store has lost its data, or is another one.
    #[error(
        "the store is empty, but this node has served users from it: check the store's address, or restore your \
         data with `rookery backup restore`; to start without any data, run `rookery store adopt`"
    )]
    Empty,
    /// A restore has begun and not finished.
    #[error(
        "a backup is being restored into the store; if that was interrupted, run `rookery backup restore` again"
    )]
    Restoring,
    /// Another server or cluster serves the store.
    #[error(
        "{0} is using this store: stop it, join its cluster with cluster.listen, or give this deployment its own store"
    )]
    InUse(String),
    /// Only the nodes of a cluster of version 0.1.0 have the store's keys.
    #[error(
        "the store belongs to cluster {0}, but this node is configured as standalone: set cluster.listen to join it; \
         if all its nodes are lost for good, run `rookery store adopt`"
    )]
    OfCluster(String),
    /// The node's data is in a store of this other kind.
    #[error(
        "data_dir was last used with another kind of store ({0}), and the configured store lacks that data, or its changes since the move: set \
         store.kind, the rest of [store] and [cluster] as before, or move the data with `rookery store copy`; to go on \
         without it, move data_dir away, or run `rookery store adopt`"
    )]
    OtherKind(String),
    /// The node's data has moved from this store to another.
    #[error(
        "this node has served another store since it used this one, which lacks all later changes: correct [store]; to \
         go back to the old passwords, accounts and messages, run `rookery store adopt`"
    )]
    Former,
}

/// What a running node does about the state of its store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreVerdict {
    /// Nothing has changed.
    Serve,
    /// Refuse all work until the store changes again.
    Refuse(StoreMismatch),
    /// The store has lost writes. Start a new generation, so that all nodes restart.
    WentBack,
    /// The store has another generation or user. Restart.
    Restart,
    /// The store no longer names this node's cluster.
    NotOwned,
}

impl StoreState {
    /// Reads the claims.
    pub async fn read(claims: &dyn ClusterBootstrapStore) -> Result<Self, StoreError> {
        // The identity is read last: a restore or an adoption writes it first.
        Ok(Self {
            heartbeat: Heartbeat::read(claims).await?,
            cluster: claims.claimed(CLUSTER_CLAIM).await?,
            identity: StoreIdentity::read(claims).await?,
        })
    }

    /// Names the writer of the heartbeat, for messages.
    pub fn user(&self) -> String {
        let writer = &self.heartbeat.writer;
        if self.heartbeat.is_of_cluster() {
            format!("cluster {writer}")
        } else {
            writer.clone()
        }
    }

    /// Why a starting node must wait, apart from another server's use of the store.
    pub fn mismatch(&self, volume: &NodeVolume) -> Option<StoreMismatch> {
        let has_served = volume.attachment.is_some() || volume.cluster.is_some();
        match (&self.identity, &self.cluster) {
            (Some(identity), _) if identity.restoring.is_some() => Some(StoreMismatch::Restoring),
            (Some(identity), _) => (volume.attachment.as_ref())
                .is_some_and(|known| known.has_left(identity))
                .then_some(StoreMismatch::Former),
            (None, None) => has_served.then_some(StoreMismatch::Empty),
            (None, Some(cluster)) if !volume.is_clustered && volume.cluster != self.cluster => {
                Some(StoreMismatch::OfCluster(cluster.clone()))
            }
            (None, Some(_)) => None,
        }
    }

    /// Whether the last heartbeat is that of a server which this node must not run beside.
    pub fn has_foreign_writer(&self, volume: &NodeVolume) -> bool {
        let Heartbeat { writer, .. } = &self.heartbeat;
        if self.heartbeat.is_of_cluster() {
            // Which cluster may use the store is settled by the claim `cluster`.
            return !volume.is_clustered;
        }
        !writer.is_empty() && volume.attachment.as_ref().map(|it| &it.writer) != Some(writer)
    }

    /// Whether this is the store that a starting node has served, as it was at an earlier time.
    pub fn is_earlier_than(&self, known: &Attachment) -> bool {
        self.identity.as_ref().is_none_or(|identity| {
            identity.fingerprint == known.fingerprint
                && (identity.generation, self.heartbeat.count) < (known.generation, known.heartbeat)
        })
    }

    /// Judges the store of a running node, which is a member of `cluster` or standalone. `has_lost_writes` is the
    /// backend's own finding, which is more exact than the heartbeat.
    pub fn judge(
        &self,
        known: &Attachment,
        cluster: Option<&str>,
        has_lost_writes: bool,
    ) -> StoreVerdict {
        let identity = match &self.identity {
            Some(it) if it.restoring.is_none() => it,
            Some(_) => return StoreVerdict::Refuse(StoreMismatch::Restoring),
            None if self.cluster.is_none() => return StoreVerdict::Refuse(StoreMismatch::Empty),
            None => return StoreVerdict::Restart,
        };
        if known.has_left(identity) {
            StoreVerdict::Refuse(StoreMismatch::Former)
        } else if identity.fingerprint != known.fingerprint
            || identity.generation > known.generation
        {
            StoreVerdict::Restart
        } else if has_lost_writes
            || identity.generation < known.generation
            || self.heartbeat.count.saturating_add(TOLERATED_LOSS) < known.heartbeat
        {
            StoreVerdict::WentBack
        } else if cluster.is_some() && cluster != self.cluster.as_deref() {
            StoreVerdict::NotOwned
        } else if self.heartbeat.count > known.heartbeat
            && self.heartbeat.writer != known.writer
            && !(cluster.is_some() && self.heartbeat.is_of_cluster())
        {
            StoreVerdict::Restart
        } else {
            StoreVerdict::Serve
        }
    }
}

#[cfg(test)]
mod tests {
    use super::StoreMismatch::{Empty, OfCluster, Restoring};
    use super::StoreVerdict::{NotOwned, Refuse, Restart, Serve, WentBack};
    use super::*;
    use crate::{ServerKeys, WrappingKeys};

    type Change = fn(&mut StoreState);

    fn identity(secret: u8, generation: u64) -> StoreIdentity {
        let keys = ServerKeys::new([secret; 32]);
        let identity = StoreIdentity::new(&keys, &WrappingKeys::default()).unwrap();
        identity.next_generation(generation)
    }

    /// The store of cluster verona in generation 10, after a change.
    fn store(change: Change) -> StoreState {
        let mut state = StoreState {
            identity: Some(identity(1, 10)),
            cluster: Some("verona".to_owned()),
            heartbeat: Heartbeat::default(),
        };
        beat(&mut state, 100, "verona", 7);
        change(&mut state);
        state
    }

    fn beat(state: &mut StoreState, count: u64, writer: &str, raft_index: u64) {
        let heartbeat = &mut state.heartbeat;
        (heartbeat.count, heartbeat.raft_index) = (count, raft_index);
        heartbeat.writer = writer.to_owned();
    }

    fn known(writer: &str) -> Attachment {
        Attachment {
            filled_at: 0,
            writer: writer.to_owned(),
            fingerprint: identity(1, 10).fingerprint,
            generation: 10,
            heartbeat: 100,
        }
    }

    const EMPTIED: Change = |it| *it = StoreState::default();
    const RESTORING: Change = |it| it.identity.as_mut().unwrap().restoring = Some(1);
    const OF_0_1_0: Change = |it| (it.identity, it.heartbeat) = Default::default();

    #[test]
    fn a_store_that_the_node_has_left_is_refused_until_it_is_adopted() {
        let known = Attachment {
            filled_at: 10,
            ..known("verona")
        };
        let volume = NodeVolume {
            attachment: Some(known.clone()),
            ..NodeVolume::default()
        };
        let former = store(|it| it.identity = Some(identity(1, 5)));
        assert_eq!(former.mismatch(&volume), Some(StoreMismatch::Former));
        assert_eq!(
            former.judge(&known, Some("verona"), false),
            Refuse(StoreMismatch::Former)
        );
        let adopted = store(|it| it.identity = Some(identity(1, 11)));
        assert_eq!(adopted.mismatch(&volume), None);
        // A point-in-time restore of the current store is no former store.
        let earlier = store(|it| it.identity.as_mut().unwrap().filled_at = Some(10));
        assert_eq!(earlier.mismatch(&volume), None);
    }

    #[test]
    fn a_running_node_of_a_cluster_judges_each_state() {
        let table: [(Change, StoreVerdict, StoreVerdict); 12] = [
            (|_| {}, Serve, WentBack),
            (EMPTIED, Refuse(Empty), Refuse(Empty)),
            (RESTORING, Refuse(Restoring), Refuse(Restoring)),
            (OF_0_1_0, Restart, Restart),
            (|it| it.identity = Some(identity(1, 11)), Restart, Restart),
            (|it| it.identity = Some(identity(1, 9)), WentBack, WentBack),
            // Another deployment's store must not get a new generation.
            (|it| it.identity = Some(identity(2, 9)), Restart, Restart),
            (|it| it.heartbeat.count = 95, Serve, WentBack),
            (|it| it.heartbeat.count = 94, WentBack, WentBack),
            (|it| it.cluster = None, NotOwned, WentBack),
            (|it| beat(it, 101, "a server", 0), Restart, WentBack),
            // The last write of a cluster that this one has replaced.
            (|it| beat(it, 101, "padua", 3), Serve, WentBack),
        ];
        for (row, (change, usual, after_loss)) in table.into_iter().enumerate() {
            let judge = |lost| store(change).judge(&known("verona"), Some("verona"), lost);
            assert_eq!([judge(false), judge(true)], [usual, after_loss], "{row}");
        }
    }

    #[test]
    fn a_running_standalone_server_yields_to_any_later_writer() {
        let table: [(Change, StoreVerdict); 4] = [
            (|it| beat(it, 101, "me", 0), Serve),
            (|it| beat(it, 101, "another", 0), Restart),
            (|it| beat(it, 101, "", 0), Restart),
            (|it| beat(it, 101, "verona", 8), Restart),
        ];
        for (change, expected) in table {
            assert_eq!(store(change).judge(&known("me"), None, false), expected);
        }
    }

    #[test]
    fn a_starting_node_waits_for_each_mismatch() {
        let volume = |attached: bool, member: bool, is_clustered| NodeVolume {
            attachment: attached.then(|| known("me")),
            cluster: member.then(|| "verona".to_owned()),
            is_clustered,
        };
        let (new, member, of_0_1_0) = (
            volume(false, false, true),
            volume(true, true, true),
            volume(false, true, true),
        );
        let (new_standalone, standalone) =
            (volume(false, false, false), volume(true, false, false));
        let foreign = Some(OfCluster("verona".to_owned()));
        for (change, volume, expected) in [
            (EMPTIED, &new, None),
            (EMPTIED, &new_standalone, None),
            (EMPTIED, &member, Some(Empty)),
            (EMPTIED, &of_0_1_0, Some(Empty)),
            (EMPTIED, &standalone, Some(Empty)),
            (RESTORING, &new, Some(Restoring)),
            (RESTORING, &standalone, Some(Restoring)),
            (OF_0_1_0, &new, None),
            (OF_0_1_0, &of_0_1_0, None),
            (OF_0_1_0, &volume(false, true, false), None),
            (OF_0_1_0, &new_standalone, foreign),
        ] {
            assert_eq!(store(change).mismatch(volume), expected, "{volume:?}");
        }
        let table: [(Change, [bool; 3]); 4] = [
            (|_| {}, [false, true, true]),
            (|it| beat(it, 1, "me", 0), [true, false, true]),
            (|it| beat(it, 1, "another", 0), [true, true, true]),
            (|it| beat(it, 1, "", 0), [false, false, false]),
        ];
        for (change, expected) in table {
            let volumes = [&new, &standalone, &new_standalone];
            assert_eq!(
                volumes.map(|it| store(change).has_foreign_writer(it)),
                expected
            );
        }
    }

    #[test]
    fn only_the_same_store_can_have_gone_back() {
        let table: [(Change, bool); 6] = [
            (|_| {}, false),
            (|it| it.heartbeat.count = 99, true),
            (|it| it.identity = Some(identity(1, 9)), true),
            (|it| it.identity = Some(identity(2, 9)), false),
            (OF_0_1_0, true),
            (
                |it| (it.identity, it.heartbeat) = (Some(identity(1, 11)), Heartbeat::default()),
                false,
            ),
        ];
        for (change, expected) in table {
            assert_eq!(store(change).is_earlier_than(&known("verona")), expected);
        }
    }
}
