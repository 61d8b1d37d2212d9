//! Takes the copies of a room's messages back from local accounts: mention notifications, and imported MUC/Sub wrappers.
//!
//! The room changes the accounts' logs itself, so the copies are gone when it answers, on whichever node the accounts are.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rookery_stanza::payload::retraction::RetractionTombstone;
use rookery_stanza::{BareJid, Stanza, StoredMessageId, ns};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, MessageLogScan, MessageRow, PAGE_BYTES,
};

use super::store::{PAGE_SIZE, RoomStore};
use crate::room::{CopyHolders, copied_message};

/// A copy is stored within this many milliseconds of its message, despite store outages and clock skew.
const MAX_COPY_DISTANCE_MS: u64 = 15 * 60 * 1000;

/// How many accounts are searched at a time.
const CONCURRENT_ACCOUNTS: usize = 16;

/// How often to check whether the accounts have stored a notification.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The copies that are taken back.
struct Withdrawal<'a> {
    room: &'a BareJid,
    /// When they were stored, in unix milliseconds.
    period: RangeInclusive<u64>,
    /// Selects a message by its archive id and its author's occupant id.
    is_meant: &'a (dyn Fn(&str, &str) -> bool + Sync),
}

impl RoomStore {
    /// Takes back the copies of these messages.
    pub(super) async fn withdraw(
        &self,
        room: &BareJid,
        rows: &[MessageRow],
        holders: &CopyHolders,
    ) -> Result<(), StoreError> {
        let times = || rows.iter().map(|it| it.received);
        let Some((first, last)) = times().min().zip(times().max()) else {
            return Ok(());
        };
        let mut accounts: BTreeSet<_> = holders.of_any.iter().cloned().collect();
        for row in rows {
            if let Ok(message) = Stanza::parse_trusted(row.payload.clone()) {
                accounts.extend(holders.mentioned_in(&message, room));
            }
        }
        if rows.iter().any(|it| it.foreign_id.is_some()) {
            accounts.extend(holders.subscribers.iter().cloned());
        }
        let ids: BTreeSet<_> = rows.iter().map(MessageRow::archive_id).collect();
        until_stored(holders, |id| rows.iter().any(|it| it.id == id)).await;
        let withdrawal = Withdrawal {
            room,
            period: first.saturating_sub(MAX_COPY_DISTANCE_MS)..=last + MAX_COPY_DISTANCE_MS,
            is_meant: &|id, _| ids.contains(id),
        };
        self.withdraw_from(accounts, &withdrawal).await
    }

    /// Takes back the copies of all messages, or of those up to `until`. That includes the ones that the room no longer has.
    pub(super) async fn withdraw_all(
        &self,
        room: &BareJid,
        until: Option<StoredMessageId>,
        holders: &CopyHolders,
    ) -> Result<(), StoreError> {
        let mut accounts = holders.members.clone();
        if !holders.subscribers.is_empty() {
            let oldest = self.read_after(room, None).await?.rows;
            if oldest.iter().any(|it| it.foreign_id.is_some()) {
                accounts.extend(holders.subscribers.iter().cloned());
            }
        }
        let is_covered = |id| until.is_none_or(|until| id <= until);
        until_stored(holders, is_covered).await;
        let withdrawal = Withdrawal {
            room,
            period: 0..=u64::MAX,
            is_meant: &|id, _| id.parse().ok().is_none_or(is_covered),
        };
        self.withdraw_from(accounts, &withdrawal).await
    }

    /// Takes back the copies of these authors' messages up to a time, if the messages may have expired in the room.
    pub(super) async fn withdraw_expired(
        &self,
        room: &BareJid,
        authors: &[&str],
        until: u64,
        holders: &CopyHolders,
    ) -> Result<(), StoreError> {
        let withdrawal = Withdrawal {
            room,
            period: 0..=until,
            is_meant: &|_, author| authors.contains(&author),
        };
        self.withdraw_from(holders.of_expired.clone(), &withdrawal)
            .await
    }

    async fn withdraw_from(
        &self,
        accounts: BTreeSet<BareJid>,
        withdrawal: &Withdrawal<'_>,
    ) -> Result<(), StoreError> {
        let visit = |account| async move {
            self.replace_copies(&account, withdrawal, true).await?;
            self.replace_copies(&account, withdrawal, false).await
        };
        let accounts = stream::iter(accounts).map(Ok);
        accounts
            .try_for_each_concurrent(CONCURRENT_ACCOUNTS, visit)
            .await
    }

    /// Replaces the copies among an account's undelivered or archived messages with tombstones, and ends their delivery.
    async fn replace_copies(
        &self,
        account: &BareJid,
        withdrawal: &Withdrawal<'_>,
        are_owed: bool,
    ) -> Result<(), StoreError> {
        let (start, end) = (*withdrawal.period.start(), *withdrawal.period.end());
        let mut after = StoredMessageId::from_halves(StoredMessageId::order_at(start), 0);
        loop {
            let scan = if are_owed {
                MessageLogScan::Owed { after: Some(after) }
            } else {
                MessageLogScan::Archive {
                    filter: ArchiveFilter {
                        with: Some(withdrawal.room.to_jid()),
                        ..ArchiveFilter::default()
                    },
                    after: Some(after),
                    before: None,
                    end: ArchivePageDirection::Oldest,
                }
            };
            let page = self.log.scan(account, scan, PAGE_SIZE, PAGE_BYTES).await?;
            for row in &page.rows {
                let Some(tombstone) = withdrawal.tombstone(row) else {
                    continue;
                };
                self.log.replace(account, row.id, tombstone.into()).await?;
                if are_owed {
                    self.log.confirm(account, vec![row.id]).await?;
                }
            }
            match page.rows.last() {
                Some(last) if !page.is_last && last.received <= end => after = last.id,
                _ => return Ok(()),
            }
        }
    }
}

