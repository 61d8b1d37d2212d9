//! The records of a backup: versioned protobuf messages, like those of a store.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::{Message, Oneof};
use rookery_stanza::{BareJid, IngressId, Jid, RowId};
use rookery_storage::backup::{AccountCopy, DatumCopy, RowCopy};
use rookery_storage::message_log::{Origin, Purpose, Row};
use rookery_storage::record::{Record, RecordError};
use rookery_storage::{Datum, Entity, Roster, RosterItem, Tombstone};

use crate::summary::{Host, Summary};

/// The first record of a backup: its creation time, the Rookery version and the server's secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heading {
    /// Start time of the backup, in milliseconds since the Unix epoch.
    pub made: u64,
    /// The Rookery version that created the backup.
    pub version: String,
    /// The server's secret, without which clients' login tokens are invalid.
    pub secret: Vec<u8>,
}

/// A record of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BackupRecord {
    /// The header, which is the first record of a backup.
    Heading(Heading),
    /// Message log entries, in order, of an account whose own record follows later.
    Rows {
        account: BareJid,
        rows: Vec<RowCopy>,
        /// Number of log entries in this range that could not be read from the store.
        missing: u64,
    },
    /// An uploaded file of an account whose record follows later. Chunks with `size` bytes in total follow.
    File {
        account: BareJid,
        name: String,
        size: u64,
    },
    /// The next bytes of the current uploaded file.
    Chunk(Bytes),
    /// An account, and the last id that its message log assigned.
    Account(Box<AccountCopy>, Option<RowId>),
    /// Cancels the preceding messages and files of this account, which was deleted or changed while they were read.
    Void(BareJid),
    /// The last record, with the totals.
    End(Summary),
}

#[derive(Clone, PartialEq, Message)]
struct BackupRecordMessage {
    #[prost(oneof = "RecordBody", tags = "1, 2, 3, 4, 5, 6, 7")]
    content: Option<RecordBody>,
}

#[derive(Clone, PartialEq, Oneof)]
enum RecordBody {
    #[prost(message, tag = "1")]
    Heading(HeadingMessage),
    #[prost(message, tag = "2")]
    Rows(RowsMessage),
    #[prost(message, tag = "3")]
    Account(AccountMessage),
    #[prost(string, tag = "4")]
    Void(String),
    #[prost(message, tag = "5")]
    End(EndMessage),
    #[prost(message, tag = "6")]
    File(FileMessage),
    #[prost(bytes = "bytes", tag = "7")]
    Chunk(Bytes),
}

#[derive(Clone, PartialEq, Message)]
struct FileMessage {
    #[prost(string, tag = "1")]
    account: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(uint64, tag = "3")]
    size: u64,
}

#[derive(Clone, PartialEq, Message)]
struct HeadingMessage {
    #[prost(uint64, tag = "1")]
    made: u64,
    #[prost(string, tag = "2")]
    version: String,
    #[prost(bytes = "vec", tag = "3")]
    secret: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct RowsMessage {
    #[prost(string, tag = "1")]
    account: String,
    #[prost(message, repeated, tag = "2")]
    rows: Vec<RowMessage>,
    #[prost(uint64, tag = "3")]
    missing: u64,
}

#[derive(Clone, PartialEq, Message)]
struct RowMessage {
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
}

/// The protobuf form of an account. Its credentials and roster items are nested records, encoded as in a store.
#[derive(Clone, PartialEq, Message)]
struct AccountMessage {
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
    tombstones: Vec<TombstoneMessage>,
    #[prost(message, repeated, tag = "7")]
    data: Vec<DatumMessage>,
    #[prost(message, optional, tag = "8")]
    end: Option<IdMessage>,
}

#[derive(Clone, PartialEq, Message)]
struct IdMessage {
    #[prost(fixed64, tag = "1")]
    order: u64,
    #[prost(fixed64, tag = "2")]
    salt: u64,
}

#[derive(Clone, PartialEq, Message)]
struct TombstoneMessage {
    #[prost(string, tag = "1")]
    jid: String,
    #[prost(uint64, tag = "2")]
    removed: u64,
}

#[derive(Clone, PartialEq, Message)]
struct DatumMessage {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(bytes = "vec", tag = "3")]
    value: Vec<u8>,
    #[prost(message, repeated, tag = "4")]
    terms: Vec<TermMessage>,
}

