//! Snapshots of the table, on the wire and on disk: protobuf frames, of which the first has a version.
//!
//! Taking a snapshot copies only pointers. Frames are encoded one by one while the table keeps changing. Entries of
//! dead nodes are omitted.

mod events;
mod message;

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::RwLock;
use prost::{DecodeError, Message};
use rookery_stanza::BareJid;

use crate::claims::{
    ComponentRoutes, RoomNodeAssignment, RoomNodeAssignmentPartition, RoomNodeAssignmentTable,
};
use crate::command::RoutingEvent;
use crate::members::{ClusterMembers, NodeProcessId};
use crate::sessions::{DomainNames, SessionRef, SessionRoute, SessionTable, SessionTablePartition};
use crate::table::ClusterRoutingTable;
use message::{
    ComponentRouteProto, SnapshotAccountProto, SnapshotFrameProto, SnapshotHeaderProto,
    SnapshotMemberProto, SnapshotRoomProto, SnapshotRouteProto, TableSnapshotHeader,
};

/// The version of snapshots that this node writes, and the newest that it reads.
pub const VERSION: u32 = 1;

/// A point-in-time copy of the routing table.
#[derive(Debug)]
pub struct RoutingTableSnapshot {
    applied: u64,
    members: Arc<ClusterMembers>,
    components: Arc<ComponentRoutes>,
    shards: Vec<Arc<SessionTablePartition>>,
    domains: Arc<DomainNames>,
    rooms: Vec<Arc<RoomNodeAssignmentPartition>>,
}

/// Rebuilds a routing table from the frames of a snapshot.
#[derive(Debug)]
pub struct SnapshotDecoder {
    header: Option<TableSnapshotHeader>,
    sessions: SessionTable,
    rooms: RoomNodeAssignmentTable,
}

