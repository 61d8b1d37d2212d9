//! The one-to-one messages and carbons that wait for a client that is far behind, in order.
//!
//! The home's window counts neither carbons nor the messages that another client of the account has confirmed. Of those
//! that are archived, this queue keeps only the id.

use std::collections::VecDeque;

use rookery_delivery::{SessionDelivery, UndeliveredStanzaRecovery as Recovery};
use rookery_stanza::payload::carbon::{CarbonDirection, CarbonPayload};
use rookery_stanza::{BareJid, MessageType, Stanza, StanzaType, StoredMessageId, ns};
use rookery_storage::StoreError;
use rookery_storage::message_log::{MessageLog, MessageRow, StoredMessageSet};

use super::sender_queue::{PAGE_ROWS, ReleasedStanzas};
use crate::client_state::is_chat_state;
use crate::stream_management::UnacknowledgedStanza;

/// The bytes that an id counts against the session's limit.
const ID_BYTES: usize = 24;

/// A message in the account's archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ArchivedMessage {
    pub(super) row: StoredMessageId,
    /// `None` if the client gets the message itself.
    pub(super) carbon: Option<CarbonDirection>,
}

#[derive(Clone, Debug)]
pub(super) enum AccountEntry {
    Copy(Box<UnacknowledgedStanza>),
    Archived(ArchivedMessage),
}

#[derive(Clone, Debug, Default)]
pub(super) struct AccountQueue {
    pub(super) entries: VecDeque<AccountEntry>,
    bytes: usize,
}

/// The first archived messages of a queue, in its order. `None` stands for one that has been deleted.
#[derive(Debug, Default)]
pub(super) struct AccountLogPage(pub(super) Vec<Option<UnacknowledgedStanza>>);

// === impl AccountQueue ===

