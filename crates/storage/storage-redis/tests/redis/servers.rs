//! Test fixtures: Redis processes that are started per test and killed on drop.

use std::io::{BufRead, BufReader};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use redis::{Cmd, Value};
use rookery_storage_redis::{RedisConfig, RedisDurability, RedisStore};
use rookery_telemetry::MetricRegistry;
use rookery_testkit::Redis;
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::time::Instant;

/// Timeout for a server to reach an expected state.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The arguments that the default durability demands.
pub(crate) const SYNCED: [&str; 4] = ["--appendonly", "yes", "--appendfsync", "always"];

/// A Redis or Sentinel process.
pub(crate) struct RedisProcess {
    program: PathBuf,
    pub(crate) port: u16,
    /// The port on which a node of a Redis Cluster talks to the others.
    bus_port: u16,
    pub(crate) directory: TempDir,
    arguments: Vec<String>,
    environment: Vec<(&'static str, PathBuf)>,
    child: Option<Child>,
}

/// A store and the Redis processes that it uses.
pub(crate) struct RedisFixture {
    pub(crate) store: Arc<RedisStore>,
    pub(crate) registry: MetricRegistry,
    pub(crate) servers: Vec<RedisProcess>,
}

/// A currently unused port.
pub(crate) fn free_port() -> u16 {
    rookery_testkit::free_address().unwrap().port()
}

// === impl RedisProcess ===

impl RedisProcess {
    /// Starts a server with extra arguments.
    pub(crate) fn start(arguments: &[&str]) -> Self {
        Self::start_program(&Redis::program().unwrap(), arguments)
    }

    /// Starts the given server binary.
    pub(crate) fn start_program(program: &Path, arguments: &[&str]) -> Self {
        Self::start_in(program, arguments, &[])
    }

