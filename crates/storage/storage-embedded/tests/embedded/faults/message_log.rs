//! Crash tests for the message log: `kill -9` or power loss at any moment.
//!
//! The log must open and hold every acknowledged message once, in order and under its acknowledged id. Messages whose
//! delivery was not confirmed must still await delivery.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroU32;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use rookery_stanza::{BareJid, Jid};
use rookery_storage::message_log::{
    AppendOutcome, ArchivePageDirection, ArchivePageQuery, ArchivePageResult, ArchivedMessagePage,
    MessageLog, MessageLogOpenOutcome, MessageLogPagingExt as _, MessageRetention, MessageRow,
    MessageStoragePurpose, StanzaDedupId, StoredMessageId,
};
use rookery_storage_embedded::{EmbeddedMessageLog, EmbeddedOpenError, MessageLogConfig};
use rookery_storage_suite::{MessageLogTestExt as _, MessageRowWithoutId};
use rookery_telemetry::MetricRegistry;
use rookery_testkit::{PowerLossWritePolicy, SimulatedDisk};

use super::child::{self, KillableChild};

/// Name of the ignored test that the child runs.
const CHILD_TEST: &str = "message_log::appends_and_confirms_until_it_is_killed";
/// Number of accounts. Each sends messages to the next.
const ACCOUNTS: u64 = 8;
/// Maximum number of messages that retention keeps in each account's archive.
const RETAINED_ROWS: usize = 100;
/// Number of kills or power losses per test.
const ROUNDS: usize = 12;
/// Message sequence numbers reserved for each start of the child process; more than it can use before it is killed.
const MARKS_PER_EPOCH: u64 = 100_000;
/// Receive time of the first message.
const START: u64 = 1_700_000_000_000;
/// Two hours, in milliseconds. Older messages are no longer deduplicated.
const TWO_HOURS: u64 = 2 * 60 * 60 * 1000;

fn account(number: u64) -> BareJid {
    BareJid::parse(&format!("user{}@montague.example", number % ACCOUNTS)).unwrap()
}

fn full_jid(number: u64) -> Jid {
    account(number).with_resource("orchard").unwrap()
}

fn open(path: &Path) -> Result<std::sync::Arc<EmbeddedMessageLog>, EmbeddedOpenError> {
    // Small segments force rotation, deletion and compaction.
    let config = MessageLogConfig {
        segment_bytes: NonZeroU32::new(512 << 10).unwrap(),
        index_delay_seconds: 1,
        clearing: Duration::from_millis(20),
        checkpoint_pages: 50,
        durability: child::config().durability,
        ..MessageLogConfig::default()
    };
    EmbeddedMessageLog::open(path, &config, &MetricRegistry::new())
}

/// Builds a payload of varying size that starts with the sender's number and the sequence number `mark`.
fn payload(sender: u64, mark: u64) -> Bytes {
    let length = usize::try_from(mark.wrapping_mul(2_654_435_761) % 3000).unwrap();
    let mut text = format!("{sender} {mark} ").into_bytes();
    text.resize(text.len() + length, b'.');
    text.into()
}

/// Builds the sender's and the recipient's copy of a message from account number `sender` to the next account.
fn message(sender: u64, mark: u64, epochs: &[u64]) -> [MessageRowWithoutId; 2] {
    let row = |of: u64, with: u64, purpose| MessageRowWithoutId {
        ingress: StanzaDedupId {
            session: sender,
            count: mark,
        },
        received: START + mark,
        origin: None,
        payload: payload(sender, mark),
        account: account(of),
        epoch: epochs[usize::try_from(of % ACCOUNTS).unwrap()],
        with: full_jid(with),
        purpose,
    };
    let owed = MessageStoragePurpose::Both(vec!["orchard".to_owned()]);
    [
        row(sender, sender + 1, MessageStoragePurpose::Archive),
        row(sender + 1, sender, owed),
    ]
}

/// Reads all of an account's undelivered messages.
async fn all_owed(log: &EmbeddedMessageLog, account: &BareJid) -> Vec<MessageRow> {
    let mut owed: Vec<MessageRow> = Vec::new();
    loop {
        let after = owed.last().map(|row| row.id);
        let some = log.read_owed(account, after, 1000).await.unwrap();
        if some.is_empty() {
            return owed;
        }
        owed.extend(some);
    }
}

async fn page(
    log: &EmbeddedMessageLog,
    account: &BareJid,
    query: ArchivePageQuery,
) -> ArchivedMessagePage {
    match log.page(account, query).await.unwrap() {
        ArchivePageResult::Page(page) => page,
        ArchivePageResult::NoSuchRow(id) => panic!("{id} is not in the archive of {account}"),
    }
}

