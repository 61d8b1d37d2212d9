//! The records of a backup: versioned protobuf messages, like those of a store.

mod convert;

use bytes::Bytes;
use prost::{Message, Oneof};
use rookery_stanza::{BareJid, StoredMessageId};
use rookery_storage::backup::{AccountBackup, MessageRowBackup};
use rookery_storage::record::{RecordDecodeError, VersionedRecord};

use crate::summary::BackupSummary;

/// The first record of a backup: its creation time, the Rookery version and the server's secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupHeader {
    /// Start time of the backup, in milliseconds since the Unix epoch.
    pub created_at: u64,
    /// The Rookery version that created the backup.
    pub version: String,
    /// The server's keys in their stored form. Upload links and login tokens stay valid only if they are restored.
    pub secret: Vec<u8>,
    /// The key of the server's development CA, wrapped like `secret`; empty if there is none.
    pub ca_key: Vec<u8>,
    /// Whether the backup has no uploaded files because the server had lost them.
    pub has_lost_uploads: bool,
}

/// A record of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BackupRecord {
    /// The header, which is the first record of a backup, and the [position](crate::BackupReader::position).
    Heading(BackupHeader, Option<u64>),
    /// A batch of an account's stored messages, in order. The `Account` record comes later in the backup.
    Rows {
        account: BareJid,
        rows: Vec<MessageRowBackup>,
        /// Number of messages that are missing from this batch, because they could not be read from the store.
        missing: u64,
    },
    /// Start of an uploaded file. `Chunk` records with `size` bytes in total follow, and later the `Account` record.
    File {
        account: BareJid,
        name: String,
        size: u64,
        /// In seconds since the Unix epoch. Releases before 0.4.0 did not record it.
        uploaded: Option<u64>,
    },
    /// The next bytes of the current uploaded file.
    Chunk(Bytes),
    /// An account's data, and the id of the last message ever appended to its message log. It comes
    /// after the account's messages and files.
    Account(Box<AccountBackup>, Option<StoredMessageId>),
    /// Tells a restore to discard the preceding messages and files of this account. The account was deleted, or its
    /// password changed, while the backup was reading it.
    Void(BareJid),
    /// The last record, with the totals.
    End(BackupSummary),
}

#[derive(Clone, PartialEq, Message)]
struct BackupRecordProto {
    #[prost(oneof = "BackupRecordBody", tags = "1, 2, 3, 4, 5, 6, 7")]
    content: Option<BackupRecordBody>,
}

#[derive(Clone, PartialEq, Oneof)]
enum BackupRecordBody {
    #[prost(message, tag = "1")]
    Heading(BackupHeaderProto),
    #[prost(message, tag = "2")]
    Rows(BackupLogBatchProto),
    #[prost(message, tag = "3")]
    Account(BackupAccountProto),
    #[prost(string, tag = "4")]
    Void(String),
    #[prost(message, tag = "5")]
    End(BackupTotalsProto),
    #[prost(message, tag = "6")]
    File(BackupFileProto),
    #[prost(bytes = "bytes", tag = "7")]
    Chunk(Bytes),
}

#[derive(Clone, PartialEq, Message)]
struct BackupFileProto {
    #[prost(string, tag = "1")]
    account: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(uint64, tag = "3")]
    size: u64,
    #[prost(uint64, optional, tag = "4")]
    uploaded: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
struct BackupHeaderProto {
    #[prost(uint64, tag = "1")]
    made: u64,
    #[prost(string, tag = "2")]
    version: String,
    #[prost(bytes = "vec", tag = "3")]
    secret: Vec<u8>,
    #[prost(uint64, optional, tag = "4")]
    position: Option<u64>,
    #[prost(bytes = "vec", tag = "5")]
    ca_key: Vec<u8>,
    #[prost(bool, tag = "6")]
    has_lost_uploads: bool,
}

