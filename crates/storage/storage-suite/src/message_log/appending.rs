//! Conformance tests for appending: ids, duplicates and fencing.

use bytes::Bytes;

use super::{
    HOUR, START, add, all_owed, archive, fill, jid, juliet, message, open, owed, page, romeo, row,
    with_purpose,
};
use crate::{MessageLogTestExt as _, MessageRowWithoutId};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    AppendOutcome, ArchivePageQuery, LastIdAndUndeliveredCount, MessageIdAssigner, MessageLog,
    MessageLogOpenOutcome, MessageLogPagingExt as _, MessageRetention, MessageStoragePurpose,
    NewMessageRow, StoredMessageId,
};

/// Every field and every payload byte is read back unchanged.
pub async fn appended_rows_are_read_back_unchanged(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let all: Vec<u8> = (0..=u8::MAX).cycle().take(300_000).collect();
    let routed = vec!["balcony".to_owned(), "ċhamber".to_owned()];
    let mut expected = Vec::new();
    for (mark, bytes) in (0..).zip([Vec::new(), vec![0], all]) {
        for (nth, purpose) in (0..).zip([
            MessageStoragePurpose::Archive,
            MessageStoragePurpose::Both(routed.clone()),
        ]) {
            let mut message = with_purpose(message(2 * mark + nth), &purpose);
            message.payload = Bytes::from(bytes.clone());
            message.ingress.session = u64::MAX;
            let id = add(log, message.clone()).await?;
            expected.extend(row(&message, id));
        }
    }
    let query = ArchivePageQuery {
        limit: 10,
        ..ArchivePageQuery::default()
    };
    assert_eq!(page(log, query).await?.rows, expected);
    Ok(())
}

/// Message ids keep increasing within a log, even if the clock is set back.
pub async fn row_ids_increase_when_the_clock_goes_back(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let mut ids = Vec::new();
    for (count, time) in (0..).zip([5 * HOUR, 0, 2, 5 * HOUR, 9 * HOUR, 1]) {
        let mut message = message(count);
        message.received = time;
        ids.push(add(log, message).await?);
    }
    assert!(ids.is_sorted_by(|a, b| a.order() < b.order()), "{ids:?}");
    assert_eq!(ids.first().map(|id| id.time()), Some(5 * HOUR));
    assert_eq!(archive(log).await?, ids);
    Ok(())
}

/// Appending a message again within an hour returns the id of the copy that is already stored.
pub async fn a_duplicate_append_returns_the_first_row_id(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let ids = fill(log, 3).await?;
    for (mark, id) in (0..).zip(&ids) {
        let mut again = message(mark);
        again.received += HOUR - 1000;
        let answer = log.append_drafts(vec![again]).await?;
        assert_eq!(answer, [AppendOutcome::Duplicate(*id)], "message {mark}");
    }
    assert_eq!(archive(log).await?, ids);
    // Duplicates are also detected within one batch. A message that arrives out of sequence (number
    // 3 after number 4) is not a duplicate.
    let (new, gap) = (message(4), message(3));
    let answers = log.append_drafts(vec![new.clone(), new, gap]).await?;
    let [
        AppendOutcome::Stored(first),
        AppendOutcome::Duplicate(second),
        AppendOutcome::Stored(_),
    ] = answers.as_slice()
    else {
        return Err(StoreError::Corrupt(format!("{answers:?}")));
    };
    assert_eq!(first, second);
    Ok(())
}

/// A duplicate is detected even if the original message was delivered and not archived, and so can
/// no longer be read.
pub async fn a_duplicate_is_detected_after_its_row_is_removed(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let message = with_purpose(message(0), &owed());
    let id = add(log, message.clone()).await?;
    log.confirm(&romeo(), vec![id]).await?;
    let now = START + HOUR - 1000;
    log.trim(&romeo(), MessageRetention::forever(now), 100)
        .await?;
    let answer = log.append_drafts(vec![message]).await?;
    assert_eq!(answer, [AppendOutcome::Duplicate(id)]);
    assert_eq!(all_owed(log).await?, [], "nothing is owed again");
    Ok(())
}

/// A message is not a duplicate if its deduplication id was last used more than an hour ago.
pub async fn an_ingress_id_is_forgotten_after_an_hour(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let first = add(log, message(0)).await?;
    let mut again = message(0);
    again.received += HOUR + 1;
    let second = add(log, again).await?;
    assert!(first < second);
    Ok(())
}

