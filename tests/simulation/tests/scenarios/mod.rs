//! Scripted runs, one for each fault that a seed of the generator once found. They do not depend on the generator.
//!
//! A script fixes who does what; the seed varies the timing. `SIMULATION_SEED=N` plays one timing and prints what happened.

mod stops;

use crate::setup::Setup;
use crate::world::World;
use crate::{run, setting};

/// How many timings of each scenario are played.
const TIMINGS: u64 = 50;

const CHAT: Setup = Setup {
    nodes: 3,
    is_narrow: false,
    has_rooms: false,
    has_services: false,
    is_orderly: false,
    has_slow_dns: false,
};
const ROOMS: Setup = Setup {
    has_rooms: true,
    ..CHAT
};
const ALL: Setup = Setup {
    has_services: true,
    ..ROOMS
};

fn play(setup: Setup, script: impl AsyncFn(&mut World)) {
    play_from(0, setup, script);
}

/// Plays the timings from `first` on, for a fault that few timings show.
fn play_from(first: u64, setup: Setup, script: impl AsyncFn(&mut World)) {
    let one = setting("SIMULATION_SEED");
    let count = setting("SIMULATION_SEEDS").unwrap_or(TIMINGS);
    let seeds = one.map_or(first..first + count, |it| it..it + 1);
    let broken = seeds.filter_map(|seed| run(seed, setup, None, one.is_some(), &script).broken);
    assert_eq!(broken.collect::<Vec<_>>(), [""; 0]);
}

/// Seeds 5988 and 7118: stanzas from before `<enable/>` that the connection had not written came behind later ones.
#[test]
fn a_connection_is_lost_while_stream_management_begins() {
    play(Setup { nodes: 1, ..CHAT }, async |world| {
        let romeo = world.log_in("romeo/one", 0).await;
        let juliet = world.begin_login("juliet/one", 0);
        for _ in 0..6 {
            world.send_to(romeo, &world.jid(juliet), true);
            world.work(3).await;
        }
        world.stall(juliet);
        world.send_to(romeo, &world.jid(juliet), false);
        world.work(20).await;
        world.resume_on(juliet, 0);
    });
}

/// Seed 11462: a message had waited 15 seconds for a frozen node, and bounced as overdue at the next home.
#[test]
fn a_message_waits_for_a_frozen_home() {
    play(CHAT, async |world| {
        let romeo = world.log_in("romeo/one", 0).await;
        world.log_in("juliet/one", 1).await;
        let juliet = world.log_in("juliet/two", 2).await;
        world.work(1000).await;
        world.freeze(1);
        (0..20).for_each(|_| world.send_to(romeo, &world.jid(juliet), false));
        world.work(50).await;
    });
}

/// Seeds 12190 and 20494: the sender's next home resent a delivered message, which was routed anew and copied to a client that had it.
#[test]
fn a_delivered_message_is_resent_after_priorities_changed() {
    play(CHAT, async |world| {
        world.log_in("romeo/one", 0).await;
        let romeo = world.log_in("romeo/two", 1).await;
        let juliet = world.log_in("juliet/one", 2).await;
        let other = world.log_in("juliet/two", 2).await;
        world.log_in("romeo/three", 2).await;
        world.set_priority(juliet, 1);
        for _ in 0..6 {
            world.send_to(romeo, &world.jid(juliet).bare().to_jid(), false);
            world.work(12).await;
        }
        world.set_priority(other, 5);
        world.crash(0);
        world.work(100).await;
    });
}

/// Seeds 11974, 16444, 18927 and 24996: a node crashed while a session moved. The checker lost track of the session and of the
/// request that it had, and the home believed what the session's former node said of it.
#[test]
fn a_node_crashes_while_a_session_moves() {
    play(CHAT, async |world| {
        let romeo = world.log_in("romeo/one", 2).await;
        let juliet = world.log_in("juliet/one", 0).await;
        world.stall(juliet);
        world.ask_of(romeo, world.jid(juliet));
        world.send_to(romeo, &world.jid(juliet), false);
        world.work(40).await;
        world.resume_on(juliet, 1);
        world.work(60).await;
        let node = world.any(2);
        world.crash(node);
    });
}