#[derive(Clone, PartialEq, Message)]
struct TermMessage {
    #[prost(string, tag = "1")]
    field: String,
    #[prost(string, tag = "2")]
    text: String,
}

#[derive(Clone, PartialEq, Message)]
struct EndMessage {
    #[prost(message, repeated, tag = "1")]
    hosts: Vec<HostMessage>,
    #[prost(uint64, tag = "2")]
    missing: u64,
}

#[derive(Clone, PartialEq, Message)]
struct HostMessage {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint64, tag = "2")]
    accounts: u64,
    #[prost(uint64, tag = "3")]
    messages: u64,
    #[prost(uint64, tag = "4")]
    files: u64,
}

fn bare(text: &str) -> Result<BareJid, RecordError> {
    BareJid::parse(text).map_err(|_| RecordError::Field("an address is not a valid JID"))
}

/// Decodes a nested record, such as a roster item inside an account.
fn inner<R: Record>(record: &[u8]) -> Result<R, RecordError> {
    R::from_record(record).map_err(|_| RecordError::Field(R::NAME))
}

// === impl BackupRecord ===

impl Record for BackupRecord {
    const NAME: &'static str = "record of a backup";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let content = match self {
            Self::Heading(heading) => RecordBody::Heading(HeadingMessage {
                made: heading.made,
                version: heading.version.clone(),
                secret: heading.secret.clone(),
            }),
            Self::Rows {
                account,
                rows,
                missing,
            } => RecordBody::Rows(RowsMessage {
                account: account.as_str().to_owned(),
                rows: rows.iter().map(RowMessage::from).collect(),
                missing: *missing,
            }),
            Self::File {
                account,
                name,
                size,
            } => RecordBody::File(FileMessage {
                account: account.as_str().to_owned(),
                name: name.clone(),
                size: *size,
            }),
            Self::Chunk(bytes) => RecordBody::Chunk(bytes.clone()),
            Self::Account(copy, end) => RecordBody::Account(AccountMessage::of(copy, *end)),
            Self::Void(account) => RecordBody::Void(account.as_str().to_owned()),
            Self::End(summary) => RecordBody::End(EndMessage::of(summary)),
        };
        BackupRecordMessage {
            content: Some(content),
        }
        .encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordError> {
        let content = BackupRecordMessage::decode(body)?.content;
        Ok(
            match content.ok_or(RecordError::Field("unknown record type"))? {
                RecordBody::Heading(heading) => Self::Heading(Heading {
                    made: heading.made,
                    version: heading.version,
                    secret: heading.secret,
                }),
                RecordBody::Rows(rows) => Self::Rows {
                    account: bare(&rows.account)?,
                    rows: rows
                        .rows
                        .into_iter()
                        .map(RowMessage::read)
                        .collect::<Result<_, _>>()?,
                    missing: rows.missing,
                },
                RecordBody::File(file) => Self::File {
                    account: bare(&file.account)?,
                    name: file.name,
                    size: file.size,
                },
                RecordBody::Chunk(bytes) => Self::Chunk(bytes),
                RecordBody::Account(account) => account.read()?,
                RecordBody::Void(account) => Self::Void(bare(&account)?),
                RecordBody::End(end) => Self::End(end.read()),
            },
        )
    }
}

// === impl From ===

impl From<&RowCopy> for RowMessage {
    fn from(RowCopy { row, origin }: &RowCopy) -> Self {
        Self {
            order: row.id.order(),
            salt: row.id.salt(),
            session: row.ingress.session,
            count: row.ingress.count,
            received: row.received,
            with: row.with.as_str().to_owned(),
            archived: row.purpose.is_archived(),
            owed: row.purpose.is_owed(),
            routed: row.purpose.routed().unwrap_or_default().to_vec(),
            origin: origin.map(Origin::bits),
            payload: row.payload.clone(),
        }
    }
}

