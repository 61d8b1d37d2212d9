//! Fencing tests: once a new owner has loaded an account, Redis rejects the writes of its previous owner.

use std::sync::Arc;

use rookery_storage::message_log::{MessageLog, MessageLogOpenOutcome};
use rookery_storage::records::QuotaLimitedRecordStore;
use rookery_storage::{
    AccountRecordStore, AccountRecordUpdate, AccountRecordWrite, AccountStore, RecordUpdateOutcome,
    RosterStore, RosterUpdate, StoreError, WriteFencingToken,
};

use rookery_storage_redis::RedisStore;

use crate::messages::{account, credentials};
use crate::servers::RedisFixture;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_fenced_home_changes_neither_records_nor_the_roster() {
    let store = RedisFixture::standalone().await;
    let romeo = account("romeo@montague.example");
    store
        .create_accounts(vec![(romeo.clone(), credentials())])
        .await
        .unwrap();
    assert!(matches!(
        store.open(&romeo, 20).await.unwrap(),
        MessageLogOpenOutcome::Home(_)
    ));
    let records = || AccountRecordUpdate {
        account: romeo.clone(),
        writes: vec![AccountRecordWrite::Clear { kind: "card" }],
        limit: 1000,
    };
    let roster = || RosterUpdate {
        account: romeo.clone(),
        version: 1,
        floor: 0,
        writes: Vec::new(),
    };
    for fence in [
        WriteFencingToken::NONE,
        WriteFencingToken::at(20),
        WriteFencingToken::at(21),
    ] {
        assert_eq!(
            store.update_data(records(), fence).await,
            Ok(RecordUpdateOutcome::Done)
        );
        assert_eq!(store.update_roster(roster(), fence).await, Ok(true));
    }
    let earlier = WriteFencingToken::at(19);
    let refused = store.update_data(records(), earlier).await;
    assert_eq!(refused, Err(StoreError::Fenced));
    let refused = store.update_roster(roster(), earlier).await;
    assert_eq!(refused, Err(StoreError::Fenced));
    let kept = QuotaLimitedRecordStore::new(Arc::<RedisStore>::clone(&store.store), 1000);
    let clear = |fence| kept.write(romeo.clone(), fence, records().writes);
    assert_eq!(clear(WriteFencingToken::at(20)).await, Ok(()));
    assert!(clear(earlier).await.is_err(), "a feature's write");
}
