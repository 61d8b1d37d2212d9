//! The deferred stanzas in a saved session.

use std::collections::BTreeMap;

use prost::Message;
use rookery_stanza::payload::carbon::CarbonDirection;
use rookery_stanza::{BareJid, Jid, StoredMessageId};
use rookery_storage::record::RecordDecodeError;

use super::account_queue::{AccountEntry, AccountQueue, ArchivedMessage};
use super::deferred::DeferredStanzas;
use super::sender_queue::{QueueEntry, SenderQueue};
use crate::stream_management::UnackedStanzaProto;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SenderQueueProto {
    #[prost(string, tag = "1")]
    sender: String,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<QueueEntryProto>,
    #[prost(btree_map = "string, uint64", tag = "3")]
    authors: BTreeMap<String, u64>,
}

/// A copy, or else a span.
#[derive(Clone, PartialEq, Message)]
struct QueueEntryProto {
    #[prost(message, optional, tag = "1")]
    copy: Option<UnackedStanzaProto>,
    #[prost(uint64, tag = "2")]
    start: u64,
    #[prost(uint64, tag = "3")]
    end: u64,
}

/// A copy, or else the id of an archived message.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AccountEntryProto {
    #[prost(message, optional, tag = "1")]
    copy: Option<UnackedStanzaProto>,
    #[prost(fixed64, tag = "2")]
    order: u64,
    #[prost(fixed64, tag = "3")]
    salt: u64,
    /// Absent unless the client gets a carbon.
    #[prost(bool, optional, tag = "4")]
    is_sent: Option<bool>,
}

impl DeferredStanzas {
    pub(crate) fn account_to_proto(&self) -> Vec<AccountEntryProto> {
        self.account
            .entries
            .iter()
            .map(write_account_entry)
            .collect()
    }

    pub(crate) fn to_proto(&self) -> Vec<SenderQueueProto> {
        let write = |(sender, queue): (&BareJid, &SenderQueue)| {
            let authors = queue.authors.iter();
            SenderQueueProto {
                sender: sender.to_string(),
                entries: queue.entries.values().map(write_entry).collect(),
                authors: authors.map(|(it, last)| (it.to_string(), *last)).collect(),
            }
        };
        self.queues.iter().map(write).collect()
    }

    pub(crate) fn from_proto(
        queues: Vec<SenderQueueProto>,
        entries: Vec<AccountEntryProto>,
    ) -> Result<Self, RecordDecodeError> {
        let queues: Result<_, _> = queues.into_iter().map(read_queue).collect();
        let mut account = AccountQueue::default();
        for entry in entries {
            account.push(read_account_entry(entry)?);
        }
        Ok(Self::from_queues(queues?, account))
    }
}

fn write_entry(entry: &QueueEntry) -> QueueEntryProto {
    match entry {
        QueueEntry::Copy(copy) => QueueEntryProto {
            copy: Some(UnackedStanzaProto::of(&copy.delivery, copy.sent)),
            ..QueueEntryProto::default()
        },
        QueueEntry::Span(span) => QueueEntryProto {
            copy: None,
            start: span.start,
            end: span.end,
        },
    }
}

fn read_queue(queue: SenderQueueProto) -> Result<(BareJid, SenderQueue), RecordDecodeError> {
    let invalid = || RecordDecodeError::Field("invalid deferred stanzas");
    let read_author = |(author, last): (&String, &u64)| Some((Jid::parse(author).ok()?, *last));
    let authors: Option<BTreeMap<_, _>> = queue.authors.iter().map(read_author).collect();
    let read_entry = |entry: QueueEntryProto| match entry.copy {
        Some(copy) => Ok(QueueEntry::Copy(Box::new(copy.try_into()?))),
        None if entry.start < entry.end => Ok(QueueEntry::Span(entry.start..entry.end)),
        None => Err(invalid()),
    };
    let entries: Result<Vec<_>, _> = queue.entries.into_iter().map(read_entry).collect();
    let sender = BareJid::parse(&queue.sender).map_err(|_| invalid())?;
    let queue = SenderQueue::restore(entries?, authors.ok_or_else(invalid)?);
    Ok((sender, queue))
}

fn write_account_entry(entry: &AccountEntry) -> AccountEntryProto {
    match entry {
        AccountEntry::Copy(copy) => AccountEntryProto {
            copy: Some(UnackedStanzaProto::of(&copy.delivery, copy.sent)),
            ..AccountEntryProto::default()
        },
        AccountEntry::Archived(ArchivedMessage { row, carbon }) => AccountEntryProto {
            copy: None,
            order: row.order(),
            salt: row.salt(),
            is_sent: carbon.map(|it| it == CarbonDirection::Sent),
        },
    }
}

fn read_account_entry(entry: AccountEntryProto) -> Result<AccountEntry, RecordDecodeError> {
    if let Some(copy) = entry.copy {
        return Ok(AccountEntry::Copy(Box::new(copy.try_into()?)));
    }
    let carbon = match entry.is_sent {
        Some(true) => Some(CarbonDirection::Sent),
        Some(false) => Some(CarbonDirection::Received),
        None => None,
    };
    let row = StoredMessageId::from_halves(entry.order, entry.salt);
    Ok(AccountEntry::Archived(ArchivedMessage { row, carbon }))
}
