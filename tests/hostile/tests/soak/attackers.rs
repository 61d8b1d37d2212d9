//! Hostile clients of the soak test.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use rookery_testkit::{Client, ClientError, Server, ServerEvent};
use tokio::time::{sleep, timeout};

use crate::{SoakContext, users};

const PAUSE: Duration = Duration::from_millis(250);
/// How long an attacker waits for the server to close the connection.
const LINGER: Duration = Duration::from_secs(8);

pub(crate) fn attacker(number: usize) -> String {
    format!("attacker{number}")
}

/// Cycles through the hostile inputs until the test ends.
pub(crate) async fn attacks(soak: &SoakContext, number: usize) {
    let mut attack = number;
    while soak.is_running() {
        attack += 1;
        // Errors on the attacker's own connection are expected.
        drop(attempt(&soak.server, &attacker(number), attack).await);
        soak.stats.attacked();
        sleep(PAUSE).await;
    }
}

async fn attempt(server: &Server, user: &str, attack: usize) -> Result<(), ClientError> {
    match attack % 12 {
        0 => {
            send_until_closed(
                connect(server, attack).await?,
                b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
            )
            .await
        }
        1 => {
            let client = Client::connect_from(source(attack), server.c2s_tls).await?;
            send_until_closed(client, &[0x16, 3, 1, 0xff, 0xff, 1, 2, 3, 4]).await
        }
        2 => half_a_login(server, attack).await,
        3 => {
            let mut client = connect(server, attack).await?;
            client
                .send("<?xml version='1.0'?><stream:stream to='loc")
                .await?;
            client.abort();
            Ok(())
        }
        4 => send_until_closed(connect(server, attack).await?, b"").await,
        5 => guess_passwords(server, user, attack).await,
        6 => send_in_session(server, user, "<!DOCTYPE a [<!ENTITY b 'c'>]>").await,
        7 => send_in_session(server, user, &"<a>".repeat(10_000)).await,
        8 => {
            send_in_session(
                server,
                user,
                &format!("<message><body>{}", "x".repeat(400_000)),
            )
            .await
        }
        9 => send_in_session(server, user, &many_attributes()).await,
        10 => pile_up(server, user).await,
        _ => flood_roster(server, user).await,
    }
}

/// A different loopback address for each attack.
fn source(attack: usize) -> IpAddr {
    let [.., high, low] = attack.to_be_bytes();
    IpAddr::V4(Ipv4Addr::new(127, 1, high, low))
}

async fn connect(server: &Server, attack: usize) -> Result<Client, ClientError> {
    Client::connect_from(source(attack), server.c2s).await
}

/// Sends the bytes, and waits for the server to close the connection.
async fn send_until_closed(mut client: Client, bytes: &[u8]) -> Result<(), ClientError> {
    client.send(bytes).await?;
    drop(timeout(LINGER, client.closed()).await);
    Ok(())
}

async fn send_in_session(server: &Server, user: &str, bytes: &str) -> Result<(), ClientError> {
    let client = server.log_in(user, "harm").await?;
    send_until_closed(client, bytes.as_bytes()).await
}

async fn half_a_login(server: &Server, attack: usize) -> Result<(), ClientError> {
    let mut client = connect(server, attack).await?;
    client.open("localhost").await?;
    client
        .send("<starttls xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>")
        .await?;
    client.element().await?;
    send_until_closed(client, &[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc]).await
}

async fn guess_passwords(server: &Server, user: &str, attack: usize) -> Result<(), ClientError> {
    let mut client = connect(server, attack).await?;
    client.open("localhost").await?;
    client.start_tls(&server.trust(&[])?, "localhost").await?;
    client.open("localhost").await?;
    while let Err(ClientError::Unexpected { received, .. }) =
        client.authenticate(user, "1234").await
    {
        if matches!(*received, ServerEvent::StreamEnd | ServerEvent::Closed) {
            break;
        }
    }
    Ok(())
}

fn many_attributes() -> String {
    let attributes = (0..20_000).map(|number| format!("a{number}='x'"));
    format!("<message {}/>", attributes.collect::<Vec<_>>().join(" "))
}

/// Sends 500 IQ requests that are never answered, and disconnects without reading.
async fn pile_up(server: &Server, user: &str) -> Result<(), ClientError> {
    let mut client = server.log_in(user, "harm").await?;
    for number in 0..500 {
        let to = users::talker(number % 10);
        client
            .send(format!(
                "<iq type='get' id='{number}' to='{to}@localhost/desk'><x xmlns='urn:example:x'/></iq>"
            ))
            .await?;
    }
    client.abort();
    Ok(())
}

async fn flood_roster(server: &Server, user: &str) -> Result<(), ClientError> {
    let mut client = server.log_in(user, "harm").await?;
    for (subscription, count) in [("none", 50), ("remove", 50)] {
        for number in 0..count {
            let id = format!("{subscription}{number}");
            let request = format!(
                "<iq type='set' id='{id}'><query xmlns='jabber:iq:roster'>\
                 <item jid='contact{number}@localhost' subscription='{subscription}'/></query></iq>"
            );
            client.ask(&id, request).await?;
        }
    }
    client.log_out().await
}
