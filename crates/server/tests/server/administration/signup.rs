//! Sign-up on a public service, by every route, and the search for accounts by their origin.

use std::fs;

use futures_util::future::join_all;
use rookery_stanza::payload::data_form::DataForm;
use rookery_testkit::{Client, Cluster, Server, ServerOptions, http};
use serde_json::{Value, json};

use super::fixture::{column, expect, online, options_with, run, try_run, until};

const PUBLIC: &str = "[abuse]\npreset = \"public\"\n[abuse.signup]\nnotify = [\"carol@localhost\"]\naddress_days = 30\n";
const CREATED: &str = "type='result'";
const LIMITED: &str = "too many accounts";

fn options(abuse: &str) -> ServerOptions {
    let mut options = options_with("registration = true\ninvitations = true");
    options.extra.push_str(abuse);
    options
}

fn query(name: &str, password: &str) -> String {
    format!(
        "<query xmlns='jabber:iq:register'><username>{name}</username><password>{password}</password></query>"
    )
}

async fn ask(client: &mut Client, kind: &str, payload: &str) -> String {
    let request = format!("<iq type='{kind}' id='r'>{payload}</iq>");
    client.send(request).await.unwrap();
    expect(client, "id='r'").await
}

/// Connects from `127.0.1.LAST`, and presents the token.
async fn visitor(node: &Server, last: u8, token: Option<&str>) -> Client {
    let source = [127, 0, 1, last].into();
    let mut client = Client::connect_from(source, node.c2s).await.unwrap();
    client.open("localhost").await.unwrap();
    let trust = node.trust(&[]).unwrap();
    client.start_tls(&trust, "localhost").await.unwrap();
    client.open("localhost").await.unwrap();
    if let Some(token) = token {
        let preauth = format!("<preauth xmlns='urn:xmpp:pars:0' token='{token}'/>");
        assert!(ask(&mut client, "set", &preauth).await.contains(CREATED));
    }
    client
}

async fn register(node: &Server, last: u8, name: &str, token: Option<&str>) -> String {
    let mut client = visitor(node, last, token).await;
    ask(&mut client, "set", &query(name, Server::PASSWORD)).await
}

/// Creates a user's invitation. Returns its token and its page.
async fn invite(user: &mut Client) -> (String, Option<String>) {
    let request = "<iq type='set' id='i' to='localhost'><command xmlns='http://jabber.org/protocol/commands' node='urn:xmpp:invite#invite'/></iq>";
    let answer = user.ask("i", request).await.unwrap();
    let command = answer.children().next().unwrap();
    let form = command.children().find_map(DataForm::parse).unwrap();
    let token = form.value("uri").unwrap().split(['=', ';']).nth(2).unwrap();
    (
        token.to_owned(),
        form.value("landing-url").map(str::to_owned),
    )
}

/// Opens a page, or submits its form with this name and password.
async fn visit(node: &Server, url: &str, form: Option<(&str, &str)>) -> (u16, String) {
    let path = format!("/account/{}", url.split_once("/account/").unwrap().1);
    let method = form.map_or("GET", |_| "POST");
    let body = form.map(|(name, it)| format!("username={name}&password={it}&again={it}"));
    let body = body.unwrap_or_default();
    let page = http::request(node.http, method, &path, "", body.as_bytes());
    let page = page.await.unwrap();
    (page.status, page.text())
}

