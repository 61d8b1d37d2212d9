//! A slow client falls behind and catches up. One that reads nothing, or whose queue overflows, is disconnected; its
//! undelivered messages are rerouted, and other clients are unaffected.

use std::time::Duration;

use futures_util::future::join;
use rookery_testkit::{Client, Server, ServerEvent, ServerOptions};
use tokio::time::Instant;

use crate::managed::{SM, SmClient};
use crate::support::{available, number, text, with_accounts};

/// Enough messages to overflow the kernel's and the server's buffers for one client.
const MESSAGES: u64 = 160;
const BYTES: usize = 64 * 1024;
/// Archived messages do not overflow a session's queue, because it keeps only their ids.
const UNARCHIVED: &str = "<no-permanent-store xmlns='urn:xmpp:hints'/>";
/// Maximum message latency between clients that do read.
const MAX_LATENCY: Duration = Duration::from_secs(5);

async fn server() -> Server {
    let names = ["romeo", "juliet", "benvolio", "mercutio"];
    let options = ServerOptions {
        accounts: names.map(str::to_owned).to_vec(),
        extra: "[session]\nmax_outgoing_bytes = 1048576\n[router]\noffline_bytes = 16777216\n"
            .to_owned(),
        ..ServerOptions::default()
    };
    Server::start(options).await.unwrap()
}

/// Logs Juliet in with a small receive buffer.
async fn slow_reader(server: &Server, priority: i8) -> Client {
    let mut client = Client::connect_narrow(server.c2s, 64 * 1024).await.unwrap();
    let trust = server.trust(&[]).unwrap();
    client
        .secure_and_bind(&trust, "juliet", "localhost", Server::PASSWORD, "slow")
        .await
        .unwrap();
    client.become_available(priority).await.unwrap();
    client
}

/// Overflows the queue of Juliet's client. A ping after each message waits until the server has processed it.
async fn flood(romeo: &mut Client, hint: &str) {
    for number in 1..=MESSAGES {
        let text = text(number, BYTES);
        let message = format!(
            "<message type='chat' to='juliet@localhost'><body>{text}</body>{hint}</message>"
        );
        romeo.send(message).await.unwrap();
        romeo.ping("juliet@localhost").await.unwrap();
    }
}

/// Sends messages between two unrelated users, and returns the highest latency.
async fn talk(benvolio: &mut Client, mercutio: &mut Client) -> Duration {
    let mut longest = Duration::ZERO;
    for number in 1..=200 {
        let start = Instant::now();
        benvolio
            .tell("mercutio@localhost", &text(number, 100))
            .await
            .unwrap();
        assert_eq!(self::number(&mercutio.hear().await.unwrap()), number);
        longest = longest.max(start.elapsed());
    }
    longest
}

/// Reads the messages still buffered in a connection that the server has closed.
async fn rest(client: &mut Client) -> Vec<u64> {
    let mut rest = Vec::new();
    loop {
        match client.receive().await.unwrap() {
            ServerEvent::Element(it) if it.name() == "message" => rest.push(number(&it)),
            ServerEvent::Closed => return rest,
            _ => {}
        }
    }
}

/// Receives messages up to the last one of the flood, and returns their numbers.
async fn until_last(client: &mut Client) -> Vec<u64> {
    let mut received = Vec::new();
    while received.last() != Some(&MESSAGES) {
        received.push(number(&client.hear().await.unwrap()));
    }
    received
}

/// Asserts that there is no gap between the slow reader's messages and the rerouted ones. The message in flight
/// at the disconnect may appear in both: without XEP-0198 the server cannot know whether it arrived.
fn assert_nothing_missing(slow: &[u64], other: &[u64]) {
    let split = slow.len() as u64;
    assert!(split > 0 && split < MESSAGES, "{slow:?}");
    assert!(slow.iter().copied().eq(1..=split), "{slow:?}");
    let from = other.first().copied().unwrap();
    assert!(from == split || from == split + 1, "{split} then {from}");
    assert!(other.iter().copied().eq(from..=MESSAGES), "{other:?}");
}