impl Withdrawal<'_> {
    /// Builds what remains of an account's message, if it is one of the copies (XEP-0424 §4).
    fn tombstone(&self, row: &MessageRow) -> Option<Vec<u8>> {
        if row.with.as_str() != self.room.as_str() || row.received > *self.period.end() {
            return None;
        }
        let mut copy = Stanza::parse_trusted(row.payload.clone()).ok()?;
        let message = copied_message(&copy)?;
        let id = message.children().find(|it| {
            it.is("stanza-id", ns::STANZA_ID) && it.attribute("by") == Some(self.room.as_str())
        });
        let author = message.child("occupant-id", crate::ns::OCCUPANT_ID);
        let [id, author] =
            [id, author].map(|it| it.and_then(|it| it.attribute("id")).unwrap_or_default());
        if !(self.is_meant)(id, author) {
            return None;
        }
        let retracted = RetractionTombstone {
            id: "withdrawn".into(),
            by: None,
            stamp: None,
        };
        copy.retain(|_| false);
        let mut payload = Vec::new();
        copy.with_payload(retracted.to_element())
            .write(&mut payload);
        Some(payload)
    }
}

/// Waits until the notifications of the selected messages are stored, or have bounced.
async fn until_stored(holders: &CopyHolders, is_selected: impl Fn(StoredMessageId) -> bool) {
    for (id, notifications) in &holders.in_flight {
        while is_selected(*id) && !notifications.is_drained() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt as _;
    use rookery_delivery::InFlightCounter;
    use rookery_stanza::StanzaDedupId;
    use rookery_stanza::payload::mucsub::EventNode;
    use rookery_storage::WriteFencingToken;
    use rookery_storage::memory::MemoryStore;
    use rookery_storage::message_log::{
        ForeignArchiveId, MemoryMessageLog, MessageIdAssigner, MessageLogPagingExt as _,
        MessageStoragePurpose, MessageToStore,
    };

    use super::*;

    /// A store in which Bob has undelivered copies of two messages that Eve sent to the room.
    async fn store_with_two_copies(room: &BareJid, bob: &BareJid) -> RoomStore {
        let store = RoomStore {
            store: Arc::new(MemoryStore::new()),
            log: Arc::new(MemoryMessageLog::new()),
        };
        let mut ids = MessageIdAssigner::new(WriteFencingToken::NONE, None);
        for count in 1..=2 {
            let xml = format!(
                "<message type='groupchat' from='{room}/eve'><body>text</body>\
                 <occupant-id xmlns='urn:xmpp:occupant-id:0' id='eve'/>\
                 <stanza-id xmlns='urn:xmpp:sid:0' by='{room}' id='{count}'/></message>"
            );
            let (message, mut payload) = (Stanza::parse_trusted(xml.into()).unwrap(), Vec::new());
            EventNode::Messages
                .wrap(&message, "w", bob)
                .write(&mut payload);
            let copy = MessageToStore {
                ingress: StanzaDedupId { session: 1, count },
                received: 1000,
                origin: None,
                with: room.to_jid(),
                purpose: MessageStoragePurpose::Both(Vec::new()),
                payload: payload.into(),
            };
            store
                .log
                .append(vec![ids.next_row(bob.clone(), copy)])
                .await
                .unwrap();
        }
        store
    }

    #[tokio::test]
    async fn copies_are_found_by_a_foreign_id_or_an_author_once_no_notification_is_in_flight() {
        let [room, bob] =
            ["cave@rooms.example", "bob@example.com"].map(|it| BareJid::parse(it).unwrap());
        let store = store_with_two_copies(&room, &bob).await;
        let copies = store.log.read_owed(&bob, None, 9).await.unwrap();
        let erased = [MessageRow {
            foreign_id: ForeignArchiveId::parse("1"),
            ..copies[0].clone()
        }];
        let (notification, mut holders) = (InFlightCounter::default(), CopyHolders::default());
        holders.subscribers.push(bob.clone());
        holders
            .in_flight
            .push((erased[0].id, notification.downgrade()));

        let mut withdrawal = Box::pin(store.withdraw(&room, &erased, &holders));
        assert!(withdrawal.as_mut().now_or_never().is_none());
        drop(notification);
        withdrawal.await.unwrap();
        assert_eq!(
            store.log.read_owed(&bob, None, 9).await.unwrap(),
            copies[1..]
        );
        let left = store
            .row(&bob, copies[0].id)
            .await
            .unwrap()
            .unwrap()
            .payload;
        assert!(!String::from_utf8_lossy(&left).contains("text<"));

        holders.of_expired.insert(bob.clone());
        for (author, until, waiting) in [("other", 1000, 1), ("eve", 999, 1), ("eve", 1000, 0)] {
            store
                .withdraw_expired(&room, &[author], until, &holders)
                .await
                .unwrap();
            assert_eq!(
                store.log.read_owed(&bob, None, 9).await.unwrap().len(),
                waiting
            );
        }
    }
}
