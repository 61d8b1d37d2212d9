//! Tests of the connection, login and stanza rate limits (RFC 6120 §13.12). Each test starts its own server.

use std::error::Error;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_testkit::{Client, ClientError, Server, ServerEvent};
use tokio::time::{Instant, timeout};

use super::logins::{begin, secured};
use super::{ActResult, LONG_TIMEOUT, bound, check, received};
use crate::servers::{self, CanaryClient, TestServers};

const CONNECTIONS: usize = 5;
const PER_MINUTE: usize = 20;
/// The test server's limit on concurrent logins: the lowest value that `limits.logins_in_progress` accepts.
const LOGINS: usize = 16;
/// How long to wait when no response is expected. It can be short, because a slow server cannot
/// make such a check fail.
const QUIET_PERIOD: Duration = Duration::from_millis(300);

/// Whether a new connection is refused immediately with `resource-constraint`.
async fn is_refused(server: &Server, source: IpAddr) -> Result<bool, Box<dyn Error>> {
    let mut client = Client::connect_from(source, server.c2s).await?;
    match client.receive_until(Instant::now() + QUIET_PERIOD).await {
        Err(ClientError::Silence) => Ok(false),
        Ok(ServerEvent::Header(_)) => {
            let told = received(&mut client).await?;
            let told = told.first().and_then(|error| error.children().next());
            let told = told.ok_or("refused without a stream error")?;
            check(told.name() == "resource-constraint", told.name())?;
            Ok(true)
        }
        other => Err(format!("{other:?}").into()),
    }
}

/// Whether the server refuses any of five new connections. One attempt is not enough, because a refusal can take longer
/// than `QUIET_PERIOD`.
async fn is_soon_refused(server: &Server, source: IpAddr) -> Result<bool, Box<dyn Error>> {
    for _ in 0..5 {
        if is_refused(server, source).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) async fn an_address_has_so_many_connections(
    _servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let limits = format!("[limits]\nconnections_per_address = {CONNECTIONS}\n");
    let server = TestServers::dedicated(&limits, &["crowd", "friend"]).await?;
    let mut there = Vec::new();
    for _ in 0..CONNECTIONS {
        there.push(secured(&server, source).await?);
    }
    check(
        is_soon_refused(&server, source).await?,
        "the connection limit is not enforced",
    )?;
    let mut other = bound(&server, servers::source(99, 4), "friend").await?;
    other.ping("localhost").await?;
    // Closing a connection frees a slot.
    let mut last = there.pop().ok_or("nobody")?;
    last.send("</stream:stream>").await?;
    received(&mut last).await?;
    drop(last);
    server
        .until_metric("rookery_logins_in_progress", 4.0)
        .await?;
    bound(&server, source, "crowd").await?;
    Ok(())
}

pub(super) async fn an_address_connects_so_often_in_a_minute(
    _servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let limits = format!("[limits]\nnew_connections_per_address_and_minute = {PER_MINUTE}\n");
    let server = TestServers::dedicated(&limits, &["friend"]).await?;
    for _ in 0..PER_MINUTE {
        secured(&server, source).await?;
    }
    check(
        is_soon_refused(&server, source).await?,
        "the connection rate limit is not enforced",
    )?;
    let mut other = bound(&server, servers::source(99, 5), "friend").await?;
    other.ping("localhost").await?;
    Ok(())
}

/// At the limit of concurrent logins, the next login waits for a free slot and then succeeds.
pub(super) async fn more_logins_wait_for_their_turn(
    _servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let limits = format!("[limits]\nlogins_in_progress = {LOGINS}\n");
    let server = TestServers::dedicated(&limits, &["friend", "patient"]).await?;
    let mut canary = CanaryClient::log_in(&server, "friend").await;
    let mut silent = Vec::new();
    for number in 0..LOGINS {
        silent.push(Client::connect_from(servers::source(98, number), server.c2s).await?);
    }
    server
        .until_metric("rookery_logins_in_progress", 16.0)
        .await?;
    let late = bound(&server, source, "patient");
    tokio::pin!(late);
    let waits = timeout(QUIET_PERIOD, &mut late).await.is_err();
    check(waits, "the limit of concurrent logins is not enforced")?;
    canary.is_served().await?;
    silent.pop();
    let mut late = timeout(LONG_TIMEOUT, late).await??;
    late.ping("localhost").await?;
    let waits = server.metric("rookery_login_waits_total").await?;
    check(waits >= Some(1.0), format!("{waits:?} have waited"))
}

/// The password hashing queue is bounded. When it is full, a login gets a temporary failure and can be retried.
pub(super) async fn logins_beyond_the_queue_of_hashers_are_put_off(
    _servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let auth = "[auth]\nhashers = 1\nhasher_queue = 1\niterations = 200000\n\
                failures_per_address = 1000\n";
    let server = TestServers::dedicated(auth, &["known", "friend"]).await?;
    let mut canary = CanaryClient::log_in(&server, "friend").await;
    let flood = (0..12).map(|_| async {
        let mut client = secured(&server, source).await?;
        let (_, condition) = begin(&mut client, "PLAIN", "\0known\0wrong").await?;
        Ok::<_, ClientError>((client, condition))
    });
    let (flood, served) = futures_util::future::join(join_all(flood), canary.is_served()).await;
    served?;
    let mut put_off = Vec::new();
    for attempt in flood {
        let (client, condition) = attempt?;
        match condition.as_str() {
            "temporary-auth-failure" => put_off.push(client),
            condition => check(condition == "not-authorized", condition)?,
        }
    }
    let again = put_off.first_mut().ok_or("no login was deferred")?;
    let right = format!("\0known\0{}", Server::PASSWORD);
    let (name, condition) = begin(again, "PLAIN", &right).await?;
    check(name == "success", condition)
}

/// A sender is throttled after a burst of twice the per-second limit. Nothing is lost, and other
/// clients are not slowed.
pub(super) async fn who_sends_faster_than_allowed_is_slowed(
    _servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let limits = "[limits]\nstanzas_per_second = 100\nbytes_per_second = 50000\n";
    let server = TestServers::dedicated(limits, &["writer", "flooder", "friend"]).await?;
    let mut canary = CanaryClient::log_in(&server, "friend").await;
    let mut many = bound(&server, source, "writer").await?;
    let mut large = bound(&server, source, "flooder").await?;
    let start = Instant::now();
    let pings = (0..800)
        .map(|number| format!("<iq type='get' id='{number}'><ping xmlns='urn:xmpp:ping'/></iq>"));
    many.send(pings.collect::<String>()).await?;
    let body = "x".repeat(20_000);
    let message = format!(
        "<message to='{}'><body>{body}</body></message>",
        large.jid()
    );
    large.send(message.repeat(10)).await?;
    canary.is_served().await?;
    let served = start.elapsed();
    for number in 0..800 {
        let answer = many.element().await?;
        let is_next = answer.attribute("id") == Some(number.to_string().as_str());
        check(is_next, format!("{number}: {answer:?}"))?;
    }
    check(
        start.elapsed() > Duration::from_secs(1),
        "stanzas were not slowed",
    )?;
    check(
        served < start.elapsed() / 2,
        "another client was throttled too",
    )?;
    for _ in 0..10 {
        large.hear().await?;
    }
    check(
        start.elapsed() > Duration::from_secs(1),
        "bytes were not slowed",
    )
}