impl RowMessage {
    fn read(self) -> Result<RowCopy, RecordError> {
        let purpose = Purpose::of(self.archived, self.owed.then_some(self.routed));
        let row = Row {
            id: RowId::from_halves(self.order, self.salt),
            ingress: IngressId {
                session: self.session,
                count: self.count,
            },
            received: self.received,
            with: Jid::parse(&self.with)
                .map_err(|_| RecordError::Field("a correspondent is not a JID"))?,
            purpose: purpose.ok_or(RecordError::Field(
                "a message is neither archived nor awaiting delivery",
            ))?,
            payload: self.payload,
        };
        let origin = self.origin.map(Origin::from_bits);
        Ok(RowCopy { row, origin })
    }
}

// === impl AccountMessage ===

impl AccountMessage {
    fn of(copy: &AccountCopy, end: Option<RowId>) -> Self {
        let roster = &copy.roster;
        let tombstone = |gone: &Tombstone| TombstoneMessage {
            jid: gone.jid.as_str().to_owned(),
            removed: gone.removed,
        };
        Self {
            account: copy.account.as_str().to_owned(),
            credentials: copy.entity.to_record(),
            roster_version: roster.version,
            roster_floor: roster.floor,
            items: roster.items.iter().map(Record::to_record).collect(),
            tombstones: roster.tombstones.iter().map(tombstone).collect(),
            data: copy.data.iter().map(DatumMessage::from).collect(),
            end: end.map(|end| IdMessage {
                order: end.order(),
                salt: end.salt(),
            }),
        }
    }

    fn read(self) -> Result<BackupRecord, RecordError> {
        let items = self.items.iter().map(|item| inner::<RosterItem>(item));
        let tombstone = |gone: TombstoneMessage| {
            Ok(Tombstone {
                jid: bare(&gone.jid)?,
                removed: gone.removed,
            })
        };
        let tombstones = self.tombstones.into_iter().map(tombstone);
        let account = bare(&self.account)?;
        let entity = Entity::from_record(&account, &self.credentials);
        let copy = AccountCopy {
            account,
            entity: entity
                .map_err(|_| RecordError::Field("the account's credentials cannot be read"))?,
            roster: Roster {
                version: self.roster_version,
                floor: self.roster_floor,
                items: items.collect::<Result<_, _>>()?,
                tombstones: tombstones.collect::<Result<_, RecordError>>()?,
            },
            data: self.data.into_iter().map(DatumMessage::read).collect(),
        };
        let end = self.end.map(|end| RowId::from_halves(end.order, end.salt));
        Ok(BackupRecord::Account(Box::new(copy), end))
    }
}

// === impl From ===

impl From<&DatumCopy> for DatumMessage {
    fn from(DatumCopy { datum, terms }: &DatumCopy) -> Self {
        let term = |(field, text): &(String, String)| TermMessage {
            field: field.clone(),
            text: text.clone(),
        };
        Self {
            kind: datum.kind.clone(),
            name: datum.name.clone(),
            value: datum.value.clone(),
            terms: terms.iter().map(term).collect(),
        }
    }
}

impl DatumMessage {
    fn read(self) -> DatumCopy {
        let terms = self.terms.into_iter();
        DatumCopy {
            datum: Datum {
                kind: self.kind,
                name: self.name,
                value: self.value,
            },
            terms: terms.map(|term| (term.field, term.text)).collect(),
        }
    }
}

// === impl EndMessage ===

impl EndMessage {
    fn of(summary: &Summary) -> Self {
        let host = |(name, host): (&String, &Host)| HostMessage {
            name: name.clone(),
            accounts: host.accounts,
            messages: host.messages,
            files: host.files,
        };
        Self {
            hosts: summary.hosts.iter().map(host).collect(),
            missing: summary.missing,
        }
    }

    /// Reads the totals. The rest of a summary comes from the header.
    fn read(self) -> Summary {
        let host = |host: HostMessage| {
            let HostMessage {
                name,
                accounts,
                messages,
                files,
            } = host;
            (
                name,
                Host {
                    accounts,
                    messages,
                    files,
                },
            )
        };
        Summary {
            hosts: self.hosts.into_iter().map(host).collect::<BTreeMap<_, _>>(),
            missing: self.missing,
            ..Summary::default()
        }
    }
}
