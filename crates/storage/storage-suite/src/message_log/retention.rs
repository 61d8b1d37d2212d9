//! Conformance tests for replacement, retention and erasure.

use super::{
    HOUR, START, add, all_owed, archive, fill, juliet, message, open, owed, romeo, row,
    with_purpose,
};
use crate::{MessageLogTestExt as _, MessageRowWithoutId};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    AppendOutcome, LastIdAndUndeliveredCount, MessageLog, MessageLogOpenOutcome,
    MessageLogPagingExt as _, MessageRetention, MessageStoragePurpose, RetentionOutcome,
    StoredMessageId,
};

/// A retraction (XEP-0424 §5) replaces the message's payload but not its metadata, and does not
/// affect the other account's copy of the message.
pub async fn a_tombstone_replaces_only_the_payload(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let mut original = with_purpose(
        message(0),
        &MessageStoragePurpose::Both(vec!["orchard".to_owned()]),
    );
    let juliets = MessageRowWithoutId {
        account: juliet(),
        ..message(0)
    };
    let romeos = &add(log, original.clone()).await?;
    let juliets = &add(log, juliets).await?;
    assert!(log.replace(&romeo(), *romeos, "a tombstone".into()).await?);
    original.payload = "a tombstone".into();
    let read = log.rows(&romeo(), vec![*romeos]).await?;
    assert_eq!(read, [row(&original, *romeos)]);
    assert_eq!(log.read_owed(&romeo(), None, 10).await?.len(), 1);
    let read = log.rows(&juliet(), vec![*juliets]).await?;
    assert_eq!(read, [row(&message(0), *juliets)]);

    let nobody = StoredMessageId::next(None, 0, 0);
    assert!(!log.replace(&romeo(), nobody, "no row".into()).await?);
    let waiting = add(log, with_purpose(message(1), &owed())).await?;
    assert!(log.replace(&romeo(), waiting, "owed".into()).await?);
    log.confirm(&romeo(), vec![waiting]).await?;
    assert!(!log.replace(&romeo(), waiting, "not kept".into()).await?);
    Ok(())
}

/// A message at either end or in the middle can be taken out of the archive. That does not end its delivery.
pub async fn any_message_can_leave_the_archive_and_stays_owed(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let mut left = fill(log, 5).await?;
    let owed = add(
        log,
        with_purpose(message(5), &MessageStoragePurpose::Both(Vec::new())),
    )
    .await?;
    left.push(owed);
    let wrong_salt = StoredMessageId::from_halves(owed.order(), !owed.salt());
    assert_eq!(log.unarchive(&romeo(), &[wrong_salt]).await?, 0);
    assert_eq!(log.unarchive(&juliet(), &left).await?, 0);
    for index in [2, 4, 0, 1, 1, 0] {
        let id = left.remove(index);
        assert_eq!(log.unarchive(&romeo(), &[id]).await?, 1);
        assert_eq!(log.unarchive(&romeo(), &[id]).await?, 0);
        assert_eq!(archive(log).await?, left);
        let span = log.span(&romeo()).await?.map(|it| (it.first, it.last));
        assert_eq!(span, left.first().copied().zip(left.last().copied()));
        let sizes = log.sizes(&[romeo()]).await?;
        assert_eq!(
            sizes.first().map(|it| (it.archived, it.tail.owed)),
            Some((left.len() as u64, 1))
        );
    }
    let waiting = log.read_owed(&romeo(), None, 10).await?;
    assert_eq!(
        waiting.first().map(|it| (it.id, it.purpose.is_archived())),
        Some((owed, false))
    );
    let later = [add(log, message(6)).await?, add(log, message(7)).await?];
    assert_eq!(archive(log).await?, later);
    assert_eq!(log.unarchive(&romeo(), &later).await?, 2);
    Ok(())
}