impl AccountQueue {
    /// Whether a stanza belongs in this queue. The results of a query do not, because they must precede its answer.
    pub(super) fn takes(delivery: &SessionDelivery) -> bool {
        let stanza = &delivery.stanza;
        let StanzaType::Message(MessageType::Chat | MessageType::Normal | MessageType::Headline) =
            stanza.kind
        else {
            return false;
        };
        match delivery.recovery {
            Recovery::Copy(None) => carbon_direction(stanza).is_some(),
            Recovery::Session | Recovery::Unstored(_) | Recovery::Occupant(_) => {
                !stanza.has("result", ns::ARCHIVE) && !stanza.has("result", ns::ARCHIVE_V1)
            }
            _ => true,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn copies(&self) -> impl Iterator<Item = &SessionDelivery> {
        self.entries.iter().filter_map(|entry| match entry {
            AccountEntry::Copy(copy) => Some(&copy.delivery),
            AccountEntry::Archived(_) => None,
        })
    }

    /// The stored messages that the client has to confirm.
    pub(super) fn owed_rows(&self) -> impl Iterator<Item = StoredMessageId> {
        self.entries.iter().filter_map(|entry| match entry {
            AccountEntry::Copy(copy) => copy.delivery.recovery.row(),
            AccountEntry::Archived(it) => it.carbon.is_none().then_some(it.row),
        })
    }

    /// Queues a message.
    pub(super) fn offer(&mut self, message: UnacknowledgedStanza, has_archive: bool) {
        match ArchivedMessage::of(&message.delivery).filter(|_| has_archive) {
            Some(archived) => self.push(AccountEntry::Archived(archived)),
            None => self.push(AccountEntry::Copy(Box::new(message))),
        }
    }

    pub(super) fn push(&mut self, entry: AccountEntry) {
        self.bytes += entry.bytes();
        self.entries.push_back(entry);
    }

    /// The archived messages among the first `count` entries.
    pub(super) fn next_read(&self, count: usize) -> Vec<ArchivedMessage> {
        let first = self.entries.iter().take(count.min(PAGE_ROWS));
        first.filter_map(AccountEntry::archived).collect()
    }

    /// The newest archived messages that are no carbons, newest first.
    pub(super) fn latest_originals(&self) -> Vec<ArchivedMessage> {
        let archived = self.entries.iter().rev().filter_map(AccountEntry::archived);
        archived
            .filter(|it| it.carbon.is_none())
            .take(PAGE_ROWS)
            .collect()
    }

    /// Moves messages from the front to `released`, until that is full or a message is not in `page`.
    pub(super) fn release(&mut self, page: AccountLogPage, released: &mut ReleasedStanzas) {
        let mut page = page.0.into_iter();
        while let Some(first) = self.entries.front().filter(|_| !released.is_full()) {
            match first {
                AccountEntry::Copy(copy) => released.push(copy),
                AccountEntry::Archived(_) => match page.next() {
                    Some(Some(message)) => released.push(&message),
                    Some(None) => {}
                    None => break,
                },
            }
            self.bytes -= first.bytes();
            self.entries.pop_front();
        }
    }
}

fn carbon_direction(stanza: &Stanza) -> Option<CarbonDirection> {
    let mut directions = [CarbonDirection::Sent, CarbonDirection::Received].into_iter();
    directions.find(|it| stanza.has(it.as_str(), ns::CARBONS))
}

pub(super) fn is_copied_chat_state(delivery: &SessionDelivery) -> bool {
    let original = || {
        let name = carbon_direction(&delivery.stanza)?.as_str();
        let carbon = delivery.stanza.child(name, ns::CARBONS).ok()??;
        CarbonPayload::parse(&carbon).ok()?.message.stanza().ok()
    };
    delivery.recovery == Recovery::Copy(None)
        && original().is_some_and(|it| is_chat_state(it.names()))
}

// === impl AccountEntry ===

impl AccountEntry {
    fn archived(&self) -> Option<ArchivedMessage> {
        match self {
            Self::Archived(it) => Some(*it),
            Self::Copy(_) => None,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Copy(copy) => copy.delivery.stanza.size(),
            Self::Archived(_) => ID_BYTES,
        }
    }
}

// === impl ArchivedMessage ===

impl ArchivedMessage {
    /// On a host with archives, only an archived message shows its id (XEP-0313 §3.5). A sender cannot guess that id.
    pub(super) fn of(delivery: &SessionDelivery) -> Option<Self> {
        let (row, carbon) = match delivery.recovery {
            Recovery::Log(row) => (row, None),
            Recovery::Copy(Some(row)) | Recovery::RepeatedCopy(row) => {
                (row, Some(carbon_direction(&delivery.stanza)?))
            }
            _ => return None,
        };
        let payload = str::from_utf8(delivery.stanza.payload()).ok()?;
        (payload.contains(&row.to_string())).then_some(Self { row, carbon })
    }

    /// Builds the stanza as the account's home has delivered it.
    fn rebuild(self, row: &MessageRow, account: &BareJid) -> Option<UnacknowledgedStanza> {
        let mut stanza = Stanza::parse_trusted(row.payload.clone()).ok()?;
        row.add_stanza_id(&mut stanza, account);
        let (delivery, sent) = (stanza.into(), row.received);
        let mut message = UnacknowledgedStanza { delivery, sent };
        message.delivery.recovery = Recovery::Log(self.row);
        if let (Some(direction), StanzaType::Message(kind)) =
            (self.carbon, message.delivery.stanza.kind)
        {
            let carbon = CarbonPayload::new(direction, &message.delivery.stanza);
            message.delivery.stanza = carbon.into_message(account, kind);
            message.delivery.recovery = Recovery::Copy(Some(self.row));
        }
        Some(message)
    }
}

// === impl AccountLogPage ===

impl AccountLogPage {
    /// Reads the first of the `wanted` messages, up to about `bytes`.
    pub(super) async fn read(
        log: &dyn MessageLog,
        account: &BareJid,
        wanted: Vec<ArchivedMessage>,
        bytes: usize,
    ) -> Result<Self, StoreError> {
        let ids: Vec<_> = wanted.iter().map(|it| it.row).collect();
        let rows = log.get(account, StoredMessageSet::Archived, &ids, bytes);
        let (mut page, mut size) = (Vec::new(), 0);
        for (message, mut row) in wanted.into_iter().zip(rows.await?) {
            if row.is_none() && message.carbon.is_none() {
                // Retention may have taken it out of the archive while it is still owed.
                let id = [message.row];
                let owed = log.get(account, StoredMessageSet::Owed, &id, bytes);
                row = owed.await?.pop().flatten();
            }
            size += row.as_ref().map_or(0, |it| it.payload.len());
            page.push(row.and_then(|row| message.rebuild(&row, account)));
            if size >= bytes {
                break;
            }
        }
        Ok(Self(page))
    }
}
