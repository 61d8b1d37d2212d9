//! One of each grant of an account, and a check of which still work.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use rookery_testkit::{Client, Server, TestTlsConnector, http};
use serde_json::{Value, json};
use sha2::Sha256;

use super::fixture::request;

pub(super) const HOST: &str = "shop.example";

/// A user of [`HOST`]. Grants are issued on the first node, revoked on the second, and used on the third.
pub(super) struct User<'a> {
    pub(super) nodes: [&'a Server; 3],
    pub(super) trust: &'a TestTlsConnector,
    pub(super) name: &'a str,
}

/// The grants of one phone.
pub(super) struct Grants {
    pub(super) session: Client,
    /// Authenticated, but not bound.
    login: Client,
    token: String,
    /// A session of another user, which receives the push notifications.
    push_service: Client,
    /// Has presented the invitation, but not registered.
    invitee: Client,
    pub(super) link: String,
    slot: String,
}

/// Sends an IQ. Returns the result as XML, or `None` after an error.
pub(crate) async fn ask(
    client: &mut Client,
    kind: &str,
    to: &str,
    payload: &str,
) -> Option<String> {
    let answer = client.ask(
        "q",
        format!("<iq type='{kind}' id='q' to='{to}'>{payload}</iq>"),
    );
    (answer.await.ok()?.attribute("type") == Some("result")).then(|| last(client))
}

pub(crate) fn registration(name: &str) -> String {
    let password = Server::PASSWORD;
    format!(
        "<query xmlns='jabber:iq:register'><username>{name}</username><password>{password}</password></query>"
    )
}

fn last(client: &Client) -> String {
    String::from_utf8_lossy(client.raw()).replace("&amp;", "&")
}

pub(crate) fn between(text: &str, start: &str, end: char) -> String {
    let (_, rest) = text
        .split_once(start)
        .unwrap_or_else(|| panic!("{start}: {text}"));
    rest.split(end).next().unwrap().to_owned()
}

