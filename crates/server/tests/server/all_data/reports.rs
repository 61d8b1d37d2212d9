//! Adds abuse reports, counted first contacts, a login token and a cleared room to the fixture.

use rookery_testkit::{Client, Server, ServerOptions};

use super::fixture;
use crate::administration::fixture::until;
use crate::followers::device::Device;

const CLEARED: &str = "cleared@conference.localhost";
const REPORT: &str = "<report xmlns='urn:xmpp:reporting:1' reason='urn:xmpp:reporting:spam'>";

pub(super) fn options(store: &str) -> ServerOptions {
    let abuse = "[abuse.desk]\nreport_days = 3650\n[abuse.contacts]\nfirst_contacts = 100\n[admin.ejabberd_api]\nenabled = true\n";
    fixture::options(&format!("{abuse}{store}"))
}

/// Starts the fixture, with a report by Alice and another server's report about her.
pub(super) async fn start(store: &str) -> (Server, Client) {
    let (server, mut alice) = start_with(options(store)).await;
    add_remains(&server, &mut alice).await;
    (server, alice)
}

/// Adds what the previous release does not store: a deleted user's name and report, and a room's note of a mention.
async fn add_remains(server: &Server, alice: &mut Client) {
    let leaver = "leaver@localhost";
    super::run(
        server,
        &["user", "add", leaver, "--password", Server::PASSWORD],
    );
    let mut client = server.log_in("leaver", "pc").await.unwrap();
    fixture::ask(&mut client, "set", leaver, &block()).await;
    super::run(server, &["user", "delete", leaver]);

    let reference =
        "<reference xmlns='urn:xmpp:reference:0' type='mention' uri='xmpp:bob@localhost'/>";
    let room = fixture::ROOM;
    let mention =
        format!("<message type='groupchat' to='{room}'><body>hi</body>{reference}</message>");
    alice.send(mention).await.unwrap();
    fixture::ask(alice, "get", room, "<vCard xmlns='vcard-temp'/>").await;
    check_remains(server).await;
}

pub(super) async fn check_remains(server: &Server) {
    until(server, "name list localhost --deleted", |it| {
        it["names"][0].is_object()
    })
    .await;
    until(server, "abuse show spammer@remote.invalid", |it| {
        it["reports"][1].is_object()
    })
    .await;
}

fn block() -> String {
    let item = format!("<item jid='spammer@remote.invalid'>{REPORT}</report></item>");
    format!("<block xmlns='urn:xmpp:blocking'>{item}</block>")
}

pub(super) async fn start_with(options: ServerOptions) -> (Server, Client) {
    let (server, mut alice) = Box::pin(fixture::start(options)).await;
    fixture::ask(&mut alice, "set", "alice@localhost", &block()).await;
    let jid = "<jid xmlns='urn:xmpp:jid:0'>alice@localhost</jid>";
    let message = format!("<message to='localhost'>{REPORT}{jid}</report></message>");
    super::run(&server, &["message", "stanza", "shop.example", &message]);
    super::run(&server, &["user", "login-token", "alice@localhost"]);
    let mut app = Device::bound(&server, "alice", "app").await;
    app.subscribe(CLEARED).await;
    super::run(
        &server,
        &["message", "send", "localhost", CLEARED, "cleared"],
    );
    super::run(
        &server,
        &[
            "user",
            "clear-history",
            "alice@localhost",
            "--peer",
            CLEARED,
        ],
    );
    app.log_out().await;
    check(&server).await;
    (server, alice)
}

pub(super) async fn check(server: &Server) {
    until(server, "abuse reports", |it| it["senders"][1].is_object()).await;
}
