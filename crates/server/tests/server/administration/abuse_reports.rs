//! Stored reports: their evidence, who may see them, and when they are erased.

use rookery_testkit::{Client, Server, ServerOptions};
use serde_json::{Value, json};

use super::fixture::{TENANT, column, expect, online, options, request, run, try_run, until};
use crate::all_data::fixture::ask;

pub(super) const ROOM: &str = "hall@conference.localhost";
pub(super) const GAJIM: &str = "<report xmlns='urn:xmpp:reporting:0'><spam/></report>";

/// The usual options, with reports that Carol also gets as messages, and the accounts Mallory and Trudy.
pub(super) fn desk_options() -> ServerOptions {
    let mut options = options();
    options.extra += "[features.reports]\nforward_to = [\"carol@localhost\"]\n";
    (options.accounts).extend(["mallory", "trudy"].map(str::to_owned));
    options
}

/// Logs in as a new account of the other host.
pub(super) async fn eve(server: &Server) -> Client {
    run(
        server,
        &format!("user add eve@example.org --password {}", Server::PASSWORD),
    );
    let trust = server.trust(&[]).unwrap();
    let login = Client::log_in(
        server.c2s,
        &trust,
        "eve",
        "example.org",
        Server::PASSWORD,
        "pc",
    );
    login.await.unwrap()
}

pub(super) async fn report(client: &mut Client, jid: &str, report: &str) {
    let own = client.jid().split('/').next().unwrap().to_owned();
    let block =
        format!("<block xmlns='urn:xmpp:blocking'><item jid='{jid}'>{report}</item></block>");
    let answer = ask(client, "set", &own, &block).await;
    assert!(!answer.contains("<error"), "{answer}");
}

pub(super) async fn join(client: &mut Client, nick: &str) {
    let presence = format!(
        "<presence to='{ROOM}/{nick}'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
    );
    client.send(presence).await.unwrap();
    expect(client, "<subject").await;
}

/// Posts to the room, and returns the reflection.
pub(super) async fn post(client: &mut Client, body: &str) -> String {
    let message = format!("<message type='groupchat' to='{ROOM}'><body>{body}</body></message>");
    client.send(message).await.unwrap();
    expect(client, body).await
}

/// A report as Conversations sends it, about the message with this XML.
fn naming(message: &str) -> String {
    let element = message.split("<stanza-id").nth(1).unwrap();
    let id = element
        .split(" id='")
        .nth(1)
        .unwrap()
        .split('\'')
        .next()
        .unwrap();
    format!(
        "<report xmlns='urn:xmpp:reporting:1' reason='urn:xmpp:reporting:abuse'>\
         <stanza-id xmlns='urn:xmpp:sid:0' id='{id}'/><text>a comment</text></report>"
    )
}

fn bodies(server: &Server, sender: &str) -> Value {
    let shown = run(server, &format!("abuse show {sender}"));
    json!(column(&shown["messages"], "body"))
}