// === the child ===

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "child process that other tests start and kill"]
async fn appends_and_confirms_until_it_is_killed() {
    let Some(path) = child::store() else { return };
    let log = open(&path).unwrap();
    let mut epochs = Vec::new();
    for number in 0..ACCOUNTS {
        epochs.push(take_over(&log, number).await);
    }
    println!();
    join_all((0..ACCOUNTS).map(|number| run_account(&log, number, &epochs))).await;
}

/// Opens an account's message log as its new writer, with a higher epoch (fencing token), and returns that epoch.
async fn take_over(log: &EmbeddedMessageLog, number: u64) -> u64 {
    let epoch = match log.open(&account(number), 0).await.unwrap() {
        MessageLogOpenOutcome::Fenced { epoch } => epoch + 1,
        MessageLogOpenOutcome::Home(_) => 1,
    };
    log.open(&account(number), epoch).await.unwrap();
    println!("\nopened {number} {epoch}");
    epoch
}

/// Runs one account's workload until the process is killed.
async fn run_account(log: &EmbeddedMessageLog, number: u64, epochs: &[u64]) {
    let own = account(number);
    // Find the last message that this account sent, and start by sending it again: the previous child process may have
    // been killed before that message was acknowledged, or while appending the next one.
    let query = ArchivePageQuery {
        end: ArchivePageDirection::Newest,
        limit: RETAINED_ROWS,
        ..ArchivePageQuery::default()
    };
    let newest = page(log, &own, query).await.rows;
    let sent = newest.iter().filter(|row| row.ingress.session == number);
    // If retention has removed all messages that this account sent, the log may no longer detect their duplicates. In
    // that case, start with a sequence number above all earlier ones.
    let last = sent.map(|row| row.ingress.count).max();
    let first = last.unwrap_or(epochs[usize::try_from(number).unwrap()] * MARKS_PER_EPOCH);
    for mark in first.. {
        let message = message(number, mark, epochs);
        let appended = log.append_drafts(message.into()).await.unwrap();
        let [own_row, others_row] = appended.as_slice() else {
            panic!("two rows: {appended:?}");
        };
        println!(
            "appended {number} {mark} {} {}",
            id(own_row),
            id(others_row)
        );
        if mark.is_multiple_of(5) {
            confirm(log, number).await;
        }
        if mark.is_multiple_of(40) {
            let retention = MessageRetention {
                max_archived_rows: RETAINED_ROWS,
                ..MessageRetention::forever(START + mark + TWO_HOURS)
            };
            while log.trim(&own, retention, 50).await.unwrap().has_more {}
            fill_and_erase_guest(log, number, epochs).await;
        }
    }
}

/// Appends messages for a temporary account and then erases its log, so that records between those of the other
/// accounts get overwritten.
async fn fill_and_erase_guest(log: &EmbeddedMessageLog, number: u64, epochs: &[u64]) {
    let guest = BareJid::parse(&format!("guest{number}@montague.example")).unwrap();
    let messages = (1..20).map(|mark| {
        let [mut message, _] = message(number, mark, epochs);
        message.account = guest.clone();
        message.epoch = 0;
        message
    });
    log.append_drafts(messages.collect()).await.unwrap();
    log.erase(&guest).await.unwrap();
}

fn id(appended: &AppendOutcome) -> StoredMessageId {
    match appended {
        AppendOutcome::Stored(id) | AppendOutcome::Duplicate(id) => *id,
        AppendOutcome::Fenced { epoch } => panic!("there is another home, of epoch {epoch}"),
        AppendOutcome::OutOfOrder { last } => panic!("the row is not above {last}"),
    }
}

/// Marks a batch of an account's undelivered messages as delivered, but leaves the last three of the batch.
async fn confirm(log: &EmbeddedMessageLog, number: u64) {
    let owed = log.read_owed(&account(number), None, 20).await.unwrap();
    let rows: Vec<StoredMessageId> = owed.iter().rev().skip(3).map(|row| row.id).collect();
    for row in &rows {
        println!("confirming {number} {row}");
    }
    log.confirm(&account(number), rows).await.unwrap();
}

// === the parent ===

/// Operations that the child processes reported as acknowledged.
#[derive(Debug, Default)]
struct AckedOperations {
    /// The acknowledged messages by account number and message id, each as (sender's number, sequence number).
    appended: BTreeMap<u64, BTreeMap<StoredMessageId, (u64, u64)>>,
    /// Ids of the messages that a child process began to mark as delivered. After a crash, either state is valid for
    /// them.
    confirming: BTreeSet<StoredMessageId>,
    epochs: BTreeMap<u64, u64>,
}