/// Retention removes messages from the archive when they exceed the maximum age.
pub async fn retention_removes_rows_over_the_age_limit(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let all = fill(log, 6).await?;
    let retention = MessageRetention {
        max_archived_age: HOUR,
        ..MessageRetention::forever(START + 4 + HOUR)
    };
    let trimmed = log.trim(&romeo(), retention, 100).await?;
    let expected = RetentionOutcome {
        removed: 4,
        ..RetentionOutcome::default()
    };
    assert_eq!(trimmed, expected);
    let left: Vec<StoredMessageId> = all.iter().skip(4).copied().collect();
    assert_eq!(archive(log).await?, left);
    let again = log.trim(&romeo(), retention, 100).await?;
    assert_eq!(again, RetentionOutcome::default());
    Ok(())
}

/// Retention removes the oldest messages when the archive exceeds its maximum number of messages.
pub async fn retention_removes_rows_over_the_row_limit(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let all = fill(log, 6).await?;
    add(log, with_purpose(message(6), &owed())).await?;
    let retention = MessageRetention {
        max_archived_rows: 2,
        ..MessageRetention::forever(START)
    };
    assert_eq!(log.trim(&romeo(), retention, 100).await?.removed, 4);
    let left: Vec<StoredMessageId> = all.iter().skip(4).copied().collect();
    assert_eq!(archive(log).await?, left);
    let none = MessageRetention {
        max_archived_rows: 0,
        ..retention
    };
    assert_eq!(log.trim(&romeo(), none, 100).await?.removed, 2);
    assert_eq!(archive(log).await?, []);
    Ok(())
}

/// Archive retention does not drop undelivered messages.
pub async fn a_row_trimmed_from_the_archive_stays_owed(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let both = MessageStoragePurpose::Both(vec!["orchard".to_owned()]);
    let id = add(log, with_purpose(message(0), &both)).await?;
    let retention = MessageRetention {
        max_archived_age: HOUR,
        max_archived_rows: 0,
        ..MessageRetention::forever(START + 5 * HOUR)
    };
    let expected = RetentionOutcome {
        removed: 1,
        ..RetentionOutcome::default()
    };
    assert_eq!(log.trim(&romeo(), retention, 100).await?, expected);
    assert_eq!(archive(log).await?, []);
    let still = with_purpose(
        message(0),
        &MessageStoragePurpose::Delivery(vec!["orchard".to_owned()]),
    );
    let read = log.read_owed(&romeo(), None, 10).await?;
    assert_eq!(read.first(), row(&still, id).as_ref());
    Ok(())
}

/// Retention drops expired undelivered messages, and counts those that are not archived as lost.
pub async fn an_expired_owed_row_is_counted_as_lost(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    add(log, with_purpose(message(0), &owed())).await?;
    let both = add(
        log,
        with_purpose(message(1), &MessageStoragePurpose::Both(Vec::new())),
    )
    .await?;
    let young = add(log, with_purpose(message(10), &owed())).await?;
    let retention = MessageRetention {
        max_owed_age: HOUR,
        ..MessageRetention::forever(START + 5 + HOUR)
    };
    let expected = RetentionOutcome {
        lost: 1,
        ..RetentionOutcome::default()
    };
    assert_eq!(log.trim(&romeo(), retention, 100).await?, expected);
    assert_eq!(all_owed(log).await?, [young]);
    assert_eq!(archive(log).await?, [both]);
    Ok(())
}