fn senders(server: &Server) -> Value {
    json!(column(&run(server, "abuse reports")["senders"], "sender"))
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_are_grouped_by_sender_with_copies_from_the_reporters_own_archives() {
    let server = Server::start(desk_options()).await.unwrap();
    let mut alice = online(&server, "alice", "pc").await;
    let mut bob = online(&server, "bob", "pc").await;
    let mut mallory = online(&server, "mallory", "pc").await;
    let mut trudy = online(&server, "trudy", "pc").await;
    for (to, body) in [
        ("alice", "first"),
        ("alice", "second"),
        ("bob", "older"),
        ("bob", "latest"),
        ("trudy", "private"),
    ] {
        mallory
            .tell(&format!("{to}@localhost"), body)
            .await
            .unwrap();
    }
    let (first, private) = (
        expect(&mut alice, "first").await,
        expect(&mut trudy, "private").await,
    );
    expect(&mut bob, "latest").await;
    bob.tell("mallory@localhost", "own words").await.unwrap();
    expect(&mut mallory, "own words").await;
    trudy
        .send("<presence type='subscribe' to='bob@localhost'><status>add me</status></presence>")
        .await
        .unwrap();
    expect(&mut bob, "add me").await;

    for _ in 0..200 {
        report(&mut alice, "mallory@localhost", &naming(&first)).await;
    }
    // Neither an id from another archive nor attached text becomes evidence.
    let forged = "<forwarded xmlns='urn:xmpp:forward:0'><message xmlns='jabber:client' from='mallory@localhost'>\
                  <body>forged</body></message></forwarded></report>";
    report(
        &mut bob,
        "mallory@localhost/pc",
        &naming(&private).replace("</report>", forged),
    )
    .await;
    report(&mut bob, "trudy@localhost", GAJIM).await;
    report(&mut alice, "bob@localhost", &naming(&first)).await;

    check_desk(server).await;
}

async fn check_desk(server: Server) {
    let listed = run(&server, "abuse reports");
    assert_eq!(
        senders(&server),
        json!(["mallory@localhost", "bob@localhost", "trudy@localhost"])
    );
    assert_eq!(
        json!(column(&listed["senders"], "reporters")),
        json!([2, 1, 1])
    );
    assert_eq!(
        bodies(&server, "mallory@localhost"),
        json!(["latest", "first"])
    );
    assert_eq!(bodies(&server, "trudy@localhost"), json!(["add me"]));
    assert_eq!(bodies(&server, "bob@localhost"), json!([]));
    let (_, page) = request(
        &server,
        "support",
        "list_reports?after=1+bob@localhost",
        &Value::Null,
    )
    .await;
    assert_eq!(column(&page["senders"], "sender"), ["trudy@localhost"]);
    let forwarded = |it: &Value| it["messages"].as_array().unwrap().len();
    let found = until(&server, "message find carol@localhost", |it| {
        forwarded(it) >= 4
    })
    .await;
    assert_eq!(forwarded(&found), 4);

    let (_, shown) = request(
        &server,
        "support",
        "show_reports?sender=trudy@localhost",
        &Value::Null,
    )
    .await;
    assert_eq!(column(&shown["messages"], "body"), [&Value::Null]);
    run(&server, "abuse dismiss mallory@localhost");
    assert_eq!(
        senders(&server),
        json!(["bob@localhost", "trudy@localhost"])
    );
    assert_eq!(try_run(&server, "abuse dismiss mallory@localhost").0, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_occupant_is_resolved_only_for_the_rooms_operator_and_only_to_the_real_author() {
    let server = Server::start(desk_options()).await.unwrap();
    run(
        &server,
        &format!("room create {ROOM} --owner carol@localhost"),
    );
    let mut alice = online(&server, "alice", "pc").await;
    let mut bob = online(&server, "bob", "pc").await;
    let mut mallory = online(&server, "mallory", "pc").await;
    let mut trudy = online(&server, "trudy", "pc").await;
    join(&mut alice, "alice").await;
    join(&mut mallory, "guest").await;
    let spam = post(&mut mallory, "room spam").await;
    let (guest, leave) = (
        format!("{ROOM}/guest"),
        format!("<presence type='unavailable' to='{ROOM}/guest'/>"),
    );
    mallory.send(leave).await.unwrap();
    expect(&mut alice, "type='unavailable'").await;
    join(&mut trudy, "guest").await;
    post(&mut trudy, "harmless").await;

    report(&mut alice, &guest, &naming(&spam)).await;
    assert_eq!(senders(&server), json!(["mallory@localhost"]));
    assert_eq!(bodies(&server, "mallory@localhost"), json!(["room spam"]));
    let export = run(&server, "user export alice@localhost");
    let records = export["records"].as_array().unwrap();
    let record = records.iter().find(|it| it["kind"] == "report").unwrap();
    assert!(record["xml"].as_str().unwrap().contains("a comment") && record["protobuf"].is_null());
    assert!(!export.to_string().contains("mallory"), "{export}");

    // The other host's administrator learns nothing about the occupants of this host's room.
    let mut eve = eve(&server).await;
    join(&mut eve, "eve").await;
    report(&mut eve, &guest, GAJIM).await;
    assert_eq!(bodies(&server, "trudy@localhost"), json!(["harmless"]));
    let token = run(
        &server,
        "token create other --role admin --host example.org",
    );
    let header = format!(
        "Authorization: Bearer {}\r\n",
        token["token"].as_str().unwrap()
    );
    let listed =
        rookery_testkit::http::request(server.ops, "GET", "/admin/v1/list_reports", &header, b"");
    let listed: Value = serde_json::from_slice(&listed.await.unwrap().body).unwrap();
    assert_eq!(column(&listed["senders"], "sender"), [&guest]);
    let (_, own) = request(&server, TENANT, "list_reports", &Value::Null).await;
    assert_eq!(column(&own["senders"], "sender"), ["mallory@localhost"]);

    run(
        &server,
        &format!("room affiliations {ROOM} bob@localhost outcast"),
    );
    report(&mut bob, &guest, &naming(&spam)).await;
    assert_eq!(bodies(&server, &guest), json!([]));

    // A report about the nickname's next user does not replace the first one.
    report(&mut alice, &guest, GAJIM).await;
    assert_eq!(bodies(&server, "mallory@localhost"), json!(["room spam"]));
    assert_eq!(
        bodies(&server, "trudy@localhost").as_array().unwrap().len(),
        2
    );
}

/// Makes the host `example.org` report an account of `localhost` as Prosody does, and waits until that is stored.
async fn report_as_server(server: &Server, jid: &str) {
    let xml = format!(
        "<message to='localhost'><report xmlns='urn:xmpp:reporting:1' reason='urn:xmpp:reporting:spam'>\
         <jid xmlns='urn:xmpp:jid:0'>{jid}</jid></report><forwarded xmlns='urn:xmpp:forward:0'>\
         <delay xmlns='urn:xmpp:delay' stamp='2026-01-01T00:00:00Z'/>\
         <message xmlns='jabber:client' from='{jid}/pc'><body>attached</body></message></forwarded></message>"
    );
    run(server, &format!("message stanza example.org | {xml}"));
    until(server, "abuse reports", |it| it.to_string().contains(jid)).await;
}

/// The names of the stored reports in a backup, which no filter by age hides.
async fn stored(server: &Server) -> Vec<String> {
    let accounts = crate::all_data::contents(&crate::all_data::back_up(server)).await;
    let records = accounts.iter().flat_map(|it| &it.data).map(|it| &it.record);
    let reports = records.filter(|it| it.kind.ends_with("report"));
    let mut names: Vec<_> = reports.map(|it| it.name.clone()).collect();
    names.sort();
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_outlive_both_accounts_until_they_expire() {
    let mut server = Server::start(desk_options()).await.unwrap();
    for jid in ["mallory@localhost", "mallory@localhost", "trudy@localhost"] {
        report_as_server(&server, jid).await;
    }
    let shown = run(&server, "abuse show mallory@localhost");
    let copy = json!({ "sent": "2026-01-01T00:00:00Z", "reporter": "example.org", "verified": false, "body": "attached" });
    assert_eq!(shown["messages"], json!([copy]));
    assert_eq!(
        column(
            &run(&server, "message find carol@localhost")["messages"],
            "peer"
        )
        .len(),
        2
    );
    let mut alice = online(&server, "alice", "pc").await;
    let mut bob = online(&server, "bob", "pc").await;
    let mut mallory = online(&server, "mallory", "pc").await;
    mallory.tell("alice@localhost", "a threat").await.unwrap();
    expect(&mut alice, "a threat").await;
    report(&mut alice, "mallory@localhost", GAJIM).await;
    report(&mut alice, "mallory@localhost.example", GAJIM).await;
    report(&mut bob, "spam.example", GAJIM).await;
    assert_eq!(stored(&server).await.len(), 5);

    run(&server, "user delete mallory@localhost");
    run(&server, "user delete bob@localhost");
    run(&server, "user delete alice@localhost");
    assert_eq!(stored(&server).await.len(), 5);
    let shown = run(&server, "abuse show mallory@localhost");
    assert_eq!(
        column(&shown["reports"], "reporter"),
        ["alice@localhost", "example.org"]
    );
    assert_eq!(column(&shown["messages"], "body"), ["a threat", "attached"]);
    assert_eq!(run(&server, "abuse dismiss spam.example")["dismissed"], 1);
    run(&server, "user add dave@localhost --password other-word");
    run(&server, "user delete dave@localhost");
    report_as_server(&server, "dave@localhost").await;
    assert_eq!(stored(&server).await.len(), 5);

    // The reports are not about a later account of the name.
    let ban = "abuse ban --reporters 2";
    assert!(run(&server, ban).to_string().contains("mallory"));
    run(&server, "user add mallory@localhost --password other-word");
    assert!(!try_run(&server, ban).1.contains("mallory"));

    server.terminate().await.unwrap();
    let file = server.directory().join("rookery.toml");
    let settings = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, settings + "[abuse.desk]\nreport_days = 0\n").unwrap();
    server.restart().await.unwrap();
    for _ in 0..50 {
        if stored(&server).await.is_empty() {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    panic!("{:?}", stored(&server).await);
}