    /// Starts the given server binary with extra environment variables.
    pub(crate) fn start_in(
        program: &Path,
        arguments: &[&str],
        environment: &[(&'static str, PathBuf)],
    ) -> Self {
        let arguments: Vec<String> = arguments.iter().map(|it| (*it).to_owned()).collect();
        let mut server = Self {
            program: program.to_owned(),
            port: free_port(),
            bus_port: free_port(),
            directory: tempfile::tempdir().unwrap(),
            arguments,
            environment: environment.to_vec(),
            child: None,
        };
        assert!(
            server.run(),
            "{} does not start with {:?}",
            program.display(),
            server.arguments
        );
        server
    }

    /// Starts a server that syncs each write to an append-only file.
    pub(crate) fn durable(arguments: &[&str]) -> Self {
        Self::start(&[&SYNCED, arguments].concat())
    }

    /// Starts a replica of `primary`.
    pub(crate) async fn replica_of(primary: &Self) -> Self {
        let port = primary.port.to_string();
        let replica = Self::start_program(
            &primary.program,
            &[&SYNCED[..], &["--replicaof", "127.0.0.1", &port]].concat(),
        );
        primary
            .until("INFO", |info| info.contains("state=online"))
            .await;
        replica
    }

    /// Starts a Sentinel that watches a primary.
    pub(crate) fn sentinel_of(primary: &Self) -> Self {
        let mut sentinel = Self {
            program: Redis::program().unwrap(),
            port: free_port(),
            bus_port: free_port(),
            directory: tempfile::tempdir().unwrap(),
            arguments: Vec::new(),
            environment: Vec::new(),
            child: None,
        };
        let configuration = format!(
            "sentinel monitor rookery 127.0.0.1 {} 1\n\
             sentinel down-after-milliseconds rookery 500\n\
             sentinel failover-timeout rookery 3000\n",
            primary.port
        );
        std::fs::write(sentinel.path().join("sentinel.conf"), configuration).unwrap();
        assert!(sentinel.run());
        sentinel
    }

    /// Starts or restarts the process. Returns whether it became ready.
    pub(crate) fn run(&mut self) -> bool {
        let sentinel = self.directory.path().join("sentinel.conf");
        let mut command = Command::new(&self.program);
        if sentinel.exists() {
            command.arg(&sentinel).arg("--sentinel");
        } else {
            command.args(["--save", "", "--repl-diskless-sync-delay", "0"]);
        }
        if self.arguments.iter().any(|it| it == "--cluster-enabled") {
            command.args(["--cluster-port", &self.bus_port.to_string()]);
        }
        if !self
            .arguments
            .iter()
            .any(|argument| argument == "--tls-port")
        {
            command.args(["--port", &self.port.to_string()]);
        }
        command.args(["--bind", "127.0.0.1"]);
        command.arg("--dir").arg(self.directory.path());
        let child = command
            .args(&self.arguments)
            .envs(self.environment.iter().cloned())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn();
        let mut child = child.unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap())
            .lines()
            .map_while(Result::ok);
        let ready = lines.any(|line| {
            line.contains("Ready to accept connections") || line.contains("monitor master")
        });
        self.child = Some(child);
        // Drain the log, so that the server never blocks on it.
        std::thread::spawn(move || lines.for_each(drop));
        ready
    }

    /// Kills the process.
    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Sends a signal to the process.
    pub(crate) fn signal(&self, signal: &str) {
        let pid = self.child.as_ref().unwrap().id().to_string();
        assert!(
            Command::new("kill")
                .args([signal, &pid])
                .status()
                .unwrap()
                .success()
        );
    }

    /// Joins the Redis Cluster of another node.
    fn meet(&self, other: &Self) {
        self.ask(&format!(
            "CLUSTER MEET 127.0.0.1 {} {}",
            other.port, other.bus_port
        ));
    }

    pub(crate) fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// The node id in a Redis Cluster.
    pub(crate) fn id(&self) -> String {
        match self.ask("CLUSTER MYID") {
            Value::BulkString(bytes) => String::from_utf8(bytes).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    /// Runs a command and returns the reply.
    pub(crate) fn ask(&self, words: &str) -> Value {
        let mut words = words.split(' ');
        let mut command: Cmd = redis::cmd(words.next().unwrap());
        for word in words {
            command.arg(word);
        }
        let client = redis::Client::open(self.url()).unwrap();
        command
            .query(&mut client.get_connection().unwrap())
            .unwrap()
    }

    /// Repeats a command until its reply satisfies `holds`.
    pub(crate) async fn until(&self, words: &str, holds: impl Fn(&str) -> bool) {
        let started = Instant::now();
        loop {
            let answer = match self.ask(words) {
                Value::BulkString(bytes) => String::from_utf8(bytes).unwrap(),
                Value::VerbatimString { text, .. } => text,
                other => format!("{other:?}"),
            };
            if holds(&answer) {
                return;
            }
            assert!(started.elapsed() < WAIT_TIMEOUT, "{words}: {answer}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Drop for RedisProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

// === impl RedisFixture ===

impl RedisFixture {
    /// A store on these servers.
    pub(crate) async fn open(config: &RedisConfig, servers: Vec<RedisProcess>) -> Self {
        let registry = MetricRegistry::new();
        let store = RedisStore::open(config, Handle::current(), &registry)
            .await
            .unwrap();
        Self {
            store,
            registry,
            servers,
        }
    }

    /// A store on one new server, without waiting for replicas.
    pub(crate) async fn standalone() -> Self {
        Self::on(RedisProcess::start(&[])).await
    }

    /// A store on `server`, without waiting for replicas.
    pub(crate) async fn on(server: RedisProcess) -> Self {
        let config = RedisConfig {
            urls: vec![server.url()],
            durability: RedisDurability::Reply,
            ..RedisConfig::default()
        };
        Self::open(&config, vec![server]).await
    }
}

impl Deref for RedisFixture {
    type Target = RedisStore;

    fn deref(&self) -> &RedisStore {
        &self.store
    }
}

/// Starts a Redis Cluster of three primaries.
pub(crate) async fn cluster(arguments: &[&str]) -> Vec<RedisProcess> {
    let own = ["--cluster-enabled", "yes", "--cluster-node-timeout", "2000"];
    let servers: Vec<RedisProcess> = (0..3)
        .map(|_| RedisProcess::durable(&[&own, arguments].concat()))
        .collect();
    for (server, slots) in servers.iter().zip(["0 5460", "5461 10922", "10923 16383"]) {
        server.ask(&format!("CLUSTER ADDSLOTSRANGE {slots}"));
    }
    // Assign distinct config epochs, so that the nodes need not resolve collisions.
    for (epoch, server) in (1..).zip(&servers) {
        server.ask(&format!("CLUSTER SET-CONFIG-EPOCH {epoch}"));
    }
    for server in servers.iter().skip(1) {
        servers[0].meet(server);
    }
    for server in &servers {
        server
            .until("CLUSTER INFO", |info| {
                info.contains("cluster_state:ok") && info.contains("cluster_size:3")
            })
            .await;
    }
    servers
}

/// Starts a Redis Cluster. Returns three primaries, followed by one replica of each.
pub(crate) async fn replicated_cluster() -> Vec<RedisProcess> {
    let mut servers = cluster(&[]).await;
    for nth in 0..3 {
        let replica = RedisProcess::durable(&["--cluster-enabled", "yes"]);
        let primary = &servers[nth];
        let id = primary.id();
        replica.meet(primary);
        replica
            .until("CLUSTER NODES", |nodes| nodes.contains(&id))
            .await;
        replica.ask(&format!("CLUSTER REPLICATE {id}"));
        primary
            .until("INFO", |info| info.contains("state=online"))
            .await;
        servers.push(replica);
    }
    servers
}
