//! Exports the data of one account, for its user.

use data_encoding::BASE64;
use rookery_stanza::StoredMessageId;
use rookery_storage::AccountRecord;
use rookery_storage::kinds;
use rookery_storage::message_log::{
    ArchivePageQuery, ArchivePageResult, MessageLogPagingExt as _, MessageRow,
};
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::records::StoredElement;

use super::prelude::*;
use super::roster::Contact;
use super::user_details::{ShowUser, UserDetails};

/// Maximum messages in one page.
const PAGE_MESSAGES: usize = 500;
/// The cursor of the messages that await delivery and are not archived. They follow the archive.
const OFFLINE: &str = "offline:";
/// Record kinds that hold secrets, or that the export shows in another form.
const OMITTED_KINDS: [&str; 5] = [
    "account_status",
    "client",
    "invitation",
    "password_reset",
    "push",
];

/// Export an account's contacts, records and messages.
///
/// Passwords, tokens and uploaded files are left out.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ExportUser {
    /// The account's JID.
    jid: BareAddress,
    /// The value of `next` in the previous page.
    after: Option<String>,
}

/// A page of an account's data. Only the first page has more than messages.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct UserExport {
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<UserDetails>,
    contacts: Vec<Contact>,
    records: Vec<ExportedRecord>,
    /// The archive, oldest first, and then the offline messages that are not archived.
    messages: Vec<ExportedMessage>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// A record, such as the vCard or a PEP item.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct ExportedRecord {
    kind: String,
    name: String,
    /// The content, if the record is an XML element.
    xml: Option<String>,
    /// Otherwise the stored protobuf message, in base64.
    protobuf: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct ExportedMessage {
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
        let cursor = self.after.as_deref().unwrap_or_default();
        let offline = cursor.strip_prefix(OFFLINE);
        let after = Some(offline.unwrap_or(cursor)).filter(|it| !it.is_empty());
        let after = after.map(str::parse::<StoredMessageId>).transpose();
        let after =
            after.map_err(|_| AdminError::invalid("after", "is not the `next` of an export"))?;
        cx.check_account(account).await?;
        if self.after.is_none() {
            export.account = Some(
                ShowUser {
                    jid: self.jid.clone(),
                }
                .run(cx)
                .await?,
            );
            let stored = cx
                .data
                .store
                .load_account(account, kinds::ALL)
                .await?
                .unwrap_or_default();
            export.contacts = stored.roster.items.into_iter().map(Contact::from).collect();
            let records = stored
                .data
                .into_iter()
                .filter(|it| !OMITTED_KINDS.contains(&it.kind.as_str()));
            export.records = records.map(ExportedRecord::from).collect();
        }
        let mut rows;
        if offline.is_some() {
            rows = cx.data.log.read_owed(account, after, PAGE_MESSAGES).await?;
            export.next = rows.last().map(|row| format!("{OFFLINE}{}", row.id));
            rows.retain(|row| !row.purpose.is_archived());
        } else {
            let query = ArchivePageQuery {
                after,
                limit: PAGE_MESSAGES,
                ..ArchivePageQuery::default()
            };
            let ArchivePageResult::Page(page) = cx.data.log.page(account, query).await? else {
                return Err(AdminError::refused(
                    "messages have expired during the export; start it again",
                ));
            };
            let last = page.rows.last().filter(|_| !page.complete);
            export.next = Some(last.map_or_else(|| OFFLINE.to_owned(), |row| row.id.to_string()));
            rows = page.rows;
        }
        export.messages = rows.iter().map(ExportedMessage::from).collect();
        Ok(export)
    }
}

impl From<AccountRecord> for ExportedRecord {
    fn from(record: AccountRecord) -> Self {
        let element = StoredElement::from_record(&record.value).ok();
        let xml = element.map(|it| super::stored_xml::to_text(&it.0));
        Self {
            protobuf: xml.is_none().then(|| BASE64.encode(&record.value)),
            xml,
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
