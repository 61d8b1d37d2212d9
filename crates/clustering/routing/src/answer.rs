//! Protobuf encoding of a routing command's result, which the Raft leader returns to the proposing node.

use prost::{Message, Oneof};
use rookery_delivery::SessionId;

use crate::command::{RouteChangeOutcome, RoutingCommandRefusal, RoutingCommandResult};
use crate::entry::CommandDecodeError;
use crate::members::{MemberId, NodeProcessId};
use crate::sessions::SessionRef;

#[derive(Clone, PartialEq, Message)]
struct RoutingCommandResultProto {
    #[prost(oneof = "RoutingResultKindProto", tags = "1, 2, 3, 4, 5")]
    kind: Option<RoutingResultKindProto>,
}

#[derive(Clone, PartialEq, Oneof)]
enum RoutingResultKindProto {
    #[prost(uint64, tag = "1")]
    Admitted(u64),
    #[prost(uint32, tag = "2")]
    Registered(u32),
    #[prost(message, tag = "3")]
    Done(()),
    #[prost(message, tag = "4")]
    Changed(ChangeOutcomesProto),
    #[prost(message, tag = "5")]
    Refused(CommandRefusalProto),
}

#[derive(Clone, PartialEq, Message)]
struct ChangeOutcomesProto {
    #[prost(message, repeated, tag = "1")]
    outcomes: Vec<ChangeOutcomeProto>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct ChangeOutcomeProto {
    #[prost(oneof = "RouteChangeResultKindProto", tags = "1, 2, 3, 4, 5, 6, 7")]
    kind: Option<RouteChangeResultKindProto>,
}

#[derive(Clone, Copy, PartialEq, Eq, Oneof)]
enum RouteChangeResultKindProto {
    #[prost(message, tag = "1")]
    Done(()),
    #[prost(message, tag = "2")]
    Pending(SessionRefProto),
    #[prost(message, tag = "3")]
    Conflict(SessionRefProto),
    #[prost(message, tag = "4")]
    Full(()),
    #[prost(message, tag = "5")]
    Unknown(()),
    #[prost(uint64, tag = "6")]
    Claimed(u64),
    #[prost(message, tag = "7")]
    Elsewhere(RoomHomeNodeProto),
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct SessionRefProto {
    #[prost(uint32, tag = "1")]
    run: u32,
    #[prost(uint64, tag = "2")]
    session: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct RoomHomeNodeProto {
    #[prost(uint32, tag = "1")]
    owner: u32,
    #[prost(uint64, tag = "2")]
    epoch: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct CommandRefusalProto {
    #[prost(enumeration = "CommandRefusalKind", tag = "1")]
    kind: i32,
    #[prost(uint32, tag = "2")]
    active: u32,
    #[prost(uint32, tag = "3")]
    min: u32,
    #[prost(uint32, tag = "4")]
    max: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
enum CommandRefusalKind {
    Unspecified = 0,
    NoMember = 1,
    NoRun = 2,
    Version = 3,
    Founded = 4,
    Running = 5,
}

// === impl RoutingCommandResult ===

impl RoutingCommandResult {
    /// Encodes the command's result as protobuf.
    pub fn encode(&self) -> Vec<u8> {
        let kind = match self {
            Self::Admitted(member) => RoutingResultKindProto::Admitted(member.0),
            Self::Registered(run) => RoutingResultKindProto::Registered(run.0),
            Self::Done => RoutingResultKindProto::Done(()),
            Self::Changed(outcomes) => RoutingResultKindProto::Changed(ChangeOutcomesProto {
                outcomes: outcomes.iter().map(ChangeOutcomeProto::from).collect(),
            }),
            Self::Refused(refusal) => RoutingResultKindProto::Refused((*refusal).into()),
        };
        RoutingCommandResultProto { kind: Some(kind) }.encode_to_vec()
    }

    /// Decodes the leader's answer to a command.
    ///
    /// # Errors
    /// When the bytes are damaged, or hold a kind of answer that this node does not know.
    pub fn decode(bytes: &[u8]) -> Result<Self, CommandDecodeError> {
        let unknown = CommandDecodeError::Field("unknown kind of answer");
        Ok(
            match RoutingCommandResultProto::decode(bytes)?
                .kind
                .ok_or(unknown)?
            {
                RoutingResultKindProto::Admitted(member) => Self::Admitted(MemberId(member)),
                RoutingResultKindProto::Registered(run) => Self::Registered(NodeProcessId(run)),
                RoutingResultKindProto::Done(()) => Self::Done,
                RoutingResultKindProto::Changed(ChangeOutcomesProto { outcomes }) => {
                    let outcomes = outcomes.into_iter().map(RouteChangeOutcome::try_from);
                    Self::Changed(outcomes.collect::<Result<_, _>>()?)
                }
                RoutingResultKindProto::Refused(refusal) => Self::Refused(refusal.try_into()?),
            },
        )
    }
}

impl From<&RouteChangeOutcome> for ChangeOutcomeProto {
    fn from(outcome: &RouteChangeOutcome) -> Self {
        let place = |place: &SessionRef| SessionRefProto {
            run: place.run.0,
            session: place.session.0,
        };
        let kind = match outcome {
            RouteChangeOutcome::Done => RouteChangeResultKindProto::Done(()),
            RouteChangeOutcome::Pending(owner) => RouteChangeResultKindProto::Pending(place(owner)),
            RouteChangeOutcome::Conflict(owner) => {
                RouteChangeResultKindProto::Conflict(place(owner))
            }
            RouteChangeOutcome::Full => RouteChangeResultKindProto::Full(()),
            RouteChangeOutcome::Unknown => RouteChangeResultKindProto::Unknown(()),
            RouteChangeOutcome::Claimed { epoch } => RouteChangeResultKindProto::Claimed(*epoch),
            RouteChangeOutcome::Elsewhere { owner, epoch } => {
                RouteChangeResultKindProto::Elsewhere(RoomHomeNodeProto {
                    owner: owner.0,
                    epoch: *epoch,
                })
            }
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<ChangeOutcomeProto> for RouteChangeOutcome {
    type Error = CommandDecodeError;

    fn try_from(message: ChangeOutcomeProto) -> Result<Self, CommandDecodeError> {
        let place = |place: SessionRefProto| SessionRef {
            run: NodeProcessId(place.run),
            session: SessionId(place.session),
        };
        let unknown = CommandDecodeError::Field("unknown kind of outcome");
        Ok(match message.kind.ok_or(unknown)? {
            RouteChangeResultKindProto::Done(()) => Self::Done,
            RouteChangeResultKindProto::Pending(owner) => Self::Pending(place(owner)),
            RouteChangeResultKindProto::Conflict(owner) => Self::Conflict(place(owner)),
            RouteChangeResultKindProto::Full(()) => Self::Full,
            RouteChangeResultKindProto::Unknown(()) => Self::Unknown,
            RouteChangeResultKindProto::Claimed(epoch) => Self::Claimed { epoch },
            RouteChangeResultKindProto::Elsewhere(RoomHomeNodeProto { owner, epoch }) => {
                Self::Elsewhere {
                    owner: NodeProcessId(owner),
                    epoch,
                }
            }
        })
    }
}

impl From<RoutingCommandRefusal> for CommandRefusalProto {
    fn from(refusal: RoutingCommandRefusal) -> Self {
        let (kind, (active, min, max)) = match refusal {
            RoutingCommandRefusal::NoMember => (CommandRefusalKind::NoMember, Default::default()),
            RoutingCommandRefusal::NoRun => (CommandRefusalKind::NoRun, Default::default()),
            RoutingCommandRefusal::Version { active, min, max } => {
                (CommandRefusalKind::Version, (active, min, max))
            }
            RoutingCommandRefusal::Founded => (CommandRefusalKind::Founded, Default::default()),
            RoutingCommandRefusal::Running => (CommandRefusalKind::Running, Default::default()),
        };
        let kind = kind.into();
        Self {
            kind,
            active,
            min,
            max,
        }
    }
}

impl TryFrom<CommandRefusalProto> for RoutingCommandRefusal {
    type Error = CommandDecodeError;

    fn try_from(message: CommandRefusalProto) -> Result<Self, CommandDecodeError> {
        let CommandRefusalProto {
            active, min, max, ..
        } = message;
        match message.kind() {
            CommandRefusalKind::Unspecified => {
                Err(CommandDecodeError::Field("unknown kind of refusal"))
            }
            CommandRefusalKind::NoMember => Ok(Self::NoMember),
            CommandRefusalKind::NoRun => Ok(Self::NoRun),
            CommandRefusalKind::Version => Ok(Self::Version { active, min, max }),
            CommandRefusalKind::Founded => Ok(Self::Founded),
            CommandRefusalKind::Running => Ok(Self::Running),
        }
    }
}
