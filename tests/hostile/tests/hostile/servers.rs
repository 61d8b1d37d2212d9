//! The servers under test, the hostile clients' connections, and a well-behaved client that checks availability.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use rookery_testkit::{Client, ClientError, Server, ServerOptions, free_address};
use tokio::time::timeout;

use crate::component;
use crate::row::ConnectionStage;

/// Maximum response time for a well-behaved client during any row.
const MAX_LATENCY: Duration = Duration::from_secs(10);

/// The servers that the table rows share.
pub(crate) struct TestServers {
    /// A server with default limits and one component.
    pub(crate) server: Server,
    /// The address of that server's component listener.
    pub(crate) components: SocketAddr,
    /// A server with short timeouts and low limits on unauthenticated clients.
    pub(crate) short_timeouts: Server,
    /// A server with low quotas and open registration.
    pub(crate) low_limits: Server,
}

/// A well-behaved client that checks that the server is still responsive.
pub(crate) struct CanaryClient {
    client: Client,
}

// === impl TestServers ===

impl TestServers {
    /// Starts the shared servers with these accounts.
    pub(crate) async fn start(accounts: Vec<String>) -> Self {
        let options = |extra: &str| ServerOptions {
            accounts: accounts.clone(),
            extra: format!("[log]\nlevel = \"warn\"\n[auth]\niterations = 4096\n{extra}"),
            ..ServerOptions::default()
        };
        let short_timeouts = "failures_per_address = 3\n[limits]\nunauthenticated_per_address = 20\n[stream]\n\
                       negotiation_timeout_seconds = 4\nclose_timeout_seconds = 1\n";
        let low_limits = "[session]\nmax_outgoing_bytes = 262144\n[session.client_state]\nmax_bytes = 65536\n[router]\nsessions_per_account = 5\n\
                      roster_items = 20\nroster_bytes = 2000\nsubscription_requests = 3\n\
                      offline_messages = 3\n[features]\nbytes_per_account = 20000\n\
                      [features.vcard]\nmax_bytes = 4096\n[features.private_storage]\n\
                      max_element_bytes = 4096\nmax_elements = 10\n[features.blocking]\n\
                      max_items = 20\n[features.registration]\naccounts_per_address = 2\n\
                      [[host]]\nname = \"localhost\"\nregistration = true\narchive = false\n";
        let components = free_address().unwrap();
        let component = component::settings(components);
        Self {
            server: Server::start(options(&component)).await.unwrap(),
            components,
            short_timeouts: Server::start(options(short_timeouts)).await.unwrap(),
            low_limits: Server::start(options(low_limits)).await.unwrap(),
        }
    }

    /// Starts a dedicated server with these settings.
    pub(crate) async fn dedicated(settings: &str, accounts: &[&str]) -> io::Result<Server> {
        Server::start(Self::options(settings, accounts)).await
    }

    /// The options for a dedicated server.
    pub(crate) fn options(settings: &str, accounts: &[&str]) -> ServerOptions {
        ServerOptions {
            accounts: accounts.iter().map(|name| (*name).to_owned()).collect(),
            extra: format!("[log]\nlevel = \"warn\"\n{settings}"),
            ..ServerOptions::default()
        }
    }

    /// The servers that many rows share.
    pub(crate) fn all(&self) -> [&Server; 3] {
        [&self.server, &self.short_timeouts, &self.low_limits]
    }

    /// Connects as `user` from `source` and negotiates up to `stage`. The resource is unique to the source address,
    /// so that stanzas in flight to another row's session cannot arrive here.
    pub(crate) async fn negotiate(
        server: &Server,
        source: IpAddr,
        user: &str,
        stage: ConnectionStage,
    ) -> Result<Client, ClientError> {
        let mut client = Client::connect_from(source, server.c2s).await?;
        if stage == ConnectionStage::Tcp {
            return Ok(client);
        }
        client.open("localhost").await?;
        if stage == ConnectionStage::Clear {
            return Ok(client);
        }
        client.start_tls(&server.trust(&[])?, "localhost").await?;
        client.restart();
        if stage == ConnectionStage::Tls {
            return Ok(client);
        }
        client.open("localhost").await?;
        if stage == ConnectionStage::Secured {
            return Ok(client);
        }
        client.authenticate(user, Server::PASSWORD).await?;
        client.restart();
        if stage == ConnectionStage::Authenticated {
            return Ok(client);
        }
        client.open("localhost").await?;
        if stage == ConnectionStage::Bound {
            client.bind(&format!("harm-{source}")).await?;
        }
        Ok(client)
    }
}

/// A unique loopback address for each row, so that per-address limits do not carry over between rows.
pub(crate) fn source(theme: usize, row: usize) -> IpAddr {
    let byte = |number: usize| u8::try_from(number).unwrap();
    IpAddr::V4(Ipv4Addr::new(127, 1 + byte(theme), 1, 1 + byte(row)))
}

// === impl CanaryClient ===

impl CanaryClient {
    pub(crate) async fn log_in(server: &Server, user: &str) -> Self {
        let mut client = server.log_in(user, "witness").await.unwrap();
        client.become_available(0).await.unwrap();
        Self { client }
    }

    /// Fails unless the server delivers a message and answers a ping in time.
    pub(crate) async fn is_served(&mut self) -> Result<(), String> {
        let jid = self.client.jid().to_owned();
        let talk = async {
            self.client.tell(&jid, "still there?").await?;
            self.client.hear().await?;
            self.client.ping("localhost").await
        };
        match timeout(MAX_LATENCY, talk).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(format!("the canary client failed: {error}")),
            Err(_) => Err("the canary client timed out".to_owned()),
        }
    }
}
