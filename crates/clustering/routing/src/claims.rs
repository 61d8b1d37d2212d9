//! Room ownership, and the nodes that components are connected to.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::RwLock;
use rookery_stanza::BareJid;

use crate::members::{ClusterMembers, NodeProcessId};
use crate::sessions::SessionRef;

/// Number of partitions of the room table.
const PARTS: usize = 64;

/// The ownership record of a room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoomNodeAssignment {
    /// The node process that hosts the room.
    pub owner: NodeProcessId,
    /// The node process that takes over the room if the owner goes down.
    pub standby: Option<NodeProcessId>,
    /// Raft log index at which the owner got the room. Used as a fencing token, so that former owners cannot write.
    pub epoch: u64,
}

/// The owners of all rooms, in copy-on-write partitions that snapshots share.
#[derive(Debug)]
pub(crate) struct RoomNodeAssignmentTable {
    parts: Box<[RwLock<Arc<RoomNodeAssignmentPartition>>]>,
}

/// One partition of the rooms.
pub(crate) type RoomNodeAssignmentPartition = HashMap<Box<str>, RoomNodeAssignment>;

/// For each component domain, the component's streams in the order in which they connected.
pub type ComponentRoutes = BTreeMap<Box<str>, Vec<SessionRef>>;

// === impl RoomNodeAssignmentTable ===

impl RoomNodeAssignmentTable {
    pub(crate) fn new() -> Self {
        Self {
            parts: (0..PARTS).map(|_| RwLock::default()).collect(),
        }
    }

    /// The room's record, if its owner is alive.
    pub(crate) fn get(
        &self,
        room: &BareJid,
        members: &ClusterMembers,
    ) -> Option<RoomNodeAssignment> {
        let found = self.part(room).read().get(room.as_str()).copied()?;
        members.is_alive(found.owner).then(|| RoomNodeAssignment {
            standby: found.standby.filter(|run| members.is_alive(*run)),
            ..found
        })
    }

    pub(crate) fn put(&self, room: &BareJid, owner: RoomNodeAssignment) {
        let mut part = self.part(room).write();
        Arc::make_mut(&mut part).insert(room.as_str().into(), owner);
    }

    pub(crate) fn remove(&self, room: &BareJid) {
        let mut part = self.part(room).write();
        Arc::make_mut(&mut part).remove(room.as_str());
    }

    /// Removes and returns the rooms whose owning node process has ended.
    pub(crate) fn sweep(&self, members: &ClusterMembers) -> Vec<(BareJid, RoomNodeAssignment)> {
        let mut swept = Vec::new();
        for part in &self.parts {
            let is_dead = |room: &RoomNodeAssignment| !members.is_alive(room.owner);
            if part.read().values().any(is_dead) {
                let mut part = part.write();
                let dead = Arc::make_mut(&mut part).extract_if(|_, room| is_dead(room));
                swept.extend(dead.map(|(room, owner)| (BareJid::from_prepared(&room), owner)));
            }
        }
        swept
    }

    pub(crate) fn freeze(&self) -> Vec<Arc<RoomNodeAssignmentPartition>> {
        let freeze = |part: &RwLock<Arc<RoomNodeAssignmentPartition>>| Arc::clone(&part.read());
        self.parts.iter().map(freeze).collect()
    }

    #[expect(
        clippy::indexing_slicing,
        reason = "there are PARTS of them, and the remainder is below that"
    )]
    fn part(&self, room: &BareJid) -> &RwLock<Arc<RoomNodeAssignmentPartition>> {
        let step = |sum: usize, byte: u8| sum.wrapping_mul(31).wrapping_add(usize::from(byte));
        &self.parts[room.as_str().bytes().fold(0, step) % PARTS]
    }
}
