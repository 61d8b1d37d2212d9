//! The protobuf messages of snapshot frames, and their conversions.

use prost::Message;
use rookery_delivery::SessionId;

use super::{SnapshotDecodeError, VERSION};
use crate::claims::{ComponentRoutes, RoomNodeAssignment};
use crate::members::{
    ClusterMember, ClusterMembers, LiveNodeProcess, MemberId, MemberState, NodeProcessId,
    ProtocolVersionRange,
};
use crate::sessions::{SessionRef, SessionRoute};

/// The content of a routing table snapshot's first frame.
#[derive(Debug)]
pub(super) struct TableSnapshotHeader {
    pub(super) applied: u64,
    pub(super) members: ClusterMembers,
    pub(super) components: ComponentRoutes,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct SnapshotFrameProto {
    #[prost(message, optional, tag = "1")]
    pub(super) header: Option<SnapshotHeaderProto>,
    #[prost(string, repeated, tag = "2")]
    pub(super) domains: Vec<String>,
    #[prost(message, repeated, tag = "3")]
    pub(super) accounts: Vec<SnapshotAccountProto>,
    #[prost(message, repeated, tag = "4")]
    pub(super) rooms: Vec<SnapshotRoomProto>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct SnapshotHeaderProto {
    #[prost(uint32, tag = "1")]
    pub(super) version: u32,
    #[prost(uint64, tag = "2")]
    pub(super) applied: u64,
    #[prost(message, repeated, tag = "3")]
    pub(super) members: Vec<SnapshotMemberProto>,
    #[prost(uint32, tag = "4")]
    pub(super) last_run: u32,
    #[prost(uint32, tag = "5")]
    pub(super) active_version: u32,
    #[prost(message, repeated, tag = "6")]
    pub(super) components: Vec<ComponentRouteProto>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct SnapshotMemberProto {
    #[prost(uint64, tag = "1")]
    pub(super) id: u64,
    #[prost(fixed64, tag = "2")]
    pub(super) admission: u64,
    #[prost(string, tag = "3")]
    pub(super) address: String,
    #[prost(uint32, tag = "4")]
    pub(super) min: u32,
    #[prost(uint32, tag = "5")]
    pub(super) max: u32,
    #[prost(enumeration = "MemberStateProto", tag = "6")]
    pub(super) standing: i32,
    /// Id of the member's live process; 0 if the member is down.
    #[prost(uint32, tag = "7")]
    pub(super) run: u32,
    #[prost(fixed64, tag = "8")]
    pub(super) nonce: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub(super) enum MemberStateProto {
    Joining = 0,
    Serving = 1,
    Draining = 2,
}

/// An external component's domain, and the node process and stream that it is connected to.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ComponentRouteProto {
    #[prost(string, tag = "1")]
    pub(super) domain: String,
    #[prost(uint32, tag = "2")]
    pub(super) run: u32,
    #[prost(uint64, tag = "3")]
    pub(super) stream: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct SnapshotAccountProto {
    /// The account's domain, as an index into the list of domains in the same snapshot frame.
    #[prost(uint32, tag = "1")]
    pub(super) domain: u32,
    /// The account's localpart; empty if its JID is a bare domain.
    #[prost(string, tag = "2")]
    pub(super) local: String,
    #[prost(message, repeated, tag = "3")]
    pub(super) routes: Vec<SnapshotRouteProto>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct SnapshotRouteProto {
    #[prost(string, tag = "1")]
    pub(super) resource: String,
    #[prost(uint32, tag = "2")]
    pub(super) run: u32,
    #[prost(uint64, tag = "3")]
    pub(super) session: u64,
    #[prost(sint32, optional, tag = "4")]
    pub(super) priority: Option<i32>,
    #[prost(uint32, optional, tag = "5")]
    pub(super) destination: Option<u32>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct SnapshotRoomProto {
    #[prost(string, tag = "1")]
    pub(super) room: String,
    #[prost(uint32, tag = "2")]
    pub(super) owner: u32,
    #[prost(uint32, optional, tag = "3")]
    pub(super) standby: Option<u32>,
    #[prost(uint64, tag = "4")]
    pub(super) epoch: u64,
}

impl TryFrom<SnapshotRouteProto> for SessionRoute {
    type Error = SnapshotDecodeError;

    fn try_from(message: SnapshotRouteProto) -> Result<Self, SnapshotDecodeError> {
        let priority = message.priority.map(i8::try_from).transpose();
        Ok(Self {
            resource: message.resource.into(),
            session_ref: SessionRef {
                run: NodeProcessId(message.run),
                session: SessionId(message.session),
            },
            priority: priority.map_err(|_| SnapshotDecodeError::Field("priority"))?,
            moved_to: message.destination.map(NodeProcessId),
        })
    }
}

impl SnapshotRoomProto {
    pub(super) fn of(name: &str, room: RoomNodeAssignment) -> Self {
        Self {
            room: name.to_owned(),
            owner: room.owner.0,
            standby: room.standby.map(|run| run.0),
            epoch: room.epoch,
        }
    }
}

impl SnapshotMemberProto {
    pub(super) fn of(id: MemberId, member: &ClusterMember) -> Self {
        let standing = match member.state {
            MemberState::Joining => MemberStateProto::Joining,
            MemberState::Serving => MemberStateProto::Serving,
            MemberState::Draining => MemberStateProto::Draining,
        };
        Self {
            id: id.0,
            admission: member.admission,
            address: member.address.to_string(),
            min: member.versions.min,
            max: member.versions.max,
            standing: standing.into(),
            run: member.run.map_or(0, |run| run.run_id.0),
            nonce: member.run.map_or(0, |run| run.nonce),
        }
    }
}

impl TryFrom<SnapshotHeaderProto> for TableSnapshotHeader {
    type Error = SnapshotDecodeError;

    fn try_from(message: SnapshotHeaderProto) -> Result<Self, SnapshotDecodeError> {
        if message.version > VERSION {
            return Err(SnapshotDecodeError::Newer(message.version));
        }
        let mut members = ClusterMembers {
            last_run_id: message.last_run,
            version: message.active_version,
            ..ClusterMembers::default()
        };
        for member in message.members {
            let id = MemberId(member.id);
            let standing = MemberStateProto::try_from(member.standing)
                .map_err(|_| SnapshotDecodeError::Field("standing"))?;
            let run = (member.run != 0).then_some(LiveNodeProcess {
                run_id: NodeProcessId(member.run),
                nonce: member.nonce,
            });
            members.runs.extend(run.map(|run| (run.run_id, id)));
            let member = ClusterMember {
                admission: member.admission,
                address: member.address.into(),
                versions: ProtocolVersionRange {
                    min: member.min,
                    max: member.max,
                },
                state: standing.into(),
                run,
            };
            members.all.insert(id, member);
        }
        let mut components = ComponentRoutes::new();
        for ComponentRouteProto {
            domain,
            run,
            stream,
        } in message.components
        {
            let place = SessionRef {
                run: NodeProcessId(run),
                session: SessionId(stream),
            };
            components.entry(domain.into()).or_default().push(place);
        }
        let applied = message.applied;
        Ok(Self {
            applied,
            members,
            components,
        })
    }
}

impl From<MemberStateProto> for MemberState {
    fn from(message: MemberStateProto) -> Self {
        match message {
            MemberStateProto::Joining => Self::Joining,
            MemberStateProto::Serving => Self::Serving,
            MemberStateProto::Draining => Self::Draining,
        }
    }
}