/// Why a snapshot cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotDecodeError {
    /// A frame is not the expected protobuf message.
    #[error("the Raft snapshot is damaged: {0}")]
    Damaged(#[from] DecodeError),
    /// A required field is missing or invalid.
    #[error("the Raft snapshot is damaged: {0}")]
    Field(&'static str),
    /// A newer version of the server wrote the snapshot.
    #[error("the Raft snapshot has format version {0}, but this node reads only up to {VERSION}")]
    Newer(u32),
}

// === impl ClusterRoutingTable ===

impl ClusterRoutingTable {
    /// Takes a point-in-time copy of the routing table.
    pub fn snapshot(&self) -> RoutingTableSnapshot {
        let _writing = self.writing.lock();
        let (shards, domains) = self.sessions.read().freeze();
        RoutingTableSnapshot {
            applied: self.applied(),
            members: self.members(),
            components: Arc::clone(&self.components.read()),
            shards,
            domains,
            rooms: self.rooms.read().freeze(),
        }
    }

    /// Replaces the table's content with a decoded snapshot. Returns the events of the skipped log entries.
    ///
    /// # Errors
    /// When the header frame is missing. The table is then unchanged.
    pub fn install(
        &self,
        restoring: SnapshotDecoder,
    ) -> Result<Vec<RoutingEvent>, SnapshotDecodeError> {
        let header = restoring
            .header
            .ok_or(SnapshotDecodeError::Field("the first frame is missing"))?;
        let writing = self.writing.lock();
        // Replace the member list last. Readers ignore sessions on unknown nodes, so during the switch they may miss a
        // session, but never see a wrong one.
        let before = Self {
            sessions: replace(&self.sessions, restoring.sessions),
            rooms: replace(&self.rooms, restoring.rooms),
            components: replace(&self.components, header.components),
            members: replace(&self.members, header.members),
            ..Self::new()
        };
        self.applied.store(header.applied, Ordering::Release);
        drop(writing);
        Ok(self.events_since(&before))
    }
}

/// Replaces one part of the table, and returns the former one.
fn replace<T>(part: &RwLock<Arc<T>>, new: T) -> RwLock<Arc<T>> {
    RwLock::new(mem::replace(&mut *part.write(), Arc::new(new)))
}

// === impl RoutingTableSnapshot ===

impl RoutingTableSnapshot {
    /// Index of the last Raft log entry that the snapshot includes.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Encodes the snapshot as frames, which must be decoded in this order.
    pub fn frames(&self) -> impl Iterator<Item = Vec<u8>> {
        let header = SnapshotFrameProto {
            header: Some(self.header()),
            ..SnapshotFrameProto::default()
        };
        let accounts = self.shards.iter().filter(|shard| shard.len() > 0);
        let accounts = accounts.map(|shard| {
            // A frame lists only the domains of its own accounts.
            let mut used: Vec<u32> = shard.iter().map(|(key, _)| key.parts().0).collect();
            used.sort_unstable();
            used.dedup();
            let accounts = shard.iter().filter_map(|(key, routes)| {
                let (domain, local) = key.parts();
                self.account(
                    u32::try_from(used.binary_search(&domain).ok()?).ok()?,
                    local,
                    routes,
                )
            });
            let name = |number: &u32| self.domains.name(*number).unwrap_or_default().to_owned();
            SnapshotFrameProto {
                domains: used.iter().map(name).collect(),
                accounts: accounts.collect(),
                ..SnapshotFrameProto::default()
            }
        });
        let rooms = self.rooms.iter().filter(|part| !part.is_empty());
        let rooms = rooms.map(|part| SnapshotFrameProto {
            rooms: part
                .iter()
                .filter(|(_, room)| self.members.is_alive(room.owner))
                .map(|(name, room)| SnapshotRoomProto::of(name, *room))
                .collect(),
            ..SnapshotFrameProto::default()
        });
        std::iter::once(header)
            .chain(accounts)
            .chain(rooms)
            .map(|frame| frame.encode_to_vec())
    }

    fn header(&self) -> SnapshotHeaderProto {
        let members = &self.members;
        let alive = |place: &&SessionRef| members.is_alive(place.run);
        SnapshotHeaderProto {
            version: VERSION,
            applied: self.applied,
            members: members
                .iter()
                .map(|(id, member)| SnapshotMemberProto::of(id, member))
                .collect(),
            last_run: members.last_run_id,
            active_version: members.version,
            components: self
                .components
                .iter()
                .flat_map(|(domain, places)| {
                    let of = |place: &SessionRef| ComponentRouteProto {
                        domain: domain.to_string(),
                        run: place.run.0,
                        stream: place.session.0,
                    };
                    places.iter().filter(alive).map(of)
                })
                .collect(),
        }
    }

    fn account(
        &self,
        domain: u32,
        local: &str,
        routes: impl Iterator<Item = SessionRoute>,
    ) -> Option<SnapshotAccountProto> {
        let routes: Vec<_> = routes
            .filter(|route| self.members.is_alive(route.hosting_run()))
            .map(|route| SnapshotRouteProto {
                resource: route.resource.into(),
                run: route.session_ref.run.0,
                session: route.session_ref.session.0,
                priority: route.priority.map(i32::from),
                destination: route.moved_to.map(|run| run.0),
            })
            .collect();
        let local = local.to_owned();
        (!routes.is_empty()).then_some(SnapshotAccountProto {
            domain,
            local,
            routes,
        })
    }
}

// === impl SnapshotDecoder ===

impl Default for SnapshotDecoder {
    fn default() -> Self {
        Self::new()
    }
}

impl SnapshotDecoder {
    /// Creates a decoder that has read no frame yet.
    pub fn new() -> Self {
        Self {
            header: None,
            sessions: SessionTable::new(),
            rooms: RoomNodeAssignmentTable::new(),
        }
    }

    /// Reads the next frame.
    ///
    /// # Errors
    /// When the frame is invalid, of a newer version, or out of order.
    pub fn frame(&mut self, bytes: &[u8]) -> Result<(), SnapshotDecodeError> {
        let frame = SnapshotFrameProto::decode(bytes)?;
        match (&self.header, frame.header) {
            (None, Some(header)) => self.header = Some(header.try_into()?),
            (Some(_), None) => {}
            (None, None) => return Err(SnapshotDecodeError::Field("the first frame is missing")),
            (Some(_), Some(_)) => return Err(SnapshotDecodeError::Field("duplicate header frame")),
        }
        for account in frame.accounts {
            let domain = usize::try_from(account.domain).ok();
            let domain = domain
                .and_then(|at| frame.domains.get(at))
                .ok_or(SnapshotDecodeError::Field("domain"))?;
            let address = match account.local.as_str() {
                "" => BareJid::from_prepared(domain),
                local => BareJid::from_prepared(&format!("{local}@{domain}")),
            };
            let routes: Result<Vec<SessionRoute>, _> = account
                .routes
                .into_iter()
                .map(SessionRoute::try_from)
                .collect();
            self.sessions.restore(&address, &routes?);
        }
        for room in frame.rooms {
            self.rooms.put(
                &BareJid::from_prepared(&room.room),
                RoomNodeAssignment {
                    owner: NodeProcessId(room.owner),
                    standby: room.standby.map(NodeProcessId),
                    epoch: room.epoch,
                },
            );
        }
        Ok(())
    }
}
