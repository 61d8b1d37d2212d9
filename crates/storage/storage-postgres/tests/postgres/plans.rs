//! No statement reads more because the tables have grown, whatever the planner's statistics say.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use rookery_lifecycle::Clock;
use rookery_stanza::{BareJid, Jid};
use rookery_storage::backup::{
    AccountExportStore, AccountImportStore, MessageLogExportStore, MessageLogImportStore,
};
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, ArchivePageQuery, ArchiveRange, ForeignArchiveId,
    MessageIdDigest, MessageLog, MessageLogPagingExt, MessageRetention, MessageStoragePurpose,
    SearchText,
};
use rookery_storage::{
    AccountRecordStore, AccountRecordUpdate, AccountRecordWrite, AccountStore,
    ClusterBootstrapStore, RosterStore, RosterUpdate, RosterWrite, ScramCredentials, ScramKeys,
    SearchTerm, StoredEntityKind, WriteFencingToken,
};
use rookery_storage_postgres::PostgresStore;
use rookery_testkit::Postgres;

use crate::fixture::{DAY, config, message, open, user};

const HOST: &str = "montague.example";
/// The rows of each table when it is large.
const ROWS: u64 = 20_000;

/// Adds `:rows` rows to every table that grows, for `:accounts` other accounts of the same host. Their ids are below
/// and their names above those of the test's account.
const FILL: &str = "
    SET session_replication_role = replica;
    SELECT rookery.key_at(extract(epoch FROM now())::bigint * 1000) AS key \\gset
    CREATE TEMPORARY TABLE numbers AS SELECT n, -1 - n % :accounts AS owner FROM generate_series(1, :rows) AS n;
    SELECT rookery.add_partitions(ARRAY[:key, :key + :rows], 30);
    INSERT INTO rookery.entities (id, host, localpart, credentials) OVERRIDING SYSTEM VALUE
        SELECT -n, 'montague.example', 'z' || n, '' FROM numbers WHERE n <= :accounts;
    INSERT INTO rookery.logs (id, host, localpart, first_key) OVERRIDING SYSTEM VALUE
        SELECT -n, 'montague.example', 'z' || n, :key FROM numbers WHERE n <= :accounts;
    INSERT INTO rookery.retention_marks SELECT -n, :key, 0, 1, 'montague.example' FROM numbers WHERE n <= :accounts;
    INSERT INTO rookery.roster_items SELECT owner, 1, n FROM numbers;
    INSERT INTO rookery.records OVERRIDING SYSTEM VALUE SELECT -n, owner, 'card', n::text::bytea, '' FROM numbers;
    INSERT INTO rookery.search_terms SELECT -1 - n % :accounts, 'montague.example', 'card', 'nick', 'z' FROM numbers;
    INSERT INTO rookery.archive SELECT owner, :key + n, 0, 0, 0, 0, 0, 0, n, 0, '', n, '' FROM numbers;
    INSERT INTO rookery.undelivered SELECT owner, :key + n, 0, 0, 0, 0, true, '', '', '' FROM numbers;
    INSERT INTO rookery.deduplication_ids SELECT owner, 0, n, :key, 0 FROM numbers;
    INSERT INTO rookery.claims SELECT n, '' FROM numbers;";

const EMPTY: &str = "SET session_replication_role = replica;
    DELETE FROM rookery.entities; DELETE FROM rookery.logs; DELETE FROM rookery.retention_marks;
    DELETE FROM rookery.roster_items; DELETE FROM rookery.records; DELETE FROM rookery.search_terms;
    DELETE FROM rookery.archive; DELETE FROM rookery.undelivered; DELETE FROM rookery.deduplication_ids;
    DELETE FROM rookery.claims;";

fn fill(rows: u64, accounts: u64) -> String {
    format!("\\set rows {rows}\n\\set accounts {accounts}\n{FILL}")
}

