//! Conformance tests for stored messages that await delivery (called *owed* in the code).

use super::{
    add, all_owed, archive, fill, ids, message, owed, romeo, row, with_correspondent, with_purpose,
};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    MessageLog, MessageLogPagingExt as _, MessageRow, MessageStoragePurpose, PAGE_BYTES,
    StoredMessageId,
};

/// Undelivered messages are read oldest first, in pages.
pub async fn owed_rows_are_read_in_order_and_in_pages(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let mut expected = Vec::new();
    for mark in 0..5 {
        let routed = MessageStoragePurpose::Both(vec![format!("resource {mark}")]);
        let waiting = with_purpose(message(2 * mark), &routed);
        let id = add(log, waiting.clone()).await?;
        expected.extend(row(&waiting, id));
        add(log, message(2 * mark + 1)).await?;
    }
    let mut read = Vec::new();
    for size in [2, 2, 1, 0] {
        let after = read.last().map(|row: &MessageRow| row.id);
        let page = log.read_owed(&romeo(), after, 2).await?;
        assert_eq!(page.len(), size);
        read.extend(page);
    }
    assert_eq!(read, expected);
    Ok(())
}

/// A page of undelivered messages is filled up to its limit on messages or bytes. Only payloads
/// count towards the byte limit, and a replaced payload counts with its new size.
pub async fn an_owed_page_below_its_limits_is_the_last(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let mut all = Vec::new();
    for mark in 0..20 {
        let mut large = with_purpose(message(mark), &owed());
        large.payload = vec![b'x'; PAGE_BYTES / 16 - 1].into();
        all.push(add(log, large).await?);
    }
    let read = log.read_owed(&romeo(), None, 100).await?;
    assert_eq!(read.len(), 17);
    assert_eq!(log.owed_rows(&romeo(), all.clone()).await?.len(), 17);
    for id in all.iter().take(8) {
        assert!(log.replace(&romeo(), *id, "a tombstone".into()).await?);
    }
    assert_eq!(ids(&log.read_owed(&romeo(), None, 100).await?), all);
    Ok(())
}

/// A message stops awaiting delivery as soon as it is confirmed. Messages can be confirmed in any
/// order.
pub async fn a_confirmed_row_is_not_owed(log: &impl MessageLog) -> Result<(), StoreError> {
    let mut waiting: Vec<StoredMessageId> = Vec::new();
    for mark in 0..10 {
        waiting.push(add(log, with_purpose(message(mark), &owed())).await?);
    }
    for confirmed in [vec![7], vec![0, 1], vec![], vec![5, 2, 7]] {
        let rows = confirmed
            .iter()
            .filter_map(|nth| waiting.get(*nth))
            .copied();
        log.confirm(&romeo(), rows.collect()).await?;
    }
    let left = [3, 4, 6, 8, 9].iter().filter_map(|nth| waiting.get(*nth));
    assert_eq!(all_owed(log).await?, left.copied().collect::<Vec<_>>());
    Ok(())
}

/// When the delivery of an archived message is confirmed, the message stays in the archive and no
/// longer awaits delivery.
pub async fn a_confirmed_row_stays_in_the_archive(log: &impl MessageLog) -> Result<(), StoreError> {
    let purpose = MessageStoragePurpose::Both(vec!["orchard".to_owned()]);
    let id = add(log, with_purpose(message(0), &purpose)).await?;
    log.confirm(&romeo(), vec![id]).await?;
    assert_eq!(log.rows(&romeo(), vec![id]).await?, [row(&message(0), id)]);
    assert_eq!(all_owed(log).await?, []);
    Ok(())
}

/// A message that is stored only for delivery, as when archiving is off, is not in the archive.
pub async fn a_row_that_is_only_owed_is_not_in_the_archive(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let id = add(log, with_purpose(message(0), &owed())).await?;
    let archived = fill_after(log).await?;
    assert_eq!(archive(log).await?, archived);
    assert_eq!(all_owed(log).await?, [id]);
    assert_eq!(log.rows(&romeo(), vec![id]).await?, [None]);
    log.confirm(&romeo(), vec![id]).await?;
    assert_eq!(all_owed(log).await?, []);
    assert_eq!(archive(log).await?, archived);
    Ok(())
}

