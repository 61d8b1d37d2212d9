//! Converts stored data to and from the protobuf messages of a backup.

use super::{
    BackupAccountDataProto, BackupAccountProto, BackupLogEntryProto, BackupRecord,
    BackupSearchTermProto, BackupTotalsProto, HostTotalsProto, LogEntryIdProto,
    RosterTombstoneProto, bare, inner,
};
use crate::summary::{BackupHostTotals, BackupSummary};
use rookery_stanza::{Jid, StanzaDedupId, StoredMessageId};
use rookery_storage::backup::{AccountBackup, MessageRowBackup, RecordBackup};
use rookery_storage::message_log::{
    ForeignArchiveId, MessageIdDigest, MessageRow, MessageStoragePurpose,
};
use rookery_storage::record::{RecordDecodeError, VersionedRecord};
use rookery_storage::{AccountRecord, Roster, RosterItem, RosterTombstone, StoredEntityKind};
use std::collections::BTreeMap;

impl From<&MessageRowBackup> for BackupLogEntryProto {
    fn from(MessageRowBackup { row, origin }: &MessageRowBackup) -> Self {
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
            origin: origin.map(MessageIdDigest::bits),
            payload: row.payload.clone(),
            foreign_id: row.foreign_id.as_ref().map(|id| id.as_str().to_owned()),
        }
    }
}

impl BackupLogEntryProto {
    pub(super) fn read(self) -> Result<MessageRowBackup, RecordDecodeError> {
        let purpose = MessageStoragePurpose::of(self.archived, self.owed.then_some(self.routed));
        let invalid = RecordDecodeError::Field("a foreign archive id is invalid");
        let foreign_id = self
            .foreign_id
            .map(|id| ForeignArchiveId::parse(&id).ok_or(invalid));
        let row = MessageRow {
            id: StoredMessageId::from_halves(self.order, self.salt),
            ingress: StanzaDedupId {
                session: self.session,
                count: self.count,
            },
            received: self.received,
            with: Jid::parse(&self.with)
                .map_err(|_| RecordDecodeError::Field("a correspondent is not a JID"))?,
            purpose: purpose.ok_or(RecordDecodeError::Field(
                "a message is neither archived nor awaiting delivery",
            ))?,
            payload: self.payload,
            foreign_id: foreign_id.transpose()?,
        };
        let origin = self.origin.map(MessageIdDigest::from_bits);
        Ok(MessageRowBackup { row, origin })
    }
}

// === impl BackupAccountProto ===

impl BackupAccountProto {
    pub(super) fn of(copy: &AccountBackup, end: Option<StoredMessageId>) -> Self {
        let roster = &copy.roster;
        let tombstone = |gone: &RosterTombstone| RosterTombstoneProto {
            jid: gone.jid.as_str().to_owned(),
            removed: gone.removed,
        };
        Self {
            account: copy.account.as_str().to_owned(),
            credentials: copy.entity.to_record(),
            roster_version: roster.version,
            roster_floor: roster.floor,
            items: roster
                .items
                .iter()
                .map(VersionedRecord::to_record)
                .collect(),
            tombstones: roster.tombstones.iter().map(tombstone).collect(),
            data: copy.data.iter().map(BackupAccountDataProto::from).collect(),
            end: end.map(|end| LogEntryIdProto {
                order: end.order(),
                salt: end.salt(),
            }),
        }
    }

    pub(super) fn read(self) -> Result<BackupRecord, RecordDecodeError> {
        let items = self.items.iter().map(|item| inner::<RosterItem>(item));
        let tombstone = |gone: RosterTombstoneProto| {
            Ok(RosterTombstone {
                jid: bare(&gone.jid)?,
                removed: gone.removed,
            })
        };
        let tombstones = self.tombstones.into_iter().map(tombstone);
        let account = bare(&self.account)?;
        let entity = StoredEntityKind::from_record(&account, &self.credentials);
        let copy = AccountBackup {
            account,
            entity: entity.map_err(|_| {
                RecordDecodeError::Field("the account's credentials cannot be read")
            })?,
            roster: Roster {
                version: self.roster_version,
                floor: self.roster_floor,
                items: items.collect::<Result<_, _>>()?,
                tombstones: tombstones.collect::<Result<_, RecordDecodeError>>()?,
            },
            data: self
                .data
                .into_iter()
                .map(BackupAccountDataProto::read)
                .collect(),
        };
        let end = self
            .end
            .map(|end| StoredMessageId::from_halves(end.order, end.salt));
        Ok(BackupRecord::Account(Box::new(copy), end))
    }
}

impl From<&RecordBackup> for BackupAccountDataProto {
    fn from(
        RecordBackup {
            record: datum,
            terms,
        }: &RecordBackup,
    ) -> Self {
        let term = |(field, text): &(String, String)| BackupSearchTermProto {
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

impl BackupAccountDataProto {
    pub(super) fn read(self) -> RecordBackup {
        let terms = self.terms.into_iter();
        RecordBackup {
            record: AccountRecord {
                kind: self.kind,
                name: self.name,
                value: self.value,
            },
            terms: terms.map(|term| (term.field, term.text)).collect(),
        }
    }
}

// === impl BackupTotalsProto ===

impl BackupTotalsProto {
    pub(super) fn of(summary: &BackupSummary) -> Self {
        let host = |(name, host): (&String, &BackupHostTotals)| HostTotalsProto {
            name: name.clone(),
            accounts: host.as_stored().accounts,
            messages: host.messages,
            files: host.files,
        };
        Self {
            hosts: summary.hosts.iter().map(host).collect(),
            missing: summary.missing,
            has_uploads: summary.has_uploads,
        }
    }

    /// Converts the totals in a backup's last record to a summary. The creation time and version
    /// are not in that record, but in the backup's header.
    pub(super) fn read(self) -> BackupSummary {
        let host = |host: HostTotalsProto| {
            let HostTotalsProto {
                name,
                accounts,
                messages,
                files,
            } = host;
            (
                name,
                BackupHostTotals {
                    accounts,
                    messages,
                    files,
                    ..BackupHostTotals::default()
                },
            )
        };
        BackupSummary {
            hosts: self.hosts.into_iter().map(host).collect::<BTreeMap<_, _>>(),
            missing: self.missing,
            has_uploads: self.has_uploads,
            ..BackupSummary::default()
        }
    }
}
