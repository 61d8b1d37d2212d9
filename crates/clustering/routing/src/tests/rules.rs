//! The table's guarantees, one per test.

use std::sync::Arc;

use rookery_delivery::SessionId;
use rookery_stanza::BareJid;

use super::{TestCluster, VERSIONS, bind, named, parts};
use crate::{
    BindConflictAction, MemberId, MemberState, NodeProcessId, ProtocolVersionRange,
    RoomNodeAssignment, RouteChange, RouteChangeOutcome, RoutingCommand, RoutingCommandRefusal,
    RoutingCommandResult, RoutingEvent, SessionRef,
};

const BALCONY: &str = "juliet@example.com/balcony";

fn place(run: u32, session: u64) -> SessionRef {
    let (run, session) = (NodeProcessId(run), SessionId(session));
    SessionRef { run, session }
}

#[test]
fn a_session_is_displaced_only_when_its_node_unbinds_it() {
    let mut cluster = TestCluster::of(2);
    let (account, resource) = parts(BALCONY);
    assert_eq!(cluster.bind(1, BALCONY, 10), RouteChangeOutcome::Done);
    assert_eq!(
        cluster.bind(2, BALCONY, 20),
        RouteChangeOutcome::Pending(place(1, 10))
    );
    assert_eq!(cluster.owner(BALCONY), Some((1, 10)));
    let (session, by) = (place(1, 10), place(2, 20));
    let displaced = RoutingEvent::Displaced {
        account: account.clone(),
        resource: resource.clone(),
        session,
        by,
    };
    assert_eq!(cluster.events(), [displaced]);
    assert_eq!(cluster.unbind(1, BALCONY, 10), RouteChangeOutcome::Done);
    assert_eq!(cluster.owner(BALCONY), Some((2, 20)));
    let promoted = RoutingEvent::Promoted {
        account,
        resource,
        session: by,
    };
    assert_eq!(cluster.events(), [promoted]);
}

#[test]
fn a_pending_bind_succeeds_when_the_holders_node_dies() {
    let mut cluster = TestCluster::of(2);
    cluster.bind(1, BALCONY, 10);
    cluster.bind(2, BALCONY, 20);
    cluster.events();
    cluster.apply(RoutingCommand::Down(NodeProcessId(1)));
    assert_eq!(cluster.owner(BALCONY), Some((2, 20)));
    assert_eq!(
        cluster.events(),
        [
            RoutingEvent::Down(NodeProcessId(1)),
            RoutingEvent::MembersChanged
        ]
    );
}

#[test]
fn only_the_latest_bind_stays_pending_for_a_resource() {
    let mut cluster = TestCluster::of(3);
    cluster.bind(1, BALCONY, 10);
    cluster.bind(2, BALCONY, 20);
    cluster.events();
    assert_eq!(
        cluster.bind(3, BALCONY, 30),
        RouteChangeOutcome::Pending(place(1, 10))
    );
    let (account, resource) = parts(BALCONY);
    let overtaken = RoutingEvent::BindSuperseded {
        account: account.clone(),
        resource: resource.clone(),
        session: place(2, 20),
    };
    // The third bind asks the resource's holder to close again (`Displaced`), because the second bind may have been
    // refused before it sent that request.
    let displaced = RoutingEvent::Displaced {
        account,
        resource,
        session: place(1, 10),
        by: place(3, 30),
    };
    assert_eq!(cluster.events(), [overtaken, displaced]);
    cluster.unbind(1, BALCONY, 10);
    assert_eq!(cluster.owner(BALCONY), Some((3, 30)));
    assert_eq!(cluster.unbind(2, BALCONY, 20), RouteChangeOutcome::Unknown);
}

#[test]
fn a_yielding_bind_gets_a_conflict_at_once() {
    let mut cluster = TestCluster::of(2);
    cluster.bind(1, BALCONY, 10);
    let yielding = bind(BALCONY, 20, BindConflictAction::Yield);
    assert_eq!(
        cluster.change(2, yielding),
        RouteChangeOutcome::Conflict(place(1, 10))
    );
    assert_eq!(cluster.owner(BALCONY), Some((1, 10)));
}

#[test]
fn a_stale_unbind_does_not_remove_another_session() {
    let mut cluster = TestCluster::of(2);
    cluster.bind(1, BALCONY, 10);
    cluster.unbind(1, BALCONY, 10);
    cluster.bind(2, BALCONY, 10);
    assert_eq!(
        cluster.unbind(1, BALCONY, 10),
        RouteChangeOutcome::Unknown,
        "another node's"
    );
    assert_eq!(
        cluster.unbind(2, BALCONY, 9),
        RouteChangeOutcome::Unknown,
        "another session's"
    );
    assert_eq!(cluster.owner(BALCONY), Some((2, 10)));
}

