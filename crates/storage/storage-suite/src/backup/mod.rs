//! Conformance tests for backup export and import.

mod batches;
mod foreign_ids;

pub use batches::*;
pub use foreign_ids::*;

use rookery_stanza::{BareJid, Jid};

use super::{credentials, jid};
use crate::{MessageLogTestExt as _, MessageRowWithoutId};
use rookery_storage::EntityCreateOutcome;
use rookery_storage::ScramCredentials;
use rookery_storage::StoreError;
use rookery_storage::backup::{
    AccountBackup, AccountExportStore, AccountImportStore, MessageLogExportPage,
    MessageLogExportStore, MessageLogImportStore, MessageRowBackup,
};
use rookery_storage::message_log::{
    AppendOutcome, ArchiveFilter, ArchivePageQuery, LastIdAndUndeliveredCount, MessageIdDigest,
    MessageLog, MessageLogOpenOutcome, MessageLogPagingExt as _, MessageStoragePurpose, PAGE_BYTES,
    StanzaDedupId, StoredMessageId,
};
use rookery_storage::{AccountDataStore, WriteFencingToken};
use rookery_storage::{AccountRecordUpdate, AccountRecordWrite, RecordUpdateOutcome, SearchTerm};
use rookery_storage::{RosterItem, RosterTombstone, RosterUpdate, RosterWrite, Subscription};

/// Receive time of the first message in each test case.
const START: u64 = 1_700_000_000_000;
/// An hour, in milliseconds.
const HOUR: u64 = 60 * 60 * 1000;

/// The store under test, through its normal storage traits and its backup traits.
#[derive(Clone, Copy)]
pub struct BackupStoreUnderTest<'a> {
    /// The account store, through the traits that a running server uses.
    pub store: &'a dyn AccountDataStore,
    /// The message log, through the trait that a running server uses.
    pub log: &'a dyn MessageLog,
    /// Exports the store's accounts and message logs.
    pub export: (&'a dyn AccountExportStore, &'a dyn MessageLogExportStore),
    /// Imports accounts and message logs into the store.
    pub import: (&'a dyn AccountImportStore, &'a dyn MessageLogImportStore),
}

/// Generates one `#[tokio::test]` for each backup test case.
///
/// The argument is an async closure that creates an empty store. Its result must have a method `ports` that
/// returns [`BackupStoreUnderTest`].
///
/// An attribute before the argument, such as `#[ignore]`, applies to each test.
#[macro_export]
macro_rules! backup_suite {
    (#[$attribute:meta] $make:expr) => {
        $crate::backup_suite! { @ #[$attribute] $make,
            an_account_is_restored_unchanged
            a_restore_skips_an_existing_account
            entities_without_keys_or_localpart_are_exported_and_restored
            a_batch_keeps_its_accounts_and_logs_apart
            a_log_is_restored_unchanged
            foreign_ids_are_kept_and_found_while_their_messages_are_archived
            a_restored_log_continues_above_its_last_id
            logs_are_read_in_parts_of_bounded_size
            export_lists_all_hosts_and_accounts
        }
    };
    (@ #[$attribute:meta] $make:expr, $($rule:ident)+) => {$(
        #[tokio::test]
        #[$attribute]
        async fn $rule() {
            let (from, into) = (($make)().await, ($make)().await);
            $crate::backup::$rule(from.ports(), into.ports()).await.unwrap();
        }
    )+};
    ($make:expr) => {
        $crate::backup_suite!(#[cfg(test)] $make);
    };
}

fn romeo() -> BareJid {
    jid("romeo@montague.example")
}

/// A message for Romeo from Juliet, received `mark` milliseconds after `START`.
fn message(mark: u64, purpose: MessageStoragePurpose) -> MessageRowWithoutId {
    let from = "juliet@capulet.example/balcony";
    MessageRowWithoutId {
        ingress: StanzaDedupId {
            session: 7,
            count: mark,
        },
        received: START + mark,
        origin: Some(MessageIdDigest::of(&format!("message {mark}"))),
        payload: format!("<message><body>{mark}</body></message>").into(),
        account: romeo(),
        epoch: 0,
        with: Jid::parse(from).unwrap_or_else(|_| romeo().to_jid()),
        purpose,
    }
}

async fn add(
    log: &dyn MessageLog,
    message: MessageRowWithoutId,
) -> Result<StoredMessageId, StoreError> {
    match log.append_drafts(vec![message]).await?.as_slice() {
        [AppendOutcome::Stored(id)] => Ok(*id),
        other => Err(StoreError::Corrupt(format!("not appended: {other:?}"))),
    }
}

