//! A room's response to one stanza or other event: store writes, and the actions to perform after
//! them.

use rookery_stanza::{BareJid, Jid, Stanza, StoredMessageId};
use rookery_storage::record::VersionedRecord;
use rookery_storage::{AccountRecordWrite, SearchTerm};

use super::followers::SubscriberEvent;
use super::history::HistoryLimits;
use super::removal::DeletedAuthor;

/// A room's response to one stanza or other event: store writes, and the actions (`effects`) to
/// perform once the writes are durable.
#[derive(Debug, Default)]
pub struct RoomInputOutcome {
    /// Changes to the room's records.
    pub records: Vec<AccountRecordWrite>,
    /// A message to append to the room's archive.
    pub append: Option<RoomArchiveEntry>,
    /// An author's retraction of an archived message.
    pub retraction: Option<MessageRetraction>,
    /// The actions to perform, in order, once the writes are durable.
    pub effects: Vec<RoomEffect>,
    /// Whether the room is to be destroyed and all its data deleted.
    pub destroys: bool,
    /// Whether a subscription ends or changes. No later message may be archived before that is stored.
    pub(crate) ends_subscription: bool,
    /// Whether the message is a correction. A retraction that follows must find it in the log.
    pub(crate) is_correction: bool,
    /// Whether a defence against spam has refused the stanza.
    pub(crate) refuses_spam: bool,
}

/// A message to append to the room's archive, with its sender.
#[derive(Clone, Debug)]
pub struct RoomArchiveEntry {
    /// The message in its archived form.
    pub stanza: Stanza,
    /// The sender's occupant JID.
    pub with: Jid,
    /// The sender's account; `None` for the room's own messages.
    pub author: Option<BareJid>,
    /// Whether the message is for the archive. If not, the log keeps it for delivery only.
    pub is_archived: bool,
}

impl RoomArchiveEntry {
    /// The entry for a message that has no author.
    pub(super) fn of_room(message: &Stanza, with: Jid) -> Self {
        Self {
            stanza: message.clone(),
            with,
            author: None,
            is_archived: true,
        }
    }
}

/// An action that a room's state machine asks the room's actor to perform, such as sending a stanza.
#[derive(Debug)]
pub enum RoomEffect {
    /// Sends a stanza.
    Send(Stanza),
    /// Sends a stanza to each of these JIDs.
    FanOut(Stanza, Vec<Jid>),
    /// Broadcasts a groupchat message to the occupants, with its stanza id if it was archived.
    Reflect {
        /// The message to broadcast.
        stanza: Stanza,
        /// The full JIDs of the clients that receive the message.
        to: Vec<Jid>,
        /// Whether to add the message to the discussion history.
        is_history: bool,
    },
    /// Notifies these members, who are not in the room, of a groupchat message.
    NotifyAbsent(Stanza, Vec<Jid>),
    /// Sends a MUC/Sub event.
    Event(SubscriberEvent),
    /// Sends an update to a subscriber's account, if that is on this server.
    UpdateAccount(Stanza),
    /// Sends the followers an archived message again.
    Republish(Stanza),
    /// Arranges to resend a logged message, because its wrapper has not reached this subscriber's server.
    WrapperBounced(BareJid, StoredMessageId),
    /// Counts a follower beyond `muc.max_followers`.
    FollowerRefused,
    /// Logs the names of submitted options that have no effect.
    OptionsIgnored(Vec<String>),
    /// Sends the discussion history to a joining client.
    History(Jid, HistoryLimits),
    /// Looks up the session of a client in the room, and removes the client if its session has ended.
    CheckSession(Jid),
    /// Answers a request to the room's archive.
    Archive {
        /// The archive query IQ.
        request: Stanza,
        /// Whether the requester may see real JIDs.
        sees_jids: bool,
    },
    /// Retracts an archived message at a moderator's request (XEP-0425), and then answers the request.
    Moderate(MessageRetraction, Box<ModerationRequest>),
    /// Removes messages from the archive.
    Erase(Box<MessageErasureRequest>),
    /// Removes the messages of a deleted account from the archive, without notifying the occupants.
    EraseDeleted(DeletedAuthor),
    /// Deletes the messages up to this one, without notifying the occupants.
    Clear(StoredMessageId),
}

/// The retraction of a message (XEP-0424, XEP-0425).
#[derive(Debug)]
pub struct MessageRetraction {
    /// The message's archive id, as clients see it.
    pub id: Box<str>,
    /// If set, the message is retracted only if its sender has this occupant id.
    pub sender: Option<String>,
    /// The tombstone that replaces the message.
    pub tombstone: rookery_xml::Element,
}

/// A moderator's request to retract a message, and the announcement to send to the occupants.
#[derive(Debug)]
pub struct ModerationRequest {
    /// The moderator's IQ request, if it still needs a response.
    pub request: Option<Stanza>,
    /// The message that announces the retraction to the occupants.
    pub notice: Stanza,
    /// The moderator's occupant JID.
    pub by: Jid,
}

/// The messages that an erasure covers.
#[derive(Debug)]
pub enum ErasedMessages {
    /// All of the author with this occupant id.
    Author(Box<str>),
    /// Those with these ids.
    Listed(Vec<StoredMessageId>),
}

/// A request to erase archived messages.
#[derive(Debug)]
pub struct MessageErasureRequest {
    /// The messages to erase.
    pub messages: ErasedMessages,
    /// For how many of the newest the occupants get a retraction.
    pub announced: usize,
    /// The tombstone that replaces each message.
    pub tombstone: rookery_xml::Element,
    /// The `<moderated/>` element (XEP-0425) that tells the occupants who erased the messages.
    pub moderated: rookery_xml::Element,
    /// The requester's occupant JID.
    pub by: Jid,
    /// The request to answer on completion.
    pub request: Stanza,
    /// The payload of the response.
    pub response_payload: rookery_xml::Element,
}

/// Two [`RoomInputOutcome`]s: one for the stanzas to send before an IQ result, and one for those to
/// send after it. A kick needs this order (XEP-0045 §8.2).
#[derive(Debug)]
pub(crate) struct RoomIqEffectCollector<'a> {
    /// Collects all store writes, and the stanzas to send before the IQ result.
    pub(crate) main: &'a mut RoomInputOutcome,
    /// Collects the stanzas to send after the IQ result. The caller appends them to `main`.
    pub(crate) deferred: &'a mut RoomInputOutcome,
}

// === impl RoomInputOutcome ===

impl RoomInputOutcome {
    pub(crate) fn send(&mut self, stanza: Stanza) {
        self.effects.push(RoomEffect::Send(stanza));
    }

    pub(crate) fn fan_out(&mut self, stanza: Stanza, to: Vec<Jid>) {
        if !to.is_empty() {
            self.effects.push(RoomEffect::FanOut(stanza, to));
        }
    }

    /// Adds a write that stores a record of the room.
    pub(crate) fn put<R: VersionedRecord>(&mut self, kind: &'static str, name: &str, record: &R) {
        self.put_with(kind, name, record, Vec::new());
    }

    pub(crate) fn put_with<R: VersionedRecord>(
        &mut self,
        kind: &'static str,
        name: &str,
        record: &R,
        terms: Vec<SearchTerm>,
    ) {
        self.records.push(AccountRecordWrite::Put {
            kind,
            name: name.to_owned(),
            value: record.to_record(),
            terms,
        });
    }

    pub(crate) fn remove(&mut self, kind: &'static str, name: &str) {
        let name = name.to_owned();
        self.records.push(AccountRecordWrite::Remove { kind, name });
    }
}
