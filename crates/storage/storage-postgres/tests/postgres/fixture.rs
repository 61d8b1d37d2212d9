//! A store with its own server, and helpers that build messages.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::num::NonZeroU32;
use std::ops::Deref;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rookery_stanza::{BareJid, Jid};
use rookery_storage::message_log::{
    ArchivePageQuery, ArchivePageResult, MessageLog, MessageLogPagingExt, MessageStoragePurpose,
    MessageToStore, NewMessageRow, StanzaDedupId, StoredMessageId,
};
use rookery_storage_postgres::{PostgresConfig, PostgresDurability, PostgresStore};
use rookery_telemetry::MetricRegistry;
use rookery_testkit::{Postgres, free_address};

/// A day in milliseconds.
pub(crate) const DAY: u64 = 24 * 60 * 60 * 1000;
/// The start of a partition in November 2023, in milliseconds since the Unix epoch.
pub(crate) const START: u64 = 656 * 30 * DAY;

pub(crate) struct Fixture {
    pub(crate) store: Arc<PostgresStore>,
    pub(crate) server: Postgres,
}

/// A process that is killed when it is dropped.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

impl Fixture {
    pub(crate) async fn new() -> Self {
        let server = Postgres::start().unwrap();
        let store = open(&config(&server)).await;
        store.health().unwrap();
        Self { store, server }
    }

    pub(crate) fn sql(&self, sql: &str) -> String {
        self.server.sql(sql).unwrap()
    }
}

impl Deref for Fixture {
    type Target = PostgresStore;

    fn deref(&self) -> &PostgresStore {
        &self.store
    }
}

/// The settings for a server without a standby.
pub(crate) fn config(server: &Postgres) -> PostgresConfig {
    PostgresConfig {
        url: server.url(),
        durability: PostgresDurability::Restart,
        ..PostgresConfig::default()
    }
}

/// Makes operations fail after half a second.
pub(crate) fn impatient(config: PostgresConfig) -> PostgresConfig {
    PostgresConfig {
        retry_timeout_ms: NonZeroU32::new(500).unwrap(),
        ..config
    }
}

/// Opens a store in which `montague.example` is searchable.
pub(crate) async fn open(config: &PostgresConfig) -> Arc<PostgresStore> {
    let (searchable, registry) = (
        ["montague.example"].into_iter().collect(),
        MetricRegistry::new(),
    );
    let runtime = tokio::runtime::Handle::current();
    PostgresStore::open(config, searchable, runtime, &registry)
        .await
        .unwrap()
}

/// Starts PgBouncer in transaction mode, and returns its URL. It connects to the server with these further `parameters`.
pub(crate) fn pgbouncer(server: &Postgres, parameters: &str) -> (Process, String) {
    let port = free_address().unwrap().port();
    let (settings, users) = (
        server.directory().join("pgbouncer.ini"),
        server.directory().join("users"),
    );
    fs::write(&users, "\"rookery\" \"\"\n").unwrap();
    let text = format!(
        "[databases]\nrookery = host=127.0.0.1 port={} {parameters}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
         listen_port = {port}\nunix_socket_dir =\nauth_type = trust\nauth_file = {}\npool_mode = transaction\n\
         default_pool_size = 2\n",
        server.address.port(),
        users.display()
    );
    fs::write(&settings, text).unwrap();
    let mut command = Postgres::command(rookery_testkit::program("pgbouncer").unwrap()).unwrap();
    let pooler = Process(command.arg(settings).stderr(Stdio::null()).spawn().unwrap());
    let url = format!("postgresql://rookery@127.0.0.1:{port}/rookery");
    (pooler, url)
}

/// Runs SQL in a transaction that stays open until the result is dropped.
pub(crate) fn hold(server: &Postgres, sql: &str) -> Process {
    let mut psql = server.client("psql").unwrap();
    psql.args(["-XAtq", "--set=ON_ERROR_STOP=1"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut psql = Process(psql.spawn().unwrap());
    writeln!(
        psql.0.stdin.as_mut().unwrap(),
        "BEGIN; {sql}; SELECT 'held';"
    )
    .unwrap();
    let mut lines = BufReader::new(psql.0.stdout.as_mut().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap() == "held"), "{sql}");
    psql
}

/// Waits until the store reports a fault with this text.
pub(crate) async fn until_fault(store: &PostgresStore, text: &str) {
    let has_fault = || {
        store
            .health()
            .is_err_and(|fault| fault.to_string().contains(text))
    };
    for _ in 0..1200 {
        if has_fault() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(has_fault(), "{:?}", store.health());
}

pub(crate) fn user(number: u64) -> BareJid {
    BareJid::parse(&format!("user{number}@montague.example")).unwrap()
}

/// Applies the schema of release 0.1 as the role `owner`.
pub(crate) fn apply_first_schema(server: &Postgres, owner: &str) {
    let all = rookery_storage_postgres::schema_script(0);
    let (old, _) = all
        .split_once("INSERT INTO rookery.schema_versions (version) VALUES (5);")
        .unwrap();
    let sql =
        format!("SET ROLE {owner}; {old} INSERT INTO rookery.schema_versions VALUES (5); COMMIT");
    server.sql(&sql).unwrap();
}

/// The call with which release 0.1 appends an archived, undelivered message for romeo.
pub(crate) fn first_release_append(time: u64) -> String {
    let key = time << 20;
    format!(
        "SELECT rookery.add_partitions('{{{key}}}', 30);
        SELECT reason FROM rookery.begin_write(false) LEFT JOIN rookery.append(
            '{{montague.example}}', '{{romeo}}', '{{0}}', '{{1}}', '{{{key}}}', '{{1}}', '{{1}}', '{{{time}}}', '{{{time}}}',
            '{{NULL}}', '{{NULL}}', '{{1}}', '{{NULL}}', '{{a@b.example}}', '{{<message/>}}', '{{true}}', ARRAY[''::bytea],
            '{{}}', '{{}}', '{{}}') ON true;"
    )
}

pub(crate) async fn until_healthy(store: &PostgresStore) {
    for _ in 0..1200 {
        if store.health().is_ok() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    store.health().unwrap();
}

pub(crate) fn romeo() -> BareJid {
    BareJid::parse("romeo@montague.example").unwrap()
}

/// A message for an archive, with an id and a deduplication id that depend only on its time.
pub(crate) fn message(account: &BareJid, time: u64) -> NewMessageRow {
    NewMessageRow {
        account: account.clone(),
        epoch: 0,
        id: StoredMessageId::next(None, time, !time),
        message: MessageToStore {
            ingress: StanzaDedupId {
                session: 1,
                count: time,
            },
            received: time,
            origin: None,
            with: Jid::parse("juliet@capulet.example/balcony").unwrap(),
            purpose: MessageStoragePurpose::Archive,
            payload: "<message><body>hello</body></message>".into(),
        },
    }
}

/// The receive times of an account's archived messages.
pub(crate) async fn archived(log: &impl MessageLog, account: &BareJid) -> Vec<u64> {
    let query = ArchivePageQuery {
        limit: usize::MAX,
        ..ArchivePageQuery::default()
    };
    match log.page(account, query).await.unwrap() {
        ArchivePageResult::Page(page) => page.rows.iter().map(|row| row.received).collect(),
        ArchivePageResult::NoSuchRow(_) => Vec::new(),
    }
}