/// Exports all of Romeo's log.
async fn read_log(ports: BackupStoreUnderTest<'_>) -> Result<Vec<MessageRowBackup>, StoreError> {
    ports.export.1.last_row_id(&romeo()).await?;
    let mut rows: Vec<MessageRowBackup> = Vec::new();
    loop {
        let after = rows.last().map(|copy| copy.row.id);
        let part = ports.export.1.export_page(&romeo(), after).await?;
        assert_eq!(part.damaged, [], "nothing is damaged");
        if part.rows.is_empty() {
            return Ok(rows);
        }
        rows.extend(part.rows);
    }
}

/// Copies Romeo's message log into another store, one exported page at a time.
async fn copy_log(
    from: BackupStoreUnderTest<'_>,
    into: BackupStoreUnderTest<'_>,
) -> Result<(), StoreError> {
    let end = from.export.1.last_row_id(&romeo()).await?;
    let mut after = None;
    loop {
        let part: MessageLogExportPage = from.export.1.export_page(&romeo(), after).await?;
        let Some(last) = part.last() else { break };
        after = Some(last);
        into.import.1.import_rows(&romeo(), part.rows, None).await?;
    }
    into.import.1.import_rows(&romeo(), Vec::new(), end).await
}

/// Creates an account with every kind of data.
async fn populate_account(store: &dyn AccountDataStore) -> Result<(), StoreError> {
    store
        .create_accounts(vec![(romeo(), credentials(3))])
        .await?;
    let item = |name: &str, pending_in: Option<&[u8]>| RosterItem {
        jid: jid(name),
        name: Some("J".to_owned()),
        groups: vec!["Friends".to_owned()],
        subscription: Subscription::To,
        pending_out: false,
        approved: true,
        pending_in: pending_in.map(<[u8]>::to_vec),
        listed: pending_in.is_none(),
        changed: 5,
    };
    let gone = RosterTombstone {
        jid: jid("rosaline@capulet.example"),
        removed: 6,
    };
    let update = RosterUpdate {
        account: romeo(),
        version: 7,
        floor: 2,
        writes: vec![
            RosterWrite::Put(item("juliet@capulet.example", None)),
            RosterWrite::Put(item("nurse@capulet.example", Some(b"<presence/>"))),
            RosterWrite::Remove(gone),
        ],
    };
    assert!(store.update_roster(update, WriteFencingToken::NONE).await?);
    let term = |field, text: &str| SearchTerm {
        field,
        text: text.to_owned(),
    };
    let put = |kind, name: &str, terms| AccountRecordWrite::Put {
        kind,
        name: name.to_owned(),
        value: vec![0, 159, 146, 150],
        terms,
    };
    let update = AccountRecordUpdate {
        account: romeo(),
        writes: vec![
            put("vcard", "", vec![term("nick", "romeo"), term("fn", "m")]),
            put("client", "a", Vec::new()),
            put("client", "b", Vec::new()),
        ],
        limit: u64::MAX,
    };
    assert_eq!(
        store.update_data(update, WriteFencingToken::NONE).await?,
        RecordUpdateOutcome::Done
    );
    Ok(())
}

async fn read_account(ports: BackupStoreUnderTest<'_>) -> Result<AccountBackup, StoreError> {
    let copy = ports.export.0.account(&romeo()).await?;
    copy.ok_or_else(|| StoreError::Corrupt("no account".to_owned()))
}

/// Credentials, roster, records and search terms survive a restore.
pub async fn an_account_is_restored_unchanged(
    from: BackupStoreUnderTest<'_>,
    into: BackupStoreUnderTest<'_>,
) -> Result<(), StoreError> {
    populate_account(from.store).await?;
    let copy = read_account(from).await?;
    assert_eq!((copy.roster.items.len(), copy.data.len()), (2, 3));
    let put = into.import.0.import_account(copy.clone()).await?;
    assert_eq!(put, EntityCreateOutcome::New);
    assert_eq!(read_account(into).await?, copy);

    let kinds = ["client", "vcard"];
    let state = into.store.load_account(&romeo(), &kinds).await?;
    assert_eq!(state, from.store.load_account(&romeo(), &kinds).await?);
    let stored = into.store.credentials(&romeo()).await?;
    assert_eq!(stored, Some(credentials(3)));
    let nick = SearchTerm {
        field: "nick",
        text: "rom".to_owned(),
    };
    let found = into
        .store
        .find_data("montague.example", "vcard", vec![nick], 10)
        .await?;
    assert_eq!(found.len(), 1);
    // Restored records count towards the quota.
    let full = AccountRecordUpdate {
        account: romeo(),
        writes: vec![AccountRecordWrite::Put {
            kind: "client",
            name: "c".to_owned(),
            value: Vec::new(),
            terms: Vec::new(),
        }],
        limit: 14,
    };
    assert_eq!(
        into.store
            .update_data(full, WriteFencingToken::NONE)
            .await?,
        RecordUpdateOutcome::QuotaExceeded
    );
    Ok(())
}

