//! The table's guarantees, one per test.

use std::sync::Arc;

use rookery_delivery::SessionId;
use rookery_stanza::BareJid;

use super::{TestCluster, VERSIONS, bind, named, parts};
use crate::{
    Answer, Change, Command, CommandRefusal, Event, MemberId, MemberState, OnConflict, Outcome,
    Room, RunId, SessionRef, VersionRange,
};

const BALCONY: &str = "juliet@example.com/balcony";

fn place(run: u32, session: u64) -> SessionRef {
    let (run, session) = (RunId(run), SessionId(session));
    SessionRef { run, session }
}

#[test]
fn a_session_is_displaced_only_when_its_node_unbinds_it() {
    let mut cluster = TestCluster::of(2);
    let (account, resource) = parts(BALCONY);
    assert_eq!(cluster.bind(1, BALCONY, 10), Outcome::Done);
    assert_eq!(cluster.bind(2, BALCONY, 20), Outcome::Pending(place(1, 10)));
    assert_eq!(cluster.owner(BALCONY), Some((1, 10)));
    let (session, by) = (place(1, 10), place(2, 20));
    let displaced = Event::Displaced {
        account: account.clone(),
        resource: resource.clone(),
        session,
        by,
    };
    assert_eq!(cluster.events(), [displaced]);
    assert_eq!(cluster.unbind(1, BALCONY, 10), Outcome::Done);
    assert_eq!(cluster.owner(BALCONY), Some((2, 20)));
    let promoted = Event::Promoted {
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
    cluster.apply(Command::Down(RunId(1)));
    assert_eq!(cluster.owner(BALCONY), Some((2, 20)));
    assert_eq!(cluster.events(), [Event::Down(RunId(1)), Event::Members]);
}

#[test]
fn only_the_latest_bind_stays_pending_for_a_resource() {
    let mut cluster = TestCluster::of(3);
    cluster.bind(1, BALCONY, 10);
    cluster.bind(2, BALCONY, 20);
    cluster.events();
    assert_eq!(cluster.bind(3, BALCONY, 30), Outcome::Pending(place(1, 10)));
    let (account, resource) = parts(BALCONY);
    let overtaken = Event::Overtaken {
        account: account.clone(),
        resource: resource.clone(),
        session: place(2, 20),
    };
    // `Displaced` is emitted again: the overtaken login may have been refused before it asked the holder to stop.
    let displaced = Event::Displaced {
        account,
        resource,
        session: place(1, 10),
        by: place(3, 30),
    };
    assert_eq!(cluster.events(), [overtaken, displaced]);
    cluster.unbind(1, BALCONY, 10);
    assert_eq!(cluster.owner(BALCONY), Some((3, 30)));
    assert_eq!(cluster.unbind(2, BALCONY, 20), Outcome::Unknown);
}

#[test]
fn a_yielding_bind_gets_a_conflict_at_once() {
    let mut cluster = TestCluster::of(2);
    cluster.bind(1, BALCONY, 10);
    let yielding = bind(BALCONY, 20, OnConflict::Yield);
    assert_eq!(cluster.change(2, yielding), Outcome::Conflict(place(1, 10)));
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
        Outcome::Unknown,
        "another node's"
    );
    assert_eq!(
        cluster.unbind(2, BALCONY, 9),
        Outcome::Unknown,
        "another session's"
    );
    assert_eq!(cluster.owner(BALCONY), Some((2, 10)));
}

#[test]
fn a_change_that_is_proposed_twice_is_made_once() {
    let mut cluster = TestCluster::of(2);
    cluster.bind(1, BALCONY, 10);
    assert_eq!(cluster.bind(1, BALCONY, 10), Outcome::Done);
    cluster.bind(2, BALCONY, 20);
    assert_eq!(cluster.bind(2, BALCONY, 20), Outcome::Pending(place(1, 10)));
    let (account, _) = parts(BALCONY);
    assert_eq!(cluster.table.routes(&account).len(), 2);
}

#[test]
fn a_dead_run_loses_its_routes_and_cannot_make_changes() {
    let mut cluster = TestCluster::of(2);
    cluster.bind(1, BALCONY, 10);
    cluster.apply(Command::Down(RunId(1)));
    assert_eq!(cluster.owner(BALCONY), None);
    let late = Command::Batch {
        by: RunId(1),
        changes: vec![],
    };
    assert_eq!(cluster.apply(late), Answer::Refused(CommandRefusal::NoRun));
    let swept: Vec<_> = (0..crate::Table::PARTS)
        .flat_map(|part| cluster.table.sweep(part))
        .map(|it| (it.account.to_string(), it.route.place, it.with_home))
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
    cluster.apply(Command::Down(RunId(1)));
    cluster.bind(3, "juliet@example.com/garden", 12);
    let swept: Vec<_> = (0..crate::Table::PARTS)
        .flat_map(|part| cluster.table.sweep(part))
        .map(|it| (it.route.place, it.with_home))
        .collect();
    assert_eq!(swept, [(place(1, 11), false)]);
}

