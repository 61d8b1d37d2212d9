//! Tests of the admin API over real sockets: the Unix socket of the server's user, and TCP with bearer tokens.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use rookery_admin::access::{AdminTokenConfig, new_token};
use rookery_admin::cluster::{Cluster, ClusterControl, State};
use rookery_admin::operations::MAX_USERS_PER_BATCH;
use rookery_admin::{
    AdminClient, AdminError, AdminOperations, AdminRole, AdminServices, AdminTokens, AnyOperation,
    SessionControl,
};
use rookery_auth::{AccountManager, Authenticator, AuthenticatorDependencies};
use rookery_lifecycle::{Clock, DomainSet, ReloadableSettings, TaskScope};
use rookery_stanza::BareJid;
use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::MemoryMessageLog;
use rookery_storage::{AccountStore, StoreAndMessageLog, StoreError};
use rookery_telemetry::MetricRegistry;
use rookery_web::{
    AdminApi, AdminSocket, NodeHealth, OpsListenerConfig, OpsListenerDependencies, OpsServer,
    ThreadHeartbeats, listen,
};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

/// Records the accounts whose sessions were ended.
#[derive(Debug)]
struct EndedSessions(mpsc::Sender<BareJid>);

#[async_trait]
impl SessionControl for EndedSessions {
    async fn end(&self, account: &BareJid) -> bool {
        self.0.send(account.clone()).await.unwrap();
        true
    }

    /// Behaves like a home that cannot be reached.
    async fn reload(&self, _: &BareJid) -> bool {
        false
    }

    async fn send(&self, stanzas: Vec<rookery_stanza::Stanza>) {
        assert!(stanzas.is_empty(), "nobody here has contacts");
    }
}

/// A fake three-node cluster that records the commands it receives.
#[derive(Debug)]
struct FakeNodes(mpsc::Sender<String>);

#[async_trait]
impl ClusterControl for FakeNodes {
    async fn snapshot(&self) -> Cluster {
        let node = |id| rookery_admin::cluster::Node {
            id,
            address: format!("node-{id}:7280"),
            state: if id == 3 {
                State::Draining
            } else {
                State::Serving
            },
            shut: Vec::new(),
            votes: true,
            applied: Some(9),
            sessions: 3 - id,
            leaving: 0,
            clients_return: false,
            tls_error: None,
        };
        Cluster {
            leader: Some(3),
            nodes: (1..=3).map(node).collect(),
            ..Cluster::default()
        }
    }

    async fn drain(&self, node: u64) -> Result<(), String> {
        self.note("drain", node).await
    }

    async fn undrain(&self, node: u64) -> Result<(), String> {
        self.note("undrain", node).await
    }

    async fn rebalance(&self, node: u64, _: u32, _: u32) -> Result<(), String> {
        self.note("rebalance", node).await
    }

    async fn remove(&self, node: u64) -> Result<(), String> {
        self.note("remove", node).await
    }

    async fn transfer_leadership(&self, node: u64) -> Result<(), String> {
        self.note("lead", node).await
    }

    async fn ask_other_nodes(&self, _: bytes::Bytes) -> Vec<(u64, Option<bytes::Bytes>)> {
        Vec::new()
    }
}

impl FakeNodes {
    async fn note(&self, what: &str, node: u64) -> Result<(), String> {
        self.0.send(format!("{what} {node}")).await.unwrap();
        Ok(())
    }
}

struct Node {
    runtime: Runtime,
    directory: TempDir,
    store: Arc<MemoryStore>,
    registry: MetricRegistry,
    ended: mpsc::Receiver<BareJid>,
    commands: mpsc::Receiver<String>,
    ops: OpsServer,
    /// Bearer tokens for the roles read, operate and admin.
    tokens: [String; 3],
}

