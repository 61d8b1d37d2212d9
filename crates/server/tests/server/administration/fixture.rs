//! Servers with two hosts and a token for each role, and requests to them.

use std::fmt::Write as _;

use rookery_testkit::{Client, Server, ServerOptions, http};
use serde_json::Value;
use sha2::{Digest, Sha256};

/// The token of the role `admin` that is limited to the host `localhost`.
pub(crate) const TENANT: &str = "tenant";

/// The token with this name, which is a role or [`TENANT`].
pub(crate) fn token(name: &str) -> String {
    format!("{name:-<40}")
}

/// Alice, Bob and the administrator Carol are at `localhost`. The other host, `example.org`, has no accounts.
pub(crate) fn options() -> ServerOptions {
    let mut extra = "\n[admin]\naccounts = [\"carol@localhost\"]\n[auth]\niterations = 4096\n[[host]]\nname = \"localhost\"\n[[host]]\nname = \"example.org\"\n".to_owned();
    let roles = ["read", "operate", "viewer", "support", "admin"].map(|role| (role, role, ""));
    let limited = [
        (TENANT, "admin", "host = \"localhost\""),
        ("expired", "admin", "expires = \"2020-01-01T00:00:00Z\""),
    ];
    for (name, role, limit) in roles.into_iter().chain(limited) {
        write!(
            extra,
            "[[admin.token]]\nname = \"{name}\"\nrole = \"{role}\"\n{limit}\nsha256 = \""
        )
        .unwrap();
        Sha256::digest(token(name))
            .iter()
            .for_each(|byte| write!(extra, "{byte:02x}").unwrap());
        extra.push_str("\"\n");
    }
    let accounts = ["alice", "bob", "carol"].map(str::to_owned).to_vec();
    ServerOptions {
        extra,
        accounts,
        ..ServerOptions::default()
    }
}

/// Sends a `GET` request if `body` is null, and otherwise a `POST` request.
pub(crate) async fn request(
    server: &Server,
    caller: &str,
    path: &str,
    body: &Value,
) -> (u16, Value) {
    let (method, body) = if body.is_null() {
        ("GET", String::new())
    } else {
        ("POST", body.to_string())
    };
    let (path, header) = (
        format!("/admin/v1/{path}"),
        format!("Authorization: Bearer {}\r\n", token(caller)),
    );
    let response = http::request(server.ops, method, &path, &header, body.as_bytes())
        .await
        .unwrap();
    (
        response.status,
        serde_json::from_slice(&response.body).unwrap(),
    )
}

/// Runs a command that must succeed, and returns its JSON output. `line` is split at spaces, except in the last
/// argument, which follows `|`.
#[track_caller]
pub(crate) fn run(server: &Server, line: &str) -> Value {
    let (code, output, errors) = try_run(server, line);
    assert_eq!(code, 0, "{line}: {errors}");
    serde_json::from_str(&output).unwrap()
}

/// Runs a command with `--output json`, and returns its exit code, output and errors.
pub(crate) fn try_run(server: &Server, line: &str) -> (i32, String, String) {
    let (words, last) = line
        .split_once(" | ")
        .map_or((line, None), |(words, last)| (words, Some(last)));
    let arguments: Vec<_> = words
        .split(' ')
        .chain(last)
        .chain(["--output", "json"])
        .collect();
    let output = server.command(&arguments).unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (
        output.status.code().unwrap(),
        text(output.stdout),
        text(output.stderr),
    )
}

/// Repeats a command until its output passes `is_done`.
pub(crate) async fn until(server: &Server, line: &str, is_done: impl Fn(&Value) -> bool) -> Value {
    for _ in 0..300 {
        let output = run(server, line);
        if is_done(&output) {
            return output;
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    panic!("{line}: {}", run(server, line));
}

/// The values of one column of a list.
pub(crate) fn column<'a>(rows: &'a Value, name: &str) -> Vec<&'a Value> {
    rows.as_array()
        .unwrap()
        .iter()
        .map(|row| &row[name])
        .collect()
}

/// Reads from a client until an element contains `text`, and returns that element as XML.
pub(crate) async fn expect(client: &mut Client, text: &str) -> String {
    loop {
        let element = client
            .element()
            .await
            .unwrap_or_else(|error| panic!("{text}: {error}"));
        let xml = String::from_utf8(element.to_bytes("jabber:client").to_vec()).unwrap();
        if xml.contains(text) {
            return xml;
        }
    }
}

pub(crate) async fn online(server: &Server, user: &str, resource: &str) -> Client {
    let mut client = server.log_in(user, resource).await.unwrap();
    client.become_available(0).await.unwrap();
    client
}

/// Registers in-band, after presenting `token`. Returns the first error, or else the result, as XML.
pub(crate) async fn register(server: &Server, name: &str, token: Option<&str>) -> String {
    let mut client = Client::connect(server.c2s).await.unwrap();
    client.open("localhost").await.unwrap();
    client
        .start_tls(&server.trust(&[]).unwrap(), "localhost")
        .await
        .unwrap();
    client.open("localhost").await.unwrap();
    let preauth = token.map(|token| format!("<preauth xmlns='urn:xmpp:pars:0' token='{token}'/>"));
    let query = format!(
        "<query xmlns='jabber:iq:register'><username>{name}</username><password>{}</password></query>",
        Server::PASSWORD
    );
    let mut reply = String::new();
    for payload in preauth.into_iter().chain([query]) {
        client
            .send(format!("<iq type='set' id='r'>{payload}</iq>"))
            .await
            .unwrap();
        reply = expect(&mut client, "id='r'").await;
        if reply.contains("<error") {
            break;
        }
    }
    reply
}

/// The usual options, with one more setting for the host `localhost`.
pub(crate) fn options_with(host_setting: &str) -> ServerOptions {
    let (mut options, host) = (options(), "name = \"localhost\"\n");
    options.extra = options
        .extra
        .replace(host, &format!("{host}{host_setting}\n"));
    options
}
