//! Conformance tests for archive queries.

use rookery_stanza::Jid;

use super::{
    HOUR, START, add, archive, fill, ids, jid, matching, message, owed, page, romeo, row,
    with_correspondent, with_purpose,
};
use crate::{MessageLogTestExt as _, MessageRowWithoutId};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    ArchiveFilter, ArchiveIdRange, ArchivePageDirection, ArchivePageQuery, ArchivePageResult,
    MessageIdDigest, MessageLog, MessageLogPagingExt as _, MessageStoragePurpose, PAGE_BYTES,
    StoredMessageId,
};

/// Paging forwards or backwards through the archive returns every message exactly once.
pub async fn paging_covers_the_archive_in_both_directions(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let all = fill(log, 7).await?;
    let mut forward: Vec<StoredMessageId> = Vec::new();
    for (size, complete) in [(3, false), (3, false), (1, true)] {
        let query = ArchivePageQuery {
            after: forward.last().copied(),
            limit: 3,
            ..ArchivePageQuery::default()
        };
        let page = page(log, query).await?;
        assert_eq!((page.rows.len(), page.complete), (size, complete));
        forward.extend(ids(&page.rows));
    }
    assert_eq!(forward, all);

    let mut backward: Vec<StoredMessageId> = Vec::new();
    for (size, complete) in [(3, false), (3, false), (1, true)] {
        let query = ArchivePageQuery {
            before: backward.first().copied(),
            end: ArchivePageDirection::Newest,
            limit: 3,
            ..ArchivePageQuery::default()
        };
        let page = page(log, query).await?;
        assert_eq!((page.rows.len(), page.complete), (size, complete));
        backward.splice(0..0, ids(&page.rows));
    }
    assert_eq!(backward, all);
    Ok(())
}

/// A page ends at about the byte limit, even if more messages were requested, and is then marked as
/// incomplete.
pub async fn a_page_of_large_messages_has_fewer_rows(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let all: Vec<MessageRowWithoutId> = (0..40)
        .map(|mark| {
            let mut message = message(mark);
            message.payload = vec![b'x'; PAGE_BYTES / 16 + 1].into();
            message.purpose = MessageStoragePurpose::Both(Vec::new());
            message
        })
        .collect();
    log.append_drafts(all).await?;
    let mut seen = 0;
    for end in [ArchivePageDirection::Oldest, ArchivePageDirection::Newest] {
        let (mut after, mut before) = (None, None);
        for (size, complete) in [(16, false), (16, false), (8, true)] {
            let query = ArchivePageQuery {
                after,
                before,
                end,
                limit: 250,
                ..ArchivePageQuery::default()
            };
            let page = page(log, query).await?;
            assert_eq!((page.rows.len(), page.complete), (size, complete));
            seen += page.rows.len();
            match end {
                ArchivePageDirection::Oldest => after = page.rows.last().map(|row| row.id),
                ArchivePageDirection::Newest => before = page.rows.first().map(|row| row.id),
            }
        }
    }
    assert_eq!(seen, 80, "everything from either end");
    let mut after = None;
    for size in [16, 16, 8, 0] {
        let rows = log.read_owed(&romeo(), after, 250).await?;
        assert_eq!(rows.len(), size);
        after = rows.last().map(|row| row.id).or(after);
    }
    let all = log.list_owed(&romeo(), None, 250).await?;
    assert_eq!(all.len(), 40);
    let all: Vec<StoredMessageId> = all.into_iter().map(|header| header.id).collect();
    assert_eq!(log.rows(&romeo(), all.clone()).await?.len(), 16);
    assert_eq!(log.owed_rows(&romeo(), all).await?.len(), 16);
    Ok(())
}

/// A page holds only messages between its `after` and `before` ids. A request for zero messages
/// still reports whether any match (RSM, XEP-0059 §2.7).
pub async fn a_page_stays_between_its_cursors(log: &impl MessageLog) -> Result<(), StoreError> {
    let all = fill(log, 6).await?;
    let [first, second, third, fourth, .., last] = all.as_slice() else {
        return Err(StoreError::Corrupt("not six".to_owned()));
    };
    for end in [ArchivePageDirection::Oldest, ArchivePageDirection::Newest] {
        let between = |after: &StoredMessageId, before: &StoredMessageId, limit| ArchivePageQuery {
            after: Some(*after),
            before: Some(*before),
            end,
            limit,
            ..ArchivePageQuery::default()
        };
        let found = page(log, between(first, fourth, 2)).await?;
        assert_eq!(ids(&found.rows), [*second, *third]);
        assert!(found.complete);
        let found = page(log, between(first, last, 0)).await?;
        assert_eq!((found.rows.len(), found.complete), (0, false));
        let found = page(log, between(first, second, 0)).await?;
        assert_eq!((found.rows.len(), found.complete), (0, true));
        let found = page(log, between(fourth, first, 5)).await?;
        assert_eq!((found.rows.len(), found.complete), (0, true));
    }
    Ok(())
}