impl AckedOperations {
    /// Parses a child's output and records its operations.
    fn add(&mut self, lines: &str) {
        for line in lines.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            let number = |index: usize| words[index].parse::<u64>().unwrap();
            let row = |index: usize| words[index].parse::<StoredMessageId>().unwrap();
            match words[0] {
                "opened" => drop(self.epochs.insert(number(1), number(2))),
                "appended" => {
                    let (sender, mark) = (number(1), number(2));
                    let mut promise = |account: u64, row| {
                        let rows = self.appended.entry(account % ACCOUNTS).or_default();
                        let before = rows.insert(row, (sender, mark));
                        assert!(before.is_none_or(|before| before == (sender, mark)));
                    };
                    promise(sender, row(3));
                    promise(sender + 1, row(4));
                }
                "confirming" => drop(self.confirming.insert(row(2))),
                // Output of the test harness.
                _ => {}
            }
        }
    }

    fn count(&self) -> usize {
        self.appended.values().map(BTreeMap::len).sum()
    }

    /// Checks the log against the acknowledged operations. Returns one line per violation.
    async fn violations(&self, log: &EmbeddedMessageLog) -> Vec<String> {
        let mut broken = Vec::new();
        for (number, epoch) in &self.epochs {
            let opened = log.open(&account(*number), epoch - 1).await.unwrap();
            // Accept a higher stored epoch (fencing token): the last child process may have been killed before
            // reporting it.
            if !matches!(opened, MessageLogOpenOutcome::Fenced { epoch: now } if now >= *epoch) {
                broken.push(format!(
                    "account {number} was opened with {epoch}: {opened:?}"
                ));
            }
        }
        for (number, rows) in &self.appended {
            let query = ArchivePageQuery {
                limit: usize::MAX - 1,
                ..ArchivePageQuery::default()
            };
            let archive = page(log, &account(*number), query).await.rows;
            let owed = all_owed(log, &account(*number)).await;
            broken.extend(check_rows(*number, &archive));
            broken.extend(check_rows(*number, &owed));
            let archived: BTreeSet<StoredMessageId> = archive.iter().map(|row| row.id).collect();
            let owed: BTreeSet<StoredMessageId> = owed.iter().map(|row| row.id).collect();
            // Check slightly fewer messages than retention keeps: a killed child process may have appended some that it
            // never reported, which displace older ones.
            let newest = rows
                .keys()
                .rev()
                .take(RETAINED_ROWS - 4 * usize::try_from(ACCOUNTS).unwrap());
            let lost = newest.filter(|id| !archived.contains(*id));
            broken.extend(lost.map(|id| format!("{id} of {number} is not in the archive")));
            let received = rows.iter().filter(|(_, (sender, _))| sender != number);
            let waiting = received.filter(|(id, _)| !self.confirming.contains(*id));
            let lost = waiting.filter(|(id, _)| !owed.contains(*id));
            broken.extend(lost.map(|(id, _)| format!("{id} is not owed to {number}")));
            broken.extend(self.under_two_ids(*number, &archive));
        }
        broken
    }

    /// Reports messages that are stored under an id other than the acknowledged one.
    fn under_two_ids(&self, number: u64, archive: &[MessageRow]) -> Vec<String> {
        let rows = &self.appended[&number];
        let ids: BTreeMap<(u64, u64), StoredMessageId> =
            rows.iter().map(|(id, message)| (*message, *id)).collect();
        let other = archive.iter().filter(|row| {
            let acked = ids.get(&(row.ingress.session, row.ingress.count));
            acked.is_some_and(|id| *id != row.id)
        });
        let describe =
            |row: &MessageRow| format!("{:?} of {number} is at {} as well", row.ingress, row.id);
        other.map(describe).collect()
    }
}

/// Checks that rows are sorted, unique and intact, and that each sender's messages are in sending order.
fn check_rows(number: u64, rows: &[MessageRow]) -> Vec<String> {
    let mut broken = Vec::new();
    if !rows.is_sorted_by(|one, next| one.id < next.id) {
        broken.push(format!("the rows of {number} are not in order"));
    }
    let mut last: BTreeMap<u64, u64> = BTreeMap::new();
    for row in rows {
        let StanzaDedupId { session, count } = row.ingress;
        let before = last.insert(session, count);
        if before.is_some_and(|before| before >= count) {
            broken.push(format!(
                "message {count} of {session} to {number} is out of order"
            ));
        }
        if row.payload != payload(session, count) {
            broken.push(format!("message {count} of {session} has another payload"));
        }
    }
    broken
}

