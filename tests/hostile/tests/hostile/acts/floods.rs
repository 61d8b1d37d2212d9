//! Floods that exceed count limits, and peers that do not read.

use std::error::Error;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_testkit::{Client, Server};
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, timeout};

use super::{ActResult, LONG_TIMEOUT, bound, check, has_error, read_to_close, received, tcp};
use crate::row::ConnectionStage;
use crate::servers::{self, CanaryClient, TestServers};

/// Maximum sessions per account. This and the limits below match the configuration of the test servers `low_limits` and
/// `short_timeouts`.
const SESSIONS: usize = 5;
const ROSTER_ITEMS: usize = 20;
const REQUESTS: usize = 3;
const OFFLINE_MESSAGES: usize = 3;
const UNAUTHENTICATED: usize = 20;
/// Maximum message latency during a login storm.
const MAX_LATENCY: Duration = Duration::from_secs(5);

pub(super) async fn an_account_has_so_many_sessions(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut there = Vec::new();
    for number in 0..=SESSIONS {
        let mut client = TestServers::negotiate(
            &servers.low_limits,
            source,
            "crowd",
            ConnectionStage::Reopened,
        )
        .await?;
        let bound = client.bind(&format!("r{number}")).await;
        check(
            bound.is_ok() == (number < SESSIONS),
            format!("{number}: {bound:?}"),
        )?;
        there.push(client);
    }
    for client in &mut there[..SESSIONS] {
        client.ping("localhost").await?;
    }
    Ok(())
}

pub(super) async fn a_roster_has_so_many_items(servers: &TestServers, source: IpAddr) -> ActResult {
    let mut client = bound(&servers.low_limits, source, "items").await?;
    for number in 0..ROSTER_ITEMS + 5 {
        let request = format!(
            "<iq type='set' id='{number}'><query xmlns='jabber:iq:roster'>\
             <item jid='contact{number}@localhost'/></query></iq>"
        );
        let answer = client.ask(&number.to_string(), request).await?;
        let refused = has_error(&answer, "resource-constraint");
        check(
            refused == (number >= ROSTER_ITEMS),
            format!("{number}: {answer:?}"),
        )?;
    }
    let request = "<iq type='get' id='all'><query xmlns='jabber:iq:roster'/></iq>";
    let roster = client.ask("all", request).await?;
    let query = roster
        .child("query", "jabber:iq:roster")
        .ok_or("no roster")?;
    check(
        query.children().count() == ROSTER_ITEMS,
        "existing roster items were lost",
    )
}

/// Subscription requests beyond the limit are dropped, and the stored ones are delivered.
pub(super) async fn requests_to_subscribe_are_kept_up_to_a_bound(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    for user in ["suitor0", "suitor1", "suitor2", "suitor3", "suitor4"] {
        let mut client = bound(&servers.low_limits, source, user).await?;
        client
            .send("<presence type='subscribe' to='asked@localhost'/>")
            .await?;
        client.ping("localhost").await?;
        client.log_out().await?;
    }
    let mut asked = bound(&servers.low_limits, source, "asked").await?;
    asked.send("<presence/>").await?;
    let ping = "<iq type='get' id='after'><ping xmlns='urn:xmpp:ping'/></iq>";
    asked.send(ping).await?;
    let mut requests = 0;
    loop {
        let element = asked.element().await?;
        requests += usize::from(element.attribute("type") == Some("subscribe"));
        if element.attribute("id") == Some("after") {
            return check(requests == REQUESTS, format!("{requests} requests"));
        }
    }
}

pub(super) async fn messages_are_kept_up_to_a_bound(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut writer = bound(&servers.low_limits, source, "writer").await?;
    for number in 0..OFFLINE_MESSAGES {
        writer
            .tell("away@localhost", &format!("kept {number}"))
            .await?;
    }
    writer.tell("away@localhost", "one more").await?;
    let error = writer.hear().await?;
    check(
        has_error(&error, "service-unavailable"),
        format!("{error:?}"),
    )?;
    let mut away = servers.low_limits.log_in("away", "back").await?;
    away.send("<presence/>").await?;
    for number in 0..OFFLINE_MESSAGES {
        let message = away.hear().await?;
        let body = message.child("body", "jabber:client").ok_or("no body")?;
        check(
            body.text() == format!("kept {number}"),
            format!("{message:?}"),
        )?;
    }
    Ok(())
}

/// Waits until the count of disconnected slow consumers exceeds `before`.
async fn await_disconnect(server: &Server, before: f64) -> Result<(), Box<dyn Error>> {
    let deadline = Instant::now() + LONG_TIMEOUT;
    while slow_consumers(server).await? <= before {
        check(Instant::now() < deadline, "slow reader still connected")?;
    }
    Ok(())
}