/// A restore leaves an existing account unchanged.
pub async fn a_restore_skips_an_existing_account(
    from: BackupStoreUnderTest<'_>,
    into: BackupStoreUnderTest<'_>,
) -> Result<(), StoreError> {
    assert_eq!(from.export.0.account(&romeo()).await?, None);
    populate_account(from.store).await?;
    let copy = read_account(from).await?;
    into.store
        .create_accounts(vec![(romeo(), credentials(9))])
        .await?;
    let before = read_account(into).await?;
    assert_eq!(
        into.import.0.import_account(copy).await?,
        EntityCreateOutcome::Exists
    );
    assert_eq!(read_account(into).await?, before);
    Ok(())
}

/// Ids, timestamps, flags, replaced payloads and search keys survive a restore.
pub async fn a_log_is_restored_unchanged(
    from: BackupStoreUnderTest<'_>,
    into: BackupStoreUnderTest<'_>,
) -> Result<(), StoreError> {
    let routed = || vec!["orchard".to_owned()];
    let mut ids = Vec::new();
    for mark in 0..40 {
        let purpose = match mark % 4 {
            0 | 1 => MessageStoragePurpose::Archive,
            2 => MessageStoragePurpose::Both(routed()),
            _ => MessageStoragePurpose::Delivery(routed()),
        };
        ids.push(add(from.log, message(mark, purpose)).await?);
    }
    let mut early = message(40, MessageStoragePurpose::Archive);
    early.received = START - HOUR;
    add(from.log, early).await?;
    let some = |from: usize| ids.iter().copied().skip(from).step_by(4);
    let had: Vec<StoredMessageId> = some(2).take(2).chain(some(3).take(3)).collect();
    from.log.confirm(&romeo(), had).await?;
    for id in [some(0).nth(5), some(2).nth(5), some(3).nth(5)] {
        let id = id.unwrap_or(StoredMessageId::from_halves(0, 0));
        assert!(from.log.replace(&romeo(), id, "a tombstone".into()).await?);
    }
    let rows = read_log(from).await?;
    assert_eq!(rows.len(), 38, "three rows were delivered and not archived");
    copy_log(from, into).await?;
    assert_eq!(read_log(into).await?, rows);

    let everything = ArchivePageQuery {
        limit: 100,
        ..ArchivePageQuery::default()
    };
    let with = ArchivePageQuery {
        filter: ArchiveFilter {
            with: Some(jid("juliet@capulet.example").into()),
            ..ArchiveFilter::default()
        },
        ..everything.clone()
    };
    // Also query by time: the filter must use a message's receive time, which can be earlier than
    // the timestamp in its id.
    let mut early = everything.clone();
    early.filter.end = Some(START - 1);
    for query in [everything, with, early] {
        let page = into.log.page(&romeo(), query.clone()).await?;
        assert_eq!(page, from.log.page(&romeo(), query).await?);
    }
    let owed = into.log.read_owed(&romeo(), None, 100).await?;
    assert_eq!(owed, from.log.read_owed(&romeo(), None, 100).await?);
    assert_eq!(owed.len(), 15);
    let origin = MessageIdDigest::of("message 4");
    let juliet = jid("juliet@capulet.example");
    let found = into.log.by_origin(&romeo(), &juliet, origin, 10).await?;
    assert_eq!(found.first().map(|row| row.id), ids.get(4).copied());
    let listed = into.log.list_logs("montague.example", None, 10).await?;
    assert_eq!(listed, [romeo()]);
    Ok(())
}