/// An expired undelivered message counts as lost only if it is not in the archive after that retention step.
pub async fn a_row_that_is_still_in_the_archive_is_not_lost(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let both = MessageStoragePurpose::Both(Vec::new());
    add(log, with_purpose(message(0), &both)).await?;
    let mut retention = MessageRetention {
        max_owed_age: HOUR,
        ..MessageRetention::forever(START + 2 * HOUR)
    };
    let nothing = RetentionOutcome::default();
    assert_eq!(log.trim(&romeo(), retention, 100).await?, nothing);
    assert_eq!(
        (all_owed(log).await?, archive(log).await?.len()),
        (vec![], 1)
    );
    retention.max_archived_age = HOUR;
    let removed = RetentionOutcome {
        removed: 1,
        ..nothing
    };
    assert_eq!(log.trim(&romeo(), retention, 100).await?, removed);
    add(log, with_purpose(message(1), &both)).await?;
    let lost = RetentionOutcome { lost: 1, ..removed };
    assert_eq!(log.trim(&romeo(), retention, 100).await?, lost);
    Ok(())
}

/// Each retention step removes at most `limit` messages, and reports whether more are due.
pub async fn retention_trims_in_bounded_steps(log: &impl MessageLog) -> Result<(), StoreError> {
    fill(log, 10).await?;
    let retention = MessageRetention {
        max_archived_rows: 1,
        ..MessageRetention::forever(START)
    };
    let mut steps = Vec::new();
    loop {
        let step = log.trim(&romeo(), retention, 4).await?;
        steps.push(step.removed);
        if !step.has_more {
            break;
        }
    }
    assert_eq!(steps, [4, 4, 1]);
    assert_eq!(archive(log).await?.len(), 1);
    Ok(())
}

/// A message id is never reused, even if retention has emptied the log and the clock is set back.
pub async fn row_ids_increase_after_all_rows_are_trimmed(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let last = fill(log, 3).await?.last().copied();
    let retention = MessageRetention {
        max_archived_age: 0,
        ..MessageRetention::forever(START + 5 * HOUR)
    };
    assert_eq!(log.trim(&romeo(), retention, 100).await?.removed, 3);
    let mut early = message(9);
    early.received = 0;
    let next = add(log, early).await?;
    assert!(last < Some(next), "{next} comes after {last:?}");
    Ok(())
}

/// Erasing a message log removes its archived and undelivered messages, its epoch (fencing token)
/// and its deduplication ids.
pub async fn an_erased_log_is_gone(log: &impl MessageLog) -> Result<(), StoreError> {
    fill(log, 3).await?;
    add(log, with_purpose(message(3), &owed())).await?;
    open(log, 5).await?;
    log.erase(&romeo()).await?;
    assert_eq!(archive(log).await?, []);
    assert_eq!(all_owed(log).await?, []);
    assert_eq!(log.span(&romeo()).await?, None);
    assert_eq!(log.list_logs("montague.example", None, 10).await?, []);
    let answer = log.append_drafts(vec![message(0)]).await?;
    assert!(
        matches!(answer.as_slice(), [AppendOutcome::Stored(_)]),
        "{answer:?}"
    );
    assert_eq!(archive(log).await?.len(), 1);
    let MessageLogOpenOutcome::Home(LastIdAndUndeliveredCount { owed: 0, .. }) =
        open(log, 1).await?
    else {
        return Err(StoreError::Corrupt("something is left".to_owned()));
    };
    Ok(())
}

/// The accounts of a host that have a message log are listed in pages, sorted by localpart.
pub async fn logs_are_listed_by_host_in_pages(log: &impl MessageLog) -> Result<(), StoreError> {
    let names = ["b@a.example", "a@a.example", "a@b.example", "c@a.example"];
    for (mark, name) in (0..).zip(names) {
        let mut message = message(mark);
        message.account = super::jid(name).bare();
        add(log, message).await?;
    }
    log.open(&super::jid("d@a.example").bare(), 3).await?;
    let names = async |after, limit| -> Result<Vec<String>, StoreError> {
        let logs = log.list_logs("a.example", after, limit).await?;
        Ok(logs.iter().map(ToString::to_string).collect())
    };
    assert_eq!(names(None, 2).await?, ["a@a.example", "b@a.example"]);
    assert_eq!(names(Some("b"), 10).await?, ["c@a.example", "d@a.example"]);
    Ok(())
}
