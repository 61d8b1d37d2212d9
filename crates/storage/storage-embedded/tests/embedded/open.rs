//! Tests of opening a store: each failure gives an error that explains the fix.

use std::fs;
use std::io::{Seek, SeekFrom, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use rookery_stanza::BareJid;
use rookery_storage::{
    AccountRecordStore, AccountRecordUpdate, AccountRecordWrite, AccountStore, RecordUpdateOutcome,
    ScramCredentials, ScramKeys, WriteFencingToken,
};
use rookery_storage_embedded::{EmbeddedOpenError, EmbeddedStore, EmbeddedStoreConfig};
use rookery_telemetry::MetricRegistry;

fn open(path: &Path) -> Result<Arc<EmbeddedStore>, EmbeddedOpenError> {
    EmbeddedStore::open(
        path,
        &EmbeddedStoreConfig::default(),
        &MetricRegistry::new(),
    )
}

/// The error message from opening the store at `path`.
fn open_error(path: &Path) -> String {
    open(path).unwrap_err().to_string()
}

/// Creates a store with 1000 accounts and closes it.
async fn make(path: &Path) {
    let store = open(path).unwrap();
    let keys = ScramKeys {
        salt: vec![1; 16],
        iterations: 10_000,
        stored_key: vec![2; 64],
        server_key: vec![3; 64],
    };
    let credentials = ScramCredentials {
        sha1: keys.clone(),
        sha256: keys.clone(),
        sha512: keys,
    };
    let account = |number| BareJid::parse(&format!("user{number}@montague.example")).unwrap();
    let accounts = (0..1000)
        .map(|number| (account(number), credentials.clone()))
        .collect();
    store.create_accounts(accounts).await.unwrap();
    store.close().await;
}

#[tokio::test]
async fn a_store_in_use_names_the_process_and_is_free_after_closing() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.db");
    let store = open(&path).unwrap();
    let message = open_error(&path);
    assert!(
        message.contains(&format!("in use by process {}", std::process::id())),
        "{message}"
    );
    store.close().await;
    open(&path).unwrap().close().await;
}

#[tokio::test]
async fn store_files_are_readable_only_by_their_owner() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.sqlite");
    let store = open(&path).unwrap();
    for file in ["store.sqlite", "store.sqlite-wal", "store.sqlite-shm"] {
        let mode = fs::metadata(directory.path().join(file))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600, "{file}");
    }
    store.close().await;
}

#[tokio::test]
async fn a_store_with_the_first_schema_is_migrated() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.sqlite");
    let first = rusqlite::Connection::open(&path).unwrap();
    first
        .execute_batch(include_str!("../../src/schema/1.sql"))
        .unwrap();
    first
        .execute_batch(
            "PRAGMA application_id = 0x526f6f6b; PRAGMA user_version = 1;
             INSERT INTO accounts (host, local, offline_last, offline_held)
             VALUES ('montague.example', 'romeo', 1, 1);
             INSERT INTO offline_messages SELECT id, 1, zeroblob(100) FROM accounts;",
        )
        .unwrap();
    drop(first);

    let store = open(&path).unwrap();
    let romeo = BareJid::parse("romeo@montague.example").unwrap();
    assert_eq!(store.account_exists(&romeo).await, Ok(true));
    let update = AccountRecordUpdate {
        account: romeo.clone(),
        writes: vec![AccountRecordWrite::Put {
            kind: "note",
            name: String::new(),
            value: b"1".to_vec(),
            terms: Vec::new(),
        }],
        limit: 1,
    };
    assert_eq!(
        store.update_data(update, WriteFencingToken::NONE).await,
        Ok(RecordUpdateOutcome::Done)
    );
    let state = store.load_account(&romeo, &["note"]).await.unwrap();
    assert_eq!(state.map(|state| state.data.len()), Some(1));
    store.close().await;
}

#[tokio::test]
async fn a_newer_schema_is_refused_and_left_as_it_is() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.db");
    make(&path).await;
    let connection = rusqlite::Connection::open(&path).unwrap();
    connection.pragma_update(None, "user_version", 99).unwrap();
    connection.close().unwrap();
    let before = fs::read(&path).unwrap();
    let message = open_error(&path);
    assert!(
        message.contains("schema version 99") && message.contains("newer rookery"),
        "{message}"
    );
    assert_eq!(fs::read(&path).unwrap(), before);
}

#[test]
fn the_database_of_another_program_is_refused_and_left_as_it_is() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.db");
    let connection = rusqlite::Connection::open(&path).unwrap();
    connection
        .execute_batch("CREATE TABLE photographs (id INTEGER PRIMARY KEY)")
        .unwrap();
    connection.close().unwrap();
    let before = fs::read(&path).unwrap();
    assert!(open_error(&path).contains("is not a store of rookery"));
    assert_eq!(fs::read(&path).unwrap(), before);
}

#[test]
fn a_file_that_is_no_database_is_refused_and_left_as_it_is() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.db");
    let text = "Dear diary, ".repeat(1000);
    fs::write(&path, &text).unwrap();
    assert!(open_error(&path).contains("is not a store of rookery"));
    assert_eq!(fs::read_to_string(&path).unwrap(), text);
}

#[tokio::test]
async fn a_damaged_file_is_refused_wherever_the_damage_is() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.db");
    make(&path).await;
    let whole = fs::read(&path).unwrap();
    let pages = whole.len() / 4096;
    assert!(pages > 20, "{pages} pages");
    for page in [1, pages / 2, pages - 1] {
        fs::write(&path, &whole).unwrap();
        let mut file = fs::File::options().write(true).open(&path).unwrap();
        file.seek(SeekFrom::Start(page as u64 * 4096)).unwrap();
        file.write_all(&[0xa5; 4096]).unwrap();
        let message = open_error(&path);
        assert!(
            message.contains("is damaged") && message.contains("backup"),
            "page {page}: {message}"
        );
    }
    fs::write(&path, whole.split_at(whole.len() / 2).0).unwrap();
    let message = open_error(&path);
    assert!(message.contains("is damaged"), "cut in half: {message}");
}

#[test]
fn a_missing_store_directory_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("missing/store.db");
    let message = open_error(&path);
    assert!(
        message.contains("missing/store.db cannot be written"),
        "{message}"
    );
    assert!(message.contains("its directory must exist"), "{message}");
}