async fn use_accounts(store: &PostgresStore, account: &BareJid) {
    let keys = |length| ScramKeys {
        salt: vec![0; 16],
        iterations: 10_000,
        stored_key: vec![0; length],
        server_key: vec![0; length],
    };
    let credentials = ScramCredentials {
        sha1: keys(20),
        sha256: keys(32),
        sha512: keys(64),
    };
    let entity = StoredEntityKind::Account(credentials.clone());
    store
        .create_entities(vec![(account.clone(), entity)])
        .await
        .unwrap();
    store
        .replace_credentials(account, credentials.clone(), credentials)
        .await
        .unwrap();
    let writes = vec![RosterWrite::RemoveUnlisted(user(2))];
    let roster = RosterUpdate {
        account: account.clone(),
        version: 2,
        floor: 1,
        writes,
    };
    store
        .update_roster(roster, WriteFencingToken::at(1))
        .await
        .unwrap();
}

async fn use_records(store: &PostgresStore, account: &BareJid) {
    let (fence, kind) = (WriteFencingToken::at(1), "card");
    let terms = vec![SearchTerm {
        field: "nick",
        text: "romeo".to_owned(),
    }];
    let put = |name: &str| AccountRecordWrite::Put {
        kind,
        name: name.to_owned(),
        value: vec![1],
        terms: terms.clone(),
    };
    let writes = vec![
        put("a"),
        AccountRecordWrite::Clear { kind },
        put("b"),
        put("b"),
        put("c"),
    ];
    let update = AccountRecordUpdate {
        account: account.clone(),
        writes,
        limit: u64::MAX,
    };
    store.update_data(update, fence).await.unwrap();
    store.load_account(account, &[kind]).await.unwrap();
    store.read_data(account, kind, Some("b")).await.unwrap();
    store.read_data(account, kind, None).await.unwrap();
    for fence in [fence, WriteFencingToken::NONE] {
        let kinds = [kind];
        let open = store.open_with_state(account, fence, &kinds);
        open.unwrap().await.unwrap();
    }
    store.erase(account).await.unwrap();
    assert_eq!(
        store.find_data(HOST, kind, terms, 9).await.unwrap().len(),
        2
    );
}

async fn copy_account(store: &PostgresStore, account: &BareJid) {
    store.hosts().await.unwrap();
    store.list_accounts(HOST, Some("a"), 3).await.unwrap();
    let backup = store.account(account).await.unwrap().unwrap();
    store.delete_account(account).await.unwrap();
    store.import_account(backup).await.unwrap();
    store.delete_account(account).await.unwrap();
}

async fn use_claims(store: &PostgresStore) {
    store.claim("name", "value").await.unwrap();
    store.claimed("name").await.unwrap();
    store.replace_claim("name", "value", "value").await.unwrap();
    store.release_claim("name", "value").await.unwrap();
    store
        .announce("name", "value", Duration::from_secs(9))
        .await
        .unwrap();
    store.announcements().await.unwrap();
}

async fn use_logs(store: &PostgresStore, account: &BareJid) {
    let now = Clock::system().unix_millis();
    store.open(account, 0).await.unwrap();
    let mut rows: Vec<_> = (0..4)
        .map(|it| message(account, now - 30_000 + it * 20_000))
        .collect();
    for row in &mut rows {
        row.message.purpose = MessageStoragePurpose::Both(Vec::new());
    }
    let ids: Vec<_> = rows.iter().map(|row| row.id).collect();
    store.append(rows.drain(..1).collect()).await.unwrap();
    store.append(rows).await.unwrap();
    store
        .confirm(account, ids.iter().copied().take(2).collect())
        .await
        .unwrap();
    let with = Jid::parse("juliet@capulet.example").unwrap();
    let filter = ArchiveFilter {
        with: Some(with.clone()),
        ..ArchiveFilter::default()
    };
    for filter in [ArchiveFilter::default(), filter] {
        store.count(account, filter.clone(), 9).await.unwrap();
        let query = ArchivePageQuery {
            filter,
            limit: 9,
            ..ArchivePageQuery::default()
        };
        store.page(account, query.clone()).await.unwrap();
        store
            .search(account, query, &SearchText::parse("hello").unwrap())
            .await
            .unwrap();
    }
    let with = BareJid::parse(with.as_str()).unwrap();
    store
        .by_origin(account, &with, MessageIdDigest::from_bits(1), 9)
        .await
        .unwrap();
    store.rows(account, ids.clone()).await.unwrap();
    store.owed_rows(account, ids.clone()).await.unwrap();
    store.read_owed(account, None, 9).await.unwrap();
    store.owed_bytes(account).await.unwrap();
    store.tail(account).await.unwrap();
    store.span(account).await.unwrap();
    scan_many(store, account).await;
    let third: Vec<_> = ids.iter().copied().skip(2).take(1).collect();
    assert_eq!(store.unarchive(account, &third).await.unwrap(), 1);
    store
        .replace(account, *ids.last().unwrap(), "<message/>".into())
        .await
        .unwrap();
}