fn found(node: &Server, filter: &str) -> Vec<String> {
    let users = run(node, &format!("user search {filter}"));
    let name = |jid: &Value| jid.as_str().unwrap().replace("@localhost", "");
    column(&users["users"], "jid")
        .into_iter()
        .map(name)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn the_limits_of_a_public_service_hold_across_nodes() {
    let cluster = Cluster::start(3, options(PUBLIC)).await.unwrap();
    public_service([0, 1, 2].map(|index| &cluster.nodes[index])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_server_has_the_same_limits_and_erases_addresses() {
    let server = Server::start(options(PUBLIC)).await.unwrap();
    Box::pin(public_service([&server; 3])).await;
    let file = server.directory().join("rookery.toml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replace("address_days = 30", "address_days = 0")).unwrap();
    server.replace(None).await.unwrap();
    let search = "user search --address 127.0.0.0/8";
    until(&server, search, |it| it["users"] == json!([])).await;
    let user = run(&server, "user show friend10@localhost");
    assert_eq!(user["address"], Value::Null);
}

async fn public_service(nodes: [&Server; 3]) {
    let mut carol = online(nodes[2], "carol", "pc").await;
    Box::pin(limit_addresses(nodes)).await;
    let notice = expect(&mut carol, "New account: bot").await;
    assert!(!notice.contains("127.0"), "{notice}");
    expect(&mut carol, "friend10@localhost, invited by alice@localhost").await;
    Box::pin(invite_in_a_browser(nodes)).await;
    search_by_origin(nodes[1]);
}

async fn limit_addresses(nodes: [&Server; 3]) {
    let bot = async |it: usize| register(nodes[it % 3], 1, &format!("bot{it}"), None).await;
    let mut replies = join_all((0..6).map(bot)).await;
    // Concurrent requests may all be refused, but leave the allowance for later ones.
    let mut alice = online(nodes[0], "alice", "pc").await;
    for it in 6..10 {
        let (token, name) = (invite(&mut alice).await.0, format!("bot{it}"));
        replies.push(register(nodes[it % 3], 1, &name, Some(&token)).await);
    }
    let count = |text| replies.iter().filter(|it| it.contains(text)).count();
    assert_eq!((count(CREATED), count(LIMITED)), (3, 7), "{replies:?}");

    for last in 10..40 {
        let (token, node) = (invite(&mut alice).await.0, nodes[usize::from(last) % 3]);
        let reply = register(node, last, &format!("friend{last}"), Some(&token)).await;
        assert!(reply.contains(CREATED), "{reply}");
    }
    let link = run(nodes[0], "invitation create localhost");
    let token = link["url"].as_str().unwrap().rsplit('=').next();
    assert!(
        register(nodes[1], 1, "guest", token)
            .await
            .contains(CREATED)
    );
}

async fn invite_in_a_browser(nodes: [&Server; 3]) {
    let mut bob = online(nodes[0], "bob", "pc").await;
    let (token, url) = invite(&mut bob).await;
    let url = &url.unwrap();
    let (status, page) = visit(nodes[1], url, None).await;
    assert!(status == 200 && page.contains(&format!("xmpp:bob@localhost?roster;preauth={token}")));
    let submit = async |it: usize| {
        let form = (&*format!("web{it}"), Server::PASSWORD);
        visit(nodes[it], url, Some(form)).await.0
    };
    let statuses = join_all((0..3).map(submit)).await;
    let winners: Vec<_> = (0..3).filter(|it| statuses[*it] == 200).collect();
    assert_eq!(winners.len(), 1, "{statuses:?}");
    assert_eq!(visit(nodes[2], url, None).await.0, 404);
    let _new = online(nodes[2], &format!("web{}", winners[0]), "pc").await;
    expect(&mut bob, &format!("web{}@localhost/pc", winners[0])).await;

    for (name, expected) in [("xa", 200), ("xb", 200), ("xc", 400)] {
        let url = invite(&mut bob).await.1.unwrap();
        let (status, page) = visit(nodes[1], &url, Some((name, Server::PASSWORD))).await;
        assert_eq!(status, expected, "{page}");
        assert_eq!(page.contains("Too many accounts"), expected == 400);
    }
}

fn search_by_origin(node: &Server) {
    assert_eq!(found(node, "--address 127.0.1.10"), ["friend10"]);
    assert_eq!(found(node, "--address 127.0.1.16/28").len(), 16);
    assert_eq!(found(node, "x --inviter bob@localhost"), ["xa", "xb"]);
    let both = "--inviter alice@localhost --address 127.0.1.38/31 --created-after 1h";
    assert_eq!(found(node, both), ["friend38", "friend39"]);
    assert_eq!(found(node, "friend --created-after 1h").len(), 30);
    let page = "friend --created-after 1h --limit 2 --after friend11@localhost";
    assert_eq!(found(node, page), ["friend12", "friend13"]);
    assert_eq!(found(node, "friend --created-before 0s").len(), 30);
    for none in [
        "--created-before 1h",
        "--created-after 2200-01-01T00:00:00Z",
    ] {
        assert!(found(node, none).is_empty(), "{none}");
    }
    for invalid in ["--created-after 2x", "--address 127.0.1.1/8"] {
        assert_eq!(try_run(node, &format!("user search {invalid}")).0, 2);
    }
    let exported = &run(node, "user export friend10@localhost")["account"];
    assert_eq!(exported["address"], "127.0.1.10");
    assert_eq!(exported["inviter"], "alice@localhost");

    run(node, "user delete friend11@localhost");
    assert!(found(node, "--address 127.0.1.11").is_empty());
    run(node, "user delete bob@localhost");
    assert!(found(node, "--inviter bob@localhost").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rules_bind_users_on_every_route_but_not_operators() {
    let rules = "name_pattern = '[^_]+'\nname_hint = 'Leave out <_>.'\n";
    let server = &Server::start(options(&format!("{PUBLIC}{rules}")))
        .await
        .unwrap();
    let mut alice = online(server, "alice", "pc").await;
    let url = |line| run(server, line)["url"].as_str().unwrap().to_owned();
    let pages = [
        url("invitation create localhost"),
        invite(&mut alice).await.1.unwrap(),
    ];
    let mut client = visitor(server, 1, None).await;
    for (name, password, advice) in [
        ("a_b", "long-enough", "Leave out &lt;_"),
        ("\u{430}dmin", "long-enough", "one alphabet"),
        ("adrnin", "long-enough", "Choose another"),
        ("a1ice", "long-enough", "Choose another"),
        (&"a".repeat(65), "long-enough", "at most 64"),
        ("benvolio", "Benvolio", "differs from"),
        ("benvolio", "short", "password"),
    ] {
        let reply = ask(&mut client, "set", &query(name, password)).await;
        assert!(
            reply.contains("<error") && reply.contains(advice),
            "{reply}"
        );
        for page in &pages {
            let (status, text) = visit(server, page, Some((name, password))).await;
            assert!(status == 400 && text.contains(advice), "{text}");
        }
    }
    let reply = ask(&mut client, "set", &query("иван", "long-enough")).await;
    assert!(reply.contains(CREATED), "refusals are free: {reply}");

    let change = ask(&mut alice, "set", &query("alice", "short")).await;
    let reset = url("user reset-link bob@localhost");
    for reply in [change, visit(server, &reset, Some(("", "short"))).await.1] {
        assert!(reply.contains("at least 8 characters"), "{reply}");
    }
    run(server, "user add a1ice@localhost --password 1");
    let assigned = url("invitation create a_b@localhost");
    assert_eq!(
        visit(server, &assigned, Some(("", "long-enough"))).await.0,
        200
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_replaces_in_band_registration_except_for_invitees() {
    let redirect = "[abuse.signup]\nurl = 'https://example.org/join'\n";
    let server = &Server::start(options(redirect)).await.unwrap();
    let reply = register(server, 1, "bot", None).await;
    assert!(reply.contains("<not-allowed") && reply.contains("https://example.org/join"));
    let (token, _) = invite(&mut online(server, "alice", "pc").await).await;
    let mut client = visitor(server, 1, Some(&token)).await;
    let form = ask(&mut client, "get", "<query xmlns='jabber:iq:register'/>").await;
    assert!(
        form.contains("<username") && !form.contains("/join"),
        "{form}"
    );
    assert!(
        ask(&mut client, "set", &query("romeo", "1"))
            .await
            .contains(CREATED)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_preset_only_lookalikes_are_refused_and_check_config_recommends_it() {
    let server = &Server::start(options("")).await.unwrap();
    let mut alice = online(server, "alice", "pc").await;
    for name in ["\u{430}dmin", "a1ice"] {
        let (token, _) = invite(&mut alice).await;
        let answer = register(server, 1, name, Some(&token)).await;
        assert!(answer.contains("<error"), "{answer}");
    }
    for name in ["a", "b", "c", "d"] {
        let (token, page) = invite(&mut alice).await;
        let url = format!("/account/invitation?for=localhost&token={token}");
        assert_eq!((page, visit(server, &url, None).await.0), (None, 404));
        assert!(
            register(server, 1, name, Some(&token))
                .await
                .contains(CREATED)
        );
    }
    assert_eq!(run(server, "user show d@localhost")["address"], Value::Null);

    let file = server.directory().join("rookery.toml");
    let text = fs::read_to_string(&file).unwrap();
    for (more, code, advice) in [
        ("", 0, true),
        ("[abuse]\npreset = 'none'", 0, false),
        ("[abuse]\npreset = 'public'", 0, false),
        ("[abuse.signup]\nurl = 'http://example.org'", 2, false),
        ("[abuse.signup]\nname_pattern = 'a)|(b'", 2, false),
    ] {
        fs::write(&file, format!("{text}\n{more}\n")).unwrap();
        let output = server.command(&["check-config"]).unwrap();
        let notes = String::from_utf8(output.stderr).unwrap();
        let found = (output.status.code(), notes.contains("preset = \"public\""));
        assert_eq!(found, (Some(code), advice), "{more}: {notes}");
    }
}
