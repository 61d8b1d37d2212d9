//! Model-based test: after any sequence of operations, the embedded log returns the same results as the in-memory
//! log, however far its index lags.

use std::sync::Arc;

use proptest::prelude::*;
use rookery_stanza::{BareJid, Jid};
use rookery_storage::message_log::{
    AppendOutcome, ArchiveFilter, ArchivePageDirection, ArchivePageQuery, ArchivePageResult,
    ArchivedMessagePage, MemoryMessageLog, MessageIdDigest, MessageLog, MessageLogPagingExt as _,
    MessageRetention, MessageRow, MessageRowHeader, MessageStoragePurpose, StanzaDedupId,
    StoredMessageId,
};
use rookery_storage_embedded::{EmbeddedMessageLog, MessageLogConfig};
use rookery_storage_suite::{MessageLogTestExt as _, MessageRowWithoutId};
use rookery_telemetry::MetricRegistry;

/// Receive time of the first message.
const START: u64 = 1_700_000_000_000;
/// Accounts, and their correspondents.
const ADDRESSES: [&str; 4] = [
    "romeo@montague.example/orchard",
    "juliet@capulet.example/balcony",
    "juliet@capulet.example/chamber",
    "nurse@capulet.example",
];

/// A randomly generated operation on the message log. Accounts and stored messages are given as indices.
#[derive(Clone, Debug)]
enum LogOperation {
    Append {
        accounts: Vec<usize>,
        with: usize,
        purpose: MessageStoragePurpose,
        count: u64,
        /// Milliseconds to advance the clock by; may be negative.
        clock_step: i64,
    },
    Confirm(usize, Vec<usize>),
    Replace(usize, usize),
    Trim(usize, MessageRetention),
    Erase(usize),
    Open(usize, u64),
    /// Brings the index up to date.
    Index,
    Compare(usize),
}

/// The embedded message log and the in-memory log that it is compared with. Message ids are partly random, so `rows`
/// holds the pair of ids that each message got in the two logs.
struct EmbeddedAndMemoryLogs {
    log: Arc<EmbeddedMessageLog>,
    model: MemoryMessageLog,
    rows: Vec<(StoredMessageId, StoredMessageId)>,
    epochs: [u64; 4],
    now: u64,
}

fn step() -> impl Strategy<Value = LogOperation> {
    let account = 0..3_usize;
    let purpose = prop_oneof![
        3 => Just(MessageStoragePurpose::Archive),
        1 => Just(MessageStoragePurpose::Delivery(vec!["orchard".to_owned()])),
        2 => Just(MessageStoragePurpose::Both(Vec::new())),
    ];
    let append = (
        prop::collection::vec(account.clone(), 1..4),
        0..4_usize,
        purpose,
        0..60_u64,
        prop_oneof![5 => 0..3_i64, 1 => -20..0_i64],
    );
    let append =
        append.prop_map(
            |(accounts, with, purpose, count, clock_step)| LogOperation::Append {
                accounts,
                with,
                purpose,
                count,
                clock_step,
            },
        );
    let rows = prop::collection::vec(any::<usize>(), 0..4);
    let retention =
        (0..40_u64, 1..20_usize, 0..40_u64).prop_map(|(age, rows, owed)| MessageRetention {
            now: 0,
            max_archived_age: age,
            max_archived_rows: rows,
            max_owed_age: owed,
        });
    prop_oneof![
        12 => append,
        4 => (account.clone(), rows).prop_map(|(account, rows)| LogOperation::Confirm(account, rows)),
        2 => (account.clone(), any::<usize>()).prop_map(|(account, row)| LogOperation::Replace(account, row)),
        1 => (account.clone(), retention).prop_map(|(account, keep)| LogOperation::Trim(account, keep)),
        1 => account.clone().prop_map(LogOperation::Erase),
        1 => (account.clone(), 0..3_u64).prop_map(|(account, epoch)| LogOperation::Open(account, epoch)),
        2 => Just(LogOperation::Index),
        4 => account.prop_map(LogOperation::Compare),
    ]
}

fn account(number: usize) -> BareJid {
    address(number).bare()
}

fn address(number: usize) -> Jid {
    Jid::parse(ADDRESSES[number]).unwrap()
}

/// The fields of a row that must be equal in the log and the model.
fn comparable(row: &MessageRow) -> (u64, StanzaDedupId, u64, Jid, MessageStoragePurpose, Vec<u8>) {
    let MessageRow {
        id,
        ingress,
        received,
        with,
        purpose,
        payload,
        foreign_id: _,
    } = row.clone();
    (
        id.order(),
        ingress,
        received,
        with,
        purpose,
        payload.to_vec(),
    )
}

fn all_comparable(
    rows: &[MessageRow],
) -> Vec<(u64, StanzaDedupId, u64, Jid, MessageStoragePurpose, Vec<u8>)> {
    rows.iter().map(comparable).collect()
}

