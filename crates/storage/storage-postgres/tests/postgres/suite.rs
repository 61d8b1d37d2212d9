//! Runs the store conformance suites, and tests what they leave to each backend.

use rookery_storage::message_log::MessageLog;
use rookery_storage::{
    AccountRecordStore, AccountRecordUpdate, AccountRecordWrite, AccountStore, RecordUpdateOutcome,
    RosterStore, RosterUpdate, SearchTerm, StoreError, StoredEntityKind, WriteFencingToken,
};
use rookery_storage_suite::backup::BackupStoreUnderTest;

use crate::fixture::{Fixture, romeo};

impl Fixture {
    fn ports(&self) -> BackupStoreUnderTest<'_> {
        let store = &*self.store;
        BackupStoreUnderTest {
            store,
            log: store,
            export: (store, store),
            import: (store, store),
        }
    }
}

rookery_storage_suite::message_log_suite! { #[ignore = "cluster tier"] Fixture::new }
rookery_storage_suite::store_suite! { #[ignore = "cluster tier"] Fixture::new }
rookery_storage_suite::backup_suite! { #[ignore = "cluster tier"] Fixture::new }
rookery_storage_suite::store_suite! { @ #[ignore = "cluster tier"] Fixture::new, claims:
    the_first_claim_wins
    a_released_claim_is_free
    an_announcement_holds_until_it_is_replaced_or_expires
}

fn put(name: &str, terms: Vec<SearchTerm>) -> AccountRecordUpdate {
    let (name, value) = (name.to_owned(), vec![0, 255]);
    AccountRecordUpdate {
        account: romeo(),
        writes: vec![AccountRecordWrite::Put {
            kind: "card",
            name,
            value,
            terms,
        }],
        limit: u64::MAX,
    }
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn a_fenced_writer_changes_neither_records_nor_the_roster() {
    let store = Fixture::new().await;
    store
        .create_entities(vec![(romeo(), StoredEntityKind::Room)])
        .await
        .unwrap();
    store.open(&romeo(), 20).await.unwrap();
    for (epoch, is_fenced) in [(19, true), (0, false), (20, false), (21, false)] {
        let fence = WriteFencingToken::at(epoch);
        let roster = RosterUpdate {
            account: romeo(),
            version: epoch,
            floor: 0,
            writes: Vec::new(),
        };
        let records = store.update_data(put("a", Vec::new()), fence).await;
        let errors = [
            records.err(),
            store.update_roster(roster, fence).await.err(),
        ];
        let expected = is_fenced.then_some(StoreError::Fenced);
        assert_eq!(errors, [expected.clone(), expected]);
        let state = store
            .load_account(&romeo(), &["card"])
            .await
            .unwrap()
            .unwrap();
        assert_eq!(state.data.is_empty(), is_fenced);
        assert_eq!(state.roster.version == epoch, !is_fenced);
    }
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn names_and_terms_may_be_long_and_hold_any_character() {
    let store = Fixture::new().await;
    store
        .create_entities(vec![(romeo(), StoredEntityKind::Room)])
        .await
        .unwrap();
    // Too long for an index entry, even when it is compressed.
    let long: String = (0x4e00..0x6000_u32)
        .filter_map(|it| char::from_u32(0x4e00 + it * 7919 % 20_000))
        .collect();
    let term = |text: &str| {
        vec![SearchTerm {
            field: "nick",
            text: text.to_owned(),
        }]
    };
    for text in ["a\0b", "'; DROP SCHEMA rookery CASCADE; --", "%_\\", &long] {
        let written = store
            .update_data(put(text, term(text)), WriteFencingToken::NONE)
            .await;
        assert_eq!(written, Ok(RecordUpdateOutcome::Done));
        let read = store.read_data(&romeo(), "card", Some(text)).await.unwrap();
        let found = store
            .find_data("montague.example", "card", term(text), 10)
            .await
            .unwrap();
        assert_eq!(found, [(romeo(), read[0].clone())]);
        assert_eq!(read[0].name, text);
        let longer = term(&format!("{text}x"));
        assert_eq!(
            store
                .find_data("montague.example", "card", longer, 10)
                .await,
            Ok(Vec::new())
        );
    }
}
