//! Conformance test for the archive ids that imported messages had on another server.

use rookery_storage::StoreError;
use rookery_storage::backup::MessageRowBackup;
use rookery_storage::message_log::{
    ForeignArchiveId, MessageLogPagingExt as _, MessageRetention, MessageRow,
    MessageStoragePurpose, StanzaDedupId, StoredMessageId,
};

use super::{BackupStoreUnderTest, HOUR, START, copy_log, read_log, romeo};
use crate::jid;

/// Archive ids of other servers: a number, a UUID, one that looks like this server's, and one with markup.
pub const FOREIGN_IDS: [&str; 4] = [
    "1700000000000001",
    "0f8fad5b-d9cb-469f-a165-70867728950e",
    "18bcfe5680000000ffffffffffffffff",
    "<a'b\" %_*>",
];

/// Messages to import, a month apart: one for each of [`FOREIGN_IDS`], then one without a foreign id.
pub fn rows_with_foreign_ids() -> Vec<MessageRowBackup> {
    let ids = FOREIGN_IDS
        .map(ForeignArchiveId::parse)
        .into_iter()
        .chain([None]);
    let row = |(count, foreign_id)| {
        let received = START + count * 720 * HOUR;
        let row = MessageRow {
            id: StoredMessageId::next(None, received, count),
            ingress: StanzaDedupId { session: 1, count },
            received,
            with: romeo().to_jid(),
            purpose: MessageStoragePurpose::Both(Vec::new()),
            payload: "<message/>".into(),
            foreign_id,
        };
        MessageRowBackup { row, origin: None }
    };
    (0..).zip(ids).map(row).collect()
}

/// A foreign archive id survives a replaced payload and a further copy. It is gone once its message leaves the archive.
pub async fn foreign_ids_are_kept_and_found_while_their_messages_are_archived(
    from: BackupStoreUnderTest<'_>,
    into: BackupStoreUnderTest<'_>,
) -> Result<(), StoreError> {
    let mut rows = rows_with_foreign_ids();
    from.import
        .1
        .import_rows(&romeo(), rows.clone(), None)
        .await?;
    for MessageRowBackup { row, .. } in rows.iter_mut().skip(1) {
        row.payload = "a tombstone".into();
        from.log
            .replace(&romeo(), row.id, row.payload.clone())
            .await?;
    }
    copy_log(from, into).await?;
    assert_eq!(read_log(into).await?, rows);
    let found = async |account| {
        let mut found = Vec::new();
        for id in FOREIGN_IDS.into_iter().filter_map(ForeignArchiveId::parse) {
            found.extend(into.log.find_foreign(&account, &id).await?);
        }
        Ok::<_, StoreError>(found)
    };
    let mut ids: Vec<_> = rows
        .iter()
        .take(FOREIGN_IDS.len())
        .map(|it| it.row.id)
        .collect();
    assert_eq!(found(romeo()).await?, ids);
    assert_eq!(found(jid("juliet@capulet.example")).await?, []);
    let read = into.log.rows(&romeo(), ids.clone()).await?;
    assert!(
        read.iter()
            .flatten()
            .map(MessageRow::archive_id)
            .eq(FOREIGN_IDS.map(Box::from))
    );
    let undelivered = into.log.read_owed(&romeo(), None, rows.len()).await?;
    assert!(undelivered.iter().eq(rows.iter().map(|it| &it.row)));

    let retention = MessageRetention {
        max_archived_age: 0,
        ..MessageRetention::forever(START + HOUR)
    };
    into.log.trim(&romeo(), retention, 10).await?;
    ids.remove(0);
    assert_eq!(found(romeo()).await?, ids);
    let oldest = read_log(into).await?.remove(0).row;
    assert!(oldest.purpose.is_owed() && oldest.foreign_id.is_none());
    into.log.erase(&romeo()).await?;
    assert_eq!(found(romeo()).await?, []);
    Ok(())
}
