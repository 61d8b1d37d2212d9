//! Golden bytes of log entries and snapshots: each version must read the output of earlier ones.

use std::fmt::Write;
use std::sync::Arc;

use proptest::prelude::*;
use rookery_delivery::SessionId;

use super::{TestCluster, VERSIONS, named, parts};
use crate::command::{
    BindConflictAction, RouteChange, RouteChangeOutcome, RoutingCommand, RoutingCommandRefusal,
    RoutingCommandResult,
};
use crate::entry::CommandDecodeError;
use crate::members::{MemberId, NodeProcessId};
use crate::sessions::SessionRef;
use crate::snapshot::{SnapshotDecodeError, SnapshotDecoder};

/// A sample of each kind of `RouteChange`.
fn changes() -> Vec<RouteChange> {
    let room = parts("balcony@rooms.example.com").0;
    let (standby, to) = (Some(NodeProcessId(4)), Some(NodeProcessId(4)));
    let juliet = || named("juliet@example.com/balcony", 300);
    let (domain, stream) = (Box::<str>::from("push.example.com"), SessionId(300));
    vec![
        RouteChange::Bind(juliet(), BindConflictAction::Displace),
        RouteChange::Bind(juliet(), BindConflictAction::Yield),
        RouteChange::Unbind(juliet()),
        RouteChange::Presence(juliet(), Some(-5)),
        RouteChange::Presence(juliet(), None),
        RouteChange::MoveSession(juliet(), NodeProcessId(4)),
        RouteChange::ClaimRoom { room: room.clone() },
        RouteChange::SetStandby {
            room: room.clone(),
            standby,
        },
        RouteChange::SetStandby {
            room: room.clone(),
            standby: None,
        },
        RouteChange::ReleaseRoom {
            room,
            epoch: 1000,
            to,
        },
        RouteChange::Attach {
            domain: domain.clone(),
            stream,
        },
        RouteChange::Detach { domain, stream },
    ]
}

/// A sample of each kind of `RoutingCommand`.
fn commands() -> Vec<RoutingCommand> {
    let address: Arc<str> = "node-1:7000".into();
    vec![
        RoutingCommand::Admit {
            admission: 0x0123_4567,
            address: Arc::clone(&address),
            versions: VERSIONS,
        },
        RoutingCommand::Register {
            member: MemberId(7),
            nonce: 0x89ab,
            address,
            versions: VERSIONS,
        },
        RoutingCommand::Serve(MemberId(7)),
        RoutingCommand::Drain(MemberId(7)),
        RoutingCommand::Down(NodeProcessId(3)),
        RoutingCommand::Remove(MemberId(7)),
        RoutingCommand::Finalize(2),
        RoutingCommand::Batch {
            by: NodeProcessId(3),
            changes: changes(),
        },
        RoutingCommand::Found {
            admission: 1,
            address: "node-1:7000".into(),
            versions: VERSIONS,
        },
    ]
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut hex, byte| {
        let _written = write!(hex, "{byte:02x}");
        hex
    })
}

#[test]
fn version_1_entries_encode_to_the_golden_bytes() {
    let written: String = commands()
        .iter()
        .map(|command| hex(&command.encode()) + "\n")
        .collect();
    assert_eq!(written, include_str!("entries-1.hex"));
}

#[test]
fn entries_of_version_1_are_read() {
    let read: Vec<RoutingCommand> = include_str!("entries-1.hex")
        .lines()
        .map(|line| RoutingCommand::decode(&bytes(line)).unwrap())
        .collect();
    assert_eq!(read, commands());
}