/// Duplicates are detected per account, so the same message can be stored for both its sender and
/// its recipient.
pub async fn deduplication_is_per_log(log: &impl MessageLog) -> Result<(), StoreError> {
    add(log, message(0)).await?;
    let mut other = message(0);
    other.account = juliet();
    add(log, other).await?;
    assert_eq!(archive(log).await?.len(), 1);
    Ok(())
}

/// One `append` call can store messages for several accounts.
pub async fn rows_of_one_request_go_to_several_logs(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let other = MessageRowWithoutId {
        account: juliet(),
        with: jid("romeo@montague.example/orchard"),
        purpose: owed(),
        ..message(0)
    };
    let results = log
        .append_drafts(vec![message(0), other.clone(), message(1)])
        .await?;
    let [
        AppendOutcome::Stored(romeos),
        AppendOutcome::Stored(juliets),
        AppendOutcome::Stored(next),
    ] = results[..]
    else {
        return Err(StoreError::Corrupt(format!("{results:?}")));
    };
    assert_eq!(archive(log).await?, [romeos, next]);
    let rows = log.read_owed(&juliet(), None, 10).await?;
    assert_eq!(rows.first(), row(&other, juliets).as_ref());
    Ok(())
}

/// `append` returns its results in the same order as the messages that it was given.
pub async fn append_results_are_in_row_order(log: &impl MessageLog) -> Result<(), StoreError> {
    let id = add(log, message(1)).await?;
    let mut fenced = message(3);
    fenced.epoch = 9;
    let (first, last) = (message(2), message(4));
    let answers = log
        .append_drafts(vec![first, message(1), fenced, last])
        .await?;
    let [
        first,
        AppendOutcome::Duplicate(repeat),
        AppendOutcome::Fenced { epoch: 0 },
        last,
    ] = answers.as_slice()
    else {
        return Err(StoreError::Corrupt(format!("{answers:?}")));
    };
    assert_eq!(*repeat, id);
    assert!(matches!((first, last), (AppendOutcome::Stored(a), AppendOutcome::Stored(b)) if a < b));
    Ok(())
}

/// A request may hold more messages than a backend writes at once, and duplicates of its own messages.
pub async fn duplicates_within_a_large_request_are_stored_once(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let thrice = (1..=50)
        .flat_map(|number| [number; 3])
        .map(|number| with_purpose(message(number), &owed()));
    let answers = log.append_drafts(thrice.collect()).await?;
    let rows = log.read_owed(&romeo(), None, 150).await?;
    let expected = rows.iter().flat_map(|row| {
        [
            AppendOutcome::Stored(row.id),
            AppendOutcome::Duplicate(row.id),
            AppendOutcome::Duplicate(row.id),
        ]
    });
    assert_eq!(answers, expected.collect::<Vec<_>>());
    log.confirm(&romeo(), rows.iter().skip(1).map(|row| row.id).collect())
        .await?;
    assert_eq!(log.tail(&romeo()).await?.owed, 1);
    Ok(())
}

/// An append is rejected unless it carries the epoch (fencing token) with which the message log was
/// last opened.
pub async fn appends_of_another_epoch_are_refused(log: &impl MessageLog) -> Result<(), StoreError> {
    let first = add(log, message(0)).await?;
    open(log, 5).await?;
    for epoch in [0, 4, 6] {
        let mut message = message(1);
        message.epoch = epoch;
        let answer = log.append_drafts(vec![message]).await?;
        assert_eq!(
            answer,
            [AppendOutcome::Fenced { epoch: 5 }],
            "epoch {epoch}"
        );
    }
    assert_eq!(archive(log).await?, [first]);
    let mut message = message(1);
    message.epoch = 5;
    let second = add(log, message).await?;
    assert_eq!(archive(log).await?, [first, second]);
    Ok(())
}

/// A message log cannot be opened with a lower epoch (fencing token) than before.
pub async fn an_older_home_cannot_open_a_log(log: &impl MessageLog) -> Result<(), StoreError> {
    let home = MessageLogOpenOutcome::Home(LastIdAndUndeliveredCount::default());
    assert_eq!(open(log, 5).await?, home);
    assert_eq!(
        open(log, 4).await?,
        MessageLogOpenOutcome::Fenced { epoch: 5 }
    );
    assert_eq!(open(log, 5).await?, home, "the same home may reopen");
    assert_eq!(open(log, u64::MAX >> 1).await?, home);
    Ok(())
}

