//! Reads an archive for a backend, and clears a user's history.

use rookery_archive::MessageContentKind;
use rookery_archive::followers::{ClearedRoom, SubscribedArchives, Subscription};
use rookery_extension::{AccountData as _, RoomServices};
use rookery_stanza::payload::mucsub;
use rookery_stanza::{BareJid, Jid, Stanza, StoredMessageId, ns};
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, ArchivePageQuery, MessageLogScan, MessageRow, PAGE_BYTES,
};
use rookery_storage::{AccountRecordUpdate, AccountRecordWrite, WriteFencingToken};

use super::messages::has_rooms;
use super::prelude::*;

/// Number of messages that are removed at a time.
const BATCH: usize = 500;
/// A message's id is taken before its write. That write has ended after this time, in milliseconds.
const SETTLE_MS: u64 = 60_000;

/// List the archived messages of an account or a room with their content, oldest first.
///
/// An account's messages include those of the rooms that it subscribes to.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListMessages {
    /// The JID of the account or room.
    jid: BareAddress,
    /// Only the messages from and to this address.
    peer: Option<AnyAddress>,
    /// Only the messages after this `cursor` or `next`. That message may have expired.
    after: Option<String>,
    /// List the newest messages instead of the oldest. The answer then has no `next`.
    #[serde(default)]
    newest: bool,
    /// The maximum number of messages.
    #[serde(default)]
    limit: PageLimit,
}

/// A page of an archive.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct ArchivedMessages {
    messages: Vec<ArchivedMessage>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// The list is final up to this cursor. An account's list merges several archives, so a message can still appear
    /// among the later ones.
    settled: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct ArchivedMessage {
    /// The message's place in the archive. Cursors sort as text.
    cursor: String,
    /// The id that clients see (XEP-0359).
    archive_id: String,
    time: Timestamp,
    /// The bare JID of the other party or the room. In a room's archive, the occupant JID of the author.
    peer: String,
    /// Whether the account has written it.
    sent: bool,
    /// `message` for a text, a file or encrypted content; `marker` for a displayed marker (XEP-0333); `correction`
    /// (XEP-0308); `retraction` (XEP-0424); otherwise `other`.
    kind: String,
    body: Option<String>,
    xml: String,
}

impl Operation for ListMessages {
    type Answer = ArchivedMessages;
    const SPEC: OperationSpec = OperationSpec::read("list_messages", "archived_messages", ADMINS)
        .host_field("jid")
        .command("message", "list");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<ArchivedMessages> {
        let (owner, is_room) = (&self.jid.0, has_rooms(cx, self.jid.0.domain()));
        let after = self
            .after
            .as_deref()
            .filter(|it| !it.is_empty())
            .map(str::parse::<StoredMessageId>);
        let after =
            (after.transpose()).map_err(|error| AdminError::invalid_value("after", error))?;
        let settled = StoredMessageId::order_at(cx.now().saturating_sub(SETTLE_MS));
        let settled = StoredMessageId::from_halves(settled, 0).to_string();
        let subscriptions = if is_room {
            cx.rooms()?.show(owner.as_str()).await?;
            if let Some(rooms) = &cx.user_rooms
                && !rooms.has_archive(owner).await?
            {
                return Ok(ArchivedMessages {
                    messages: Vec::new(),
                    next: None,
                    settled,
                });
            }
            Vec::new()
        } else {
            subscriptions(cx, owner).await?
        };
        let archives = SubscribedArchives {
            log: &*cx.data.log,
            account: owner,
            subscriptions: &subscriptions,
            is_blocked: &|_| false,
        };
        let query = ArchivePageQuery {
            filter: with_peer(self.peer.as_ref()),
            after,
            before: None,
            end: if self.newest {
                ArchivePageDirection::Newest
            } else {
                ArchivePageDirection::Oldest
            },
            limit: self.limit.count(),
        };
        let page = archives.page(query, None).await?;
        let last = page.rows.last().filter(|_| !page.complete && !self.newest);
        let describe = |row| ArchivedMessage::of(row, owner, is_room, &subscriptions);
        Ok(ArchivedMessages {
            next: last.map(|it| it.id.to_string()),
            messages: page.rows.iter().map(describe).collect(),
            settled,
        })
    }
}

