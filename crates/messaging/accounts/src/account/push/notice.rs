//! A message that may need a push notification.

use rookery_archive::followers::room_key;
use rookery_archive::{MessageClassification, PushUrgency, SenderOrRecipient};
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{Jid, MessageType, PresenceType, Stanza, StanzaType, StoredMessageId};

/// The key of the account's own log. A room's log has its [`room_key`].
pub(super) const OWN_LOG: u64 = 0;

/// A message with content for the user, or the request to join remote rooms again.
#[derive(Clone, Debug)]
pub(in crate::account) struct Notice {
    pub(in crate::account) stanza: Stanza,
    /// `None` if the message is in no log of this server. Then it cannot wait, because no confirmation names it.
    pub(super) position: Option<Position>,
    /// Its id in that log.
    pub(in crate::account) row: Option<StoredMessageId>,
    /// The user's nickname in the room.
    pub(in crate::account) nick: Option<String>,
    /// The resources for which it is not meant.
    pub(super) except: Vec<String>,
    /// Whether the chat's notification setting excludes it.
    pub(in crate::account) is_muted: bool,
    /// It is due for no device before this time, in unix milliseconds.
    pub(super) held_until: Option<u64>,
    /// Whether the current input has brought it.
    pub(in crate::account) is_new: bool,
}

/// A message's place in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) order: u64,
    pub(super) log: u64,
}

impl Position {
    pub(super) fn of_own(row: StoredMessageId) -> Self {
        Self {
            order: row.order(),
            log: OWN_LOG,
        }
    }

    pub(super) fn is_of_room(self) -> bool {
        self.log != OWN_LOG
    }

    pub(super) fn is_at_most(self, other: Self) -> bool {
        self.log == other.log && self.order <= other.order
    }
}

impl Notice {
    fn new(stanza: Stanza) -> Self {
        Self {
            stanza,
            position: None,
            row: None,
            nick: None,
            except: Vec::new(),
            is_muted: false,
            held_until: None,
            is_new: true,
        }
    }

    /// A message that is stored as `row` in the account's log, or nowhere. `None` if it has no content.
    pub(in crate::account) fn of_message(
        message: &Stanza,
        row: Option<StoredMessageId>,
    ) -> Option<Self> {
        (!is_quiet(message)).then(|| Self {
            position: row.map(Position::of_own),
            row,
            ..Self::new(message.clone())
        })
    }

    /// A message of a local room. `None` if it has no content, or is the user's own.
    pub(in crate::account) fn of_room(message: &Stanza, nick: Option<&str>) -> Option<Self> {
        let from = message
            .from
            .as_ref()
            .filter(|it| nick.is_none() || it.resource() != nick)?;
        let notice = Self::of_message(message, None)?;
        let row = StanzaId::row_of_room(message);
        Some(Self {
            position: row.map(|it| Position {
                order: it.order(),
                log: room_key(&from.bare()),
            }),
            row,
            nick: nick.map(str::to_owned),
            ..notice
        })
    }

    /// Asks the device of an expired session to connect.
    pub(in crate::account) fn of_expiry(session: &Jid) -> Self {
        Self::new(Stanza::presence(PresenceType::Unavailable).with_to(session.clone()))
    }

    pub(in crate::account) fn except(self, resources: &[String]) -> Self {
        Self {
            except: resources.to_vec(),
            ..self
        }
    }

    pub(in crate::account) fn held_until(self, held_until: Option<u64>) -> Self {
        Self { held_until, ..self }
    }

    pub(in crate::account) fn is_not_for(&self, resource: &str) -> bool {
        self.except.iter().any(|it| it == resource)
    }

    /// Sets the room's key and the sort key.
    pub(in crate::account) fn at(self, (log, order): (u64, u64)) -> Self {
        Self {
            position: Some(Position { order, log }),
            ..self
        }
    }

    pub(in crate::account) fn is_message(&self) -> bool {
        matches!(self.stanza.kind, StanzaType::Message(_))
    }

    pub(in crate::account) fn is_room_message(&self) -> bool {
        self.stanza.kind == StanzaType::Message(MessageType::Groupchat) && self.own_row().is_none()
    }

    /// The message's id, if it is in the account's own log.
    pub(in crate::account) fn own_row(&self) -> Option<StoredMessageId> {
        self.row
            .filter(|_| self.position.is_some_and(|it| !it.is_of_room()))
    }

    /// The room's key and the sort key, if the message is in a room's log.
    pub(in crate::account) fn room_position(&self) -> Option<(u64, u64)> {
        self.position
            .filter(|it| it.is_of_room())
            .map(|it| (it.log, it.order))
    }

    /// The session for whose device it is meant; `None` for all devices.
    pub(in crate::account) fn recipient(&self) -> Option<&Jid> {
        let is_for_one = self.is_room_message() || !self.is_message();
        self.stanza
            .to
            .as_ref()
            .filter(|it| is_for_one && it.is_full())
    }
}

/// Whether a message has no readable content, such as a receipt, marker or reaction.
pub(in crate::account) fn is_quiet(message: &Stanza) -> bool {
    MessageClassification::of(message, SenderOrRecipient::Recipient).push == PushUrgency::No
}

/// Whether the message is an incoming call to the bare JID.
pub(in crate::account) fn is_call(message: &Stanza) -> bool {
    let to_bare = message.to.as_ref().is_some_and(Jid::is_bare);
    to_bare
        && MessageClassification::of(message, SenderOrRecipient::Recipient).push
            == PushUrgency::Call
}