async fn fill_after(log: &impl MessageLog) -> Result<Vec<StoredMessageId>, StoreError> {
    Ok(vec![
        add(log, message(1)).await?,
        add(log, message(2)).await?,
    ])
}

/// The log reports the total size of the undelivered messages, so that a quota can be enforced.
pub async fn the_size_of_owed_rows_is_reported(log: &impl MessageLog) -> Result<(), StoreError> {
    assert_eq!(log.owed_bytes(&romeo()).await?, 0);
    let mut large = with_purpose(message(0), &owed());
    large.payload = vec![b'x'; 100_000].into();
    let first = add(log, large).await?;
    add(
        log,
        with_purpose(message(1), &MessageStoragePurpose::Both(Vec::new())),
    )
    .await?;
    add(log, message(2)).await?;
    let both = log.owed_bytes(&romeo()).await?;
    assert!((100_000..101_000).contains(&both), "{both}");
    log.confirm(&romeo(), vec![first]).await?;
    let left = log.owed_bytes(&romeo()).await?;
    assert!((1..1000).contains(&left), "{left}");
    Ok(())
}

/// Offline message headers can be listed without their payloads (XEP-0013 §2.3).
pub async fn owed_rows_are_listed_without_their_payloads(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    add(log, message(9)).await?;
    for (mark, with) in (0..).zip(["juliet@capulet.example/balcony", "nurse@capulet.example"]) {
        add(
            log,
            with_correspondent(with_purpose(message(mark), &owed()), with),
        )
        .await?;
    }
    let rows = log.read_owed(&romeo(), None, 10).await?;
    let headers: Vec<_> = rows.into_iter().map(MessageRow::into_header).collect();
    assert_eq!(log.list_owed(&romeo(), None, 10).await?, headers);
    assert_eq!(
        log.list_owed(&romeo(), None, 1).await?,
        headers.get(..1).unwrap_or_default()
    );
    let after = headers.first().map(|header| header.id);
    assert_eq!(
        log.list_owed(&romeo(), after, 10).await?,
        headers.get(1..).unwrap_or_default()
    );
    Ok(())
}

/// Undelivered messages are found by id, whether or not they are archived (XEP-0013 §2.4).
pub async fn owed_rows_are_found_by_their_ids(log: &impl MessageLog) -> Result<(), StoreError> {
    let (waiting, both) = (
        with_purpose(message(0), &owed()),
        with_purpose(message(1), &MessageStoragePurpose::Both(Vec::new())),
    );
    let first = add(log, waiting.clone()).await?;
    let second = add(log, both.clone()).await?;
    let archived = add(log, message(2)).await?;
    let guessed = StoredMessageId::from_halves(first.order(), !first.salt());
    let wanted = vec![second, archived, guessed, first];
    let expected = [row(&both, second), None, None, row(&waiting, first)];
    assert_eq!(log.owed_rows(&romeo(), wanted).await?, expected);
    log.confirm(&romeo(), vec![second]).await?;
    assert_eq!(log.owed_rows(&romeo(), vec![second]).await?, [None]);
    Ok(())
}

/// Confirming delivery changes nothing if the message is unknown, was never awaiting delivery, or
/// is already confirmed.
pub async fn confirming_an_unowed_id_changes_nothing(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let nobody = StoredMessageId::next(None, 0, 0);
    log.confirm(&romeo(), vec![nobody]).await?;
    let archived = fill(log, 3).await?;
    let waiting = add(log, with_purpose(message(3), &owed())).await?;
    let guessed = StoredMessageId::from_halves(waiting.order(), !waiting.salt());
    let mut confirmed = archived.clone();
    confirmed.extend([nobody, guessed]);
    log.confirm(&romeo(), confirmed).await?;
    assert_eq!(ids(&log.read_owed(&romeo(), None, 10).await?), [waiting]);
    assert_eq!(archive(log).await?, archived);
    Ok(())
}
