//! Exports a room or a pubsub service.

use std::sync::Arc;

use data_encoding::BASE64URL_NOPAD;
use rookery_pubsub::{NODES, PubsubAffiliation, PubsubNode, item_page};
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::records::QuotaLimitedRecordStore;

use super::export::{ExportedMessage, archive_page, invalid_cursor};
use super::prelude::*;
use super::pubsub::check_has_nodes;
use super::room_options::{ListRoomOptions, RoomOption};
use super::stored_xml::to_text;
use crate::rooms::{Follower, Room};

/// A page ends once it has this many pubsub nodes and items.
const PAGE_ENTRIES: usize = 100;

/// Export a room's options, affiliations, followers and messages. Its password is left out.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ExportRoom {
    /// The room's JID.
    jid: BareAddress,
    /// The value of `next` in the previous page.
    after: Option<String>,
}

/// A page of a room's data. Only the first page has more than messages.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct RoomExport {
    #[serde(skip_serializing_if = "Option::is_none")]
    room: Option<Room>,
    options: Vec<RoomOption>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    followers: Vec<Follower>,
    /// The archive, oldest first.
    messages: Vec<ExportedMessage>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

impl Operation for ExportRoom {
    type Answer = RoomExport;
    const SPEC: OperationSpec = OperationSpec::read("export_room", "room_export", ADMINS)
        .host_field("jid")
        .command("room", "export");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<RoomExport> {
        let room = cx.rooms()?.show(self.jid.0.as_str()).await?;
        let (rows, next) =
            archive_page(cx, &self.jid.0, self.after.as_deref().unwrap_or_default()).await?;
        let mut export = RoomExport {
            messages: rows.iter().map(ExportedMessage::from).collect(),
            next,
            ..RoomExport::default()
        };
        if self.after.is_none() {
            export.room = Some(room);
            export.followers = cx.rooms()?.followers(&self.jid.0).await?;
            export.options = ListRoomOptions { jid: self.jid }.run(cx).await?.options;
        }
        Ok(export)
    }
}

/// Export pubsub nodes with their items.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ExportPubsub {
    /// The domain of a pubsub service, or the JID of an account for its PEP nodes.
    jid: BareAddress,
    /// The value of `next` in the previous page.
    after: Option<String>,
}

/// A page of pubsub nodes and items.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct PubsubExport {
    pub(super) nodes: Vec<ExportedNode>,
    pub(super) items: Vec<ExportedItem>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) next: Option<String>,
}

/// A pubsub node.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct ExportedNode {
    service: String,
    node: String,
    /// In the export of an account: its affiliation.
    affiliation: Option<String>,
    /// In the export of an account: its subscribed addresses.
    subscriptions: Vec<String>,
    /// The configuration, subscriptions and affiliations. An account gets them only for the nodes that it owns.
    xml: Option<String>,
}

/// A published item.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct ExportedItem {
    service: String,
    node: String,
    time: Timestamp,
    xml: String,
}

/// The position at which an export of pubsub nodes continues.
#[derive(Default, Serialize, Deserialize)]
struct PubsubCursor {
    service: String,
    node: String,
    /// The last exported item; `None` if the node itself is next.
    item: Option<String>,
}

impl Operation for ExportPubsub {
    type Answer = PubsubExport;
    const SPEC: OperationSpec = OperationSpec::read("export_pubsub", "pubsub_export", ADMINS)
        .host_field("jid")
        .command("pubsub", "export");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<PubsubExport> {
        check_has_nodes(cx, &self.jid.0).await?;
        let records = cx.data.store.read_data(&self.jid.0, NODES, None).await?;
        let nodes = records
            .into_iter()
            .map(|it| (self.jid.0.clone(), it.name))
            .collect();
        pubsub_page(cx, nodes, None, self.after.as_deref().unwrap_or_default()).await
    }
}

/// Exports a page of `nodes`, which are pairs of service and name. With `account`, exports only that account's data.
pub(super) async fn pubsub_page(
    cx: &OperationContext<'_>,
    mut nodes: Vec<(BareJid, String)>,
    account: Option<&BareJid>,
    cursor: &str,
) -> AdminResult<PubsubExport> {
    let cursor = PubsubCursor::decode(cursor).ok_or_else(invalid_cursor)?;
    let start = (cursor.service.as_str(), &cursor.node);
    nodes.retain(|(service, name)| (service.as_str(), name) >= start);
    nodes.sort_by_cached_key(|(service, name)| (service.to_string(), name.clone()));
    let records = QuotaLimitedRecordStore::new(Arc::clone(&cx.data.store), 0);
    let mut page = PubsubExport::default();
    for (service, name) in nodes {
        let next = |item| {
            PubsubCursor {
                service: service.to_string(),
                node: name.clone(),
                item,
            }
            .encode()
        };
        let left = PAGE_ENTRIES.saturating_sub(page.nodes.len() + page.items.len());
        if left == 0 {
            page.next = Some(next(None)?);
            break;
        }
        let after = cursor
            .item
            .as_deref()
            .filter(|_| (service.as_str(), &name) == start);
        if after.is_none()
            && let Some(record) = cx
                .data
                .store
                .read_data(&service, NODES, Some(&name))
                .await?
                .pop()
        {
            let node = PubsubNode::from_record(&record.value)?;
            page.nodes
                .push(ExportedNode::new(&service, &name, &node, account));
        }
        let (items, last) = item_page(&records, &service, &name, account, after, left).await?;
        page.items.extend(items.iter().map(|item| ExportedItem {
            service: service.to_string(),
            node: name.clone(),
            time: Timestamp(item.published),
            xml: to_text(&item.to_xml()),
        }));
        if last.is_some() {
            page.next = Some(next(last)?);
            break;
        }
    }
    Ok(page)
}

impl ExportedNode {
    fn new(service: &BareJid, name: &str, node: &PubsubNode, account: Option<&BareJid>) -> Self {
        let affiliation = account.and_then(|it| node.affiliation(it.as_jid()));
        let subscribers = account.into_iter().flat_map(|it| node.subscribers_of(it));
        let sees_all = account.is_none() || affiliation == Some(PubsubAffiliation::Owner);
        Self {
            service: service.to_string(),
            node: name.to_owned(),
            affiliation: affiliation.map(|it| it.as_str().to_owned()),
            subscriptions: subscribers.map(ToString::to_string).collect(),
            xml: sees_all.then(|| to_text(&node.to_xml(name))),
        }
    }
}

impl PubsubCursor {
    fn encode(&self) -> AdminResult<String> {
        Ok(BASE64URL_NOPAD.encode(&serde_json::to_vec(self)?))
    }

    /// Reads a cursor. The empty one is the start.
    fn decode(text: &str) -> Option<Self> {
        if text.is_empty() {
            return Some(Self::default());
        }
        serde_json::from_slice(&BASE64URL_NOPAD.decode(text.as_bytes()).ok()?).ok()
    }
}