async fn slow_consumers(server: &Server) -> Result<f64, Box<dyn Error>> {
    let closed = "rookery_connections_closed_total{listener=\"c2s\",reason=\"slow_consumer\"}";
    Ok(server.metric(closed).await?.unwrap_or_default())
}

/// A client that never reads is disconnected as a slow consumer.
pub(super) async fn who_never_reads_is_let_go(servers: &TestServers, source: IpAddr) -> ActResult {
    let server = &servers.low_limits;
    let mut slow = Client::connect_narrow(server.c2s, 16 * 1024).await?;
    slow.secure_and_bind(
        &server.trust(&[])?,
        "slow",
        "localhost",
        Server::PASSWORD,
        "slow",
    )
    .await?;
    let mut flooder = bound(server, source, "torrent").await?;
    let before = slow_consumers(server).await?;
    let body = "x".repeat(100_000);
    let headline =
        format!("<message type='headline' to='slow@localhost/slow'><body>{body}</body></message>");
    for _ in 0..100 {
        flooder.send(&headline).await?;
        flooder.ping("localhost").await?;
    }
    await_disconnect(server, before).await
}

/// A client that sends requests and reads no responses is throttled or disconnected, so memory stays bounded
/// and other clients are served.
pub(super) async fn who_asks_and_never_reads_is_slowed_or_let_go(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let server = &servers.low_limits;
    let mut greedy = bound(server, source, "greedy").await?;
    let request = format!(
        "<iq type='get' id='{}' to='localhost'><ping xmlns='urn:xmpp:ping'/></iq>",
        "x".repeat(50_000)
    );
    let ask = async { while greedy.send(&request).await.is_ok() {} };
    // Either the server closes the connection, or the send blocks until the timeout.
    drop(timeout(Duration::from_secs(5), ask).await);
    let mut canary = CanaryClient::log_in(server, "friend").await;
    Ok(canary.is_served().await?)
}

/// The number of unauthenticated connections is limited for each address.
pub(super) async fn an_address_has_so_many_strangers(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let address = servers.short_timeouts.c2s;
    let mut strangers = Vec::new();
    for _ in 0..UNAUTHENTICATED {
        strangers.push(tcp(source, address).await?);
    }
    let mut refused = 0;
    for _ in 0..5 {
        let mut socket = tcp(source, address).await?;
        let start = Instant::now();
        read_to_close(&mut socket).await?;
        refused += usize::from(start.elapsed() < Duration::from_secs(1));
    }
    check(refused > 0, "one more is not closed at once")?;
    let mut other = TestServers::negotiate(
        &servers.short_timeouts,
        servers::source(99, 2),
        "",
        ConnectionStage::Clear,
    )
    .await?;
    other.send("</stream:stream>").await?;
    received(&mut other).await?;
    Ok(())
}

pub(super) async fn hundreds_that_connect_and_go_leave_nothing(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    for number in 0..300 {
        let mut socket = tcp(source, servers.server.c2s).await?;
        if number % 2 == 0 {
            socket.write_all(b"<?xml version='1.0'?><stre").await?;
        }
    }
    // The per-address limit may refuse new connections until the server notices that the old ones are closed.
    let deadline = Instant::now() + LONG_TIMEOUT;
    let mut client = loop {
        match TestServers::negotiate(&servers.server, source, "", ConnectionStage::Clear).await {
            Ok(client) => break client,
            Err(error) if Instant::now() > deadline => return Err(error.into()),
            Err(_) => {}
        }
    };
    client.send("</stream:stream>").await?;
    received(&mut client).await?;
    Ok(())
}

/// Thirty clients log in at once while another client measures its message latency.
pub(super) async fn a_storm_of_logins_leaves_others_in_peace(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut canary = CanaryClient::log_in(&servers.server, "storm").await;
    let storm = join_all((0..30).map(|_| async {
        let client =
            TestServers::negotiate(&servers.server, source, "storm", ConnectionStage::Reopened)
                .await;
        client.map(drop)
    }));
    let talk = async {
        let mut longest = Duration::ZERO;
        for _ in 0..20 {
            let start = Instant::now();
            canary.is_served().await?;
            longest = longest.max(start.elapsed());
        }
        Ok::<_, String>(longest)
    };
    let (logins, longest) = futures_util::future::join(storm, talk).await;
    for login in logins {
        login?;
    }
    let longest = longest?;
    check(
        !rookery_testkit::exceeds_benchmark_limit(longest, MAX_LATENCY),
        format!("a message took {longest:?}"),
    )
}