/// Opening a message log returns its last message id and the number of undelivered messages.
pub async fn opening_a_log_returns_its_tail(log: &impl MessageLog) -> Result<(), StoreError> {
    let mut last = None;
    for mark in 0..4 {
        last = Some(add(log, with_purpose(message(mark), &owed())).await?);
    }
    assert_eq!(
        open(log, 1).await?,
        MessageLogOpenOutcome::Home(LastIdAndUndeliveredCount { last, owed: 4 })
    );
    log.confirm(&romeo(), last.into_iter().collect()).await?;
    assert_eq!(
        open(log, 2).await?,
        MessageLogOpenOutcome::Home(LastIdAndUndeliveredCount { last, owed: 3 })
    );
    Ok(())
}

/// `tail` returns the last message id and the number of undelivered messages without opening the
/// log. It also works for a log that was never written, or whose messages were all removed.
pub async fn the_tail_is_readable_without_opening_the_log(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    assert_eq!(
        log.tail(&romeo()).await?,
        LastIdAndUndeliveredCount::default()
    );
    assert_eq!(log.list_logs("montague.example", None, 10).await?, []);
    add(log, message(0)).await?;
    let first = add(log, with_purpose(message(1), &owed())).await?;
    let last = add(log, with_purpose(message(2), &owed())).await?;
    let tail = |owed| LastIdAndUndeliveredCount {
        last: Some(last),
        owed,
    };
    assert_eq!(log.tail(&romeo()).await?, tail(2));
    assert_eq!(
        log.tail(&juliet()).await?,
        LastIdAndUndeliveredCount::default()
    );
    log.confirm(&romeo(), vec![last]).await?;
    assert_eq!(log.tail(&romeo()).await?, tail(1));
    log.confirm(&romeo(), vec![first]).await?;
    log.trim(&romeo(), MessageRetention::forever(START + 2 * HOUR), 100)
        .await?;
    assert_eq!(log.tail(&romeo()).await?, tail(0));
    log.erase(&romeo()).await?;
    assert_eq!(
        log.tail(&romeo()).await?,
        LastIdAndUndeliveredCount::default()
    );
    Ok(())
}

/// Appending a duplicate leaves the stored message unchanged, even if only the duplicate is marked
/// as awaiting delivery.
pub async fn a_duplicate_changes_nothing(log: &impl MessageLog) -> Result<(), StoreError> {
    let first = add(log, message(1)).await?;
    let answer = log
        .append_drafts(vec![with_purpose(message(1), &owed())])
        .await?;
    assert_eq!(answer, [AppendOutcome::Duplicate(first)]);
    assert_eq!(all_owed(log).await?, []);
    Ok(())
}

/// A message is stored under the id that the caller gave it, or rejected if that id is not above
/// the log's last one. A duplicate is recognised whatever its id.
pub async fn a_row_is_refused_unless_its_id_is_above_the_last(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let first = StoredMessageId::order_at(START + 10) + 5;
    let id = |order| StoredMessageId::from_halves(order, u64::MAX);
    let rows = [
        (0, first),
        (1, first),
        (2, first - 1),
        (3, first - 6),
        (0, 0),
        (1, first + 1),
    ];
    let rows = rows.map(|(mark, order)| NewMessageRow {
        id: id(order),
        ..message(mark).into_row(&mut MessageIdAssigner::default())
    });
    let refused = AppendOutcome::OutOfOrder { last: id(first) };
    let (at, repeat) = (
        AppendOutcome::Stored(id(first)),
        AppendOutcome::Duplicate(id(first)),
    );
    let next = AppendOutcome::Stored(id(first + 1));
    let results = MessageLog::append(log, rows.into()).await?;
    assert_eq!(results, [at, refused, refused, refused, repeat, next]);
    assert_eq!(archive(log).await?, [id(first), id(first + 1)]);
    Ok(())
}

/// The logs of different accounts are independent.
pub async fn logs_of_different_accounts_are_isolated(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let ids: Vec<StoredMessageId> = fill(log, 3).await?;
    assert_eq!(log.span(&juliet()).await?, None);
    assert_eq!(log.read_owed(&juliet(), None, 10).await?, []);
    assert_eq!(log.rows(&juliet(), ids.clone()).await?, [None, None, None]);
    log.confirm(&juliet(), ids.clone()).await?;
    log.erase(&juliet()).await?;
    assert_eq!(archive(log).await?, ids);
    Ok(())
}