#[tokio::test]
async fn a_slow_reader_gets_its_backlog_on_relogin_and_delays_no_other_client() {
    let server = server().await;
    let mut slow = slow_reader(&server, 0).await;
    let mut romeo = available(&server, "romeo", 0).await;
    let mut benvolio = available(&server, "benvolio", 0).await;
    let mut mercutio = available(&server, "mercutio", 0).await;

    let ((), longest) = join(
        flood(&mut romeo, UNARCHIVED),
        talk(&mut benvolio, &mut mercutio),
    )
    .await;
    assert!(
        !rookery_testkit::exceeds_benchmark_limit(longest, MAX_LATENCY),
        "a message took {longest:?}"
    );
    let closed = "rookery_connections_closed_total{listener=\"c2s\",reason=\"slow_consumer\"}";
    server.until_metric(closed, 1.0).await.unwrap();

    let slow = rest(&mut slow).await;
    let mut again = available(&server, "juliet", 0).await;
    assert_nothing_missing(&slow, &until_last(&mut again).await);
    let lost = "rookery_messages_lost_total{reason=\"overflow\"}";
    assert_eq!(server.metric(lost).await.unwrap(), Some(0.0));
}

#[tokio::test]
async fn the_backlog_of_a_slow_reader_is_rerouted_to_another_resource() {
    let server = server().await;
    let mut slow = slow_reader(&server, 5).await;
    let mut desk = server.log_in("juliet", "desk").await.unwrap();
    desk.become_available(1).await.unwrap();
    let mut romeo = available(&server, "romeo", 0).await;

    let ((), other) = join(flood(&mut romeo, UNARCHIVED), until_last(&mut desk)).await;
    assert_nothing_missing(&rest(&mut slow).await, &other);
}

#[tokio::test]
async fn a_large_archive_page_completes_with_only_requested_acks_xep_0198_s4() {
    let server = Server::start(with_accounts(&["romeo"])).await.unwrap();
    let trust = server.trust(&[]).unwrap();
    let mut romeo = SmClient::log_in(&server, &trust, "romeo").await.unwrap();
    for (number, bytes) in [(1, 60_000), (2, 200_000), (3, 200_000), (4, 60_000)] {
        let note = text(number, bytes);
        romeo.client.tell("romeo@localhost", &note).await.unwrap();
    }
    let query = "<iq type='set' id='q'><query xmlns='urn:xmpp:mam:2'/></iq>";
    romeo.client.send(query).await.unwrap();
    let mut results = 0;
    loop {
        let element = romeo.next().await.unwrap();
        if element.is("r", SM) {
            romeo.acknowledge().await.unwrap();
        } else if element.attribute("id") == Some("q") {
            assert_eq!(element.attribute("type"), Some("result"), "{element:?}");
            break;
        }
        results += usize::from(element.child("result", "urn:xmpp:mam:2").is_some());
    }
    assert_eq!(results, 4);
}

#[tokio::test]
async fn a_client_that_pauses_stays_connected_and_catches_up() {
    let server = Server::start(with_accounts(&["romeo", "juliet"]))
        .await
        .unwrap();
    let mut slow = slow_reader(&server, 0).await;
    flood(&mut available(&server, "romeo", 0).await, "").await;
    assert!(until_last(&mut slow).await.into_iter().eq(1..=MESSAGES));
}

/// Takes 12 seconds for the first 30 messages, and answers each `<r/>` when it reaches it.
async fn read_slowly(slow: &mut SmClient, messages: u64) {
    for expected in 1..=messages {
        let mut element = slow.next().await.unwrap();
        while element.is("r", SM) {
            slow.acknowledge().await.unwrap();
            element = slow.next().await.unwrap();
        }
        assert_eq!(number(&element), expected);
        if expected <= 30 {
            tokio::time::sleep(Duration::from_millis(400)).await;
        }
    }
    slow.client.ping("localhost").await.unwrap();
}