/// A page request whose `after` or `before` id is not in the archive is rejected. The client gets
/// `item-not-found` (XEP-0313 §4.1.3, §4.4).
pub async fn an_unknown_page_cursor_is_rejected(log: &impl MessageLog) -> Result<(), StoreError> {
    fill(log, 3).await?;
    let waiting = add(log, with_purpose(message(3), &owed())).await?;
    for id in [StoredMessageId::next(None, START, 1), waiting] {
        let (after, before) = (Some(id), Some(id));
        let queries = [
            ArchivePageQuery {
                after,
                ..ArchivePageQuery::default()
            },
            ArchivePageQuery {
                before,
                ..ArchivePageQuery::default()
            },
        ];
        for query in queries {
            assert_eq!(
                log.page(&romeo(), query).await?,
                ArchivePageResult::NoSuchRow(id)
            );
        }
    }
    Ok(())
}

/// A cursor only marks a position. Its message may be of any size and need not match the filter, and its neighbours may
/// have the next sort keys.
pub async fn any_archived_message_is_a_cursor(log: &impl MessageLog) -> Result<(), StoreError> {
    let mut all = Vec::new();
    for mark in 0..5 {
        let mut message = message(mark);
        message.received = START;
        if mark == 2 {
            message = with_correspondent(message, "nurse@capulet.example");
            message.payload = vec![b'x'; PAGE_BYTES].into();
        }
        all.push(add(log, message).await?);
    }
    let [first, second, cursor, fourth, fifth] = all[..] else {
        return Err(StoreError::Corrupt("not five".to_owned()));
    };
    let unknown = [0, cursor.order(), u64::MAX >> 1, u64::MAX]
        .map(|order| StoredMessageId::from_halves(order, !cursor.salt()));
    for with in [None, Some(jid("juliet@capulet.example"))] {
        for (end, beyond) in [
            (ArchivePageDirection::Oldest, [fourth, fifth]),
            (ArchivePageDirection::Newest, [second, first]),
        ] {
            let from = |id, limit| ArchivePageQuery {
                filter: by(with.clone(), None, None),
                after: (end == ArchivePageDirection::Oldest).then_some(id),
                before: (end == ArchivePageDirection::Newest).then_some(id),
                end,
                limit,
            };
            for limit in [0, 1, 2, 3, usize::MAX] {
                let mut expected: Vec<_> = beyond.into_iter().take(limit).collect();
                expected.sort();
                let found = page(log, from(cursor, limit)).await?;
                assert_eq!((ids(&found.rows), found.complete), (expected, limit >= 2));
            }
            for id in unknown {
                let found = log.page(&romeo(), from(id, 2)).await?;
                assert_eq!(found, ArchivePageResult::NoSuchRow(id));
            }
        }
    }
    Ok(())
}

/// A message is not found by an id that has the right timestamp but the wrong random half (salt),
/// so ids cannot be guessed.
pub async fn a_row_id_with_the_wrong_salt_is_not_found(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    let id = add(log, message(0)).await?;
    let guessed = StoredMessageId::from_halves(id.order(), id.salt() ^ 1);
    assert_eq!(log.rows(&romeo(), vec![guessed]).await?, [None]);
    let after = ArchivePageQuery {
        after: Some(guessed),
        ..ArchivePageQuery::default()
    };
    assert_eq!(
        log.page(&romeo(), after).await?,
        ArchivePageResult::NoSuchRow(guessed)
    );
    assert!(!log.replace(&romeo(), guessed, "gone".into()).await?);
    Ok(())
}

