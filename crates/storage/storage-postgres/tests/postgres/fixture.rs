//! A store with its own server, and helpers that build messages.

use std::num::NonZeroU32;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use rookery_stanza::{BareJid, Jid};
use rookery_storage::message_log::{
    ArchivePageQuery, ArchivePageResult, MessageLog, MessageLogPagingExt, MessageStoragePurpose,
    MessageToStore, NewMessageRow, StanzaDedupId, StoredMessageId,
};
use rookery_storage_postgres::{PostgresConfig, PostgresDurability, PostgresStore};
use rookery_telemetry::MetricRegistry;
use rookery_testkit::Postgres;

/// A day in milliseconds.
pub(crate) const DAY: u64 = 24 * 60 * 60 * 1000;
/// The start of a partition in November 2023, in milliseconds since the Unix epoch.
pub(crate) const START: u64 = 656 * 30 * DAY;

pub(crate) struct Fixture {
    pub(crate) store: Arc<PostgresStore>,
    pub(crate) server: Postgres,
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