impl User<'_> {
    pub(super) fn jid(&self) -> String {
        format!("{}@{HOST}", self.name)
    }

    /// Runs an operation on this account.
    pub(super) async fn call(&self, operation: &str, mut fields: Value) -> Value {
        fields["jid"] = self.jid().into();
        let (status, answer) = request(self.nodes[1], "admin", operation, &fields).await;
        assert_eq!(status, 200, "{operation}: {answer}");
        answer
    }

    async fn connect(&self, node: usize) -> Option<Client> {
        let mut client = Client::connect(self.nodes[node].c2s).await.unwrap();
        client.open(HOST).await.ok()?;
        client.start_tls(self.trust, HOST).await.ok()?;
        client.open(HOST).await.ok()?;
        Some(client)
    }

    /// Authenticates the phone with SASL2, and returns the `<success/>`.
    async fn authenticate(
        &self,
        node: usize,
        mechanism: &str,
        response: &[u8],
        more: &str,
    ) -> Option<(Client, String)> {
        let (mut client, response) = (self.connect(node).await?, STANDARD.encode(response));
        let authenticate = format!(
            "<authenticate xmlns='urn:xmpp:sasl:2' mechanism='{mechanism}'><initial-response>{response}</initial-response>\
             <user-agent id='d4565fa7-4d72-4749-b3d3-740edbf87770'><software>App</software></user-agent>{more}</authenticate>"
        );
        client.send(authenticate).await.ok()?;
        client
            .element()
            .await
            .ok()
            .filter(|it| it.name() == "success")?;
        let success = last(&client);
        assert_eq!(client.element().await.unwrap().name(), "features");
        Some((client, success))
    }

    async fn use_token(&self, token: &str) -> Option<Client> {
        let mut hash = Hmac::<Sha256>::new_from_slice(token.as_bytes()).unwrap();
        hash.update(b"Initiator");
        let response = [self.name.as_bytes(), b"\0", &hash.finalize().into_bytes()].concat();
        let login = self.authenticate(
            2,
            "HT-SHA-256-NONE",
            &response,
            "<fast xmlns='urn:xmpp:fast:0'/>",
        );
        login.await.map(|(client, _)| client)
    }

    pub(super) async fn issue_grants(&self) -> Grants {
        let plain = format!("\0{}\0{}", self.name, Server::PASSWORD);
        let wanted = "<request-token xmlns='urn:xmpp:fast:0' mechanism='HT-SHA-256-NONE'/>";
        let (mut session, success) = self
            .authenticate(0, "PLAIN", plain.as_bytes(), wanted)
            .await
            .unwrap();
        session.bind("phone").await.unwrap();
        let token = between(&success, " token='", '\'');
        let push_service = self.nodes[2].log_in("alice", self.name).await.unwrap();
        let enable = format!(
            "<enable xmlns='urn:xmpp:push:0' jid='{}' node='secret'/>",
            push_service.jid()
        );
        ask(&mut session, "set", &self.jid(), &enable)
            .await
            .unwrap();
        let invite =
            "<command xmlns='http://jabber.org/protocol/commands' node='urn:xmpp:invite#invite'/>";
        let invitation = ask(&mut session, "set", HOST, invite).await.unwrap();
        let preauth = format!(
            "<preauth xmlns='urn:xmpp:pars:0' token='{}'/>",
            between(&invitation, "preauth=", ';')
        );
        let mut invitee = self.connect(2).await.unwrap();
        ask(&mut invitee, "set", HOST, &preauth).await.unwrap();
        let slot = "<request xmlns='urn:xmpp:http:upload:0' filename='a.txt' size='5'/>";
        let slot = ask(&mut session, "get", &format!("upload.{HOST}"), slot)
            .await
            .unwrap();
        let link = self.call("create_reset_link", json!({})).await.to_string();
        Grants {
            session,
            login: self.use_token(&token).await.unwrap(),
            token,
            push_service,
            invitee,
            link: format!("/account/{}", between(&link, "/account/", '"')),
            slot: format!("/upload/{}", between(&slot, "/upload/", '\'')),
        }
    }

    /// The names of the grants that work.
    pub(super) async fn working(&self, mut grants: Grants) -> String {
        let status = async |method, path: &str, body: &[u8]| {
            http::request(self.nodes[2].http, method, path, "", body)
                .await
                .unwrap()
                .status
        };
        let without_grant = grants.slot.replace("&grant=", "&other=");
        assert_eq!(status("PUT", &without_grant, b"hello").await, 403);
        let (jid, roster) = (self.jid(), "<query xmlns='jabber:iq:roster'/>");
        let guest = registration(&format!("guest-{}", between(&grants.slot, "/upload/", '/')));
        let results = [
            (
                "session",
                ask(&mut grants.session, "get", &jid, roster)
                    .await
                    .is_some(),
            ),
            ("login", grants.login.bind("late").await.is_ok()),
            ("token", self.use_token(&grants.token).await.is_some()),
            ("push", is_pushed(&mut grants.push_service, &jid).await),
            (
                "invitation",
                ask(&mut grants.invitee, "set", HOST, &guest)
                    .await
                    .is_some(),
            ),
            ("link", status("GET", &grants.link, b"").await == 200),
            ("slot", status("PUT", &grants.slot, b"hello").await == 201),
        ];
        let working: Vec<_> = results.iter().filter(|it| it.1).map(|it| it.0).collect();
        working.join(" ")
    }
}

/// Whether a message causes a notification, which would arrive before the answer to a later request.
pub(crate) async fn is_pushed(service: &mut Client, account: &str) -> bool {
    service.tell(account, "hello").await.unwrap();
    let ping = format!("<iq type='get' id='end' to='{account}'><ping xmlns='urn:xmpp:ping'/></iq>");
    service.send(ping).await.unwrap();
    while service.element().await.unwrap().attribute("id") != Some("end") {
        if last(service).contains("<notification") {
            return true;
        }
    }
    false
}