/// Filtering the archive by a bare JID matches all of its resources; a full JID matches only itself
/// (XEP-0313 §4.1.1).
pub async fn rows_are_found_by_correspondent(log: &impl MessageLog) -> Result<(), StoreError> {
    let correspondents = [
        "juliet@capulet.example/balcony",
        "juliet@capulet.example",
        "juliet@capulet.example/chamber",
        "capulet.example",
        "nurse@capulet.example/balcony",
    ];
    let mut found = vec![Vec::new(); correspondents.len()];
    for mark in 0..20 {
        for (count, with) in (0..).zip(correspondents) {
            let number = mark * 5 + count;
            let id = add(log, with_correspondent(message(number), with)).await?;
            if let Some(found) = found.get_mut(usize::try_from(count).unwrap_or_default()) {
                found.push(id);
            }
        }
    }
    let [balcony, bare, chamber, host, nurse] = found.as_slice() else {
        return Err(StoreError::Corrupt("not five".to_owned()));
    };
    let mut juliet = [balcony.as_slice(), bare, chamber].concat();
    juliet.sort();
    for (with, expected) in [
        ("juliet@capulet.example", &juliet),
        ("juliet@capulet.example/balcony", balcony),
        ("juliet@capulet.example/chamber", chamber),
        ("capulet.example", host),
        ("nurse@capulet.example", nurse),
        ("nurse@capulet.example/balcony", nurse),
        ("nurse@capulet.example/chamber", &Vec::new()),
        ("capulet.example/balcony", &Vec::new()),
    ] {
        let filter = by(Some(jid(with)), None, None);
        assert_eq!(&matching(log, filter.clone()).await?, expected, "{with}");
        let query = ArchivePageQuery {
            filter,
            end: ArchivePageDirection::Newest,
            limit: 3,
            ..ArchivePageQuery::default()
        };
        let newest = expected.iter().skip(expected.len().saturating_sub(3));
        assert_eq!(
            ids(&page(log, query).await?.rows),
            newest.copied().collect::<Vec<_>>()
        );
    }
    Ok(())
}

fn by(with: Option<Jid>, start: Option<u64>, end: Option<u64>) -> ArchiveFilter {
    ArchiveFilter { with, start, end }
}

/// The `start` and `end` times of an archive filter are both inclusive (XEP-0313 §4.1.2).
pub async fn rows_are_found_by_time(log: &impl MessageLog) -> Result<(), StoreError> {
    let all = fill(log, 10).await?;
    let between =
        |from: usize, to: usize| all.iter().take(to).skip(from).copied().collect::<Vec<_>>();
    for (start, end, expected) in [
        (Some(START + 3), None, between(3, 10)),
        (None, Some(START + 3), between(0, 4)),
        (Some(START + 2), Some(START + 5), between(2, 6)),
        (Some(START + 5), Some(START + 2), Vec::new()),
        (Some(u64::MAX), None, Vec::new()),
        (Some(0), Some(u64::MAX), all.clone()),
    ] {
        assert_eq!(matching(log, by(None, start, end)).await?, expected);
        let juliet = Some(jid("juliet@capulet.example"));
        assert_eq!(matching(log, by(juliet, start, end)).await?, expected);
    }
    Ok(())
}

/// Time filters compare a message's receive time, which clients see (XEP-0313 §4.1.2). They do not
/// use the timestamp in its id, which is later if the clock was set back.
pub async fn time_filters_use_the_receive_time(log: &impl MessageLog) -> Result<(), StoreError> {
    let times = [
        0,
        10,
        HOUR,
        HOUR + 5,
        20,
        25,
        HOUR / 2,
        3 * HOUR,
        2 * HOUR,
        4 * HOUR,
    ];
    let mut all = Vec::new();
    for (mark, time) in (0..).zip(times) {
        let mut message = message(mark);
        message.received = START + time;
        all.push((time, add(log, message).await?));
    }
    assert!(all.is_sorted_by_key(|(_, id)| *id));
    let ends = [
        None,
        Some(0),
        Some(20),
        Some(HOUR),
        Some(2 * HOUR),
        Some(9 * HOUR),
    ];
    for (start, end) in ends.iter().flat_map(|start| ends.map(|end| (*start, end))) {
        let is_between = |time| start <= Some(time) && end.is_none_or(|end| time <= end);
        let matching = all.iter().filter(|(time, _)| is_between(*time));
        let expected: Vec<StoredMessageId> = matching.map(|(_, id)| *id).collect();
        let at = |time: Option<u64>| time.map(|time| START + time);
        for with in [
            None,
            Some("juliet@capulet.example"),
            Some("juliet@capulet.example/balcony"),
        ] {
            let filter = by(with.map(jid), at(start), at(end));
            assert_eq!(
                self::matching(log, filter.clone()).await?,
                expected,
                "{filter:?}"
            );
            let count = log.count(&romeo(), filter.clone(), 100).await?;
            assert_eq!(count, expected.len(), "{filter:?}");
            let query = ArchivePageQuery {
                filter,
                end: ArchivePageDirection::Newest,
                limit: 2,
                ..ArchivePageQuery::default()
            };
            let newest = expected.iter().skip(expected.len().saturating_sub(2));
            let newest: Vec<StoredMessageId> = newest.copied().collect();
            assert_eq!(ids(&page(log, query).await?.rows), newest);
        }
    }
    Ok(())
}

