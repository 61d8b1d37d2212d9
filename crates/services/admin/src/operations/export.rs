//! Exports the data of one account, for its user.

use data_encoding::BASE64;
use rookery_stanza::{BareJid, Stanza, StoredMessageId, ns};
use rookery_storage::AccountRecord;
use rookery_storage::message_log::{
    ArchivePageQuery, ArchivePageResult, MessageLogPagingExt as _, MessageRow,
};
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::records::StoredElement;
use rookery_storage::{kinds, reports};

use super::export_services::{ExportedItem, ExportedNode, pubsub_page};
use super::files::File;
use super::prelude::*;
use super::rooms::rooms_of;
use super::roster::Contact;
use super::user_details::{ShowUser, UserDetails};
use crate::error::ErrorCode;
use crate::rooms::UserRoom;

/// Maximum messages in one page.
const PAGE_MESSAGES: usize = 500;
/// The cursor of the messages that await delivery and are not archived. They follow the archive.
const OFFLINE: &str = "offline:";
/// The cursor of the messages in rooms, which follow the offline messages. It continues with `ROOM/ID`.
const ROOMS: &str = "rooms:";
/// The cursor of the data on pubsub services, which comes last.
const PUBSUB: &str = "pubsub:";
/// Record kinds that hold secrets, or that the export shows in another form.
const OMITTED_KINDS: [&str; 6] = [
    "account_status",
    "client",
    "invitation",
    "login_token",
    "password_reset",
    "push",
];

/// Export an account's contacts, records, messages, rooms, pubsub items and list of files.
///
/// Passwords, tokens and the content of uploaded files are left out.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ExportUser {
    /// The account's JID.
    pub(super) jid: BareAddress,
    /// The value of `next` in the previous page.
    pub(super) after: Option<String>,
}

/// A page of an account's data. Only the first page has more than messages and pubsub data.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct UserExport {
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<UserDetails>,
    contacts: Vec<Contact>,
    records: Vec<ExportedRecord>,
    /// The archive, oldest first, and then the offline messages that are not archived.
    messages: Vec<ExportedMessage>,
    files: Vec<File>,
    rooms: Vec<UserRoom>,
    /// The account's own messages in the archives of rooms.
    room_messages: Vec<ExportedMessage>,
    /// The nodes of pubsub services that the account is affiliated with, subscribes to, or has published to.
    pubsub_nodes: Vec<ExportedNode>,
    /// The account's own items in those nodes.
    pubsub_items: Vec<ExportedItem>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) next: Option<String>,
}

/// A record, such as the vCard or a PEP item.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct ExportedRecord {
    kind: String,
    name: String,
    /// The content, if the record is an XML element or PEP data.
    xml: Option<String>,
    /// The stored bytes in base64, usually a protobuf message, unless the record is an XML element.
    protobuf: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct ExportedMessage {
    id: String,
    time: Timestamp,
    with: String,
    xml: String,
}

impl Operation for ExportUser {
    type Answer = UserExport;
    const SPEC: OperationSpec = OperationSpec::read("export_user", "export", ADMINS)
        .host_field("jid")
        .command("user", "export");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<UserExport> {
        let (account, mut export) = (&self.jid.0, UserExport::default());
        cx.check_account(account).await?;
        if self.after.is_none() {
            export.add_records(cx, account).await?;
        }
        let cursor = self.after.as_deref().unwrap_or_default();
        if let Some(cursor) = cursor.strip_prefix(PUBSUB) {
            export.add_pubsub(cx, account, cursor).await?;
        } else if let Some(cursor) = cursor.strip_prefix(ROOMS) {
            export.add_room_messages(cx, account, cursor).await?;
        } else if let Some(cursor) = cursor.strip_prefix(OFFLINE) {
            export.add_offline_messages(cx, account, cursor).await?;
        } else {
            let (rows, next) = archive_page(cx, account, cursor).await?;
            export.messages = rows.iter().map(ExportedMessage::from).collect();
            export.next = Some(next.unwrap_or_else(|| OFFLINE.to_owned()));
        }
        Ok(export)
    }
}

impl UserExport {
    async fn add_records(
        &mut self,
        cx: &OperationContext<'_>,
        account: &BareJid,
    ) -> AdminResult<()> {
        let jid = BareAddress(account.clone());
        self.account = Some(ShowUser { jid }.run(cx).await?);
        let stored = cx.data.store.load_account(account, kinds::ALL).await?;
        let mut stored = stored.unwrap_or_default();
        self.contacts = stored.roster.items.into_iter().map(Contact::from).collect();
        stored
            .data
            .retain(|it| !OMITTED_KINDS.contains(&it.kind.as_str()));
        self.records = stored.data.into_iter().map(ExportedRecord::from).collect();
        self.rooms = rooms_of(cx, account).await?;
        if let Some(uploads) = &cx.files {
            let files = uploads.files_of(account).await?;
            self.files = files.into_iter().map(File::from).collect();
        }
        Ok(())
    }

