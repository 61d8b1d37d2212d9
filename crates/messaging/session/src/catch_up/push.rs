//! Reads the messages of a client that is behind and gone, so that its home can send push notifications.

use std::collections::BTreeMap;
use std::ops::Range;

use rookery_archive::excerpt;
use rookery_delivery::SessionDelivery;
use rookery_stanza::{BareJid, Jid};
use rookery_storage::StoreError;
use rookery_storage::message_log::MessageLog;

use super::account_queue::{AccountLogPage, ArchivedMessage};
use super::deferred::DeferredStanzas;
use super::sender_queue::{RoomLogPage, SenderQueue, has_reached};
use super::window::Volume;

/// The rooms with the latest messages that are read.
const MAX_ROOMS: usize = 32;
/// A room's log is read from the last message of this many authors on, because the last author's may be a reaction.
const AUTHORS: usize = 8;
const ROOM_PAGE: Volume = Volume {
    stanzas: 32,
    bytes: 16 * 1024,
};

/// The end of one room's messages that were left in its log.
pub(super) struct RoomEnd {
    room: BareJid,
    orders: Range<u64>,
    authors: BTreeMap<Jid, u64>,
}

impl DeferredStanzas {
    pub(super) fn room_ends(&self) -> Vec<RoomEnd> {
        let end = |(room, queue): (&BareJid, &SenderQueue)| {
            let spans = queue.spans().next()?.start..queue.spans().last()?.end;
            let mut latest: Vec<_> = queue.authors.values().copied().collect();
            latest.sort_unstable();
            let start = latest.get(latest.len().saturating_sub(AUTHORS))?;
            Some(RoomEnd {
                room: room.clone(),
                orders: spans.start.max(*start)..spans.end,
                authors: queue.authors.clone(),
            })
        };
        let mut ends: Vec<_> = self.queues.iter().filter_map(end).collect();
        ends.sort_by_key(|it| std::cmp::Reverse(it.orders.end));
        ends.truncate(MAX_ROOMS);
        ends
    }
}

/// Appends the messages of these rooms to `messages`, each room's newest first.
pub(super) async fn read_rooms(
    log: &dyn MessageLog,
    session: &Jid,
    ends: Vec<RoomEnd>,
    messages: &mut Vec<SessionDelivery>,
) -> Result<(), StoreError> {
    for RoomEnd {
        room,
        orders,
        authors,
    } in ends
    {
        let mut found = RoomLogPage::read(log, &room, orders.clone(), ROOM_PAGE).await?;
        if found.end < orders.end {
            found.messages.extend(
                RoomLogPage::read(log, &room, orders.end - 1..orders.end, ROOM_PAGE)
                    .await?
                    .messages,
            );
        }
        let wanted = found
            .messages
            .into_iter()
            .rev()
            .filter(|(order, it)| has_reached(&authors, *order, it));
        messages.extend(wanted.map(|(_, it)| it.delivery.stanza.with_to(session.clone()).into()));
    }
    Ok(())
}

/// Appends the `wanted` messages to `messages`, in pages of about `bytes`. Those after the first page become excerpts.
///
/// After an error or a cancellation, `messages` has the pages that were read.
pub(super) async fn read(
    log: &dyn MessageLog,
    account: &BareJid,
    wanted: &[ArchivedMessage],
    bytes: usize,
    messages: &mut Vec<SessionDelivery>,
) -> Result<(), StoreError> {
    let mut done = 0;
    while let Some(rest) = wanted.get(done..).filter(|it| !it.is_empty()) {
        let page = AccountLogPage::read(log, account, rest.to_vec(), bytes).await?;
        let is_first = done == 0;
        done += page.0.len().max(1);
        for mut message in page.0.into_iter().flatten() {
            if !is_first {
                message.delivery.stanza = excerpt(&message.delivery.stanza);
            }
            messages.push(message.delivery);
        }
    }
    Ok(())
}
