//! A test client that enables stream management (XEP-0198) and can resume its stream.

use rookery_testkit::{Client, ClientError, Server, ServerEvent, TestTlsConnector};
use rookery_xml::Element;

/// The namespace of XEP-0198.
pub(crate) const SM: &str = "urn:xmpp:sm:3";

/// A client with stream management.
pub(crate) struct SmClient {
    pub(crate) client: Client,
    pub(crate) id: String,
    /// Number of stanzas received: the client's `h`.
    pub(crate) received: u32,
}

/// The stream id and the client's `h`, as needed for `<resume/>`.
pub(crate) type ResumeState = (String, u32);

/// The result of a resumption attempt.
pub(crate) enum ResumeOutcome {
    /// The stream was resumed, with the server's `h`.
    Resumed(SmClient, u64),
    /// Resumption failed, and a new session was started.
    NewSession(SmClient),
}

// === impl SmClient ===

impl SmClient {
    /// Logs in and enables stream management.
    pub(crate) async fn log_in(
        server: &Server,
        trust: &TestTlsConnector,
        name: &str,
    ) -> Result<Self, ClientError> {
        let mut client = authenticated(server, trust, name).await?;
        client.bind("here").await?;
        Self::enable(client).await
    }

    pub(crate) async fn enable(mut client: Client) -> Result<Self, ClientError> {
        client
            .send(format!("<enable xmlns='{SM}' resume='true'/>"))
            .await?;
        let enabled = client.until(|it| it.is("enabled", SM)).await?;
        Ok(Self {
            client,
            id: enabled.attribute("id").unwrap_or_default().to_owned(),
            received: 0,
        })
    }

    /// Resumes a stream on a new connection, or starts a new session if that fails.
    pub(crate) async fn resume(
        server: &Server,
        trust: &TestTlsConnector,
        name: &str,
        previous: ResumeState,
    ) -> Result<ResumeOutcome, ClientError> {
        let mut client = authenticated(server, trust, name).await?;
        let (id, received) = previous;
        client
            .send(format!(
                "<resume xmlns='{SM}' previd='{id}' h='{received}'/>"
            ))
            .await?;
        let answer = client.element().await?;
        if answer.is("resumed", SM) {
            let managed = Self {
                client,
                id,
                received,
            };
            return Ok(ResumeOutcome::Resumed(managed, count(&answer)));
        }
        if !answer.is("failed", SM) {
            // For example, a stream error because the server is shutting down.
            return Err(ClientError::Unexpected {
                expected: "an answer to <resume/>",
                received: Box::new(ServerEvent::Element(answer)),
            });
        }
        client.bind("here").await?;
        Ok(ResumeOutcome::NewSession(Self::enable(client).await?))
    }

    /// Receives the next element, and counts it if it is a stanza.
    pub(crate) async fn next(&mut self) -> Result<Element, ClientError> {
        let element = self.client.element().await?;
        if element.namespace() == "jabber:client" {
            self.received = self.received.wrapping_add(1);
        }
        Ok(element)
    }

    pub(crate) async fn available(mut self) -> Result<Self, ClientError> {
        self.client.send("<presence/>").await?;
        Ok(self)
    }

    pub(crate) async fn acknowledge(&mut self) -> Result<(), ClientError> {
        let received = self.received;
        self.client
            .send(format!("<a xmlns='{SM}' h='{received}'/>"))
            .await
    }

    /// Returns the state needed to resume this stream.
    pub(crate) fn resume_state(&self) -> ResumeState {
        (self.id.clone(), self.received)
    }
}

/// The `h` attribute of `<a/>` or `<resumed/>`.
pub(crate) fn count(answer: &Element) -> u64 {
    answer.attribute("h").unwrap().parse().unwrap()
}

/// Connects and authenticates, without binding or resuming.
async fn authenticated(
    server: &Server,
    trust: &TestTlsConnector,
    name: &str,
) -> Result<Client, ClientError> {
    let mut client = Client::connect(server.c2s).await?;
    client.open("localhost").await?;
    client.start_tls(trust, "localhost").await?;
    client.open("localhost").await?;
    client.authenticate(name, Server::PASSWORD).await?;
    client.open("localhost").await?;
    Ok(client)
}