impl EmbeddedAndMemoryLogs {
    /// Creates both logs. If `is_indexed_at_once`, the embedded log indexes changes immediately in the background;
    /// otherwise it waits for `LogOperation::Index`.
    fn new(is_indexed_at_once: bool) -> (Self, tempfile::TempDir) {
        let folder = tempfile::tempdir().unwrap();
        let config = MessageLogConfig {
            index_delay_seconds: if is_indexed_at_once { 0 } else { 60 },
            checkpoint_pages: 1,
            ..MessageLogConfig::default()
        };
        let log = EmbeddedMessageLog::open(folder.path(), &config, &MetricRegistry::new()).unwrap();
        let both = Self {
            log,
            model: MemoryMessageLog::new(),
            rows: Vec::new(),
            epochs: [0; 4],
            now: START,
        };
        (both, folder)
    }

    fn pick(&self, number: usize) -> Option<(StoredMessageId, StoredMessageId)> {
        let number = number.checked_rem(self.rows.len())?;
        self.rows.get(number).copied()
    }

    async fn take(&mut self, step: LogOperation) {
        match step {
            LogOperation::Append {
                accounts,
                with,
                purpose,
                count,
                clock_step,
            } => {
                self.now = self.now.saturating_add_signed(clock_step);
                let message = self.message(&accounts, with, &purpose, count);
                Self::append(self, message).await;
            }
            LogOperation::Confirm(number, rows) => {
                let rows: Vec<_> = rows.into_iter().filter_map(|row| self.pick(row)).collect();
                let (ours, theirs) = rows.into_iter().unzip();
                self.log.confirm(&account(number), ours).await.unwrap();
                self.model.confirm(&account(number), theirs).await.unwrap();
            }
            LogOperation::Replace(number, row) => {
                let of = account(number);
                if let Some((ours, theirs)) = self.pick(row) {
                    let ours = self.log.replace(&of, ours, "tombstone".into());
                    let theirs = self.model.replace(&of, theirs, "tombstone".into());
                    assert_eq!(ours.await, theirs.await);
                }
            }
            LogOperation::Trim(number, retention) => {
                let retention = MessageRetention {
                    now: self.now,
                    ..retention
                };
                let ours = self.log.trim(&account(number), retention, 1000).await;
                let theirs = self.model.trim(&account(number), retention, 1000).await;
                assert_eq!(ours, theirs);
            }
            LogOperation::Erase(number) => {
                self.log.erase(&account(number)).await.unwrap();
                self.model.erase(&account(number)).await.unwrap();
                self.epochs[number] = 0;
            }
            LogOperation::Open(number, epoch) => {
                let ours = self.log.open(&account(number), epoch).await.unwrap();
                let theirs = self.model.open(&account(number), epoch).await.unwrap();
                assert_eq!(
                    std::mem::discriminant(&ours),
                    std::mem::discriminant(&theirs)
                );
                self.epochs[number] = self.epochs[number].max(epoch);
            }
            LogOperation::Index => {
                let ours = self.log.list_logs("capulet.example", None, 10).await;
                assert_eq!(
                    ours,
                    self.model.list_logs("capulet.example", None, 10).await
                );
            }
            LogOperation::Compare(number) => self.compare(&account(number)).await,
        }
    }

    fn message(
        &self,
        accounts: &[usize],
        with: usize,
        purpose: &MessageStoragePurpose,
        count: u64,
    ) -> Vec<MessageRowWithoutId> {
        let row = |number: &usize| MessageRowWithoutId {
            ingress: StanzaDedupId {
                session: count % 3,
                count,
            },
            received: self.now,
            origin: Some(MessageIdDigest::of(&format!("{}", count % 5))),
            payload: format!("{count} at {}", self.now).into(),
            account: account(*number),
            epoch: self.epochs[*number],
            with: address(with),
            purpose: purpose.clone(),
        };
        accounts.iter().map(row).collect()
    }

    async fn append(&mut self, drafts: Vec<MessageRowWithoutId>) {
        let ours = self.log.append_drafts(drafts.clone()).await.unwrap();
        let theirs = self.model.append_drafts(drafts).await.unwrap();
        // Check the stored messages before the duplicates: after a retried append, a duplicate can precede its original
        // in the results.
        let mut results: Vec<_> = ours.iter().zip(&theirs).collect();
        results.sort_by_key(|(ours, _)| matches!(ours, AppendOutcome::Duplicate(_)));
        for (ours, theirs) in results {
            match (ours, theirs) {
                (AppendOutcome::Stored(one), AppendOutcome::Stored(other)) => {
                    assert_eq!(one.order(), other.order());
                    self.rows.push((*one, *other));
                }
                (AppendOutcome::Duplicate(one), AppendOutcome::Duplicate(other)) => {
                    assert!(self.rows.contains(&(*one, *other)));
                }
                (one, other) => assert_eq!(one, other),
            }
        }
    }