#[test]
fn a_change_that_is_proposed_twice_is_made_once() {
    let mut cluster = TestCluster::of(2);
    cluster.bind(1, BALCONY, 10);
    assert_eq!(cluster.bind(1, BALCONY, 10), RouteChangeOutcome::Done);
    cluster.bind(2, BALCONY, 20);
    assert_eq!(
        cluster.bind(2, BALCONY, 20),
        RouteChangeOutcome::Pending(place(1, 10))
    );
    let (account, _) = parts(BALCONY);
    assert_eq!(cluster.table.routes(&account).len(), 2);
}

#[test]
fn a_dead_run_loses_its_routes_and_cannot_make_changes() {
    let mut cluster = TestCluster::of(2);
    cluster.bind(1, BALCONY, 10);
    cluster.apply(RoutingCommand::Down(NodeProcessId(1)));
    assert_eq!(cluster.owner(BALCONY), None);
    let late = RoutingCommand::Batch {
        by: NodeProcessId(1),
        changes: vec![],
    };
    assert_eq!(
        cluster.apply(late),
        RoutingCommandResult::Refused(RoutingCommandRefusal::NoRun)
    );
    let swept: Vec<_> = (0..crate::ClusterRoutingTable::PARTS)
        .flat_map(|part| cluster.table.sweep(part))
        .map(|it| (it.account.to_string(), it.route.session_ref, it.lost_home))
        .collect();
    let all = [("juliet@example.com".to_owned(), place(1, 10), true)];
    assert_eq!(swept, all);
    assert_eq!(cluster.table.sweep(0), []);
}

#[test]
fn a_sweep_reports_whether_a_dead_session_was_on_its_home_node_despite_later_binds() {
    let mut cluster = TestCluster::of(3);
    cluster.bind(2, BALCONY, 10);
    cluster.bind(1, "juliet@example.com/chamber", 11);
    cluster.apply(RoutingCommand::Down(NodeProcessId(1)));
    cluster.bind(3, "juliet@example.com/garden", 12);
    let swept: Vec<_> = (0..crate::ClusterRoutingTable::PARTS)
        .flat_map(|part| cluster.table.sweep(part))
        .map(|it| (it.route.session_ref, it.lost_home))
        .collect();
    assert_eq!(swept, [(place(1, 11), false)]);
}

#[test]
fn a_restarted_node_ends_its_earlier_run() {
    let mut cluster = TestCluster::of(2);
    cluster.bind(1, BALCONY, 10);
    let address: Arc<str> = "node-0:7001".into();
    let again = |nonce| RoutingCommand::Register {
        member: MemberId(1),
        nonce,
        address: Arc::clone(&address),
        versions: VERSIONS,
    };
    assert_eq!(
        cluster.apply(again(77)),
        RoutingCommandResult::Registered(NodeProcessId(3))
    );
    assert_eq!(
        cluster.apply(again(77)),
        RoutingCommandResult::Registered(NodeProcessId(3)),
        "a retry gets the same answer"
    );
    assert_eq!(cluster.owner(BALCONY), None);
    let members = cluster.table.members();
    let member = members.get(MemberId(1)).unwrap();
    assert_eq!(
        (&*member.address, member.state),
        ("node-0:7001", MemberState::Joining)
    );
}

#[test]
fn the_home_is_on_the_node_of_the_oldest_session_or_else_placed_by_hash() {
    let mut cluster = TestCluster::of(3);
    let (account, _) = parts(BALCONY);
    let members = [1, 4, 7].map(MemberId);
    let away = cluster.table.home(&account).unwrap();
    assert!(members.contains(&away));
    cluster.bind(3, BALCONY, 30);
    cluster.bind(1, "juliet@example.com/chamber", 10);
    assert_eq!(cluster.table.home(&account), Some(members[2]));
    cluster.unbind(3, BALCONY, 30);
    assert_eq!(cluster.table.home(&account), Some(members[0]));
    cluster.unbind(1, "juliet@example.com/chamber", 10);
    assert_eq!(cluster.table.home(&account), Some(away));
    cluster.apply(RoutingCommand::Drain(away));
    let next = cluster.table.home(&account).unwrap();
    assert!(next != away && members.contains(&next));
}

