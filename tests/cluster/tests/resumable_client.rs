//! A client with stream management (XEP-0198) that can resume its stream on any node.

use std::collections::VecDeque;

use rookery_testkit::{Client, ClientError, Cluster, Server, ServerEvent};
use rookery_xml::Element;
use tokio::time::Instant;

use crate::support::body;

const SM: &str = "urn:xmpp:sm:3";

/// A client whose stream outlives its connections.
pub(crate) struct ResumableClient {
    client: Client,
    user: usize,
    stream: String,
    /// Number of stanzas received.
    handled: u32,
    /// Sent messages that the server has not acknowledged.
    unacknowledged: VecDeque<String>,
    acknowledged: u32,
    /// Bodies of the received messages, in order.
    pub(crate) received: Vec<String>,
}

impl ResumableClient {
    /// Logs in on a node of a cluster.
    pub(crate) async fn start(cluster: &Cluster, node: usize, user: usize) -> Self {
        Self::start_on(&cluster.nodes[node], user).await
    }

    /// Logs in on this server.
    pub(crate) async fn start_on(node: &Server, user: usize) -> Self {
        let mut client = node.log_in(&format!("user{user}"), "device").await.unwrap();
        client.become_available(0).await.unwrap();
        let enable = format!("<enable xmlns='{SM}' resume='true'/>");
        client.send(enable).await.unwrap();
        let enabled = client.until(|it| it.is("enabled", SM)).await.unwrap();
        Self {
            client,
            user,
            stream: enabled.attribute("id").unwrap().to_owned(),
            handled: 0,
            unacknowledged: VecDeque::new(),
            acknowledged: 0,
            received: Vec::new(),
        }
    }

    /// Sends a chat message and requests an acknowledgement.
    pub(crate) async fn tell(&mut self, to: &str, text: &str) {
        let message = format!("<message to='{to}' type='chat'><body>{text}</body></message>");
        self.unacknowledged.push_back(message.clone());
        let request = format!("{message}<r xmlns='{SM}'/>");
        // If the connection is lost, `resume` sends the message again.
        if let Err(error) = self.client.send(request).await {
            assert!(matches!(error, ClientError::Io(_)), "{error}");
        }
    }

    /// Sends a stanza that is not a chat message.
    pub(crate) async fn send(&mut self, stanza: String) {
        self.unacknowledged.push_back(stanza.clone());
        self.client.send(stanza).await.unwrap();
    }

    /// Reads and acknowledges until this many messages have come.
    pub(crate) async fn read(&mut self, messages: usize) {
        while self.received.len() < messages {
            let element = self.client.element().await.unwrap();
            if element.is("r", SM) {
                let answer = format!("<a xmlns='{SM}' h='{}'/>", self.handled);
                self.client.send(answer).await.unwrap();
            }
            self.take(&element);
        }
    }

    /// Reads up to the next `<a/>`.
    pub(crate) async fn next_acknowledgement(&mut self) {
        loop {
            let element = self.client.element().await.unwrap();
            self.take(&element);
            if element.is("a", SM) {
                return;
            }
        }
    }

    /// Closes the connection, but not the stream.
    pub(crate) async fn fall_asleep(&mut self) {
        self.client.shut_down().await.unwrap();
    }

    /// Reads until the deadline or until the connection closes. Returns whether it has closed.
    pub(crate) async fn listen(&mut self, until: Instant) -> bool {
        loop {
            match self.client.receive_until(until).await {
                Ok(ServerEvent::Element(element)) => self.take(&element),
                Ok(ServerEvent::Closed) => return true,
                Ok(ServerEvent::StreamEnd) => panic!("the stream ends, and cannot be resumed"),
                Ok(ServerEvent::Header(_)) => {}
                Err(ClientError::Silence) => return false,
                Err(error) => panic!("{error}"),
            }
        }
    }

    fn take(&mut self, element: &Element) {
        if element.is("a", SM) {
            let handled = element.attribute("h").unwrap().parse().unwrap();
            self.acknowledge(handled);
        } else if element.namespace() == "jabber:client" {
            self.handled += 1;
            if element.name() == "message" {
                assert_ne!(element.attribute("type"), Some("error"), "{element:?}");
                self.received.push(body(element));
            }
        }
    }

    fn acknowledge(&mut self, handled: u32) {
        while self.acknowledged < handled {
            self.unacknowledged.pop_front().unwrap();
            self.acknowledged += 1;
        }
    }

    /// Opens a new connection to a node, and authenticates.
    pub(crate) async fn connect(&self, server: &Server) -> Client {
        let (user, password) = (format!("user{}", self.user), Server::PASSWORD);
        let mut client = Client::connect(server.c2s).await.unwrap();
        client.open("localhost").await.unwrap();
        let trust = server.trust(&[]).unwrap();
        client.start_tls(&trust, "localhost").await.unwrap();
        client.open("localhost").await.unwrap();
        client.authenticate(&user, password).await.unwrap();
        client.open("localhost").await.unwrap();
        client
    }

    /// Opens a new connection to a node, and sends `<resume/>`.
    pub(crate) async fn request_resumption(&self, server: &Server) -> Client {
        self.request_resumption_on(self.connect(server).await).await
    }

    pub(crate) async fn request_resumption_on(&self, mut client: Client) -> Client {
        let (stream, handled) = (&self.stream, self.handled);
        let resume = format!("<resume xmlns='{SM}' previd='{stream}' h='{handled}'/>");
        client.send(resume).await.unwrap();
        client
    }

    /// Resumes the stream on a node, whether or not the old connection is still open.
    pub(crate) async fn resume(&mut self, server: &Server) {
        let mut client = self.request_resumption(server).await;
        let answer = client.element().await.unwrap();
        assert!(answer.is("resumed", SM), "{answer:?}\n{}", server.log());
        self.client = client;
        self.acknowledge(answer.attribute("h").unwrap().parse().unwrap());
        for message in self.unacknowledged.clone() {
            self.client.send(message).await.unwrap();
        }
        self.client
            .send(format!("<r xmlns='{SM}'/>"))
            .await
            .unwrap();
    }

    /// Whether the server has acknowledged all sent messages.
    pub(crate) fn is_all_acked(&self) -> bool {
        self.unacknowledged.is_empty()
    }
}