    /// Runs every query for one account on the log and the model, and compares the results.
    async fn compare(&self, account: &BareJid) {
        let (ours, theirs) = (self.log.tail(account), self.model.tail(account));
        let (ours, theirs) = (ours.await.unwrap(), theirs.await.unwrap());
        let order = |id: Option<StoredMessageId>| id.map(StoredMessageId::order);
        assert_eq!(
            (ours.owed, order(ours.last)),
            (theirs.owed, order(theirs.last))
        );
        let (ours, theirs) = (self.log.span(account), self.model.span(account));
        let orders = |span: rookery_storage::message_log::ArchiveIdRange| {
            (span.first.order(), span.last.order())
        };
        assert_eq!(
            ours.await.unwrap().map(orders),
            theirs.await.unwrap().map(orders)
        );
        self.compare_owed(account).await;
        let (ours, theirs) = self.rows.iter().copied().unzip();
        let ours: Vec<Option<MessageRow>> = self.log.rows(account, ours).await.unwrap();
        let theirs = self.model.rows(account, theirs).await.unwrap();
        let rows = |rows: Vec<Option<MessageRow>>| {
            rows.iter()
                .map(|row| row.as_ref().map(comparable))
                .collect::<Vec<_>>()
        };
        assert_eq!(rows(ours), rows(theirs));
        let (from, until) = ((Some(START + 3), None), (None, Some(START + 10)));
        for with in [None, Some(address(1)), Some(address(2).bare().to_jid())] {
            for (start, end) in [from, until] {
                let with = with.clone();
                self.compare_pages(account, ArchiveFilter { with, start, end })
                    .await;
            }
        }
        for limit in [1, 100] {
            let (with, origin) = (address(1).bare(), MessageIdDigest::of("3"));
            let ours = self
                .log
                .by_origin(account, &with, origin, limit)
                .await
                .unwrap();
            let theirs = self
                .model
                .by_origin(account, &with, origin, limit)
                .await
                .unwrap();
            assert_eq!(all_comparable(&ours), all_comparable(&theirs));
        }
    }

    async fn compare_owed(&self, account: &BareJid) {
        let middle = self.pick(usize::MAX);
        for (after, limit) in [(None, 2), (middle, 3), (None, 1000)] {
            let ours = self
                .log
                .read_owed(account, after.map(|ids| ids.0), limit)
                .await
                .unwrap();
            let theirs = self
                .model
                .read_owed(account, after.map(|ids| ids.1), limit)
                .await
                .unwrap();
            assert_eq!(all_comparable(&ours), all_comparable(&theirs));
            let listed = self
                .log
                .list_owed(account, after.map(|ids| ids.0), limit)
                .await
                .unwrap();
            let headers: Vec<MessageRowHeader> =
                ours.into_iter().map(MessageRow::into_header).collect();
            assert_eq!(listed, headers);
        }
    }

    async fn compare_pages(&self, account: &BareJid, filter: ArchiveFilter) {
        let ours = self.log.count(account, filter.clone(), 20).await;
        assert_eq!(ours, self.model.count(account, filter.clone(), 20).await);
        let middle = self.pick(usize::MAX / 2);
        for (beside, end) in [
            (None, ArchivePageDirection::Oldest),
            (None, ArchivePageDirection::Newest),
            (middle, ArchivePageDirection::Newest),
        ] {
            let query = |beside| ArchivePageQuery {
                filter: filter.clone(),
                after: None,
                before: beside,
                end,
                limit: 4,
            };
            let ours = self
                .log
                .page(account, query(beside.map(|ids| ids.0)))
                .await
                .unwrap();
            let theirs = self
                .model
                .page(account, query(beside.map(|ids| ids.1)))
                .await
                .unwrap();
            match (ours, theirs) {
                (ArchivePageResult::Page(ours), ArchivePageResult::Page(theirs)) => {
                    let comparable =
                        |page: &ArchivedMessagePage| (page.complete, all_comparable(&page.rows));
                    assert_eq!(comparable(&ours), comparable(&theirs));
                }
                (ArchivePageResult::NoSuchRow(_), ArchivePageResult::NoSuchRow(_)) => {}
                (ours, theirs) => panic!("{ours:?} and {theirs:?}"),
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]
    #[test]
    fn the_embedded_log_matches_the_in_memory_model(
        steps in prop::collection::vec(step(), 1..60),
        is_indexed_at_once: bool,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let (mut both, _folder) = EmbeddedAndMemoryLogs::new(is_indexed_at_once);
            for step in steps {
                both.take(step).await;
            }
            for number in 0..3 {
                both.compare(&account(number)).await;
            }
            both.log.close().await;
        });
    }
}