#[test]
fn an_entrusted_session_outlives_its_node() {
    let mut cluster = TestCluster::of(3);
    cluster.bind(1, BALCONY, 10);
    let entrust = RouteChange::MoveSession(named(BALCONY, 10), NodeProcessId(2));
    assert_eq!(cluster.change(1, entrust), RouteChangeOutcome::Done);
    cluster.apply(RoutingCommand::Down(NodeProcessId(1)));
    assert_eq!(
        cluster.owner(BALCONY),
        Some((2, 10)),
        "it outlives its node"
    );
    assert_eq!(
        cluster.bind(3, BALCONY, 30),
        RouteChangeOutcome::Pending(place(1, 10))
    );
    assert_eq!(cluster.unbind(2, BALCONY, 10), RouteChangeOutcome::Done);
    assert_eq!(cluster.owner(BALCONY), Some((3, 30)));
}

#[test]
fn entrusting_a_session_notifies_the_target_node() {
    let mut cluster = TestCluster::of(2);
    cluster.bind(1, BALCONY, 10);
    cluster.events();
    let to = NodeProcessId(2);
    cluster.change(1, RouteChange::MoveSession(named(BALCONY, 10), to));
    let (account, resource) = parts(BALCONY);
    let session = SessionId(10);
    let entrusted = RoutingEvent::SessionMoved {
        account,
        resource,
        session,
        to,
    };
    assert_eq!(cluster.events(), [entrusted]);
}

/// Moving a session twice must be harmless, because a node repeats its Raft proposal if the leader's reply is lost.
#[test]
fn entrusting_a_session_twice_is_idempotent() {
    let mut cluster = TestCluster::of(2);
    cluster.bind(1, BALCONY, 10);
    cluster.events();
    let to = NodeProcessId(2);
    for _ in 0..2 {
        let entrust = RouteChange::MoveSession(named(BALCONY, 10), to);
        assert_eq!(cluster.change(1, entrust), RouteChangeOutcome::Done);
    }
    assert_eq!(cluster.events().len(), 1);
    assert_eq!(cluster.owner(BALCONY), Some((2, 10)));
}

#[test]
fn a_late_retry_does_not_undo_a_later_session_move() {
    let mut cluster = TestCluster::of(3);
    cluster.bind(1, BALCONY, 10);
    for (by, to) in [(1, 2), (2, 3), (1, 2)] {
        let entrust = RouteChange::MoveSession(named(BALCONY, 10), NodeProcessId(to));
        assert_eq!(cluster.change(by, entrust), RouteChangeOutcome::Done);
    }
    assert_eq!(cluster.owner(BALCONY), Some((3, 10)));
}

#[test]
fn a_room_has_one_owner_and_each_owner_a_greater_epoch() {
    let mut cluster = TestCluster::of(3);
    let room = parts("balcony@rooms.example.com").0;
    let claim = || RouteChange::ClaimRoom { room: room.clone() };
    let RouteChangeOutcome::Claimed { epoch } = cluster.change(1, claim()) else {
        panic!("not claimed");
    };
    assert_eq!(
        cluster.change(1, claim()),
        RouteChangeOutcome::Claimed { epoch }
    );
    let owner = NodeProcessId(1);
    assert_eq!(
        cluster.change(2, claim()),
        RouteChangeOutcome::Elsewhere { owner, epoch }
    );
    let standby = Some(NodeProcessId(2));
    cluster.change(
        1,
        RouteChange::SetStandby {
            room: room.clone(),
            standby,
        },
    );
    assert_eq!(
        cluster.table.room(&room),
        Some(RoomNodeAssignment {
            owner,
            standby,
            epoch
        })
    );
    cluster.apply(RoutingCommand::Down(owner));
    assert_eq!(cluster.table.room(&room), None);
    let RouteChangeOutcome::Claimed { epoch: next } = cluster.change(2, claim()) else {
        panic!("not claimed");
    };
    assert!(next > epoch);
    let to = Some(NodeProcessId(3));
    let release = |epoch| RouteChange::ReleaseRoom {
        room: room.clone(),
        epoch,
        to,
    };
    assert_eq!(
        cluster.change(2, release(epoch)),
        RouteChangeOutcome::Unknown,
        "an old epoch"
    );
    assert_eq!(cluster.change(2, release(next)), RouteChangeOutcome::Done);
    let given = cluster.table.room(&room).unwrap();
    assert_eq!(given.owner, NodeProcessId(3));
    assert!(given.epoch > next);
}