impl Node {
    fn new() -> Self {
        let runtime = Runtime::new().unwrap();
        let (registry, store) = (MetricRegistry::new(), Arc::new(MemoryStore::new()));
        let (ended_sender, ended) = mpsc::channel(8);
        let (command_sender, commands) = mpsc::channel(8);
        let sessions: Arc<dyn SessionControl> = Arc::new(EndedSessions(ended_sender));
        let services = AdminServices {
            sessions: Some(sessions),
            cluster: Some(Arc::new(FakeNodes(command_sender))),
            ..services(&runtime, &store, &registry)
        };
        let roles = [AdminRole::Read, AdminRole::Operate, AdminRole::Admin];
        let made = roles.map(|role| (role, new_token().unwrap()));
        let known: Vec<AdminTokenConfig> = made
            .iter()
            .map(|(role, (_, hash))| AdminTokenConfig {
                name: format!("{role}er"),
                role: *role,
                sha256: hash.clone(),
                ..AdminTokenConfig::default()
            })
            .collect();
        let scope = |name| TaskScope::new(name, runtime.handle().clone(), 1024);
        let administration =
            AdminApi::new(AdminTokens::new(&known).unwrap(), scope("admin"), &registry);
        administration.open(AdminOperations::new(services, &registry));
        let clock = Clock::system();
        let sources = OpsListenerDependencies {
            registry: registry.clone(),
            health: NodeHealth::new(&registry, ThreadHeartbeats::new([], clock.now())),
            clock,
            administration,
        };
        let directory = tempfile::tempdir().unwrap();
        let socket = AdminSocket::bind(&directory.path().join("admin.sock")).unwrap();
        let config = OpsListenerConfig {
            address: vec!["127.0.0.1:0".parse().unwrap()],
            ..OpsListenerConfig::default()
        };
        let ops = listen(&config, socket, sources, &scope("ops")).unwrap();
        Self {
            runtime,
            directory,
            store,
            registry,
            ended,
            commands,
            ops,
            tokens: made.map(|(_, (token, _))| token),
        }
    }

    fn path(&self) -> PathBuf {
        self.directory.path().join("admin.sock")
    }

    /// Sends a request over the local socket.
    fn call(&self, name: &str, fields: Value) -> Result<Value, AdminError> {
        let mut client = AdminClient::connect(&self.path()).unwrap().unwrap();
        let (spec, fields) = (
            AnyOperation::named(name).unwrap().spec,
            serde_json::from_value(fields).unwrap(),
        );
        client.request(&spec, fields).unwrap().map(Value::Object)
    }

    fn exists(&self, jid: &str) -> bool {
        let jid = BareJid::parse(jid).unwrap();
        self.runtime
            .block_on(self.store.account_exists(&jid))
            .unwrap()
    }

    /// Sends a request over TCP. Returns the status and the response.
    fn ask(&self, token: Option<&str>, method: &str, path: &str, body: &str) -> (u16, Value) {
        let token = token.map(|token| format!("Authorization: Bearer {token}\r\n"));
        let request = format!(
            "{method} /admin/v1/{path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n{}\
             Content-Length: {}\r\n\r\n{body}",
            token.unwrap_or_default(),
            body.len()
        );
        let mut stream = TcpStream::connect(self.ops.addresses()[0]).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        (status, serde_json::from_str(body).unwrap())
    }
}

fn services(
    runtime: &Runtime,
    store: &Arc<MemoryStore>,
    registry: &MetricRegistry,
) -> AdminServices {
    let hosts = DomainSet::from_iter(["example.org", "example.net"]);
    let config = rookery_auth::AuthConfig {
        iterations: 4096,
        ..rookery_auth::AuthConfig::default()
    };
    let services = AuthenticatorDependencies {
        store: store.clone(),
        scope: TaskScope::new("hashing", runtime.handle().clone(), 4),
        clock: Clock::system(),
        registry: registry.clone(),
        secret: [7; 32],
    };
    let authenticator = Authenticator::new(&config, ReloadableSettings::default(), services);
    let hashing = authenticator.hashing().clone();
    let accounts = AccountManager::new(&config, hosts.clone(), store.clone(), hashing);
    let data = StoreAndMessageLog {
        store: store.clone(),
        log: Arc::new(MemoryMessageLog::new()),
    };
    AdminServices::new(accounts, hosts, data, [7; 32])
}

fn user(jid: &str) -> Value {
    json!({ "jid": jid, "password": "correct horse" })
}

