//! Log entry encoding: a command as protobuf, with a version.
//!
//! The version is raised only when an older node must not apply the entry. A node stops with an error at an entry that
//! it does not understand, because skipping it would make the tables diverge.

use std::sync::Arc;

use prost::{DecodeError, Message, Oneof};
use rookery_delivery::SessionId;
use rookery_stanza::BareJid;

use crate::command::{BindConflictAction, RouteChange, RoutedSessionKey, RoutingCommand};
use crate::members::{MemberId, NodeProcessId, ProtocolVersionRange};

/// The version of entries that this node writes, and the newest that it reads.
pub const VERSION: u32 = 1;

/// Why a routing command, or the leader's reply to it, cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandDecodeError {
    /// The bytes are not the expected protobuf message.
    #[error("cannot decode a routing table command or its result: {0}")]
    Damaged(#[from] DecodeError),
    /// A required field is missing or invalid.
    #[error("cannot decode a routing table command or its result: {0}")]
    Field(&'static str),
    /// A newer version of the server wrote the entry.
    #[error("a Raft log entry has format version {0}, but this node reads only up to {VERSION}")]
    Newer(u32),
}

#[derive(Clone, PartialEq, Message)]
struct LogEntryProto {
    #[prost(uint32, tag = "1")]
    version: u32,
    #[prost(oneof = "CommandProto", tags = "2, 3, 4, 5, 6, 7, 8, 9, 10")]
    command: Option<CommandProto>,
}

#[derive(Clone, PartialEq, Oneof)]
enum CommandProto {
    #[prost(message, tag = "2")]
    Admit(NodeCommandProto),
    #[prost(message, tag = "3")]
    Register(NodeCommandProto),
    #[prost(uint64, tag = "4")]
    Serve(u64),
    #[prost(uint64, tag = "5")]
    Drain(u64),
    #[prost(uint32, tag = "6")]
    Down(u32),
    #[prost(uint64, tag = "7")]
    Remove(u64),
    #[prost(uint32, tag = "8")]
    Finalize(u32),
    #[prost(message, tag = "9")]
    Batch(ChangeBatchProto),
    #[prost(message, tag = "10")]
    Found(NodeCommandProto),
}

#[derive(Clone, PartialEq, Message)]
struct NodeCommandProto {
    #[prost(uint64, tag = "1")]
    member: u64,
    #[prost(fixed64, tag = "2")]
    nonce: u64,
    #[prost(string, tag = "3")]
    address: String,
    #[prost(uint32, tag = "4")]
    min: u32,
    #[prost(uint32, tag = "5")]
    max: u32,
}

#[derive(Clone, PartialEq, Message)]
struct ChangeBatchProto {
    #[prost(uint32, tag = "1")]
    by: u32,
    #[prost(message, repeated, tag = "2")]
    changes: Vec<RouteChangeProto>,
}

#[derive(Clone, PartialEq, Message)]
struct RouteChangeProto {
    #[prost(oneof = "RouteChangeKindProto", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10")]
    kind: Option<RouteChangeKindProto>,
}

#[derive(Clone, PartialEq, Oneof)]
enum RouteChangeKindProto {
    /// A bind that displaces another session holding the resource.
    #[prost(message, tag = "1")]
    Bind(SessionChangeProto),
    /// A bind that fails if another session holds the resource.
    #[prost(message, tag = "2")]
    BindOrYield(SessionChangeProto),
    #[prost(message, tag = "3")]
    Unbind(SessionChangeProto),
    #[prost(message, tag = "4")]
    Presence(SessionChangeProto),
    #[prost(message, tag = "5")]
    Entrust(SessionChangeProto),
    #[prost(string, tag = "6")]
    ClaimRoom(String),
    #[prost(message, tag = "7")]
    SetStandby(RoomChangeProto),
    #[prost(message, tag = "8")]
    ReleaseRoom(RoomChangeProto),
    #[prost(message, tag = "9")]
    Attach(ComponentChangeProto),
    #[prost(message, tag = "10")]
    Detach(ComponentChangeProto),
}

#[derive(Clone, PartialEq, Message)]
struct SessionChangeProto {
    #[prost(string, tag = "1")]
    account: String,
    #[prost(string, tag = "2")]
    resource: String,
    #[prost(uint64, tag = "3")]
    session: u64,
    #[prost(sint32, optional, tag = "4")]
    priority: Option<i32>,
    #[prost(uint32, tag = "5")]
    destination: u32,
}

#[derive(Clone, PartialEq, Message)]
struct RoomChangeProto {
    #[prost(string, tag = "1")]
    room: String,
    #[prost(uint64, tag = "2")]
    epoch: u64,
    #[prost(uint32, optional, tag = "3")]
    run: Option<u32>,
}

#[derive(Clone, PartialEq, Message)]
struct ComponentChangeProto {
    #[prost(string, tag = "1")]
    domain: String,
    #[prost(uint64, tag = "2")]
    stream: u64,
}

// === impl RoutingCommand ===

impl RoutingCommand {
    /// Encodes the command as a log entry.
    pub fn encode(&self) -> Vec<u8> {
        let command = Some(self.into());
        let version = VERSION;
        LogEntryProto { version, command }.encode_to_vec()
    }

    /// Decodes the command in a Raft log entry.
    ///
    /// # Errors
    /// When the entry is damaged, or has parts that this version does not know.
    pub fn decode(bytes: &[u8]) -> Result<Self, CommandDecodeError> {
        let LogEntryProto { version, command } = LogEntryProto::decode(bytes)?;
        if version > VERSION {
            return Err(CommandDecodeError::Newer(version));
        }
        command
            .ok_or(CommandDecodeError::Field("unknown kind of command"))?
            .try_into()
    }
}

impl From<&RoutingCommand> for CommandProto {
    fn from(command: &RoutingCommand) -> Self {
        match command {
            RoutingCommand::Found {
                admission,
                address,
                versions,
            } => Self::Found(NodeCommandProto::of(0, *admission, address, *versions)),
            RoutingCommand::Admit {
                admission,
                address,
                versions,
            } => Self::Admit(NodeCommandProto::of(0, *admission, address, *versions)),
            RoutingCommand::Register {
                member,
                nonce,
                address,
                versions,
            } => Self::Register(NodeCommandProto::of(member.0, *nonce, address, *versions)),
            RoutingCommand::Serve(member) => Self::Serve(member.0),
            RoutingCommand::Drain(member) => Self::Drain(member.0),
            RoutingCommand::Down(run) => Self::Down(run.0),
            RoutingCommand::Remove(member) => Self::Remove(member.0),
            RoutingCommand::Finalize(version) => Self::Finalize(*version),
            RoutingCommand::Batch { by, changes } => Self::Batch(ChangeBatchProto {
                by: by.0,
                changes: changes.iter().map(RouteChangeProto::from).collect(),
            }),
        }
    }
}

impl TryFrom<CommandProto> for RoutingCommand {
    type Error = CommandDecodeError;

    fn try_from(message: CommandProto) -> Result<Self, CommandDecodeError> {
        Ok(match message {
            CommandProto::Found(node) => Self::Found {
                admission: node.nonce,
                versions: node.versions(),
                address: node.address.into(),
            },
            CommandProto::Admit(node) => Self::Admit {
                admission: node.nonce,
                versions: node.versions(),
                address: node.address.into(),
            },
            CommandProto::Register(node) => Self::Register {
                member: MemberId(node.member),
                nonce: node.nonce,
                versions: node.versions(),
                address: node.address.into(),
            },
            CommandProto::Serve(member) => Self::Serve(MemberId(member)),
            CommandProto::Drain(member) => Self::Drain(MemberId(member)),
            CommandProto::Down(run) => Self::Down(NodeProcessId(run)),
            CommandProto::Remove(member) => Self::Remove(MemberId(member)),
            CommandProto::Finalize(version) => Self::Finalize(version),
            CommandProto::Batch(ChangeBatchProto { by, changes }) => Self::Batch {
                by: NodeProcessId(by),
                changes: changes
                    .into_iter()
                    .map(RouteChange::try_from)
                    .collect::<Result<_, _>>()?,
            },
        })
    }
}

impl NodeCommandProto {
    fn of(member: u64, nonce: u64, address: &Arc<str>, versions: ProtocolVersionRange) -> Self {
        Self {
            member,
            nonce,
            address: address.to_string(),
            min: versions.min,
            max: versions.max,
        }
    }

    fn versions(&self) -> ProtocolVersionRange {
        let Self { min, max, .. } = *self;
        ProtocolVersionRange { min, max }
    }
}

impl From<&RouteChange> for RouteChangeProto {
    fn from(change: &RouteChange) -> Self {
        let kind = match change {
            RouteChange::Bind(named, BindConflictAction::Displace) => {
                RouteChangeKindProto::Bind(named.into())
            }
            RouteChange::Bind(named, BindConflictAction::Yield) => {
                RouteChangeKindProto::BindOrYield(named.into())
            }
            RouteChange::Unbind(named) => RouteChangeKindProto::Unbind(named.into()),
            RouteChange::Presence(named, priority) => {
                RouteChangeKindProto::Presence(SessionChangeProto {
                    priority: priority.map(i32::from),
                    ..named.into()
                })
            }
            RouteChange::MoveSession(named, destination) => {
                RouteChangeKindProto::Entrust(SessionChangeProto {
                    destination: destination.0,
                    ..named.into()
                })
            }
            RouteChange::ClaimRoom { room } => {
                RouteChangeKindProto::ClaimRoom(room.as_str().to_owned())
            }
            RouteChange::SetStandby { room, standby } => {
                RouteChangeKindProto::SetStandby(RoomChangeProto::of(room, 0, *standby))
            }
            RouteChange::ReleaseRoom { room, epoch, to } => {
                RouteChangeKindProto::ReleaseRoom(RoomChangeProto::of(room, *epoch, *to))
            }
            RouteChange::Attach { domain, stream } => {
                RouteChangeKindProto::Attach(ComponentChangeProto::of(domain, *stream))
            }
            RouteChange::Detach { domain, stream } => {
                RouteChangeKindProto::Detach(ComponentChangeProto::of(domain, *stream))
            }
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<RouteChangeProto> for RouteChange {
    type Error = CommandDecodeError;

    fn try_from(message: RouteChangeProto) -> Result<Self, CommandDecodeError> {
        let kind = message
            .kind
            .ok_or(CommandDecodeError::Field("unknown kind of change"))?;
        Ok(match kind {
            RouteChangeKindProto::Bind(named) => {
                Self::Bind(named.try_into()?, BindConflictAction::Displace)
            }
            RouteChangeKindProto::BindOrYield(named) => {
                Self::Bind(named.try_into()?, BindConflictAction::Yield)
            }
            RouteChangeKindProto::Unbind(named) => Self::Unbind(named.try_into()?),
            RouteChangeKindProto::Presence(message) => {
                let priority = message.priority.map(i8::try_from).transpose();
                let priority = priority.map_err(|_| CommandDecodeError::Field("priority"))?;
                Self::Presence(message.try_into()?, priority)
            }
            RouteChangeKindProto::Entrust(message) => {
                let destination = NodeProcessId(message.destination);
                Self::MoveSession(message.try_into()?, destination)
            }
            RouteChangeKindProto::ClaimRoom(room) => Self::ClaimRoom {
                room: address(&room)?,
            },
            RouteChangeKindProto::SetStandby(RoomChangeProto { room, run, .. }) => {
                Self::SetStandby {
                    room: address(&room)?,
                    standby: run.map(NodeProcessId),
                }
            }
            RouteChangeKindProto::ReleaseRoom(RoomChangeProto { room, epoch, run }) => {
                Self::ReleaseRoom {
                    room: address(&room)?,
                    epoch,
                    to: run.map(NodeProcessId),
                }
            }
            RouteChangeKindProto::Attach(ComponentChangeProto { domain, stream }) => Self::Attach {
                domain: domain.into(),
                stream: SessionId(stream),
            },
            RouteChangeKindProto::Detach(ComponentChangeProto { domain, stream }) => Self::Detach {
                domain: domain.into(),
                stream: SessionId(stream),
            },
        })
    }
}

impl From<&RoutedSessionKey> for SessionChangeProto {
    fn from(named: &RoutedSessionKey) -> Self {
        Self {
            account: named.account.as_str().to_owned(),
            resource: named.resource.to_string(),
            session: named.session.0,
            priority: None,
            destination: 0,
        }
    }
}

impl TryFrom<SessionChangeProto> for RoutedSessionKey {
    type Error = CommandDecodeError;

    fn try_from(message: SessionChangeProto) -> Result<Self, CommandDecodeError> {
        Ok(Self {
            account: address(&message.account)?,
            resource: message.resource.into(),
            session: SessionId(message.session),
        })
    }
}

impl RoomChangeProto {
    fn of(room: &BareJid, epoch: u64, run: Option<NodeProcessId>) -> Self {
        Self {
            room: room.as_str().to_owned(),
            epoch,
            run: run.map(|run| run.0),
        }
    }
}

impl ComponentChangeProto {
    fn of(domain: &str, stream: SessionId) -> Self {
        Self {
            domain: domain.to_owned(),
            stream: stream.0,
        }
    }
}

/// Decodes a bare JID without normalising it: the node that proposed the command has already done so.
///
/// Normalising again could give different JIDs on nodes with different Unicode tables.
fn address(text: &str) -> Result<BareJid, CommandDecodeError> {
    if text.is_empty() || text.len() > 2047 {
        return Err(CommandDecodeError::Field("address"));
    }
    Ok(BareJid::from_prepared(text))
}