/// After a restore, new messages get higher ids than all earlier ones, even removed ones. The epoch
/// (fencing token) is not restored, so a writer with any epoch can open the log.
pub async fn a_restored_log_continues_above_its_last_id(
    from: BackupStoreUnderTest<'_>,
    into: BackupStoreUnderTest<'_>,
) -> Result<(), StoreError> {
    let kept = add(from.log, message(0, MessageStoragePurpose::Archive)).await?;
    let last = add(
        from.log,
        message(1, MessageStoragePurpose::Delivery(Vec::new())),
    )
    .await?;
    from.log.confirm(&romeo(), vec![last]).await?;
    from.log.open(&romeo(), 12).await?;
    copy_log(from, into).await?;
    let tail = LastIdAndUndeliveredCount {
        last: Some(last),
        owed: 0,
    };
    assert_eq!(into.log.tail(&romeo()).await?, tail);
    let mut early = message(2, MessageStoragePurpose::Archive);
    early.received = 0;
    let next = add(into.log, early).await?;
    assert!(next > last, "{next} comes after {last}");
    let ids: Vec<StoredMessageId> = read_log(into).await?.iter().map(|it| it.row.id).collect();
    assert_eq!(ids, [kept, next]);
    assert!(matches!(
        into.log.open(&romeo(), 1).await?,
        MessageLogOpenOutcome::Home(LastIdAndUndeliveredCount { owed: 0, .. })
    ));
    Ok(())
}

/// Export pages are bounded in bytes, however large the messages are.
pub async fn logs_are_read_in_parts_of_bounded_size(
    from: BackupStoreUnderTest<'_>,
    into: BackupStoreUnderTest<'_>,
) -> Result<(), StoreError> {
    let size = PAGE_BYTES / 3;
    for mark in 0..8 {
        let mut large = message(mark, MessageStoragePurpose::Both(Vec::new()));
        large.payload = vec![b'x'; size].into();
        add(from.log, large).await?;
    }
    from.export.1.last_row_id(&romeo()).await?;
    let (mut after, mut rows) = (None, 0);
    loop {
        let part = from.export.1.export_page(&romeo(), after).await?;
        let Some(last) = part.last() else { break };
        assert!(part.rows.len() <= 4, "{} rows at once", part.rows.len());
        rows += part.rows.len();
        after = Some(last);
    }
    assert_eq!(rows, 8);
    copy_log(from, into).await?;
    assert_eq!(into.log.tail(&romeo()).await?.owed, 8);
    Ok(())
}

/// Export lists the hosts that have accounts, and each host's accounts page by page.
pub async fn export_lists_all_hosts_and_accounts(
    from: BackupStoreUnderTest<'_>,
    into: BackupStoreUnderTest<'_>,
) -> Result<(), StoreError> {
    let names = ["b@b.example", "a@a.example", "c@a.example", "b@a.example"];
    let new = names.map(|name| (jid(name), credentials(1)));
    from.store.create_accounts(new.to_vec()).await?;
    assert_eq!(from.export.0.hosts().await?, ["a.example", "b.example"]);
    let first = from.export.0.accounts("a.example", None, 2).await?;
    assert_eq!(first, [jid("a@a.example"), jid("b@a.example")]);
    let rest = from.export.0.accounts("a.example", Some("b"), 2).await?;
    assert_eq!(rest, [jid("c@a.example")]);
    assert_eq!(into.export.0.hosts().await?, [""; 0]);
    Ok(())
}

/// Backups include rooms and pubsub services. Neither has credentials, and the JID of a pubsub
/// service has no localpart.
pub async fn entities_without_keys_or_localpart_are_exported_and_restored(
    from: BackupStoreUnderTest<'_>,
    into: BackupStoreUnderTest<'_>,
) -> Result<(), StoreError> {
    let host = "services.example";
    let entities = [jid(host), jid("team@services.example")];
    let new = entities
        .iter()
        .map(|it| (it.clone(), ScramCredentials::default()));
    from.store.create_accounts(new.collect()).await?;
    assert_eq!(from.export.0.hosts().await?, [host]);
    assert_eq!(from.export.0.accounts(host, None, 10).await?, entities);
    assert_eq!(
        from.export.0.accounts(host, Some(""), 10).await?,
        [jid("team@services.example")]
    );
    for entity in &entities {
        let copy = from.export.0.account(entity).await?;
        let copy = copy.ok_or_else(|| StoreError::Corrupt(format!("{entity} is missing")))?;
        assert_eq!(
            into.import.0.import_account(copy.clone()).await?,
            EntityCreateOutcome::New
        );
        assert_eq!(into.export.0.account(entity).await?, Some(copy));
    }
    Ok(())
}