/// Each client needs several timeouts for its backlog. The second backlog exceeds the kernel's buffers.
#[tokio::test]
async fn a_client_that_reads_steadily_is_not_timed_out_xep_0198_s4() {
    let options = ServerOptions {
        extra: "[session]\nacknowledge_timeout_seconds = 5\nmax_outgoing_bytes = 33554432\n\
                [router]\nwindow_bytes = 16777216\n"
            .to_owned(),
        ..with_accounts(&["romeo", "juliet"])
    };
    let server = Server::start(options).await.unwrap();
    let trust = server.trust(&[]).unwrap();
    let read = async |name: &str, messages: u64| {
        let mut sender = server.log_in("romeo", name).await.unwrap();
        let mut slow = Client::connect_narrow(server.c2s, 64 * 1024).await.unwrap();
        slow.secure_and_bind(&trust, "juliet", "localhost", Server::PASSWORD, name)
            .await
            .unwrap();
        let mut slow = SmClient::enable(slow).await.unwrap();
        let write = async {
            for number in 1..=messages {
                let (to, text) = (format!("juliet@localhost/{name}"), text(number, BYTES));
                sender.tell(&to, &text).await.unwrap();
            }
        };
        join(write, read_slowly(&mut slow, messages)).await;
    };
    join(read("few", 30), read("many", 120)).await;
}

#[tokio::test]
async fn a_client_that_reads_nothing_is_disconnected_and_loses_nothing() {
    let options = ServerOptions {
        extra: "[session]\nacknowledge_timeout_seconds = 1\n[router]\noffline_bytes = 16777216\n"
            .to_owned(),
        ..with_accounts(&["romeo", "juliet"])
    };
    let server = Server::start(options).await.unwrap();
    let mut slow = slow_reader(&server, 0).await;
    flood(&mut available(&server, "romeo", 0).await, "").await;
    let closed = "rookery_connections_closed_total{listener=\"c2s\",reason=\"slow_consumer\"}";
    server.until_metric(closed, 1.0).await.unwrap();
    let slow = rest(&mut slow).await;
    let mut again = available(&server, "juliet", 0).await;
    assert_nothing_missing(&slow, &until_last(&mut again).await);
}

#[tokio::test]
async fn joins_are_paced_by_what_the_client_has_acknowledged() {
    // More joins than a client may have in flight, so that its acknowledgements come behind them.
    const ROOMS: usize = 100;
    let options = ServerOptions {
        extra: "[session]\nmax_outgoing_bytes = 262144\nmax_in_flight_stanzas = 16\n".to_owned(),
        ..with_accounts(&["romeo", "juliet"])
    };
    let server = Server::start(options).await.unwrap();
    let join = |number, nick| {
        format!(
            "<presence to='r{number}@conference.localhost/{nick}'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
        )
    };
    let (mut romeo, body) = (available(&server, "romeo", 0).await, "x".repeat(10_000));
    for number in 0..ROOMS {
        let to = format!("r{number}@conference.localhost");
        let fill = format!(
            "<iq type='set' id='open' to='{to}'><query xmlns='http://jabber.org/protocol/muc#owner'>\
             <x xmlns='jabber:x:data' type='submit'/></query></iq>\
             <message type='groupchat' id='m' to='{to}'><body>{body}</body></message>"
        );
        romeo.send(join(number, "romeo") + &fill).await.unwrap();
        romeo
            .until(|it| it.attribute("id") == Some("m"))
            .await
            .unwrap();
    }
    let trust = server.trust(&[]).unwrap();
    let mut juliet = SmClient::log_in(&server, &trust, "juliet").await.unwrap();
    let joins: String = (0..ROOMS).map(|number| join(number, "juliet")).collect();
    juliet.client.send(joins).await.unwrap();
    // Without pacing, all answers would be queued by the time that the client begins to acknowledge.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let mut joined = 0;
    while joined < ROOMS {
        let element = juliet.next().await.unwrap();
        if element.is("r", SM) {
            juliet.acknowledge().await.unwrap();
        }
        joined += usize::from(element.child("subject", "jabber:client").is_some());
    }
}