impl ArchivedMessage {
    fn of(
        row: &MessageRow,
        owner: &BareJid,
        is_room: bool,
        subscriptions: &[Subscription],
    ) -> Self {
        use MessageContentKind::{Body, Correction, Encrypted, File, Marker, Retraction};
        let stanza = Stanza::parse_trusted(row.payload.clone()).ok();
        let message = stanza.as_ref().map(mucsub::content);
        let is_own = |from: &Jid| {
            let is_own_nick = |it: &Subscription| {
                it.room.as_str() == from.bare_str() && from.resource() == Some(&it.nick)
            };
            !is_room && from.bare_str() == owner.as_str() || subscriptions.iter().any(is_own_nick)
        };
        let body = message
            .as_ref()
            .and_then(|it| it.child("body", ns::CLIENT).ok()?);
        Self {
            cursor: row.id.to_string(),
            archive_id: row.archive_id().into(),
            time: Timestamp(row.received),
            peer: if is_room {
                row.with.as_str()
            } else {
                row.with.bare_str()
            }
            .to_owned(),
            sent: message
                .as_ref()
                .and_then(|it| it.from.as_ref())
                .is_some_and(is_own),
            kind: match message
                .as_ref()
                .map(|it| MessageContentKind::of(it.names()))
            {
                Some(Body | File | Encrypted) => "message",
                Some(Marker) => "marker",
                Some(Correction) => "correction",
                Some(Retraction) => "retraction",
                _ => "other",
            }
            .to_owned(),
            body: body.map(|it| it.text().into_owned()),
            xml: String::from_utf8_lossy(&row.payload).into_owned(),
        }
    }
}

/// Remove the messages in an account's archive: all, or those with one peer.
///
/// The other party keeps its copies, and undelivered messages are still delivered. A subscribed room keeps its messages,
/// but the account's archive no longer shows them.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ClearHistory {
    /// The account's JID.
    jid: BareAddress,
    /// Only the messages from and to this user or room.
    peer: Option<AnyAddress>,
}

/// A history was cleared.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct ClearedHistory {
    /// The messages that were removed.
    messages: usize,
    /// The subscribed rooms whose messages the archive no longer shows.
    rooms: usize,
}

impl Operation for ClearHistory {
    type Answer = ClearedHistory;
    const SPEC: OperationSpec = OperationSpec::write("clear_history", "cleared_history", ADMINS)
        .host_field("jid")
        .command("user", "clear-history")
        .message("history of {jid} cleared; messages: {messages}, rooms: {rooms}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<ClearedHistory> {
        let (account, log, filter) = (&self.jid.0, &cx.data.log, with_peer(self.peer.as_ref()));
        let mut rooms: Vec<_> = subscriptions(cx, account)
            .await?
            .into_iter()
            .map(|it| it.room)
            .collect();
        rooms.retain(|it| filter.matches(it.as_jid()));
        rooms.dedup();
        let mut writes: Vec<AccountRecordWrite> = Vec::new();
        for room in &rooms {
            let last = log.tail(room).await?.last;
            writes.extend(last.map(|it| ClearedRoom { until: it.order() }.write(room)));
        }
        if !writes.is_empty() {
            let update = AccountRecordUpdate {
                account: account.clone(),
                writes,
                limit: u64::MAX,
            };
            cx.data
                .store
                .update_data(update, WriteFencingToken::NONE)
                .await?;
        }
        // From the newest backwards, so that the messages that arrive meanwhile stay.
        let (mut messages, mut before) = (0, None);
        loop {
            let (filter, end) = (filter.clone(), ArchivePageDirection::Newest);
            let scan = MessageLogScan::Archive {
                filter,
                after: None,
                before,
                end,
            };
            let page = log.scan(account, scan, BATCH, PAGE_BYTES).await?;
            let ids: Vec<_> = page.rows.iter().map(|it| it.id).collect();
            before = ids.last().copied();
            if before.is_some() {
                messages += log.unarchive(account, &ids).await?;
            }
            if page.is_last || before.is_none() {
                return Ok(ClearedHistory {
                    messages,
                    rooms: rooms.len(),
                });
            }
        }
    }
}

fn with_peer(peer: Option<&AnyAddress>) -> ArchiveFilter {
    ArchiveFilter {
        with: peer.map(|it| it.0.clone()),
        ..ArchiveFilter::default()
    }
}

/// The subscriptions whose messages are part of an account's archive. Fails if there is no such account.
async fn subscriptions(
    cx: &OperationContext<'_>,
    account: &BareJid,
) -> AdminResult<Vec<Subscription>> {
    cx.check_account(account).await?;
    let records = cx
        .data
        .store
        .read_data(account, RoomServices::KIND, None)
        .await?;
    Ok(match RoomServices::read(&records)? {
        Some(RoomServices(domains)) => {
            Subscription::find_uncleared(&*cx.data.store, &domains, account).await?
        }
        None => Vec::new(),
    })
}
