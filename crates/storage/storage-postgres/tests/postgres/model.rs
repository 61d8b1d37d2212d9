//! Random operations give the same results on PostgreSQL as on the in-memory log, across many partitions.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, RngExt, SeedableRng};
use rookery_stanza::{BareJid, Jid};
use rookery_storage::backup::MessageLogExportStore;
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, ArchivePageQuery, MemoryMessageLog, MessageIdDigest,
    MessageLog, MessageLogPagingExt, MessageRetention, MessageStoragePurpose, NewMessageRow,
    SearchText, StoredMessageId,
};
use rookery_storage_postgres::PostgresStore;

use crate::fixture::{DAY, Fixture, START, message};

const CORRESPONDENTS: [&str; 4] = [
    "a@b.example",
    "a@b.example/one/two",
    "a@b.example/one",
    "c@b.example/one",
];
const WORDS: [&str; 4] = ["pizza", "pasta", "pizzas and pasta", "tea"];

/// The operations on one log.
struct Run {
    random: StdRng,
    account: BareJid,
    now: u64,
    /// How many different deduplication ids the messages have.
    dedup_ids: u64,
    ids: Vec<StoredMessageId>,
}

impl Run {
    fn new(account: BareJid, seed: u8, dedup_ids: u64) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed.into()),
            account,
            now: START,
            dedup_ids,
            ids: Vec::new(),
        }
    }

    fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        from.choose(&mut self.random).unwrap().clone()
    }

    fn sometimes<T>(&mut self, value: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.random.random_bool(0.3).then(|| value(self))
    }

    fn id(&mut self) -> StoredMessageId {
        self.pick(&self.ids.clone())
    }

    fn row(&mut self) -> NewMessageRow {
        self.now += self.pick(&[0, 1, 1, 1000, 9 * DAY]);
        let mut row = message(&self.account, self.now);
        row.id = StoredMessageId::next(self.ids.last().copied(), self.now, self.random.next_u64());
        self.ids.push(row.id);
        row.message.received -= self.pick(&[0, 0, 500]);
        row.message.ingress.count = self.random.random_range(0..self.dedup_ids);
        row.message.with = Jid::parse(self.pick(&CORRESPONDENTS)).unwrap();
        row.message.origin = Some(MessageIdDigest::from_bits(self.pick(&[1, u32::MAX])));
        row.message.payload =
            format!("<message><body>{}</body></message>", self.pick(&WORDS)).into();
        row.message.purpose = self.pick(&[
            MessageStoragePurpose::Archive,
            MessageStoragePurpose::Both(vec!["one".to_owned()]),
            MessageStoragePurpose::Delivery(Vec::new()),
        ]);
        row
    }

    fn retention(&mut self) -> MessageRetention {
        MessageRetention {
            now: self.now,
            max_archived_age: self.pick(&[0, 100 * DAY, u64::MAX]),
            max_archived_rows: self.pick(&[5, 1000]),
            max_owed_age: self.pick(&[50 * DAY, u64::MAX]),
        }
    }

    fn query(&mut self) -> ArchivePageQuery {
        ArchivePageQuery {
            filter: ArchiveFilter {
                with: self.sometimes(|run| Jid::parse(run.pick(&CORRESPONDENTS)).unwrap()),
                start: self.sometimes(|run| run.id().time()),
                end: self.sometimes(|run| run.id().time() - run.pick(&[0, 500])),
            },
            after: self.sometimes(Self::id),
            before: self.sometimes(Self::id),
            end: self.pick(&[ArchivePageDirection::Oldest, ArchivePageDirection::Newest]),
            limit: self.pick(&[1, 3, 100]),
        }
    }
}

pub(crate) async fn compare_with_memory(store: &PostgresStore, seed: u8, dedup_ids: u64) {
    let (memory, account) = (
        MemoryMessageLog::new(),
        BareJid::parse(&format!("{seed}@montague.example")).unwrap(),
    );
    let mut run = Run::new(account.clone(), seed, dedup_ids);
    macro_rules! compare {
        ($method:ident($($argument:expr),*)) => {
            let expected = memory.$method($($argument),*).await;
            assert_eq!(store.$method($($argument),*).await, expected, "seed {seed}: {}", stringify!($method));
        };
    }
    for _ in 0..40 {
        let rows: Vec<_> = (0..run.pick(&[1, 5])).map(|_| run.row()).collect();
        // Deduplication ids expire relative to a log's last id, which a statement reads only once.
        for rows in rows.chunk_by(|one, next| one.id.time() + 1000 >= next.id.time()) {
            compare!(append(rows.to_vec()));
        }
        let ids = vec![run.id(), run.id(), run.id()];
        compare!(rows(&account, ids.clone()));
        compare!(owed_rows(&account, ids.clone()));
        compare!(confirm(&account, ids.clone()));
        let id = run.id();
        compare!(replace(&account, id, "<message/>".into()));
        if run.sometimes(|_| ()).is_some() {
            let retention = run.retention();
            let expected = memory.trim(&account, retention, 1000).await;
            assert_eq!(
                store.trim(&account, retention, 1000).await,
                expected,
                "seed {seed}"
            );
        }
        let (query, text) = (run.query(), SearchText::parse(run.pick(&WORDS)).unwrap());
        compare!(page(&account, query.clone()));
        compare!(search(&account, query.clone(), &text));
        compare!(count(&account, query.filter.clone(), query.limit));
        compare!(read_owed(&account, query.after, query.limit));
        let with = BareJid::parse("a@b.example").unwrap();
        compare!(by_origin(
            &account,
            &with,
            MessageIdDigest::from_bits(u32::MAX),
            query.limit
        ));
        compare!(span(&account));
        compare!(tail(&account));
        let expected = memory
            .export_page(&account, query.after)
            .await
            .unwrap()
            .rows;
        let exported = store.export_page(&account, query.after).await.unwrap().rows;
        assert!(exported.starts_with(&expected), "seed {seed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn random_operations_match_the_in_memory_log_while_maintenance_runs() {
    let fixture = Fixture::new().await;
    // Maintenance expires the deduplication ids of these old messages, so use no duplicates.
    let logs = futures_util::future::join_all(
        (0..6).map(|seed| compare_with_memory(&fixture, seed, u64::MAX)),
    );
    let maintenance = async {
        while fixture.maintain().await.is_ok() {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    let is_complete = tokio::select! {
        _ = logs => true,
        () = maintenance => false,
    };
    assert!(is_complete, "maintenance failed");
}