async fn scan_many(store: &PostgresStore, account: &BareJid) {
    let range = ArchiveRange::for_delivery(account, None, None);
    store
        .scan_many(&[range], ArchivePageDirection::Oldest, 9, 4096)
        .await
        .unwrap();
}

async fn copy_and_trim_log(store: &PostgresStore, account: &BareJid) {
    let now = Clock::system().unix_millis();
    store.list_logs(HOST, Some("a"), 3).await.unwrap();
    let last = store.last_row_id(account).await.unwrap();
    let mut rows = store.export_page(account, None).await.unwrap().rows;
    store.erase(account).await.unwrap();
    let foreign_id = ForeignArchiveId::parse("foreign").unwrap();
    rows.last_mut().unwrap().row.foreign_id = Some(foreign_id.clone());
    store.import_rows(account, rows, last).await.unwrap();
    store.sizes(std::slice::from_ref(account)).await.unwrap();
    store
        .find_foreign(account, &foreign_id)
        .await
        .unwrap()
        .unwrap();
    let retention = MessageRetention {
        now,
        max_archived_age: DAY,
        max_archived_rows: 1,
        max_owed_age: DAY,
    };
    store.lease_retention(1, Duration::ZERO).await.unwrap();
    let due = store
        .list_due_logs(HOST, retention, None, 100)
        .await
        .unwrap();
    assert_eq!(due.logs, std::slice::from_ref(account));
    store.trim(account, retention, 9).await.unwrap();
    store.erase(account).await.unwrap();
    store.maintain().await.unwrap();
}

async fn use_everything(store: &PostgresStore) {
    let account = &user(1);
    Box::pin(use_accounts(store, account)).await;
    Box::pin(use_records(store, account)).await;
    Box::pin(copy_account(store, account)).await;
    Box::pin(use_claims(store)).await;
    Box::pin(use_logs(store, account)).await;
    Box::pin(copy_and_trim_log(store, account)).await;
}

/// Runs every operation, and returns the buffers that each statement reads in one call.
async fn measure(server: &Postgres, store: &PostgresStore) -> BTreeMap<String, u64> {
    // The first run fills the server's caches of the catalog.
    for _ in 0..2 {
        server.sql("SELECT pg_stat_statements_reset()").unwrap();
        use_everything(store).await;
    }
    statements(server)
}

fn statements(server: &Postgres) -> BTreeMap<String, u64> {
    let rows = server.sql(
        r"SELECT max((shared_blks_hit + shared_blks_read) / calls), regexp_replace(query, '\s+', ' ', 'g')
        FROM pg_stat_statements WHERE userid = 'rookery'::regrole GROUP BY 2",
    );
    let entry = |line: &str| {
        line.split_once('|')
            .map(|(count, sql)| (sql.to_owned(), count.parse().unwrap()))
    };
    rows.unwrap().lines().filter_map(entry).collect()
}

/// The keywords and names of a statement, which remain when PostgreSQL replaces its constants.
fn skeleton(sql: &str) -> String {
    let words = sql
        .split('\'')
        .step_by(2)
        .flat_map(|it| it.split(|it: char| !it.is_ascii_alphabetic()));
    words
        .filter(|it| !matches!(*it, "true" | "false" | "NULL" | "epoch"))
        .collect()
}