/// The count of archived messages is exact, but stops at the given limit.
pub async fn rows_are_counted_up_to_a_limit(log: &impl MessageLog) -> Result<(), StoreError> {
    fill(log, 10).await?;
    add(log, with_purpose(message(10), &owed())).await?;
    let count = async |filter, limit| log.count(&romeo(), filter, limit).await;
    assert_eq!(count(ArchiveFilter::default(), 100).await?, 10);
    assert_eq!(count(ArchiveFilter::default(), 4).await?, 4);
    let juliet = by(
        Some(jid("juliet@capulet.example")),
        Some(START + 2),
        Some(START + 4),
    );
    assert_eq!(count(juliet, 100).await?, 3);
    Ok(())
}

/// Messages that are read by id are returned in the order of the requested ids (XEP-0313 §4.1.3).
pub async fn rows_are_found_by_their_ids(log: &impl MessageLog) -> Result<(), StoreError> {
    let all = fill(log, 3).await?;
    let nobody = StoredMessageId::next(None, 0, 0);
    let wanted = all.iter().rev().copied().chain([nobody]).collect();
    let rows = log.rows(&romeo(), wanted).await?;
    let expected = (0..).zip(&all).map(|(mark, id)| row(&message(mark), *id));
    let mut expected: Vec<_> = expected.collect();
    expected.reverse();
    expected.push(None);
    assert_eq!(rows, expected);
    Ok(())
}

/// `span` returns the ids of the oldest and the newest archived message, and ignores messages that
/// are stored only for delivery.
pub async fn the_span_has_the_first_and_last_archived_ids(
    log: &impl MessageLog,
) -> Result<(), StoreError> {
    assert_eq!(log.span(&romeo()).await?, None);
    add(log, with_purpose(message(100), &owed())).await?;
    assert_eq!(log.span(&romeo()).await?, None);
    let all = fill(log, 1).await?;
    let first = all.first().copied();
    let span = |first, last| Some(ArchiveIdRange { first, last });
    assert_eq!(log.span(&romeo()).await?, first.and_then(|id| span(id, id)));
    let last = add(log, message(101)).await?;
    add(log, with_purpose(message(102), &owed())).await?;
    assert_eq!(
        log.span(&romeo()).await?,
        first.and_then(|first| span(first, last))
    );
    assert_eq!(archive(log).await?.len(), 2);
    Ok(())
}

/// Messages are found by the `id` attribute that their sender gave them, as a retraction requires
/// (XEP-0424 §4). Results are newest first, because a sender may reuse an id.
pub async fn rows_are_found_by_origin_id(log: &impl MessageLog) -> Result<(), StoreError> {
    let (juliet, nurse) = (super::juliet(), jid("nurse@capulet.example").bare());
    let origin = MessageIdDigest::of("message 1");
    let first = add(log, message(1)).await?;
    add(log, message(2)).await?;
    let mut again = with_correspondent(message(3), "juliet@capulet.example");
    again.origin = Some(origin);
    let second = add(log, again).await?;
    let mut waiting = with_purpose(message(4), &owed());
    waiting.origin = Some(origin);
    add(log, waiting).await?;
    let mut nurses = with_correspondent(message(5), "nurse@capulet.example/kitchen");
    nurses.origin = None;
    add(log, nurses).await?;
    let found = log.by_origin(&romeo(), &juliet, origin, 10).await?;
    assert_eq!(ids(&found), [second, first]);
    assert_eq!(found.last(), row(&message(1), first).as_ref());
    let found = log.by_origin(&romeo(), &juliet, origin, 1).await?;
    assert_eq!(ids(&found), [second]);
    assert_eq!(log.by_origin(&romeo(), &nurse, origin, 10).await?, []);
    let unknown = MessageIdDigest::of("message 9");
    assert_eq!(log.by_origin(&romeo(), &juliet, unknown, 10).await?, []);
    assert_eq!(log.by_origin(&juliet, &romeo(), origin, 10).await?, []);
    Ok(())
}