#[test]
fn a_restarted_node_ends_its_earlier_run() {
    let mut cluster = TestCluster::of(2);
    cluster.bind(1, BALCONY, 10);
    let address: Arc<str> = "node-0:7001".into();
    let again = |nonce| Command::Register {
        member: MemberId(1),
        nonce,
        address: Arc::clone(&address),
        versions: VERSIONS,
    };
    assert_eq!(cluster.apply(again(77)), Answer::Registered(RunId(3)));
    assert_eq!(
        cluster.apply(again(77)),
        Answer::Registered(RunId(3)),
        "a retry gets the same answer"
    );
    assert_eq!(cluster.owner(BALCONY), None);
    let members = cluster.table.members();
    let member = members.get(MemberId(1)).unwrap();
    assert_eq!(
        (&*member.address, member.standing),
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
    cluster.apply(Command::Drain(away));
    let next = cluster.table.home(&account).unwrap();
    assert!(next != away && members.contains(&next));
}

#[test]
fn an_entrusted_session_outlives_its_node() {
    let mut cluster = TestCluster::of(3);
    cluster.bind(1, BALCONY, 10);
    let entrust = Change::Entrust(named(BALCONY, 10), RunId(2));
    assert_eq!(cluster.change(1, entrust), Outcome::Done);
    cluster.apply(Command::Down(RunId(1)));
    assert_eq!(
        cluster.owner(BALCONY),
        Some((2, 10)),
        "it outlives its node"
    );
    assert_eq!(cluster.bind(3, BALCONY, 30), Outcome::Pending(place(1, 10)));
    assert_eq!(cluster.unbind(2, BALCONY, 10), Outcome::Done);
    assert_eq!(cluster.owner(BALCONY), Some((3, 30)));
}

#[test]
fn entrusting_a_session_notifies_the_target_node() {
    let mut cluster = TestCluster::of(2);
    cluster.bind(1, BALCONY, 10);
    cluster.events();
    let to = RunId(2);
    cluster.change(1, Change::Entrust(named(BALCONY, 10), to));
    let (account, resource) = parts(BALCONY);
    let session = SessionId(10);
    let entrusted = Event::Entrusted {
        account,
        resource,
        session,
        to,
    };
    assert_eq!(cluster.events(), [entrusted]);
}

/// A node repeats its proposal if the answer is lost.
#[test]
fn entrusting_a_session_twice_is_idempotent() {
    let mut cluster = TestCluster::of(2);
    cluster.bind(1, BALCONY, 10);
    cluster.events();
    let to = RunId(2);
    for _ in 0..2 {
        let entrust = Change::Entrust(named(BALCONY, 10), to);
        assert_eq!(cluster.change(1, entrust), Outcome::Done);
    }
    assert_eq!(cluster.events().len(), 1);
    assert_eq!(cluster.owner(BALCONY), Some((2, 10)));
}

#[test]
fn a_late_retry_does_not_undo_a_later_session_move() {
    let mut cluster = TestCluster::of(3);
    cluster.bind(1, BALCONY, 10);
    for (by, to) in [(1, 2), (2, 3), (1, 2)] {
        let entrust = Change::Entrust(named(BALCONY, 10), RunId(to));
        assert_eq!(cluster.change(by, entrust), Outcome::Done);
    }
    assert_eq!(cluster.owner(BALCONY), Some((3, 10)));
}

#[test]
fn a_room_has_one_owner_and_each_owner_a_greater_epoch() {
    let mut cluster = TestCluster::of(3);
    let room = parts("balcony@rooms.example.com").0;
    let claim = || Change::ClaimRoom { room: room.clone() };
    let Outcome::Claimed { epoch } = cluster.change(1, claim()) else {
        panic!("not claimed");
    };
    assert_eq!(cluster.change(1, claim()), Outcome::Claimed { epoch });
    let owner = RunId(1);
    assert_eq!(
        cluster.change(2, claim()),
        Outcome::Elsewhere { owner, epoch }
    );
    let standby = Some(RunId(2));
    cluster.change(
        1,
        Change::SetStandby {
            room: room.clone(),
            standby,
        },
    );
    assert_eq!(
        cluster.table.room(&room),
        Some(Room {
            owner,
            standby,
            epoch
        })
    );
    cluster.apply(Command::Down(owner));
    assert_eq!(cluster.table.room(&room), None);
    let Outcome::Claimed { epoch: next } = cluster.change(2, claim()) else {
        panic!("not claimed");
    };
    assert!(next > epoch);
    let to = Some(RunId(3));
    let release = |epoch| Change::ReleaseRoom {
        room: room.clone(),
        epoch,
        to,
    };
    assert_eq!(
        cluster.change(2, release(epoch)),
        Outcome::Unknown,
        "an old epoch"
    );
    assert_eq!(cluster.change(2, release(next)), Outcome::Done);
    let given = cluster.table.room(&room).unwrap();
    assert_eq!(given.owner, RunId(3));
    assert!(given.epoch > next);
}

#[test]
fn streams_of_a_component_end_with_their_node() {
    let mut cluster = TestCluster::of(2);
    let attach = |stream| Change::Attach {
        domain: "push.example.com".into(),
        stream: SessionId(stream),
    };
    cluster.change(1, attach(5));
    cluster.change(2, attach(6));
    assert_eq!(
        cluster.table.component("push.example.com"),
        [place(1, 5), place(2, 6)]
    );
    cluster.apply(Command::Down(RunId(1)));
    assert_eq!(cluster.table.component("push.example.com"), [place(2, 6)]);
    let (domain, stream) = ("push.example.com".into(), SessionId(6));
    cluster.change(2, Change::Detach { domain, stream });
    assert_eq!(cluster.table.component("push.example.com"), []);
}

#[test]
fn the_cluster_version_must_be_supported_by_every_member() {
    let mut cluster = TestCluster::of(2);
    assert_eq!(cluster.table.members().version(), 2);
    let admit = |versions| Command::Admit {
        admission: 9,
        address: "old:1".into(),
        versions,
    };
    let old = VersionRange { min: 1, max: 1 };
    let refused = CommandRefusal::Version {
        active: 2,
        min: 1,
        max: 1,
    };
    assert_eq!(cluster.apply(admit(old)), Answer::Refused(refused));
    let new = VersionRange { min: 2, max: 3 };
    assert_eq!(
        cluster.apply(admit(new)),
        Answer::Admitted(MemberId(cluster.log.len() as u64))
    );
    let refused = CommandRefusal::Version {
        active: 2,
        min: 1,
        max: 2,
    };
    assert_eq!(
        cluster.apply(Command::Finalize(3)),
        Answer::Refused(refused)
    );
    assert_eq!(cluster.apply(Command::Finalize(2)), Answer::Done);
}

#[test]
fn only_a_stopped_node_can_be_removed_and_it_cannot_register_again() {
    let mut cluster = TestCluster::of(2);
    let first = MemberId(1);
    assert_eq!(
        cluster.apply(Command::Remove(first)),
        Answer::Refused(CommandRefusal::Running)
    );
    cluster.apply(Command::Down(RunId(1)));
    assert_eq!(cluster.apply(Command::Remove(first)), Answer::Done);
    let (nonce, address) = (5, "node-0:7000".into());
    let register = Command::Register {
        member: first,
        nonce,
        address,
        versions: VERSIONS,
    };
    assert_eq!(
        cluster.apply(register),
        Answer::Refused(CommandRefusal::NoMember)
    );
}

#[test]
fn a_cluster_is_founded_once() {
    let mut cluster = TestCluster::default();
    let found = |admission| Command::Found {
        admission,
        address: "first:1".into(),
        versions: VERSIONS,
    };
    assert_eq!(cluster.apply(found(5)), Answer::Admitted(MemberId(1)));
    assert_eq!(
        cluster.apply(found(5)),
        Answer::Admitted(MemberId(1)),
        "a retry gets the same answer"
    );
    assert_eq!(
        cluster.apply(found(6)),
        Answer::Refused(CommandRefusal::Founded)
    );
}

#[test]
fn a_node_is_notified_only_of_home_moves_that_involve_it() {
    let mut cluster = TestCluster::of(3);
    let romeo: BareJid = "romeo@example.com".parse().unwrap();
    let members = cluster.table.members();
    cluster.table.belong_to(members.owner(RunId(2)).unwrap());
    cluster.bind(1, "romeo@example.com/a", 1);
    cluster.events();
    cluster.bind(2, "romeo@example.com/b", 2);
    cluster.bind(3, "romeo@example.com/c", 3);
    assert_eq!(cluster.events(), [], "the home stays");
    cluster.unbind(1, "romeo@example.com/a", 1);
    let moved = [Event::HomeMoved(romeo)];
    assert_eq!(cluster.events(), moved, "the home moves here");
    cluster.bind(1, "romeo@example.com/a", 4);
    cluster.unbind(2, "romeo@example.com/b", 2);
    assert_eq!(cluster.events(), moved, "the home moves away");
    cluster.unbind(3, "romeo@example.com/c", 3);
    assert_eq!(cluster.events(), [], "this node is not involved");
}