/// The statements in the store's source code.
fn source_statements(directory: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for path in std::fs::read_dir(directory)
        .unwrap()
        .map(|it| it.unwrap().path())
    {
        if path.is_dir() {
            found.extend(source_statements(&path));
        } else if !["schema.rs", "connection.rs", "monitor.rs"]
            .iter()
            .any(|it| path.ends_with(it))
        {
            let source = std::fs::read_to_string(path).unwrap();
            let is_sql = |text: &&str| {
                let starts = |word: &&str| text.trim_start().starts_with(*word);
                text.contains("rookery.")
                    && ["SELECT", "WITH", "INSERT", "UPDATE", "DELETE"]
                        .iter()
                        .any(starts)
            };
            found.extend(source.split('"').filter(is_sql).map(str::to_owned));
        }
    }
    found
}

/// A server that counts the buffers of each statement.
pub(crate) fn measuring_server() -> Postgres {
    let mut server = Postgres::start().unwrap();
    let settings = "ALTER SYSTEM SET shared_preload_libraries = pg_stat_statements; ALTER SYSTEM SET autovacuum = off";
    server.sql(settings).unwrap();
    server.restart().unwrap();
    server.sql("CREATE EXTENSION pg_stat_statements").unwrap();
    server
}

/// Compares small tables with large ones. `before` and `after` run around the time in which they grow.
async fn costs_the_same_in_large_tables(before: &str, after: &str) {
    let server = measuring_server();
    let store = open(&config(&server)).await;
    store.maintain().await.unwrap();
    server.sql(before).unwrap();
    let small = measure(&server, &store).await;
    server
        .sql(&format!("{EMPTY} {} {after}", fill(ROWS, ROWS / 2)))
        .unwrap();
    let mut large = measure(&server, &store).await;
    // This one reads its table in steps of a fixed size.
    large.retain(|sql, _| !sql.contains("expire_deduplication_ids"));
    // Each index is one level deeper now. Reading all of the smallest one takes over 50 buffers.
    let has_grown = |(sql, buffers): &(&String, &u64)| {
        small
            .get(*sql)
            .is_some_and(|it| **buffers > it * 3 / 2 + 25)
    };
    let grown: Vec<_> = large
        .iter()
        .filter(has_grown)
        .map(|(sql, it)| (small.get(sql), it, sql))
        .collect();
    assert!(grown.is_empty(), "{grown:#?}");

    store.close().await;
    let closed = "SELECT count(*) = 0 FROM pg_stat_activity WHERE usename = 'rookery'";
    server.wait_for(closed).unwrap();
    let scanned = format!(
        "SELECT relname FROM pg_stat_user_tables WHERE seq_tup_read >= {ROWS} / 2 AND relname <> 'deduplication_ids'
        UNION SELECT indexrelname FROM pg_stat_user_indexes WHERE idx_tup_read >= {ROWS} / 2"
    );
    assert_eq!(server.sql(&scanned).unwrap(), "");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn without_statistics() {
    Box::pin(costs_the_same_in_large_tables("", "")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn with_statistics_that_say_the_tables_are_empty() {
    let before = format!("{} {EMPTY} VACUUM ANALYZE", fill(200, 100));
    Box::pin(costs_the_same_in_large_tables(&before, "")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn with_statistics_of_one_account() {
    let before = format!("{} VACUUM ANALYZE", fill(20, 1));
    Box::pin(costs_the_same_in_large_tables(&before, "")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn with_current_statistics() {
    Box::pin(costs_the_same_in_large_tables("", "VACUUM ANALYZE")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn these_tests_run_every_statement_of_the_store() {
    let server = measuring_server();
    let store = open(&config(&server)).await;
    use_everything(&store).await;
    // These two add only statements that use no table which grows.
    store.append(vec![message(&user(1), DAY)]).await.unwrap();
    store.finish_retention(1).await.unwrap();
    let expected = source_statements(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    let mut missing: Vec<_> = expected.iter().collect();
    assert!(missing.len() > 40);
    for _ in 0..300 {
        let measured: Vec<_> = statements(&server).keys().map(|it| skeleton(it)).collect();
        missing.retain(|sql| !measured.iter().any(|it| it.contains(&skeleton(sql))));
        if missing.is_empty() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(missing.is_empty(), "this test does not run: {missing:#?}");
}
