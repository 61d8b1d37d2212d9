//! Timeouts for slow, idle and half-closed peers.

use std::net::IpAddr;
use std::time::Duration;

use rookery_testkit::{Client, ServerEvent};
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, sleep, timeout};

use super::{ActResult, LONG_TIMEOUT, bound, check, read_to_close, received, tcp};
use crate::row::ConnectionStage;
use crate::servers::TestServers;

/// How long a slow peer waits before its next byte.
const PAUSE: Duration = Duration::from_millis(100);

/// A connection that sends nothing times out.
pub(super) async fn who_says_nothing_is_let_go(servers: &TestServers, source: IpAddr) -> ActResult {
    let mut socket = tcp(source, servers.short_timeouts.c2s).await?;
    read_to_close(&mut socket).await?;
    Ok(())
}

/// A direct TLS connection that starts no handshake times out.
pub(super) async fn who_begins_no_handshake_is_let_go(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut socket = tcp(source, servers.short_timeouts.c2s_tls).await?;
    // The server may send a TLS alert before closing, but nothing else.
    let told = read_to_close(&mut socket).await?;
    check(
        told.first().is_none_or(|kind| *kind == 21),
        format!("{told:?}"),
    )
}

/// Sends these bytes one at a time, in a loop, until the server closes the connection.
async fn drip(servers: &TestServers, source: IpAddr, bytes: &[u8]) -> ActResult {
    let mut socket = tcp(source, servers.short_timeouts.c2s).await?;
    let start = Instant::now();
    for byte in bytes.iter().cycle() {
        if socket.write_all(&[*byte]).await.is_err() {
            return Ok(());
        }
        sleep(PAUSE).await;
        check(start.elapsed() < LONG_TIMEOUT, "slow peer still connected")?;
    }
    Ok(())
}

pub(super) async fn a_header_byte_by_byte_takes_no_longer_than_allowed(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    drip(
        servers,
        source,
        b"<stream:stream a='b' c='d' e='f' g='h' i='j' k='l' m='n' o='p' q='r'",
    )
    .await
}

pub(super) async fn white_space_does_not_buy_time(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    drip(servers, source, b" ").await
}

pub(super) async fn half_a_handshake_takes_no_longer_than_allowed(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut socket = tcp(source, servers.short_timeouts.c2s_tls).await?;
    socket.write_all(&[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc]).await?;
    read_to_close(&mut socket).await?;
    Ok(())
}

pub(super) async fn a_challenge_without_response_takes_no_longer_than_allowed(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut client = TestServers::negotiate(
        &servers.short_timeouts,
        source,
        "known",
        ConnectionStage::Secured,
    )
    .await?;
    client
        .send("<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='PLAIN'/>")
        .await?;
    received(&mut client).await?;
    Ok(())
}

/// An authenticated client that binds no resource times out.
pub(super) async fn who_never_binds_is_let_go(servers: &TestServers, source: IpAddr) -> ActResult {
    let mut client = TestServers::negotiate(
        &servers.short_timeouts,
        source,
        "known",
        ConnectionStage::Reopened,
    )
    .await?;
    received(&mut client).await?;
    Ok(())
}

/// RFC 6120 §4.4: after a stream error, the server closes the connection even if the client keeps its stream open.
pub(super) async fn who_does_not_close_is_closed(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut client = bound(&servers.short_timeouts, source, "known").await?;
    client.send("<!-- -->").await?;
    let told = received(&mut client).await?;
    check(
        told.iter().any(|it| it.name() == "error"),
        "no stream error was sent",
    )
}

/// The server closes a connection that the client has half-closed.
pub(super) async fn half_a_connection_is_a_closed_one(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut client = bound(&servers.server, source, "known").await?;
    client.shut_down().await?;
    received(&mut client).await?;
    Ok(())
}

pub(super) async fn half_a_stanza_is_delivered_to_nobody(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut friend = servers.server.log_in("friend", "here").await?;
    friend.become_available(0).await?;
    let mut client = bound(&servers.server, source, "known").await?;
    client
        .send("<message to='friend@localhost/here'><body>whole</body></message>")
        .await?;
    client
        .send("<message to='friend@localhost/here'><body>half</body></messa")
        .await?;
    client.shut_down().await?;
    received(&mut client).await?;
    friend.hear().await?;
    friend
        .send("<iq type='get' id='after'><ping xmlns='urn:xmpp:ping'/></iq>")
        .await?;
    let next = friend.element().await?;
    check(
        next.attribute("id") == Some("after"),
        "half a stanza was delivered",
    )
}

pub(super) async fn a_stanza_byte_by_byte_arrives_whole(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut client: Client = bound(&servers.short_timeouts, source, "patient").await?;
    let stanza = format!(
        "<message to='{}'><body>\u{1f40c}</body></message>",
        client.jid()
    );
    for byte in stanza.bytes() {
        client.send([byte]).await?;
        sleep(PAUSE / 2).await;
    }
    let arrived = timeout(LONG_TIMEOUT, client.receive()).await??;
    check(
        matches!(arrived, ServerEvent::Element(it) if it.name() == "message"),
        "it did not arrive",
    )
}
