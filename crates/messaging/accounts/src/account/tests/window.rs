//! A slow session falls behind, and is fed from the message log.

use rookery_delivery::SessionId;
use rookery_stanza::ns;

use super::owed::{numbers, owed_count, rows, send, server};
use super::server::{TestServer, jid};
use crate::AccountInput;
use crate::config::RouterConfig;

const ROMEO: &str = "romeo@example.com/orchard";
const JULIET: &str = "juliet@example.com/balcony";

fn server_with(config: RouterConfig) -> TestServer {
    let mut server = TestServer::with(&["romeo", "juliet"], config);
    server.login(ROMEO);
    server.login(JULIET);
    server
}

/// Reads and confirms until nothing more comes. Returns the messages' numbers, and the most that came at once.
fn catch_up(server: &mut TestServer, client: &str) -> (Vec<usize>, usize) {
    let (mut all, mut most) = (Vec::new(), 0);
    loop {
        let deliveries = server.deliveries(client);
        if rows(&deliveries).is_empty() {
            return (all, most);
        }
        most = most.max(rows(&deliveries).len());
        all.extend(numbers(&deliveries));
        server.confirm(client, rows(&deliveries));
    }
}

#[test]
fn a_full_window_holds_messages_back_until_the_client_confirms() {
    let by_count = RouterConfig {
        window_messages: 10,
        ..RouterConfig::default()
    };
    let by_size = RouterConfig {
        window_bytes: 1000,
        ..RouterConfig::default()
    };
    for config in [by_count, by_size] {
        let mut server = server_with(config);
        (0..300).for_each(|number| send(&mut server, number));
        let (all, most) = catch_up(&mut server, JULIET);
        assert!(all.into_iter().eq(0..300) && most <= 64, "{most}");
        send(&mut server, 300);
        let live = server.received(JULIET);
        assert!(live.len() == 1 && !live[0].contains("delay"), "{live:?}");
    }
}

#[test]
fn a_session_that_is_far_behind_keeps_only_its_position() {
    let config = RouterConfig {
        window_messages: 10,
        ..RouterConfig::default()
    };
    let mut server = server_with(config);
    (0..10_200).for_each(|number| send(&mut server, number));
    assert!(server.is_connected(JULIET));
    assert!(catch_up(&mut server, JULIET).0.into_iter().eq(0..10_200));
    assert_eq!(owed_count(&server), 0);
}

#[test]
fn what_a_slow_session_has_not_got_goes_to_the_next_one() {
    let config = RouterConfig {
        window_messages: 10,
        offline_messages: 20,
        ..RouterConfig::default()
    };
    let mut server = server_with(config);
    (0..100).for_each(|number| send(&mut server, number));
    let undelivered = server.deliveries(JULIET);
    server.disconnect(JULIET, undelivered);
    server.login_and_keep(JULIET);
    assert!(catch_up(&mut server, JULIET).0.into_iter().eq(0..100));
}

#[test]
fn a_new_session_gets_what_only_a_detached_one_holds() {
    let (mut server, again) = (server(), "juliet@example.com/again");
    server.login(JULIET);
    server.detach(JULIET, Vec::new());
    send(&mut server, 1);
    server.login_and_keep(again);
    send(&mut server, 2);
    assert_eq!(catch_up(&mut server, again).0, [1, 2]);
    let undelivered = server.deliveries(JULIET);
    server.disconnect(JULIET, undelivered);
    assert_eq!(catch_up(&mut server, again).0, [0; 0]);
    assert_eq!(owed_count(&server), 0);
}

#[test]
fn a_new_session_gets_what_came_before_its_presence_unless_it_had_the_carbon() {
    for (has_carbons, expected) in [(false, &[1, 2][..]), (true, &[1])] {
        let (mut server, again) = (server(), "juliet@example.com/again");
        server.login(JULIET);
        server.detach(JULIET, Vec::new());
        send(&mut server, 1);
        server.connect(again);
        if has_carbons {
            server.follow(again, ns::CARBONS);
        }
        send(&mut server, 2);
        assert_eq!(server.deliveries(again).len(), usize::from(has_carbons));
        server.send(again, "<presence/>");
        assert_eq!(catch_up(&mut server, again).0, expected);
    }
}