#[test]
fn version_1_snapshots_match_the_golden_bytes_and_decode() {
    let mut cluster = TestCluster::of(2);
    cluster.bind(1, "juliet@example.com/balcony", 10);
    cluster.bind(2, "juliet@example.com/balcony", 20);
    for change in changes().into_iter().skip(6).take(5) {
        cluster.change(2, change);
    }
    let written: String = cluster
        .table
        .snapshot()
        .frames()
        .map(|frame| hex(&frame) + "\n")
        .collect();
    assert_eq!(written, include_str!("snapshot-1.hex"));
    let mut restoring = SnapshotDecoder::new();
    for line in written.lines() {
        restoring.frame(&bytes(line)).unwrap();
    }
    let restored = TestCluster::default();
    restored.table.install(restoring).unwrap();
    assert_eq!(restored.table.members(), cluster.table.members());
    assert_eq!(restored.owner("juliet@example.com/balcony"), Some((1, 10)));
    assert_eq!(restored.table.component("push.example.com").len(), 1);
    let room = parts("balcony@rooms.example.com").0;
    assert_eq!(restored.table.room(&room), cluster.table.room(&room));
}

#[test]
fn answers_round_trip() {
    let (owner, epoch) = (NodeProcessId(3), 70);
    let place = SessionRef {
        run: owner,
        session: SessionId(5),
    };
    let answers = [
        RoutingCommandResult::Admitted(MemberId(4)),
        RoutingCommandResult::Registered(owner),
        RoutingCommandResult::Done,
        RoutingCommandResult::Changed(vec![
            RouteChangeOutcome::Done,
            RouteChangeOutcome::Pending(place),
            RouteChangeOutcome::Conflict(place),
            RouteChangeOutcome::Full,
            RouteChangeOutcome::Unknown,
            RouteChangeOutcome::Claimed { epoch },
            RouteChangeOutcome::Elsewhere { owner, epoch },
        ]),
        RoutingCommandResult::Refused(RoutingCommandRefusal::NoMember),
        RoutingCommandResult::Refused(RoutingCommandRefusal::NoRun),
        RoutingCommandResult::Refused(RoutingCommandRefusal::Version {
            active: 3,
            min: 1,
            max: 2,
        }),
        RoutingCommandResult::Refused(RoutingCommandRefusal::Founded),
        RoutingCommandResult::Refused(RoutingCommandRefusal::Running),
    ];
    for answer in answers {
        assert_eq!(RoutingCommandResult::decode(&answer.encode()), Ok(answer));
    }
    assert!(RoutingCommandResult::decode(&[]).is_err());
}

#[test]
fn an_entry_that_is_newer_or_unknown_is_refused_and_never_skipped() {
    assert_eq!(
        RoutingCommand::decode(&[0x08, 0x02]),
        Err(CommandDecodeError::Newer(2))
    );
    let unknown = CommandDecodeError::Field("unknown kind of command");
    assert_eq!(
        RoutingCommand::decode(&[0x08, 0x01, 0xfa, 0x01, 0x00]),
        Err(unknown)
    );
    let unknown = CommandDecodeError::Field("unknown kind of change");
    let change = [
        0x08, 0x01, 0x4a, 0x07, 0x08, 0x03, 0x12, 0x03, 0xfa, 0x01, 0x00,
    ];
    assert_eq!(RoutingCommand::decode(&change), Err(unknown));
}

#[test]
fn snapshots_without_a_first_frame_or_of_a_newer_version_are_refused() {
    let missing = SnapshotDecodeError::Field("the first frame is missing");
    assert_eq!(SnapshotDecoder::new().frame(&[]), Err(missing.clone()));
    assert_eq!(
        TestCluster::default().table.install(SnapshotDecoder::new()),
        Err(missing)
    );
    let newer = [0x0a, 0x02, 0x08, 0x02];
    assert_eq!(
        SnapshotDecoder::new().frame(&newer),
        Err(SnapshotDecodeError::Newer(2))
    );
}

fn bytes(hex: &str) -> Vec<u8> {
    let digits = hex.as_bytes().chunks(2);
    let byte = |pair: &[u8]| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.map(byte).collect()
}

proptest! {
    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _read = RoutingCommand::decode(&bytes);
        let mut restoring = SnapshotDecoder::new();
        let _read = restoring.frame(&bytes);
    }
}