#[derive(Clone, PartialEq, Message)]
struct BackupLogBatchProto {
    #[prost(string, tag = "1")]
    account: String,
    #[prost(message, repeated, tag = "2")]
    rows: Vec<BackupLogEntryProto>,
    #[prost(uint64, tag = "3")]
    missing: u64,
}

#[derive(Clone, PartialEq, Message)]
struct BackupLogEntryProto {
    #[prost(fixed64, tag = "1")]
    order: u64,
    #[prost(fixed64, tag = "2")]
    salt: u64,
    #[prost(fixed64, tag = "3")]
    session: u64,
    #[prost(uint64, tag = "4")]
    count: u64,
    #[prost(uint64, tag = "5")]
    received: u64,
    #[prost(string, tag = "6")]
    with: String,
    #[prost(bool, tag = "7")]
    archived: bool,
    #[prost(bool, tag = "8")]
    owed: bool,
    #[prost(string, repeated, tag = "9")]
    routed: Vec<String>,
    #[prost(fixed32, optional, tag = "10")]
    origin: Option<u32>,
    #[prost(bytes = "bytes", tag = "11")]
    payload: Bytes,
    #[prost(string, optional, tag = "12")]
    foreign_id: Option<String>,
}

/// The protobuf form of an account. Its credentials and roster items are nested records, encoded as in a store.
#[derive(Clone, PartialEq, Message)]
struct BackupAccountProto {
    #[prost(string, tag = "1")]
    account: String,
    #[prost(bytes = "vec", tag = "2")]
    credentials: Vec<u8>,
    #[prost(uint64, tag = "3")]
    roster_version: u64,
    #[prost(uint64, tag = "4")]
    roster_floor: u64,
    #[prost(bytes = "vec", repeated, tag = "5")]
    items: Vec<Vec<u8>>,
    #[prost(message, repeated, tag = "6")]
    tombstones: Vec<RosterTombstoneProto>,
    #[prost(message, repeated, tag = "7")]
    data: Vec<BackupAccountDataProto>,
    #[prost(message, optional, tag = "8")]
    end: Option<LogEntryIdProto>,
}

#[derive(Clone, PartialEq, Message)]
struct LogEntryIdProto {
    #[prost(fixed64, tag = "1")]
    order: u64,
    #[prost(fixed64, tag = "2")]
    salt: u64,
}

#[derive(Clone, PartialEq, Message)]
struct RosterTombstoneProto {
    #[prost(string, tag = "1")]
    jid: String,
    #[prost(uint64, tag = "2")]
    removed: u64,
}

#[derive(Clone, PartialEq, Message)]
struct BackupAccountDataProto {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(bytes = "vec", tag = "3")]
    value: Vec<u8>,
    #[prost(message, repeated, tag = "4")]
    terms: Vec<BackupSearchTermProto>,
}

#[derive(Clone, PartialEq, Message)]
struct BackupSearchTermProto {
    #[prost(string, tag = "1")]
    field: String,
    #[prost(string, tag = "2")]
    text: String,
}

#[derive(Clone, PartialEq, Message)]
struct BackupTotalsProto {
    #[prost(message, repeated, tag = "1")]
    hosts: Vec<HostTotalsProto>,
    #[prost(uint64, tag = "2")]
    missing: u64,
    #[prost(bool, tag = "3")]
    has_uploads: bool,
}

#[derive(Clone, PartialEq, Message)]
struct HostTotalsProto {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint64, tag = "2")]
    accounts: u64,
    #[prost(uint64, tag = "3")]
    messages: u64,
    #[prost(uint64, tag = "4")]
    files: u64,
}

fn bare(text: &str) -> Result<BareJid, RecordDecodeError> {
    BareJid::parse(text).map_err(|_| RecordDecodeError::Field("an address is not a valid JID"))
}

/// Decodes a nested record, such as a roster item inside an account.
fn inner<R: VersionedRecord>(record: &[u8]) -> Result<R, RecordDecodeError> {
    R::from_record(record).map_err(|_| RecordDecodeError::Field(R::NAME))
}