/// Checks the integrity and the row counts of the closed index.
fn check_index(folder: &Path) {
    let connection = rusqlite::Connection::open(folder.join("messages.db")).unwrap();
    let text = |sql: &str| connection.query_row(sql, [], |row| row.get::<_, String>(0));
    assert_eq!(text("PRAGMA integrity_check").unwrap(), "ok");
    let count = |sql: &str| connection.query_row(sql, [], |row| row.get::<_, i64>(0));
    let wrong = "SELECT count(*) FROM segments WHERE live <>
        (SELECT count(*) FROM rows WHERE segment = number)";
    assert_eq!(count(wrong).unwrap(), 0, "rows of a segment are counted");
    let orphans = "SELECT count(*) FROM rows WHERE segment NOT IN (SELECT number FROM segments)";
    assert_eq!(count(orphans).unwrap(), 0);
}

fn segments(folder: &Path) -> usize {
    let names = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    names
        .filter(|name| name.extension().is_some_and(|end| end == "log"))
        .count()
}

#[tokio::test]
async fn every_message_confirmed_survives_kill_9_at_any_moment() {
    let directory = tempfile::tempdir().unwrap();
    let mut acked = AckedOperations::default();
    for round in 0..ROUNDS {
        let child = KillableChild::start(&mut child::command(CHILD_TEST, directory.path()));
        acked.add(&child.kill_after(20 + round * 367 % 1700));
        let log = open(directory.path()).unwrap();
        let broken = acked.violations(&log).await;
        assert!(broken.is_empty(), "round {round}: {broken:#?}");
        log.close().await;
        check_index(directory.path());
    }
    assert!(
        acked.count() > ROUNDS * 100,
        "too few writes: {}",
        acked.count()
    );
}

fn child_command(disk: &SimulatedDisk) -> Command {
    let mut command = child::command(CHILD_TEST, disk.seen());
    command.envs(disk.environment());
    command
}

#[tokio::test]
async fn every_message_confirmed_survives_a_loss_of_power() {
    let disk = SimulatedDisk::new().unwrap();
    let mut acked = AckedOperations::default();
    for round in 0..ROUNDS {
        let child = KillableChild::start(&mut child_command(&disk));
        acked.add(&child.kill_after(20 + round * 367 % 1700));
        let survivors = match round % 2 {
            0 => PowerLossWritePolicy::None,
            _ => PowerLossWritePolicy::Any {
                seed: RandomState::new().hash_one(round) | 1,
            },
        };
        disk.lose_power(survivors).unwrap();
        let log = open(&disk.seen());
        let log = log.unwrap_or_else(|error| panic!("round {round}, {survivors:?}: {error}"));
        let broken = acked.violations(&log).await;
        assert!(
            broken.is_empty(),
            "round {round}, {survivors:?}: {broken:#?}"
        );
        log.close().await;
        check_index(&disk.seen());
        disk.sync().unwrap();
    }
    assert!(
        acked.count() > ROUNDS * 100,
        "too few writes: {}",
        acked.count()
    );
    // Retention has left few messages, so compaction eventually deletes most segment files. Poll until it has.
    let log = open(&disk.seen()).unwrap();
    while 2 * segments(&disk.seen()) > last_segment(&disk.seen()) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let broken = acked.violations(&log).await;
    assert!(broken.is_empty(), "{broken:#?}");
    log.close().await;
    check_index(&disk.seen());
}

fn last_segment(folder: &Path) -> usize {
    let names = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().file_name());
    let names = names.filter_map(|name| name.into_string().ok());
    let number = |name: String| {
        name.strip_prefix("messages-")?
            .strip_suffix(".log")?
            .parse()
            .ok()
    };
    names.filter_map(number).max().unwrap()
}

/// Negative control for the test above: without syncs, the checks must detect lost messages.
#[tokio::test]
async fn without_syncs_a_power_loss_loses_messages() {
    let disk = SimulatedDisk::new().unwrap().lying("");
    open(&disk.seen()).unwrap().close().await;
    disk.sync().unwrap();
    let child = KillableChild::start(&mut child_command(&disk));
    let mut acked = AckedOperations::default();
    acked.add(&child.kill_after(1000));
    disk.lose_power(PowerLossWritePolicy::None).unwrap();
    let log = open(&disk.seen()).unwrap();
    let broken = acked.violations(&log).await;
    assert!(
        !broken.is_empty(),
        "all of {} rows are there",
        acked.count()
    );
}