/// Seed 12429: the queue to the home's node was full, and the answer to a request was dropped.
#[test]
fn an_answer_meets_a_full_queue_between_nodes() {
    let setup = Setup {
        is_narrow: true,
        ..CHAT
    };
    play(setup, async |world| {
        let romeo = world.log_in("romeo/one", 0).await;
        world.log_in("juliet/one", 0).await;
        let juliet = world.log_in("juliet/two", 1).await;
        let nurse = world.log_in("nurse/one", 1).await;
        for _ in 0..20 {
            world.ask_of(romeo, world.jid(juliet));
            (0..8).for_each(|_| world.send_to(nurse, &world.jid(romeo), false));
            world.work(3).await;
        }
    });
}

/// Seed 21717: the home's answer to an abandoned move was taken for that to the next one, so the session left too early.
#[test]
fn a_session_begins_to_move_twice() {
    play(CHAT, async |world| {
        let romeo = world.log_in("romeo/one", 2).await;
        world.log_in("juliet/one", 2).await;
        let juliet = world.log_in("juliet/two", 0).await;
        for node in [1, 0, 1, 0, 1] {
            (0..3).for_each(|_| world.send_to(romeo, &world.jid(juliet), false));
            world.resume_on(juliet, node);
            world.work(15).await;
        }
    });
}

/// Seed 22572: the store refused one message and kept the next, and the errors were lost in a crash. An exception covers the order of
/// these two; everything else must hold.
#[test]
fn the_store_fails_and_then_the_home_crashes() {
    play(CHAT, async |world| {
        let romeo = world.log_in("romeo/one", 1).await;
        let juliet = world.log_in("juliet/one", 0).await;
        world.set_store_failing(true);
        for _ in 0..8 {
            world.send_to(romeo, &world.jid(juliet), false);
            world.work(6).await;
        }
        world.crash(0);
    });
}

/// Seeds 16062 and 24516: a join was stored although the client was refused, and the room forgot the refusal.
#[test]
fn the_store_fails_during_a_join_and_the_room_moves() {
    play(ROOMS, async |world| {
        world.log_in("romeo/one", 0).await;
        world.set_store_failing(true);
        for name in ["romeo/two", "juliet/one", "nurse/one"] {
            world.begin_login(name, 0);
            world.speak(0, 0);
            world.work(60).await;
        }
        world.set_store_failing(false);
        let node = 1 + world.any(2);
        world.crash(node);
    });
}

/// Seed 18477: after a failed write the room repeated old messages, also to a client that had newer ones.
#[test]
fn a_room_reloads_after_a_failed_write() {
    play(ROOMS, async |world| {
        let romeo = world.log_in("romeo/one", 0).await;
        world.log_in("juliet/one", 1).await;
        for round in 0..150 {
            world.set_store_failing(round > 130);
            world.speak(romeo, usize::from(round > 2 && round < 140));
            world.work(6).await;
        }
    });
}

/// Seed 22638: what a home had kept for a moving session was resent behind newer room messages.
#[test]
fn a_session_and_its_home_move_while_rooms_talk() {
    play(ROOMS, async |world| {
        let romeo = world.log_in("romeo/one", 2).await;
        let juliet = world.log_in("juliet/one", 0).await;
        let nurse = world.log_in("nurse/one", 0).await;
        for round in 0..30 {
            if round == 5 {
                world.resume_on(juliet, 1);
                world.resume_on(nurse, 2);
            }
            world.speak(romeo, round % 3);
            world.send_to(romeo, &world.jid(juliet), round % 8 == 0);
            world.work(6).await;
        }
    });
}

/// A request was on its way to a session on a frozen node, and the account's home went there too. Nobody answered it.
#[test]
fn a_delivery_comes_back_when_the_account_has_no_session_left() {
    play(CHAT, async |world| {
        let romeo = world.log_in("romeo/one", 0).await;
        let juliet = world.log_in("juliet/one", 0).await;
        let other = world.log_in("juliet/two", 1).await;
        world.freeze(1);
        world.ask_of(romeo, world.jid(other));
        world.work(100).await;
        world.log_out(juliet);
    });
}