// === impl BackupRecord ===

impl BackupRecord {
    /// The account that this record belongs to. A chunk belongs to the file before it.
    pub(crate) fn account(&self) -> Option<&BareJid> {
        match self {
            Self::Rows { account, .. } | Self::File { account, .. } | Self::Void(account) => {
                Some(account)
            }
            Self::Account(copy, _) => Some(&copy.account),
            Self::Heading(..) | Self::Chunk(_) | Self::End(_) => None,
        }
    }

    /// Whether this is the last of an account's records.
    pub(crate) fn ends_account(&self) -> bool {
        matches!(self, Self::Account(..) | Self::Void(_))
    }

    /// Roughly the memory that the record's messages or file contents take.
    pub(crate) fn payload_bytes(&self) -> usize {
        let size = |copy: &MessageRowBackup| size_of_val(copy) + copy.row.payload.len();
        match self {
            Self::Rows { rows, .. } => rows.iter().map(size).sum(),
            Self::Chunk(bytes) => bytes.len(),
            _ => size_of_val(self),
        }
    }
}

impl VersionedRecord for BackupRecord {
    const NAME: &'static str = "record of a backup";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let content = match self {
            Self::Heading(heading, position) => BackupRecordBody::Heading(BackupHeaderProto {
                made: heading.created_at,
                version: heading.version.clone(),
                secret: heading.secret.clone(),
                ca_key: heading.ca_key.clone(),
                has_lost_uploads: heading.has_lost_uploads,
                position: *position,
            }),
            Self::Rows {
                account,
                rows,
                missing,
            } => BackupRecordBody::Rows(BackupLogBatchProto {
                account: account.as_str().to_owned(),
                rows: rows.iter().map(BackupLogEntryProto::from).collect(),
                missing: *missing,
            }),
            Self::File {
                account,
                name,
                size,
                uploaded,
            } => BackupRecordBody::File(BackupFileProto {
                account: account.as_str().to_owned(),
                name: name.clone(),
                size: *size,
                uploaded: *uploaded,
            }),
            Self::Chunk(bytes) => BackupRecordBody::Chunk(bytes.clone()),
            Self::Account(copy, end) => {
                BackupRecordBody::Account(BackupAccountProto::of(copy, *end))
            }
            Self::Void(account) => BackupRecordBody::Void(account.as_str().to_owned()),
            Self::End(summary) => BackupRecordBody::End(BackupTotalsProto::of(summary)),
        };
        BackupRecordProto {
            content: Some(content),
        }
        .encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        let content = BackupRecordProto::decode(body)?.content;
        Ok(
            match content.ok_or(RecordDecodeError::Field("unknown record type"))? {
                BackupRecordBody::Heading(heading) => Self::Heading(
                    BackupHeader {
                        created_at: heading.made,
                        version: heading.version,
                        secret: heading.secret,
                        ca_key: heading.ca_key,
                        has_lost_uploads: heading.has_lost_uploads,
                    },
                    heading.position,
                ),
                BackupRecordBody::Rows(rows) => Self::Rows {
                    account: bare(&rows.account)?,
                    rows: rows
                        .rows
                        .into_iter()
                        .map(BackupLogEntryProto::read)
                        .collect::<Result<_, _>>()?,
                    missing: rows.missing,
                },
                BackupRecordBody::File(file) => Self::File {
                    account: bare(&file.account)?,
                    name: file.name,
                    size: file.size,
                    uploaded: file.uploaded,
                },
                BackupRecordBody::Chunk(bytes) => Self::Chunk(bytes),
                BackupRecordBody::Account(account) => account.read()?,
                BackupRecordBody::Void(account) => Self::Void(bare(&account)?),
                BackupRecordBody::End(end) => Self::End(end.read()),
            },
        )
    }
}
