//! Tests of a running server: admin commands, signals, probes and the first start.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rookery_testkit::{Client, Server, ServerOptions, TestTlsConnector};
use tokio::time::Instant;

const FAST_HASHING: &str = "\n[auth]\niterations = 4096\n";

async fn server(accounts: &[&str]) -> Server {
    let accounts = accounts.iter().map(|&account| account.to_owned()).collect();
    let options = ServerOptions {
        extra: FAST_HASHING.to_owned(),
        accounts,
        ..ServerOptions::default()
    };
    Server::start(options).await.unwrap()
}

/// Runs a `rookery` command against `server`, and returns its exit code, standard output and standard error.
fn run(server: &Server, arguments: &[&str]) -> (i32, String, String) {
    let output = server.command(arguments).unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (
        output.status.code().unwrap(),
        text(output.stdout),
        text(output.stderr),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_says_when_a_client_asks_for_a_domain_that_is_not_served() {
    let mut server = Server::start(ServerOptions::default()).await.unwrap();
    let mut client = Client::connect(server.c2s).await.unwrap();
    drop(client.open("127.0.0.1").await);
    while client.element().await.is_ok() {}
    server.terminate().await.unwrap();
    assert!(
        server.log().contains("a domain that is not served"),
        "{}",
        server.log()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn check_ready_reports_the_servers_readiness() {
    let mut server = server(&[]).await;
    let (code, out, err) = run(&server, &["check", "ready"]);
    assert_eq!((code, out.as_str()), (0, "ready\n"), "{err}");
    server.kill().unwrap();
    let (code, _, err) = run(&server, &["check", "ready"]);
    assert_eq!(code, 1);
    assert!(err.contains("/readyz: "), "{err}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_made_while_the_server_runs_can_log_in() {
    let server = server(&[]).await;
    let add = [
        "user",
        "add",
        "alice@localhost",
        "--password",
        Server::PASSWORD,
    ];
    assert_eq!(run(&server, &add).0, 0);
    server.log_in("alice", "phone").await.unwrap();
    assert_eq!(run(&server, &["user", "list"]).1, "alice@localhost\n");
    assert_eq!(run(&server, &add).0, 3);
    let metric = "rookery_admin_requests_total{code=\"ok\",method=\"add_user\"}";
    assert_eq!(
        server.metric(metric).await.unwrap(),
        Some(1.0),
        "the running server handled the request"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_change_or_deletion_closes_the_sessions_s4_9_3_12() {
    let server = server(&["alice", "bob"]).await;
    let mut alice = server.log_in("alice", "phone").await.unwrap();
    let mut bob = server.log_in("bob", "phone").await.unwrap();
    let change = [
        "user",
        "password",
        "alice@localhost",
        "--password",
        "another",
    ];
    assert_eq!(run(&server, &change).0, 0);
    assert_eq!(run(&server, &["user", "delete", "bob@localhost"]).0, 0);
    for client in [&mut alice, &mut bob] {
        let error = client.element().await.unwrap();
        assert_eq!(error.name(), "error", "{error:?}");
        let condition = error.children().next().unwrap();
        assert_eq!(condition.name(), "not-authorized");
    }
    server.log_in("alice", "phone").await.unwrap_err();
    server.log_in("bob", "phone").await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_notifies_clients_and_removes_the_admin_socket_s4_9_3_18() {
    let mut server = server(&["alice"]).await;
    let mut alice = server.log_in("alice", "phone").await.unwrap();
    let socket = server.directory().join("data/admin.sock");
    assert!(socket.exists());
    server.signal("TERM").unwrap();
    let error = alice.element().await.unwrap();
    assert_eq!(
        error.children().next().unwrap().name(),
        "system-shutdown",
        "{error:?}"
    );
    drop(alice);
    let status = server.exited().await.unwrap();
    assert_eq!(status.code(), Some(0), "{}", server.log());
    assert!(!socket.exists());
    server.restart().await.unwrap();
    server.log_in("alice", "phone").await.unwrap();
}

/// A server with a shutdown grace period of `grace` seconds. The test kit polls its readiness.
async fn with_grace_period(grace: &str) -> Server {
    let options = ServerOptions {
        extra: FAST_HASHING.to_owned(),
        accounts: vec!["alice".to_owned()],
        environment: vec![(
            "ROOKERY_SHUTDOWN_GRACE_SECONDS".to_owned(),
            grace.to_owned(),
        )],
        ..ServerOptions::default()
    };
    Server::start(options).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn during_the_grace_period_the_server_is_unready_but_accepts_logins() {
    let mut server = with_grace_period("300").await;
    server.signal("TERM").unwrap();
    while server.get("/readyz").await.unwrap().0 == 200 {}
    server.log_in("alice", "phone").await.unwrap();
    server.signal("TERM").unwrap();
    let status = server.exited().await.unwrap();
    assert_eq!(status.code(), Some(1), "{}", server.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_exits_after_the_grace_period() {
    let mut server = with_grace_period("1").await;
    let start = Instant::now();
    let status = server.terminate().await.unwrap();
    assert_eq!(status.code(), Some(0), "{}", server.log());
    assert!(start.elapsed() >= Duration::from_secs(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_sent_before_shutdown_survive_a_restart() {
    let mut server = server(&["alice", "bob"]).await;
    let mut alice = server.log_in("alice", "phone").await.unwrap();
    for number in 0..500 {
        let body =
            format!("<message to='bob@localhost' type='chat'><body>{number}</body></message>");
        alice.send(body).await.unwrap();
    }
    // The server processes stanzas in order, so the ping reply shows that it has accepted every message.
    let ping = "<iq type='get' id='p' to='localhost'><ping xmlns='urn:xmpp:ping'/></iq>";
    alice.send(ping).await.unwrap();
    while alice.element().await.unwrap().attribute("id") != Some("p") {}
    let status = server.terminate().await.unwrap();
    assert_eq!(status.code(), Some(0), "{}", server.log());

    server.restart().await.unwrap();
    let mut bob = server.log_in("bob", "phone").await.unwrap();
    bob.send("<presence/>").await.unwrap();
    for number in 0..500 {
        let message = loop {
            let element = bob.element().await.unwrap();
            if element.name() == "message" {
                break element;
            }
        };
        let body = message.child("body", "jabber:client").unwrap();
        assert_eq!(body.text(), number.to_string());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_signal_stops_the_server_immediately() {
    let mut server = server(&["alice"]).await;
    // The client does not close its stream, so the server waits for it.
    let _alice = server.log_in("alice", "phone").await.unwrap();
    server.signal("TERM").unwrap();
    while !server.log().contains("shutting down; a second signal") {
        tokio::task::yield_now().await;
    }
    server.signal("INT").unwrap();
    let status = server.exited().await.unwrap();
    assert_eq!(status.code(), Some(1), "{}", server.log());
    assert!(
        server.log().contains("stopped at once by a second signal"),
        "{}",
        server.log()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn probes_and_metrics_answer() {
    let server = server(&[]).await;
    for path in ["/livez", "/readyz", "/readyz?verbose", "/startupz"] {
        assert_eq!(server.get(path).await.unwrap().0, 200, "{path}");
    }
    assert_eq!(server.get("/").await.unwrap().0, 404);
    let (_, metrics) = server.get("/metrics").await.unwrap();
    for name in [
        "rookery_build_info{",
        "rookery_lifecycle_state{state=\"serving\"} 1",
    ] {
        assert!(metrics.contains(name), "{metrics}");
    }
    let (code, list, _) = run(&server, &["metrics", "list"]);
    assert_eq!(code, 0);
    for line in metrics
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE "))
    {
        let (name, kind) = line.split_once(' ').unwrap();
        assert!(
            list.contains(&format!("{name} {kind} ")),
            "{name} is not in the list"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hangup_reloads_settings_and_certificates() {
    let server = server(&[]).await;
    server.signal("HUP").unwrap();
    while !server.log().contains("certificates reloaded") {
        tokio::task::yield_now().await;
    }
    assert!(server.log().contains("configuration reloaded"));
    assert_eq!(server.get("/readyz").await.unwrap().0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_server_on_the_same_data_is_refused() {
    let server = server(&[]).await;
    let (code, _, err) = run(&server, &["serve"]);
    assert_eq!(code, 1, "{err}");
    assert!(
        err.contains(&format!("in use by process {}", server.pid())),
        "{err}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_admin_socket_of_a_running_server_is_reported() {
    let server = server(&[]).await;
    std::fs::remove_file(server.directory().join("data/admin.sock")).unwrap();
    let (code, _, err) = run(&server, &["user", "list"]);
    assert_eq!(code, 1, "{err}");
    assert!(err.contains("admin.sock"), "{err}");
}

/// A server without a configuration file, in an empty directory, on free ports.
struct UnconfiguredServer {
    directory: tempfile::TempDir,
    child: Child,
    printed: Vec<String>,
}

impl UnconfiguredServer {
    fn start() -> Self {
        Self::start_in(tempfile::tempdir().unwrap())
    }

    fn start_in(directory: tempfile::TempDir) -> Self {
        let mut child = Command::new(env!("CARGO_BIN_EXE_rookery"))
            .current_dir(directory.path())
            .env("ROOKERY_LISTENER_C2S_ADDRESS", "127.0.0.1:0")
            .env("ROOKERY_LISTENER_C2S_TLS_ADDRESS", "127.0.0.1:0")
            .env("ROOKERY_LISTENER_OPS_ADDRESS", "127.0.0.1:0")
            .env("ROOKERY_AUTH_ITERATIONS", "4096")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut printed = Vec::new();
        for line in lines {
            printed.push(line.unwrap());
            if printed.last().unwrap().starts_with("Ctrl-C") {
                break;
            }
        }
        Self {
            directory,
            child,
            printed,
        }
    }

    fn end(mut self) -> tempfile::TempDir {
        rookery_testkit::signal("INT", [self.child.id()]).unwrap();
        assert_eq!(self.child.wait().unwrap().code(), Some(0));
        self.directory
    }
}

#[test]
fn an_unconfigured_server_prints_login_details_and_keeps_its_accounts() {
    let first = UnconfiguredServer::start();
    let text = first.printed.join("\n");
    let data = first.directory.path().join("rookery-data");
    let file = data.join("development-accounts.txt");
    assert_eq!(
        std::fs::metadata(&file).unwrap().permissions().mode() & 0o777,
        0o600
    );
    let accounts = std::fs::read_to_string(&file).unwrap();
    let accounts: Vec<_> = accounts
        .lines()
        .filter_map(|line| line.split_once(' '))
        .collect();
    let jids: Vec<_> = accounts.iter().map(|(jid, _)| *jid).collect();
    assert_eq!(jids, ["alice@localhost", "bob@localhost"]);
    assert_ne!(accounts[0].1, accounts[1].1);
    for (jid, password) in &accounts {
        assert!(text.contains(jid) && text.contains(password), "{text}");
    }
    assert!(
        text.contains("rookery-data/tls/ca.pem") && text.contains("go-sendxmpp"),
        "{text}"
    );
    assert!(
        !text.contains("127.0.0.1:0"),
        "the ports are those that are listened on: {text}"
    );

    let again = UnconfiguredServer::start_in(first.end());
    assert!(
        again.printed.join("\n").contains(accounts[0].1),
        "the same passwords"
    );
    again.end();
}

#[tokio::test(flavor = "multi_thread")]
async fn development_accounts_are_contacts_and_share_a_room() {
    let server = UnconfiguredServer::start();
    let data = server.directory.path().join("rookery-data");
    let trust = TestTlsConnector::pem_file(&data.join("tls/ca.pem"), &[]).unwrap();
    let mut printed = server.printed.iter();
    let address = printed.find_map(|line| line.trim().strip_prefix("STARTTLS"));
    let address = address.unwrap().trim().parse().unwrap();
    let accounts = std::fs::read_to_string(data.join("development-accounts.txt")).unwrap();
    let passwords = accounts.split_whitespace().skip(1).step_by(2);
    let users = [("alice", "bob"), ("bob", "alice")];
    for ((user, contact), password) in users.into_iter().zip(passwords) {
        let login = Client::log_in(address, &trust, user, "localhost", password, "test");
        let mut client = login.await.unwrap();
        let mut get = async |payload: &str| {
            let request = format!("<iq type='get' id='q'>{payload}</iq>");
            client.ask("q", request).await.unwrap();
            String::from_utf8(client.raw().to_vec()).unwrap()
        };
        let roster = get("<query xmlns='jabber:iq:roster'/>").await;
        assert!(roster.contains(&format!("{contact}@localhost")), "{roster}");
        assert!(roster.contains("subscription='both'"), "{roster}");
        let items = "<items node='urn:xmpp:bookmarks:1'/>";
        let pubsub = format!("<pubsub xmlns='http://jabber.org/protocol/pubsub'>{items}</pubsub>");
        let bookmarks = get(&pubsub).await;
        let room = "lobby@conference.localhost";
        assert!(bookmarks.contains(room), "{bookmarks}");
        let muc = "<x xmlns='http://jabber.org/protocol/muc'/>";
        let join = format!("<presence to='{room}/{user}'>{muc}</presence>");
        client.send(join).await.unwrap();
        client.hear().await.unwrap();
        let history = String::from_utf8_lossy(client.raw());
        assert!(history.contains("your own Rookery server"), "{history}");
    }
    server.end();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_runs_without_traces_when_their_headers_are_missing() {
    let options = ServerOptions {
        extra: "\n[tracing]\nenabled = true\nheaders_file = 'none'\n".to_owned(),
        ..ServerOptions::default()
    };
    let server = Server::start(options).await.unwrap();
    let log = server.log();
    assert!(log.contains("tracing is disabled"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_token_is_audited_with_the_address_from_trusted_proxies_only() {
    for (proxy, actor) in [
        ("127.0.0.1", "unknown@192.0.2.7"),
        ("127.0.0.2", "unknown@127.0.0.1"),
    ] {
        let setting = "ROOKERY_LISTENER_OPS_TRUSTED_PROXIES".to_owned();
        let options = ServerOptions {
            environment: [(setting, proxy.to_owned())].into(),
            ..ServerOptions::default()
        };
        let mut server = Server::start(options).await.unwrap();
        let headers = "Authorization: Bearer mistyped\r\nX-Forwarded-For: 192.0.2.1, 192.0.2.7\r\n";
        let response =
            rookery_testkit::http::request(server.ops, "POST", "/admin/v1/add_user", headers, b"");
        assert_eq!(response.await.unwrap().status, 401);
        server.terminate().await.unwrap();
        let (log, line) = (
            server.log(),
            format!(r#"{actor} operation="add_user" outcome="unauthenticated""#),
        );
        assert!(log.contains(&line) && !log.contains("mistyped"), "{log}");
    }
}
