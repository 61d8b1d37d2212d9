//! The child's write workload, and the check that a store still has the confirmed writes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use futures_util::future::join_all;
use rookery_stanza::BareJid;
use rookery_storage::{
    AccountRecordStore, AccountRecordUpdate, AccountRecordWrite, AccountStore, EntityCreateOutcome,
    RecordUpdateOutcome, RosterItem, RosterStore, RosterUpdate, RosterWrite, ScramCredentials,
    ScramKeys, StoreError, Subscription, WriteFencingToken,
};
use rookery_storage_embedded::EmbeddedStore;
use rookery_telemetry::MetricRegistry;

use super::child;

/// Name of the ignored test that the child runs.
pub(crate) const CHILD_TEST: &str = "workload::writes_and_confirms_until_it_is_killed";
/// Number of accounts that the child writes to concurrently.
const ACCOUNTS: usize = 8;
/// Kind of the numbered test records (notes) that the child process writes and removes.
const NOTE: &str = "note";

/// Writes that the child reported as confirmed, by account.
#[derive(Debug, Default)]
pub(crate) struct ConfirmedWrites {
    /// Sequence numbers of the test records whose write was confirmed, by account.
    written: BTreeMap<String, BTreeSet<u64>>,
    /// Highest sequence number whose test record the child began to remove, by account. Records up to it may be
    /// missing.
    removing: BTreeMap<String, u64>,
    /// Highest sequence number whose test record was confirmed as removed, by account.
    removed: BTreeMap<String, u64>,
    /// The last confirmed roster version, by account.
    roster: BTreeMap<String, u64>,
    created: Vec<String>,
}

fn jid(text: &str) -> BareJid {
    BareJid::parse(text).unwrap()
}

pub(crate) fn credentials() -> ScramCredentials {
    let keys = ScramKeys {
        salt: vec![1; 16],
        iterations: 10_000,
        stored_key: vec![2; 32],
        server_key: vec![3; 32],
    };
    ScramCredentials {
        sha1: keys.clone(),
        sha256: keys.clone(),
        sha512: keys,
    }
}

/// Builds a test payload that contains the sequence number `mark`, and whose size varies with that number.
pub(crate) fn text(mark: u64) -> Vec<u8> {
    let length = usize::try_from(mark.wrapping_mul(2_654_435_761) % 3000).unwrap();
    let mut text = format!("<message><body>{mark}</body></message>").into_bytes();
    text.resize(text.len() + length, b' ');
    text
}

fn name(mark: u64) -> String {
    format!("{mark:020}")
}

/// Applies writes to an account's test records.
async fn change(
    store: &EmbeddedStore,
    account: &BareJid,
    writes: Vec<AccountRecordWrite>,
) -> Result<(), StoreError> {
    let update = AccountRecordUpdate {
        account: account.clone(),
        writes,
        limit: u64::MAX,
    };
    let written = store.update_data(update, WriteFencingToken::NONE).await?;
    assert_eq!(written, RecordUpdateOutcome::Done);
    Ok(())
}

/// Writes the test record with the sequence number `mark`.
pub(crate) async fn write(
    store: &EmbeddedStore,
    account: &BareJid,
    mark: u64,
) -> Result<(), StoreError> {
    let note = AccountRecordWrite::Put {
        kind: NOTE,
        name: name(mark),
        value: text(mark),
        terms: Vec::new(),
    };
    change(store, account, vec![note]).await
}

/// Returns the sequence numbers of an account's test records, and asserts that each record is intact.
pub(crate) async fn notes(store: &EmbeddedStore, account: &BareJid) -> BTreeSet<u64> {
    let notes = store.read_data(account, NOTE, None).await.unwrap();
    let mark = |note: rookery_storage::AccountRecord| {
        let mark = note.name.parse().unwrap();
        assert!(note.value == text(mark), "note {mark} is corrupt");
        mark
    };
    notes.into_iter().map(mark).collect()
}

// === the child ===

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "child process that other tests start and kill"]
async fn writes_and_confirms_until_it_is_killed() {
    let Some(path) = child::store() else { return };
    let store = EmbeddedStore::open(&path, &child::config(), &MetricRegistry::new()).unwrap();
    println!();
    join_all((0..ACCOUNTS).map(|number| run_account(&store, number))).await;
}

