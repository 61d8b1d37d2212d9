//! Tests of components (XEP-0114) that exceed their limits. Each test starts its own server.

use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rookery_testkit::{
    Client, ClientError, Server, ServerEvent, ServerOptions, SimulatedDisk, free_address,
};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::{ActResult, LONG_TIMEOUT, bound, check, has_error, received};
use crate::component::{self, NAME};
use crate::row::ConnectionStage;
use crate::servers::{self, CanaryClient, TestServers};

/// How many messages a component sends without a pause.
const FLOOD: usize = 8_000;

/// How often one address may connect in a minute.
const ATTEMPTS: usize = 10;

/// Starts a server with the component, and returns it with the component listener's address.
async fn with_component(
    more: &str,
    accounts: &[&str],
) -> Result<(Server, SocketAddr), Box<dyn Error>> {
    let address = free_address()?;
    let settings = component::settings(address).replacen(
        "[listener.component]\n",
        &format!("[listener.component]\n{more}"),
        1,
    );
    Ok((TestServers::dedicated(&settings, accounts).await?, address))
}

/// The limit on connections per IP address also limits attempts to guess the component secret.
pub(super) async fn secrets_are_guessed_only_so_often(
    _servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let limit = format!("connections_per_address_and_minute = {ATTEMPTS}\n");
    let (server, address) = with_component(&limit, &[]).await?;
    // Try more often than the limit allows, because on a slow machine the allowance refills during
    // the loop.
    let mut refused = false;
    for _ in 0..3 * ATTEMPTS {
        // The kernel accepts the connection, and the server closes it without sending anything.
        let mut guess = match component::negotiate(address, source, ConnectionStage::Greeted).await
        {
            Ok(guess) => guess,
            Err(ClientError::Unexpected { received, .. }) if *received == ServerEvent::Closed => {
                refused = true;
                break;
            }
            Err(ClientError::Io(_)) => {
                refused = true;
                break;
            }
            Err(error) => return Err(error.into()),
        };
        guess.send("<handshake>guess</handshake>").await?;
        // Do not wait for the close: the rate limit would refill meanwhile.
        check(guess.element().await?.name() == "error", "no error")?;
    }
    check(refused, "guesses are not rate-limited")?;
    component::negotiate(address, servers::source(98, 1), ConnectionStage::Joined).await?;
    let rates = "rookery_component_attempts_total{outcome=\"rate\"}";
    check(
        server.metric(rates).await? >= Some(1.0),
        "it is not counted",
    )
}

/// A component that sends no handshake is disconnected with `connection-timeout`.
pub(super) async fn who_never_proves_anything_is_let_go(
    _servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let address = free_address()?;
    let settings = component::settings(address);
    let hurry =
        format!("[stream]\nnegotiation_timeout_seconds = 2\nclose_timeout_seconds = 1\n{settings}");
    let _server = TestServers::dedicated(&hurry, &[]).await?;
    for stage in [ConnectionStage::Component, ConnectionStage::Greeted] {
        let mut silent = component::negotiate(address, source, stage).await?;
        let told = received(&mut silent).await?;
        let reason = told.first().and_then(|error| error.children().next());
        let named = reason.map(rookery_xml::Element::name);
        check(
            named == Some("connection-timeout"),
            format!("{stage:?}: {named:?}"),
        )?;
    }
    Ok(())
}

pub(super) async fn a_component_that_floods_loses_nothing_and_disturbs_nobody(
    _servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    // Slow down the disk, so that the component's stanzas pile up at the recipient's account during each sync.
    let disk = spawn_blocking(SimulatedDisk::new).await??;
    let disk = disk.slow(Duration::from_millis(100));
    let address = free_address()?;
    let server = Server::start(ServerOptions {
        data: Some(disk.seen()),
        environment: disk.environment(),
        ..TestServers::options(&component::settings(address), &["flooder", "friend"])
    })
    .await?;
    let mut component = component::negotiate(address, source, ConnectionStage::Joined).await?;
    let mut victim = bound(&server, servers::source(98, 2), "flooder").await?;
    let mut canary = CanaryClient::log_in(&server, "friend").await;
    let flood = async {
        for first in (0..FLOOD).step_by(100) {
            let message = |id| {
                format!(
                    "<message from='{NAME}' to='{}' id='{id}'><body>x</body></message>",
                    victim.jid()
                )
            };
            let batch: String = (first..first + 100).map(message).collect();
            component.send(batch).await?;
        }
        Ok::<_, ClientError>(component)
    };
    let (flooded, served) = tokio::join!(timeout(LONG_TIMEOUT, flood), canary.is_served());
    let component = flooded??;
    served?;
    let read = async {
        for id in 0..FLOOD {
            let message = victim.element().await?;
            if message.attribute("id") != Some(id.to_string().as_str()) {
                return Ok(Some(id));
            }
        }
        Ok::<_, ClientError>(None)
    };
    let missed = timeout(LONG_TIMEOUT, read).await??;
    drop(component);
    check(missed.is_none(), format!("message {missed:?} is missing"))
}

/// Messages bounce with `remote-server-timeout` when a component's queue is full.
pub(super) async fn who_writes_to_a_component_that_does_not_read_is_told(
    _servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let (server, address) = with_component("queue_bytes = 100000\n", &["writer"]).await?;
    let deaf = component::negotiate(address, source, ConnectionStage::Joined).await?;
    let mut writer = bound(&server, servers::source(98, 3), "writer").await?;
    let body = "x".repeat(50_000);
    let told = async {
        loop {
            writer
                .send(format!(
                    "<message to='{NAME}' type='chat' id='m'><body>{body}</body></message>\
                     <iq to='localhost' type='get' id='p'><ping xmlns='urn:xmpp:ping'/></iq>"
                ))
                .await?;
            if has_bounced(&mut writer).await? {
                return Ok::<_, ClientError>(());
            }
        }
    };
    timeout(LONG_TIMEOUT, told).await??;
    drop(deaf);
    Ok(())
}

/// Whether the message just sent bounced with `remote-server-timeout` before the ping that follows it was answered.
async fn has_bounced(writer: &mut Client) -> Result<bool, ClientError> {
    let answer = writer.element().await?;
    if answer.attribute("id") == Some("p") {
        return Ok(false);
    }
    writer.element().await?;
    Ok(has_error(&answer, "remote-server-timeout"))
}