#[test]
fn streams_of_a_component_end_with_their_node() {
    let mut cluster = TestCluster::of(2);
    let attach = |stream| RouteChange::Attach {
        domain: "push.example.com".into(),
        stream: SessionId(stream),
    };
    cluster.change(1, attach(5));
    cluster.change(2, attach(6));
    assert_eq!(
        cluster.table.component("push.example.com"),
        [place(1, 5), place(2, 6)]
    );
    cluster.apply(RoutingCommand::Down(NodeProcessId(1)));
    assert_eq!(cluster.table.component("push.example.com"), [place(2, 6)]);
    let (domain, stream) = ("push.example.com".into(), SessionId(6));
    cluster.change(2, RouteChange::Detach { domain, stream });
    assert_eq!(cluster.table.component("push.example.com"), []);
}

#[test]
fn the_cluster_version_must_be_supported_by_every_member() {
    let mut cluster = TestCluster::of(2);
    assert_eq!(cluster.table.members().version(), 2);
    let admit = |versions| RoutingCommand::Admit {
        admission: 9,
        address: "old:1".into(),
        versions,
    };
    let old = ProtocolVersionRange { min: 1, max: 1 };
    let refused = RoutingCommandRefusal::Version {
        active: 2,
        min: 1,
        max: 1,
    };
    assert_eq!(
        cluster.apply(admit(old)),
        RoutingCommandResult::Refused(refused)
    );
    let new = ProtocolVersionRange { min: 2, max: 3 };
    assert_eq!(
        cluster.apply(admit(new)),
        RoutingCommandResult::Admitted(MemberId(cluster.log.len() as u64))
    );
    let refused = RoutingCommandRefusal::Version {
        active: 2,
        min: 1,
        max: 2,
    };
    assert_eq!(
        cluster.apply(RoutingCommand::Finalize(3)),
        RoutingCommandResult::Refused(refused)
    );
    assert_eq!(
        cluster.apply(RoutingCommand::Finalize(2)),
        RoutingCommandResult::Done
    );
}

#[test]
fn only_a_stopped_node_can_be_removed_and_it_cannot_register_again() {
    let mut cluster = TestCluster::of(2);
    let first = MemberId(1);
    assert_eq!(
        cluster.apply(RoutingCommand::Remove(first)),
        RoutingCommandResult::Refused(RoutingCommandRefusal::Running)
    );
    cluster.apply(RoutingCommand::Down(NodeProcessId(1)));
    assert_eq!(
        cluster.apply(RoutingCommand::Remove(first)),
        RoutingCommandResult::Done
    );
    let (nonce, address) = (5, "node-0:7000".into());
    let register = RoutingCommand::Register {
        member: first,
        nonce,
        address,
        versions: VERSIONS,
    };
    assert_eq!(
        cluster.apply(register),
        RoutingCommandResult::Refused(RoutingCommandRefusal::NoMember)
    );
}

#[test]
fn a_cluster_is_founded_once() {
    let mut cluster = TestCluster::default();
    let found = |admission| RoutingCommand::Found {
        admission,
        address: "first:1".into(),
        versions: VERSIONS,
    };
    assert_eq!(
        cluster.apply(found(5)),
        RoutingCommandResult::Admitted(MemberId(1))
    );
    assert_eq!(
        cluster.apply(found(5)),
        RoutingCommandResult::Admitted(MemberId(1)),
        "a retry gets the same answer"
    );
    assert_eq!(
        cluster.apply(found(6)),
        RoutingCommandResult::Refused(RoutingCommandRefusal::Founded)
    );
}

#[test]
fn a_node_is_notified_only_of_home_moves_that_involve_it() {
    let mut cluster = TestCluster::of(3);
    let romeo: BareJid = "romeo@example.com".parse().unwrap();
    let members = cluster.table.members();
    cluster
        .table
        .set_own_member(members.owner(NodeProcessId(2)).unwrap());
    cluster.bind(1, "romeo@example.com/a", 1);
    cluster.events();
    cluster.bind(2, "romeo@example.com/b", 2);
    cluster.bind(3, "romeo@example.com/c", 3);
    assert_eq!(cluster.events(), [], "the home stays");
    cluster.unbind(1, "romeo@example.com/a", 1);
    let moved = |index| {
        [RoutingEvent::AccountLeftNode {
            account: romeo.clone(),
            index,
        }]
    };
    assert_eq!(
        cluster.events(),
        moved(cluster.table.applied()),
        "the home moves here"
    );
    cluster.bind(1, "romeo@example.com/a", 4);
    cluster.unbind(2, "romeo@example.com/b", 2);
    assert_eq!(
        cluster.events(),
        moved(cluster.table.applied()),
        "the home moves away"
    );
    cluster.unbind(3, "romeo@example.com/c", 3);
    assert_eq!(cluster.events(), [], "this node is not involved");
}