    async fn add_offline_messages(
        &mut self,
        cx: &OperationContext<'_>,
        account: &BareJid,
        cursor: &str,
    ) -> AdminResult<()> {
        let after = message_cursor(cursor)?;
        let mut rows = cx.data.log.read_owed(account, after, PAGE_MESSAGES).await?;
        let Some(last) = rows.last() else {
            return self.add_room_messages(cx, account, "").await;
        };
        self.next = Some(format!("{OFFLINE}{}", last.id));
        rows.retain(|row| !row.purpose.is_archived());
        self.messages = rows.iter().map(ExportedMessage::from).collect();
        Ok(())
    }

    /// Adds the account's messages from one page of one room's archive.
    async fn add_room_messages(
        &mut self,
        cx: &OperationContext<'_>,
        account: &BareJid,
        cursor: &str,
    ) -> AdminResult<()> {
        let (start, after) = cursor.split_once('/').unwrap_or((cursor, ""));
        let mut rooms = rooms_of(cx, account).await?;
        rooms.retain(|it| it.jid.as_str() >= start);
        let Some(UserRoom { jid: room, .. }) = rooms.first() else {
            return self.add_pubsub(cx, account, "").await;
        };
        let after = if room == start { after } else { "" };
        let (mut rows, next) = archive_page(cx, &BareJid::from_prepared(room), after).await?;
        rows.retain(|row| room_author(row).as_deref() == Some(account.as_str()));
        self.room_messages = rows.iter().map(ExportedMessage::from).collect();
        self.next = Some(match (next, rooms.get(1)) {
            (Some(after), _) => format!("{ROOMS}{room}/{after}"),
            (None, Some(following)) => format!("{ROOMS}{}", following.jid),
            (None, None) => PUBSUB.to_owned(),
        });
        Ok(())
    }

    async fn add_pubsub(
        &mut self,
        cx: &OperationContext<'_>,
        account: &BareJid,
        cursor: &str,
    ) -> AdminResult<()> {
        let mut services = cx.pubsub_domains.to_vec();
        if !cx.is_host(account.domain()) {
            services.push(format!("pubsub.{}", account.domain()));
        }
        let nodes = rookery_pubsub::nodes_of(&*cx.data.store, &services, account).await?;
        let page = pubsub_page(cx, nodes.into_iter().collect(), Some(account), cursor).await?;
        (self.pubsub_nodes, self.pubsub_items) = (page.nodes, page.items);
        self.next = page.next.map(|next| format!("{PUBSUB}{next}"));
        Ok(())
    }
}

/// The real JID of the sender of a room's archived message (XEP-0313 §5.1.2).
pub(super) fn room_author(row: &MessageRow) -> Option<String> {
    let message = Stanza::parse_trusted(row.payload.clone()).ok()?;
    let user = message.child("x", ns::MUC_USER).ok()??;
    Some(
        user.child("item", ns::MUC_USER)?
            .attribute("jid")?
            .to_owned(),
    )
}

/// Reads a page of an account's or a room's archive, and returns it with the cursor of the next one.
pub(super) async fn archive_page(
    cx: &OperationContext<'_>,
    owner: &BareJid,
    cursor: &str,
) -> AdminResult<(Vec<MessageRow>, Option<String>)> {
    let query = ArchivePageQuery {
        after: message_cursor(cursor)?,
        limit: PAGE_MESSAGES,
        ..ArchivePageQuery::default()
    };
    let ArchivePageResult::Page(page) = cx.data.log.page(owner, query).await? else {
        return Err(ErrorCode::CursorExpired
            .refuse("messages have expired during the export; start it again"));
    };
    let last = page.rows.last().filter(|_| !page.complete);
    let next = last.map(|row| row.id.to_string());
    Ok((page.rows, next))
}

fn message_cursor(cursor: &str) -> AdminResult<Option<StoredMessageId>> {
    let id = (!cursor.is_empty()).then(|| cursor.parse());
    id.transpose().map_err(|_| invalid_cursor())
}

pub(super) fn invalid_cursor() -> AdminError {
    AdminError::invalid("after", "is not the `next` of an export")
}

impl From<AccountRecord> for ExportedRecord {
    fn from(record: AccountRecord) -> Self {
        let element = if reports::KINDS.contains(&record.kind.as_str()) {
            Some(super::abuse::exported_report(&record))
        } else {
            StoredElement::from_record(&record.value)
                .ok()
                .map(|it| it.0)
        };
        let protobuf = element.is_none().then(|| BASE64.encode(&record.value));
        let xml = rookery_pubsub::record_to_xml(&record).or(element);
        Self {
            protobuf,
            xml: xml.as_ref().map(super::stored_xml::to_text),
            kind: record.kind,
            name: record.name,
        }
    }
}

impl From<&MessageRow> for ExportedMessage {
    fn from(row: &MessageRow) -> Self {
        Self {
            id: row.archive_id().into(),
            time: Timestamp(row.received),
            with: row.with.to_string(),
            xml: String::from_utf8_lossy(&row.payload).into_owned(),
        }
    }
}