#[test]
fn a_new_session_gets_nothing_from_one_whose_resumption_is_queued() {
    let (mut server, desk) = (server(), "juliet@example.com/desk");
    let phone = SessionId(server.connect(JULIET));
    server.send(JULIET, "<presence/>");
    let expect_resumption = |server: &mut TestServer| {
        let juliet = server.accounts.get_mut(&jid(JULIET).bare()).unwrap();
        juliet.account.expect_resumption(phone);
    };
    server.detach(JULIET, Vec::new());
    send(&mut server, 1);
    expect_resumption(&mut server);
    server.login_and_keep(desk);
    assert_eq!(catch_up(&mut server, desk).0, [0; 0]);

    // Once that resumption is handled, the next loss of the connection counts again.
    server.disconnect(desk, Vec::new());
    server.resume(JULIET);
    server.detach(JULIET, Vec::new());
    server.login_and_keep(desk);
    assert_eq!(catch_up(&mut server, desk).0, [1]);
}

#[test]
fn a_whole_window_of_confirmations_waits_for_the_store() {
    let mut server = server_with(RouterConfig::default());
    let window = RouterConfig::default().window_messages;
    (0..window).for_each(|number| send(&mut server, number));
    let confirmed = rows(&server.deliveries(JULIET));
    let juliet = server.accounts.get_mut(&jid(JULIET).bare()).unwrap();
    juliet.account.confirmations_failed(confirmed.clone());
    assert_eq!(juliet.account.unpersisted_confirmations(), confirmed);
    assert_eq!(confirmed.len(), window);
}

#[test]
fn a_slow_clients_messages_do_not_count_against_the_offline_limits() {
    let by_count = RouterConfig {
        offline_messages: 3,
        ..RouterConfig::default()
    };
    let by_size = RouterConfig {
        offline_bytes: 560,
        ..RouterConfig::default()
    };
    let absences: [fn(&mut TestServer); 2] = [
        |server| server.disconnect(JULIET, Vec::new()),
        |server| server.crash("juliet@example.com"),
    ];
    for config in [by_count, by_size] {
        // The first backlog fits one read, and the second needs two.
        for (leave, backlog) in absences.iter().flat_map(|it| [(it, 10), (it, 2100)]) {
            let mut server = server_with(config.clone());
            (0..backlog).for_each(|number| send(&mut server, number));
            leave(&mut server);
            // An archived message would be accepted beyond the limits.
            let send = |server: &mut TestServer, body| {
                let hint = "<no-permanent-store xmlns='urn:xmpp:hints'/>";
                server.send(
                    ROMEO,
                    &format!(
                        "<message to='juliet@example.com'><body>{body}</body>{hint}</message>"
                    ),
                );
            };
            send(&mut server, backlog);
            server.crash("juliet@example.com");
            (1..6).for_each(|number| send(&mut server, backlog + number));
            server.login_and_keep(JULIET);
            let (all, _) = catch_up(&mut server, JULIET);
            assert!(all.iter().copied().eq(0..backlog + 3), "{:?}", all.last());
        }
    }
}

#[test]
fn a_saved_session_does_not_get_again_what_it_confirmed_beside_a_slow_one() {
    for is_slow_one_saved in [false, true] {
        let mut server = server_with(RouterConfig {
            window_messages: 1,
            ..RouterConfig::default()
        });
        let (account, desk) = (jid(JULIET).bare(), "juliet@example.com/desk");
        let id = SessionId(server.connect(desk));
        server.send(desk, "<presence/>");
        let fills_window = format!("<message to='{JULIET}' type='chat'><body>0</body></message>");
        server.send(ROMEO, &fills_window);
        send(&mut server, 1);
        assert_eq!(catch_up(&mut server, desk).0, [1]);
        assert_eq!(owed_count(&server), 2);

        server.input(&account, AccountInput::Suspend(id));
        let mut saved = server.registrations(account.as_str());
        saved.retain(|it| is_slow_one_saved || it.key.id == id);
        server.unload(account.as_str());
        server.input(&account, AccountInput::Registered(saved));
        if is_slow_one_saved {
            assert_eq!(catch_up(&mut server, JULIET).0, [0, 1]);
            assert_eq!(catch_up(&mut server, desk).0, [0; 0]);
        } else {
            assert_eq!(catch_up(&mut server, desk).0, [0]);
        }
        assert_eq!(owed_count(&server), 0);
    }
}
