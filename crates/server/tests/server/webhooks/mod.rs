//! Tests of webhooks, with server processes and a mock HTTP service.

mod accounts;
mod checks;
mod events;
mod refusals;
mod requests;
mod rewrites;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use rookery_testkit::{Client, MockHttpRequest, MockHttpService, Server, ServerOptions};
use serde_json::{Value, json};
use sha2::Sha256;

const KEY: &[u8] = b"twenty-four bytes, or more";
const ROOM: &str = "hall@conference.localhost";

pub(crate) fn secret() -> String {
    format!("whsec_{}", STANDARD.encode(KEY))
}

/// Options with three accounts. `settings` continues the table `[webhooks]`.
fn options(settings: &str) -> ServerOptions {
    ServerOptions {
        extra: format!(
            "\n[auth]\niterations = 4096\n[webhooks]\nsecret = '{}'\n{settings}\n",
            secret()
        ),
        accounts: ["romeo", "juliet", "nurse"].map(str::to_owned).into(),
        ..ServerOptions::default()
    }
}

fn response(status: u16, body: &str) -> String {
    format!(
        "HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// A response that accepts events, and allows all checks.
fn accept() -> String {
    response(200, r#"{"refuse": []}"#)
}

fn refuse(check: &Value, reason: &str) -> String {
    response(
        200,
        &json!({"refuse": [{"id": check["id"], "reason": reason}]}).to_string(),
    )
}

/// Verifies a request's signature, and returns its events or checks.
fn verified(request: &MockHttpRequest) -> Vec<Value> {
    let headers = &request.headers;
    let mut mac = Hmac::<Sha256>::new_from_slice(KEY).unwrap();
    mac.update(
        format!(
            "{}.{}.",
            headers["webhook-id"], headers["webhook-timestamp"]
        )
        .as_bytes(),
    );
    mac.update(&request.body);
    let signature = STANDARD.encode(mac.finalize().into_bytes());
    assert_eq!(headers["webhook-signature"], format!("v1,{signature}"));
    let body: Value = serde_json::from_slice(&request.body).unwrap();
    body["events"].as_array().unwrap().clone()
}

/// A provider's service, with the events that it has accepted.
pub(crate) struct Backend {
    pub(crate) http: MockHttpService,
    events: Vec<Value>,
}

impl Backend {
    pub(crate) async fn start() -> Self {
        let http = MockHttpService::start(None).await.unwrap();
        http.answer_all(Some(accept()));
        Self {
            http,
            events: Vec::new(),
        }
    }

    async fn read(&mut self) {
        let request = self.http.next().await;
        assert!(request.is_ok(), "no more events after {:#?}", self.events);
        let request = request.unwrap();
        self.events.extend(verified(&request));
        request.answer(accept());
    }

    /// Waits for the `count`th event of a type.
    pub(crate) async fn until(&mut self, kind: &str, count: usize) {
        while self.values(kind, "").len() < count {
            self.read().await;
        }
    }

    /// Stops a server, and reads all of its events.
    pub(crate) async fn stop(&mut self, server: &mut Server) {
        assert!(
            server.terminate().await.unwrap().success(),
            "{}",
            server.log()
        );
        while self.http.has_request() {
            self.read().await;
        }
    }

    /// One field of each event of a type.
    pub(crate) fn values(&self, kind: &str, field: &str) -> Vec<&str> {
        let events = self.events.iter().filter(|it| it["type"] == kind);
        events
            .map(|it| it["data"][field].as_str().unwrap_or_default())
            .collect()
    }
}

async fn online(server: &Server, user: &str) -> Client {
    let mut client = server.log_in(user, "a").await.unwrap();
    client.become_available(0).await.unwrap();
    client
}

/// Waits for an element whose XML contains `text`, and returns that XML.
async fn until_text(client: &mut Client, text: &str) -> String {
    loop {
        let element = client.element().await;
        assert!(element.is_ok(), "waiting for {text}: {element:?}");
        let xml = String::from_utf8_lossy(client.raw());
        if xml.contains(text) {
            return xml.into_owned();
        }
    }
}

async fn next_body(client: &mut Client) -> String {
    let message = client.hear().await.unwrap();
    message
        .child("body", "jabber:client")
        .unwrap()
        .text()
        .into_owned()
}

/// Enables stream management, and returns the id for resumption.
async fn enable_resumption(client: &mut Client) -> String {
    client
        .send("<enable xmlns='urn:xmpp:sm:3' resume='true'/>")
        .await
        .unwrap();
    let enabled = client.until(|it| it.name() == "enabled").await.unwrap();
    enabled.attribute("id").unwrap().to_owned()
}

async fn connect(server: &Server) -> Client {
    let mut client = Client::connect(server.c2s).await.unwrap();
    client.open("localhost").await.unwrap();
    client
        .start_tls(&server.trust(&[]).unwrap(), "localhost")
        .await
        .unwrap();
    client.open("localhost").await.unwrap();
    client
}

async fn resume(server: &Server, user: &str, id: &str) -> Client {
    let mut client = connect(server).await;
    client.authenticate(user, Server::PASSWORD).await.unwrap();
    client.open("localhost").await.unwrap();
    client
        .send(format!(
            "<resume xmlns='urn:xmpp:sm:3' h='0' previd='{id}'/>"
        ))
        .await
        .unwrap();
    until_text(&mut client, "<resumed").await;
    client
}

fn run(server: &Server, arguments: &[&str]) {
    let output = server.command(arguments).unwrap();
    assert!(output.status.success(), "{output:?}");
}