/// The departure of a session was slow, and reached the room after the join of the next one with its address.
#[test]
fn a_client_logs_in_again_on_another_node_and_joins() {
    let setup = Setup {
        has_slow_dns: true,
        ..ROOMS
    };
    play(setup, async |world| {
        let juliet = world.begin_login("juliet/one", 2);
        for node in [0, 1, 2] {
            world.work(200).await;
            world.log_out(juliet);
            world.work(100).await;
            world.resume_on(juliet, node);
        }
    });
}

/// Seed 3434: the offline messages went to a session whose end was queued, and so reached the other one after newer messages.
#[test]
fn a_session_ends_while_its_offline_messages_are_read() {
    play(Setup { nodes: 1, ..CHAT }, async |world| {
        let romeo = world.log_in("romeo/one", 0).await;
        let first = world.log_in("juliet/one", 0).await;
        let second = world.log_in("juliet/two", 0).await;
        let juliet = world.jid(first).bare().to_jid();
        for _ in 0..8 {
            world.set_priority(first, -1);
            world.set_priority(second, -1);
            world.work(300).await;
            world.send_to(romeo, &juliet, false);
            world.work(300).await;
            world.set_priority(first, 0);
            world.set_priority(second, 0);
            world.work(2).await;
            world.send_to(romeo, &juliet, false);
            world.work(2).await;
            world.log_out(first);
            world.work(300).await;
            world.reconnect();
            world.work(300).await;
        }
    });
}

/// Seed 32013: a crash kept a room message and lost its sender's join. Both were resent, and the sender never got the reflection.
#[test]
fn a_room_crashes_between_a_message_and_the_join_of_its_sender() {
    play(ROOMS, async |world| {
        let romeo = world.log_in("romeo/one", 0).await;
        let names = [
            "romeo/two",
            "juliet/one",
            "juliet/two",
            "nurse/one",
            "nurse/two",
        ];
        let mut clients = vec![romeo];
        for round in 0..8 + world.any(12) {
            if let Some(name) = names.get(round / 2).filter(|_| round % 2 == 0) {
                clients.push(world.begin_login(name, 0));
            }
            for client in &clients {
                (0..3).for_each(|room| world.speak(*client, room));
            }
            world.work(2).await;
        }
        let node = 1 + world.any(2);
        world.crash(node);
    });
}

/// A former home crashed before it had settled a message. That was resent behind a later one, which had waited for it.
#[test]
fn a_former_home_crashes_with_an_unsettled_message() {
    play(CHAT, async |world| {
        let first = world.log_in("romeo/one", 0).await;
        let romeo = world.log_in("romeo/two", 1).await;
        let juliet = world.log_in("juliet/one", 2).await;
        world.pause(2, 3000);
        world.send_to(romeo, &world.jid(juliet), false);
        world.work(100).await;
        world.log_out(first);
        world.work(600).await;
        world.send_to(romeo, &world.jid(juliet), false);
        world.work(100).await;
        world.crash(0);
    });
}

/// A client logged in again while the node of a room was down. Its former session's departure then removed it from the room.
#[test]
fn a_client_logs_in_again_elsewhere_while_a_room_is_down() {
    play(ROOMS, async |world| {
        let node = world.any(2);
        let juliet = world.log_in("juliet/one", node).await;
        world.freeze(2);
        world.log_out(juliet);
        world.work(200).await;
        world.resume_on(juliet, 1 - node);
        for _ in 0..8 {
            world.work(2000).await;
        }
    });
}

/// Seed 34680621490951: a home came to a node and left again while that node waited for the answer to a recall.
#[test]
fn failed_logins_move_a_home_back_and_forth() {
    play_from(700, CHAT, async |world| {
        for _ in 0..4 {
            world.set_store_failing(true);
            for resource in ["one", "two", "three"] {
                let node = 1 + world.any(2);
                world.begin_login(&format!("juliet/{resource}"), node);
                let millis = 1 + world.any(20);
                world.work(millis).await;
            }
            world.set_store_failing(false);
            world.work(60).await;
        }
    });
}