fn refused(result: Result<Value, AdminError>) -> String {
    match result {
        Err(AdminError::Refused { reason, .. }) => reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn account_can_be_created_updated_and_deleted() {
    let mut node = Node::new();
    let (alice, jid) = (
        user("Alice@Example.Org"),
        json!({ "jid": "Alice@Example.Org" }),
    );
    let done = Ok(json!({ "answer": "done" }));
    assert_eq!(node.call("add_user", alice.clone()), done);
    assert!(node.exists("alice@example.org"), "the address was prepared");
    assert!(refused(node.call("add_user", alice.clone())).contains("exists already"));
    let exists = node.call("user_exists", jid.clone());
    assert_eq!(exists, Ok(json!({ "answer": "exists", "exists": true })));

    for (name, fields) in [("set_password", &alice), ("delete_user", &jid)] {
        assert_eq!(node.call(name, fields.clone()), done);
        assert_eq!(
            node.ended.blocking_recv().unwrap().as_str(),
            "alice@example.org"
        );
    }
    assert!(refused(node.call("delete_user", jid)).contains("no such account"));
    assert!(refused(node.call("set_password", alice)).contains("no such account"));
    assert!(!node.exists("alice@example.org"));
    let metrics = node.registry.render();
    let counted = "rookery_admin_requests_total{code=\"refused\",method=\"delete_user\"} 1";
    assert!(metrics.contains(counted), "{metrics}");
}

#[test]
fn import_reports_each_entry_and_user_listing_is_paged() {
    let node = Node::new();
    let users = [
        "b@example.org",
        "nobody",
        "a@example.org",
        "b@example.org",
        "c@elsewhere.org",
    ];
    let answer = node
        .call("import_users", json!({ "users": users.map(user) }))
        .unwrap();
    let reasons = answer["refused"].as_array().unwrap();
    let made: Vec<bool> = reasons.iter().map(Value::is_null).collect();
    assert_eq!(made, [true, false, true, false, false]);
    assert!(
        reasons[4].to_string().contains("not served here"),
        "{answer}"
    );

    let list = |after: Option<&str>| {
        node.call(
            "list_users",
            json!({ "host": "EXAMPLE.org", "after": after }),
        )
    };
    assert_eq!(
        list(None),
        Ok(json!({ "answer": "users", "users": ["a@example.org", "b@example.org"] }))
    );
    assert_eq!(list(Some("a")).unwrap()["users"], json!(["b@example.org"]));
    let hosts = json!({ "answer": "hosts", "hosts": ["example.net", "example.org"] });
    assert_eq!(node.call("list_hosts", json!({})), Ok(hosts));
    assert!(
        refused(node.call("list_users", json!({ "host": "elsewhere.org" })))
            .contains("not served here")
    );
    let too_many = vec![user("x@example.org"); MAX_USERS_PER_BATCH + 1];
    assert!(refused(node.call("import_users", json!({ "users": too_many }))).contains("at most"));
}

#[test]
fn a_search_pages_through_the_names_with_a_prefix_on_all_hosts() {
    let node = Node::new();
    let names = [
        "al@example.net",
        "alf@example.net",
        "al@example.org",
        "alice@example.org",
    ];
    let others = ["a@example.net", "am@example.net", "bal@example.org"];
    let users: Vec<_> = names.into_iter().chain(others).map(user).collect();
    node.call("import_users", json!({ "users": users }))
        .unwrap();
    for (query, limit, expected) in [
        ("AL", 1, &names[..]),
        ("al", 3, &names),
        ("al@example.o", 9, &names[2..]),
    ] {
        let (mut found, mut request) = (Vec::new(), json!({ "query": query, "limit": limit }));
        loop {
            let page = node.call("search_users", request.clone()).unwrap();
            found.extend(
                page["users"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|it| it["jid"].clone()),
            );
            request["after"] = page["next"].clone();
            if request["after"].is_null() {
                break;
            }
        }
        assert_eq!(found, expected, "{query} {limit}");
    }
}

#[test]
fn store_failure_is_distinguished_from_a_refusal() {
    let node = Node::new();
    let full = StoreError::Unavailable("the disk is full".to_owned());
    node.store.inject_failure(Some(full));
    let result = node.call("add_user", user("a@example.org"));
    assert!(
        matches!(&result, Err(AdminError::Failed { reason }) if reason.contains("the disk is full")),
        "{result:?}"
    );
}

#[test]
fn an_invalid_field_is_named() {
    let node = Node::new();
    let admin = Some(node.tokens[2].as_str());
    for (method, path, body, field) in [
        ("POST", "drain_node", "{}", "node"),
        ("POST", "drain_node", r#"{"node":"7"}"#, "node"),
        ("POST", "drain_node", r#"{"node":7,"force":true}"#, "force"),
        (
            "POST",
            "import_users",
            r#"{"users":[{"jid":1}]}"#,
            "users[0].jid",
        ),
        ("POST", "ban_user", r#"{"jid":"a@b/c"}"#, "jid"),
        (
            "POST",
            "ban_user",
            r#"{"jid":"a@b","reason":"\u0000"}"#,
            "reason",
        ),
        (
            "POST",
            "ban_user",
            r#"{"jid":"a@b","until":"2001-01-01T00:00:00Z"}"#,
            "until",
        ),
        ("GET", "search_users?limit=0", "", "limit"),
        ("GET", "search_users?limit=many", "", "limit"),
        ("GET", "search_users?query=a&query=b", "", "query"),
    ] {
        let (status, answer) = node.ask(admin, method, path, body);
        assert_eq!((status, &answer["field"]), (400, &json!(field)), "{answer}");
    }
}

#[test]
fn every_error_has_a_code() {
    let node = Node::new();
    let [read, _, admin] = node.tokens.each_ref().map(|it| Some(it.as_str()));
    node.call("add_user", user("a@example.org")).unwrap();
    let ask = |token, path, body: Value| {
        let (status, answer) = node.ask(token, "POST", path, &body.to_string());
        let text = |name| answer[name].as_str().unwrap_or("-");
        format!(
            "{status} {} {} {}",
            text("answer"),
            text("code"),
            text("field")
        )
    };
    assert_eq!(
        ask(None, "add_user", json!({})),
        "401 forbidden unauthenticated -"
    );
    assert_eq!(
        ask(read, "add_user", json!({})),
        "403 forbidden forbidden -"
    );
    for (path, body, expected) in [
        ("add_user", json!({}), "400 refused invalid_field jid"),
        ("add_user", user("@"), "400 refused invalid_account jid"),
        (
            "add_user",
            json!({"jid": "b@example.org", "password": ""}),
            "400 refused invalid_password password",
        ),
        ("users/a", json!({}), "404 refused unknown_operation -"),
        ("list_hosts", json!({}), "405 refused wrong_method -"),
        (
            "add_user",
            user("a@example.org"),
            "409 refused account_exists -",
        ),
        (
            "add_user",
            user("a@other.example"),
            "409 refused host_not_found -",
        ),
        (
            "set_password",
            user("b@example.org"),
            "409 refused account_not_found -",
        ),
        (
            "add_user",
            json!(" ".repeat(rookery_admin::MAX_BODY_BYTES - 1)),
            "413 refused too_large request",
        ),
        (
            "remove_node",
            json!({"node": 3}),
            "428 unconfirmed unconfirmed -",
        ),
    ] {
        assert_eq!(ask(admin, path, body), expected);
    }
}

#[test]
fn idle_and_slow_connections_lock_nobody_out() {
    let node = Node::new();
    let send = |text: &str| {
        let mut stream = TcpStream::connect(node.ops.addresses()[0]).unwrap();
        stream
            .set_read_timeout(Some(std::time::Duration::from_secs(30)))
            .unwrap();
        stream.write_all(text.as_bytes()).unwrap();
        stream
    };
    let [read, _, admin] = &node.tokens;
    let head = |line| format!("{line} HTTP/1.1\r\nHost: test\r\nAuthorization: bearer {read}\r\n");
    let idle = head("GET /admin/v1/list_hosts") + "\r\n";
    for stalled in [
        idle.clone(),
        idle.clone() + "GET /",
        head("POST /admin/v1/add_user") + "Content-Length: 9\r\n\r\n{",
        head("POST /console/login") + "Content-Length: 9\r\n\r\nt",
    ] {
        let _pool: Vec<_> = (0..400).map(|_| send(&stalled)).collect();
        for request in [head("GET /livez") + "\r\n", idle.replace(read, admin)] {
            let mut status = [0; 12];
            send(&request).read_exact(&mut status).unwrap();
            assert_eq!(&status, b"HTTP/1.1 200", "{stalled}");
        }
        node.call("list_hosts", json!({})).unwrap();
    }
}

#[test]
fn admin_socket_is_accessible_only_to_its_owner() {
    let node = Node::new();
    let mode = std::fs::metadata(node.path()).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn client_detects_a_stopped_server_and_a_stale_socket() {
    let node = Node::new();
    let path = node.path();
    node.runtime.block_on(node.ops.stop());
    assert!(AdminClient::connect(&path).unwrap().is_none());
    assert!(!path.exists());
    // A stale socket file, as a killed server leaves it.
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    assert!(AdminClient::connect(&path).unwrap().is_none());
    assert!(UnixStream::connect(&path).is_err());
}

#[test]
fn token_authorises_only_the_operations_of_its_role() {
    let mut node = Node::new();
    let [read, operate, admin] = node.tokens.clone();
    let drain = |token: &str| node.ask(Some(token), "POST", "drain_node", r#"{"node":2}"#);
    let (status, cluster) = node.ask(Some(&read), "GET", "cluster_status", "");
    assert_eq!(
        (status, &cluster["answer"], &cluster["leader"]),
        (200, &json!("cluster"), &json!(3))
    );
    let (status, answer) = drain(&read);
    assert_eq!((status, &answer["answer"]), (403, &json!("forbidden")));
    assert!(
        answer["reason"]
            .as_str()
            .unwrap()
            .contains("needs the role operate"),
        "{answer}"
    );
    assert_eq!(drain(&operate).0, 200);
    let add = r#"{"jid":"a@example.org","password":"correct horse"}"#;
    assert_eq!(node.ask(Some(&operate), "POST", "add_user", add).0, 403);
    assert_eq!(node.ask(Some(&admin), "POST", "add_user", add).0, 200);
    assert_eq!(node.commands.blocking_recv().unwrap(), "drain 2");
}

#[test]
fn request_without_a_valid_token_is_denied_and_counted() {
    let node = Node::new();
    assert_eq!(node.ask(None, "GET", "cluster_status", "").0, 401);
    assert_eq!(
        node.ask(Some(&"x".repeat(72)), "GET", "list_hosts", "").0,
        401
    );
    assert_eq!(node.ask(None, "GET", "openapi.json", "").0, 200);
    let metrics = node.registry.render();
    for reason in ["no_token", "unknown_token"] {
        let counted = format!("rookery_admin_denied_total{{reason=\"{reason}\"}} 1");
        assert!(metrics.contains(&counted), "{metrics}");
    }
}

#[test]
fn invalid_requests_are_refused_with_the_matching_status() {
    let node = Node::new();
    let admin = Some(node.tokens[2].as_str());
    let wrong = [
        ("GET", "nonsense", "", 404),
        ("GET", "drain_node", "", 405),
        ("POST", "list_hosts", "", 405),
        ("POST", "drain_node", "nonsense", 400),
        ("POST", "drain_node", "{}", 400),
    ];
    for (method, path, body, expected) in wrong {
        let (status, answer) = node.ask(admin, method, path, body);
        assert_eq!(
            (status, &answer["answer"]),
            (expected, &json!("refused")),
            "{path} {body}"
        );
    }
}

#[test]
fn node_removal_needs_confirmation_and_transfers_leadership_first() {
    let mut node = Node::new();
    let remove =
        |id, confirmed| node.call("remove_node", json!({ "node": id, "confirmed": confirmed }));
    let Err(AdminError::Unconfirmed { consequence }) = remove(3, false) else {
        panic!("expected a request for confirmation")
    };
    assert!(
        consequence.contains("leaves the cluster for good"),
        "{consequence}"
    );
    assert!(refused(remove(2, true)).contains("drain it first"));
    remove(3, true).unwrap();
    assert_eq!(node.commands.blocking_recv().unwrap(), "lead 2");
    assert_eq!(node.commands.blocking_recv().unwrap(), "remove 3");
}

#[test]
fn a_removal_that_the_home_does_not_confirm_fails() {
    let (node, jid) = (Node::new(), "anna@example.org");
    node.call("add_user", user(jid)).unwrap();
    let removal = node.call("remove_device", json!({ "jid": jid, "id": "1" }));
    let error = removal.unwrap_err().to_string();
    assert!(error.contains("has not confirmed"), "{error}");
}
