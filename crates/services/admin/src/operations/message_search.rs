//! Looks up the envelopes of an account's stored messages, for the question why one has not arrived.

use std::collections::BTreeMap;

use rookery_stanza::{BareJid, Stanza, StoredMessageId};
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, MessageLogScan, MessageRow, PAGE_BYTES,
};

use super::prelude::*;

/// Number of messages that are read at a time.
const BATCH: usize = 256;
/// A request reads no further batch of the archive after this many messages.
const MAX_SCANNED: usize = 10_000;

/// List an account's stored one-to-one messages with what is known of their delivery, newest first and without content.
///
/// A message that was refused, or delivered and not archived, is not stored. A trace shows those.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct FindMessages {
    /// The account's JID.
    jid: BareAddress,
    /// Only the messages from and to this address.
    peer: Option<AnyAddress>,
    /// Only the messages at or after this time, such as 2030-01-31T12:00:00Z.
    since: Option<Timestamp>,
    /// Only the messages at or before this time.
    until: Option<Timestamp>,
    /// Only the message with this `id` attribute, origin id or archive id.
    id: Option<String>,
    /// Continue after this cursor, which is the `next` of the previous page.
    after: Option<String>,
    /// The maximum number of messages.
    #[serde(default)]
    limit: PageLimit,
}

/// The envelopes of stored messages.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct FoundMessages {
    messages: Vec<FoundMessage>,
    /// The cursor of the next page, if the search is not complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct FoundMessage {
    time: Timestamp,
    /// `sent` or `received`.
    direction: String,
    peer: String,
    id: Option<String>,
    /// For a received message: `waiting` for a client's confirmation, or else `archived`. The store does not record
    /// whether a client has confirmed an archived message, or whether that has expired or exceeded the offline limit.
    delivery: Option<String>,
    /// The sessions that a waiting message was routed to; none if the account was offline.
    resources: Vec<String>,
    /// Absent if the message is stored only until its delivery.
    archive_id: Option<String>,
    bytes: usize,
}

impl Operation for FindMessages {
    type Answer = FoundMessages;
    const SPEC: OperationSpec = OperationSpec::read("find_messages", "messages", SUPPORT)
        .host_field("jid")
        .command("message", "find");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<FoundMessages> {
        let (account, limit) = (&self.jid.0, self.limit.count());
        cx.check_account(account).await?;
        let newest = self
            .after
            .as_deref()
            .map(str::parse::<StoredMessageId>)
            .transpose();
        let newest = newest.map_err(|error| AdminError::invalid_value("after", error))?;
        let filter = ArchiveFilter {
            with: self.peer.as_ref().map(|it| it.0.clone()),
            start: self.since.map(|it| it.0),
            end: self.until.map(|it| it.0),
        };
        let (mut found, mut oldest) = (BTreeMap::new(), newest);
        for _ in 0..MAX_SCANNED / BATCH {
            let (filter, end) = (filter.clone(), ArchivePageDirection::Newest);
            let scan = MessageLogScan::Archive {
                filter,
                after: None,
                before: oldest,
                end,
            };
            let page = cx.data.log.scan(account, scan, BATCH, PAGE_BYTES).await?;
            oldest = page.rows.last().map(|it| it.id).filter(|_| !page.is_last);
            found.extend(page.rows.iter().filter_map(|it| self.describe(it)));
            if oldest.is_none() || found.len() > limit {
                break;
            }
        }
        let mut after = oldest;
        loop {
            let page = cx
                .data
                .log
                .scan(account, MessageLogScan::Owed { after }, BATCH, PAGE_BYTES)
                .await?;
            after = page.rows.last().map(|it| it.id);
            let is_wanted = |it: &&MessageRow| {
                newest.is_none_or(|newest| it.id < newest)
                    && filter.contains(it.received)
                    && filter.matches(&it.with)
            };
            found.extend(
                page.rows
                    .iter()
                    .filter(is_wanted)
                    .filter_map(|it| self.describe(it)),
            );
            if page.is_last || after.is_none() || newest.is_some() && after >= newest {
                break;
            }
        }
        let mut rows: Vec<_> = found.into_iter().rev().collect();
        let next = cut_page(&mut rows, limit, |it| it.0.to_string());
        Ok(FoundMessages {
            messages: rows.into_iter().map(|it| it.1).collect(),
            next: next.or(oldest.map(|it| it.to_string())),
        })
    }
}

impl FindMessages {
    /// Returns a message's envelope, unless it lacks the wanted id.
    fn describe(&self, row: &MessageRow) -> Option<(StoredMessageId, FoundMessage)> {
        let stanza = Stanza::parse_trusted(row.payload.clone()).ok();
        let id = stanza.as_ref().and_then(|it| it.id.as_deref());
        let has_origin = |wanted| {
            let origin = stanza
                .as_ref()
                .and_then(|it| it.child("origin-id", rookery_stanza::ns::STANZA_ID).ok()?);
            origin.is_some_and(|it| it.attribute("id") == Some(wanted))
        };
        let archive_id = row.archive_id();
        if self
            .id
            .as_deref()
            .is_some_and(|it| id != Some(it) && *archive_id != *it && !has_origin(it))
        {
            return None;
        }
        let is_sent = stanza.as_ref().is_some_and(|it| is_sent(it, &self.jid.0));
        let delivery = if row.purpose.is_owed() {
            "waiting"
        } else {
            "archived"
        };
        let found = FoundMessage {
            time: Timestamp(row.received),
            direction: if is_sent { "sent" } else { "received" }.to_owned(),
            peer: row.with.to_string(),
            id: id.map(|it| it.chars().take(100).collect()),
            delivery: (!is_sent).then(|| delivery.to_owned()),
            resources: row.purpose.routed().unwrap_or_default().to_vec(),
            archive_id: row.purpose.is_archived().then(|| archive_id.into()),
            bytes: row.payload.len(),
        };
        Some((row.id, found))
    }
}

/// Whether the account has sent this message to somebody else.
fn is_sent(message: &Stanza, account: &BareJid) -> bool {
    let is_own = |it: &rookery_stanza::Jid| it.bare_str() == account.as_str();
    message.from.as_ref().is_some_and(is_own) && !message.to.as_ref().is_none_or(is_own)
}
