//! Connections of components (XEP-0114).

use std::net::{IpAddr, SocketAddr};

use rookery_testkit::{Client, ClientError, ServerEvent};
use sha1::{Digest as _, Sha1};

use crate::row::ConnectionStage;
use crate::template::COMPONENT;

/// The domain of the test component.
pub(crate) const NAME: &str = "harm.localhost";
const SECRET: &str = "something wicked";

/// The settings of a server that has the component.
pub(crate) fn settings(address: SocketAddr) -> String {
    format!(
        "[listener.component]\naddress = [\"{address}\"]\n\
         [[component]]\nname = \"{NAME}\"\nsecret = \"{SECRET}\"\n"
    )
}

/// Connects as a component and negotiates up to `stage`.
pub(crate) async fn negotiate(
    address: SocketAddr,
    source: IpAddr,
    stage: ConnectionStage,
) -> Result<Client, ClientError> {
    let mut client = Client::connect_from(source, address).await?;
    if stage == ConnectionStage::Component {
        return Ok(client);
    }
    client
        .send(format!("<stream:stream to='{NAME}' {COMPONENT}>"))
        .await?;
    let header = match client.receive().await? {
        ServerEvent::Header(header) => header,
        received => return Err(unexpected("a header", received)),
    };
    if stage == ConnectionStage::Greeted {
        return Ok(client);
    }
    let id = header.split("id='").nth(1).unwrap_or_default();
    let id = id.split('\'').next().unwrap_or_default();
    client.send(handshake(id)).await?;
    let answer = client.element().await?;
    if answer.name() == "handshake" {
        return Ok(client);
    }
    Err(unexpected("<handshake/>", ServerEvent::Element(answer)))
}

/// Builds the `<handshake/>` for this stream id.
fn handshake(id: &str) -> String {
    let digest = Sha1::digest(format!("{id}{SECRET}"));
    let digits: Vec<String> = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("<handshake>{}</handshake>", digits.concat())
}

fn unexpected(expected: &'static str, received: ServerEvent) -> ClientError {
    ClientError::Unexpected {
        expected,
        received: Box::new(received),
    }
}
