//! Adds abuse reports, counted first contacts, a login token and a cleared room to the fixture. Release 0.2.0, which also
//! runs the fixture, stores none of them.

use rookery_testkit::{Client, Server, ServerOptions};

use super::fixture;
use crate::administration::fixture::until;
use crate::followers::device::Device;

const CLEARED: &str = "cleared@conference.localhost";
const REPORT: &str = "<report xmlns='urn:xmpp:reporting:1' reason='urn:xmpp:reporting:spam'>";

pub(super) fn options(store: &str) -> ServerOptions {
    let abuse = "[abuse.desk]\nreport_days = 30\n[abuse.contacts]\nfirst_contacts = 100\n[admin.ejabberd_api]\nenabled = true\n";
    fixture::options(&format!("{abuse}{store}"))
}

/// Starts the fixture, with a report by Alice and another server's report about her.
pub(super) async fn start(store: &str) -> (Server, Client) {
    let (server, mut alice) = Box::pin(fixture::start(options(store))).await;
    let item = format!("<item jid='spammer@remote.invalid'>{REPORT}</report></item>");
    let block = format!("<block xmlns='urn:xmpp:blocking'>{item}</block>");
    fixture::ask(&mut alice, "set", "alice@localhost", &block).await;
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