/// Runs one account's workload until the process is killed.
async fn run_account(store: &EmbeddedStore, number: usize) {
    let account = jid(&format!("user{number}@montague.example"));
    store
        .create_accounts(vec![(account.clone(), credentials())])
        .await
        .unwrap();
    println!("created {account}");
    let notes = notes(store, &account).await;
    let first = notes.last().map_or(1, |last| last + 1);
    for mark in first.. {
        write(store, &account, mark).await.unwrap();
        println!("written {account} {mark}");
        if mark.is_multiple_of(7) {
            update_roster(store, &account).await;
        }
        if mark.is_multiple_of(20) {
            let up_to = mark - 10;
            println!("removing {account} {up_to}");
            let remove = |mark| AccountRecordWrite::Remove {
                kind: NOTE,
                name: name(mark),
            };
            let earlier = (up_to.saturating_sub(100)..=up_to).map(remove);
            change(store, &account, earlier.collect()).await.unwrap();
            println!("removed {account} {up_to}");
        }
        if mark.is_multiple_of(25) {
            let another = jid(&format!("{mark}-{account}"));
            let created = store
                .create_accounts(vec![(another.clone(), credentials())])
                .await;
            if created.unwrap() == [EntityCreateOutcome::New] {
                println!("created {another}");
            }
        }
    }
}

/// Adds a contact named after the roster's new version.
async fn update_roster(store: &EmbeddedStore, account: &BareJid) {
    let state = store.load_account(account, &[]).await.unwrap().unwrap();
    let version = state.roster.version + 1;
    let item = RosterItem {
        jid: jid(&format!("{version}@capulet.example")),
        name: None,
        groups: Vec::new(),
        subscription: Subscription::Both,
        pending_out: false,
        approved: false,
        pending_in: None,
        listed: true,
        changed: version,
    };
    let writes = vec![RosterWrite::Put(item)];
    let update = RosterUpdate {
        account: account.clone(),
        version,
        floor: 0,
        writes,
    };
    assert!(
        store
            .update_roster(update, WriteFencingToken::NONE)
            .await
            .unwrap()
    );
    println!("roster {account} {version}");
}

// === the parent ===

impl ConfirmedWrites {
    /// Parses a child's output and records its writes.
    pub(crate) fn add(&mut self, lines: &str) {
        for line in lines.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            let number = |index: usize| words[index].parse().unwrap();
            let account = || words[1].to_owned();
            match words[0] {
                "created" => self.created.push(account()),
                "written" => {
                    let notes = self.written.entry(account()).or_default();
                    notes.insert(number(2));
                }
                "removing" => drop(self.removing.insert(account(), number(2))),
                "removed" => drop(self.removed.insert(account(), number(2))),
                "roster" => drop(self.roster.insert(account(), number(2))),
                // Output of the test harness.
                _ => {}
            }
        }
    }

    /// Number of confirmed record writes plus confirmed account creations.
    pub(crate) fn count(&self) -> usize {
        self.written.values().map(BTreeSet::len).sum::<usize>() + self.created.len()
    }

    /// Returns one line for each confirmed write that is missing and each inconsistency.
    pub(crate) async fn missing_from(&self, store: &EmbeddedStore) -> Vec<String> {
        let mut missing = Vec::new();
        for account in &self.created {
            if !store.account_exists(&jid(account)).await.unwrap() {
                missing.push(format!("account {account}"));
            }
        }
        for (account, written) in &self.written {
            let stored = notes(store, &jid(account)).await;
            let removing = self.removing.get(account).copied().unwrap_or(0);
            for mark in written.range(removing + 1..) {
                if !stored.contains(mark) {
                    missing.push(format!("note {mark} of {account}"));
                }
            }
            let removed = self.removed.get(account).copied().unwrap_or(0);
            if let Some(mark) = stored.range(..=removed).next() {
                missing.push(format!("the removal of note {mark} of {account}"));
            }
        }
        for (account, version) in &self.roster {
            let state = store.load_account(&jid(account), &[]).await.unwrap();
            let roster = state.unwrap_or_default().roster;
            if roster.version < *version {
                missing.push(format!("version {version} of the roster of {account}"));
            }
            if roster.items.len() as u64 != roster.version {
                missing.push(format!("a part of an update of the roster of {account}"));
            }
        }
        missing
    }
}

/// Checks the closed database file: integrity, foreign keys and stored size totals.
pub(crate) fn check_file(path: &Path) {
    let connection = rusqlite::Connection::open(path).unwrap();
    let integrity: String = connection
        .pragma_query_value(None, "integrity_check", |row| row.get(0))
        .unwrap();
    assert_eq!(integrity, "ok");
    let count = |sql: &str| {
        connection
            .query_row(sql, [], |row| row.get::<_, i64>(0))
            .unwrap()
    };
    assert_eq!(count("SELECT count(*) FROM pragma_foreign_key_check"), 0);
    let wrong_sums = "SELECT count(*) FROM accounts WHERE data_bytes <>
        (SELECT coalesce(sum(length(name) + length(value)), 0) FROM data WHERE account = id)";
    assert_eq!(count(wrong_sums), 0);
}
