//! The JSON form of events and checks.

use std::borrow::Borrow;
use std::hash::{BuildHasher as _, RandomState};

use bytes::Bytes;
use rookery_delivery::{HookEvent, ReportedMessage, RoomChange, SessionKey};
use rookery_stanza::payload::mucsub;
use rookery_stanza::{Jid, Stanza, StanzaType, date, ns};
use rookery_telemetry::{MetricLabel as _, label};
use serde::Serialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

label! {
    /// The `type` of an event, which is also a metric label.
    pub(crate) enum EventType("type") {
        /// A session began.
        Login = "session.login",
        /// A session ended.
        Logout = "session.logout",
        /// A detached session ended while it was in rooms.
        SessionExpired = "session.expired",
        /// An account was created.
        AccountCreated = "account.created",
        /// An account was deleted.
        AccountDeleted = "account.deleted",
        /// An account was banned.
        AccountBanned = "account.banned",
        /// A ban was lifted.
        AccountUnbanned = "account.unbanned",
        /// An account has a new password.
        PasswordChanged = "account.password_changed",
        /// A host was added.
        HostAdded = "host.added",
        /// A host was removed.
        HostRemoved = "host.removed",
        /// A message from or to an account.
        Message = "message.sent",
        /// A message waits for an offline account.
        OfflineMessage = "message.offline",
        /// A message calls for a push notification.
        PendingMessage = "message.pending",
        /// A room was created.
        RoomCreated = "room.created",
        /// A room was destroyed.
        RoomDestroyed = "room.destroyed",
        /// A room was configured.
        RoomConfigured = "room.configured",
        /// An affiliation was written.
        RoomAffiliation = "room.affiliation",
        /// A client joined a room.
        RoomJoined = "room.joined",
        /// A client left a room.
        RoomLeft = "room.left",
        /// A groupchat message.
        RoomMessage = "room.message",
        /// An address was reported for spam or abuse.
        AbuseReported = "abuse.reported",
    }
}

impl EventType {
    pub(crate) fn of(event: &HookEvent) -> Self {
        match event {
            HookEvent::Login(..) => Self::Login,
            HookEvent::Logout(_) => Self::Logout,
            HookEvent::AccountCreated(_) => Self::AccountCreated,
            HookEvent::AccountDeleted(_) => Self::AccountDeleted,
            HookEvent::SessionExpired(_) => Self::SessionExpired,
            HookEvent::AccountBanned(..) => Self::AccountBanned,
            HookEvent::AccountUnbanned(_) => Self::AccountUnbanned,
            HookEvent::PasswordChanged(_) => Self::PasswordChanged,
            HookEvent::AbuseReported { .. } => Self::AbuseReported,
            HookEvent::HostAdded(_) => Self::HostAdded,
            HookEvent::HostRemoved(_) => Self::HostRemoved,
            HookEvent::PendingMessage(..) => Self::PendingMessage,
            HookEvent::Message(_) => Self::Message,
            HookEvent::OfflineMessage(_) => Self::OfflineMessage,
            HookEvent::Room(_, RoomChange::Created(_)) => Self::RoomCreated,
            HookEvent::Room(_, RoomChange::Destroyed) => Self::RoomDestroyed,
            HookEvent::Room(_, RoomChange::Configured) => Self::RoomConfigured,
            HookEvent::Room(_, RoomChange::Affiliation(..)) => Self::RoomAffiliation,
            HookEvent::Room(_, RoomChange::Joined(..)) => Self::RoomJoined,
            HookEvent::Room(_, RoomChange::Left(_)) => Self::RoomLeft,
            HookEvent::Room(_, RoomChange::Message(_)) => Self::RoomMessage,
        }
    }

    /// Whether `name` is this type or its group.
    pub(crate) fn is_selected_by(self, name: &str) -> bool {
        self.value() == name || self.value().split('.').next() == Some(name)
    }
}

/// The `data` object of an event or check. All values are strings.
#[derive(Default)]
pub(crate) struct Fields(Vec<(&'static str, String)>);

impl Fields {
    pub(crate) fn with(self, name: &'static str, value: impl ToString) -> Self {
        self.with_optional(name, Some(value))
    }

    pub(crate) fn with_optional(
        mut self,
        name: &'static str,
        value: Option<impl ToString>,
    ) -> Self {
        self.0.extend(value.map(|it| (name, it.to_string())));
        self
    }

    pub(crate) fn with_stanza(self, stanza: &Stanza, has_bodies: bool) -> Self {
        // A message without `to` is for the sender's own account (RFC 6120 §10.3.1).
        let own = stanza.from.as_ref().map(Jid::bare_str);
        let (type_field, default_type, id_field, text) = match stanza.kind {
            StanzaType::Message(_) => ("message_type", "normal", "message_id", "body"),
            StanzaType::Presence(_) => ("presence_type", "available", "presence_id", "status"),
            StanzaType::Iq(_) => ("iq_type", "set", "iq_id", "body"),
        };
        let fields = self
            .with_optional("from", stanza.from.as_ref())
            .with_optional("to", stanza.to.as_ref().map(Jid::as_str).or(own))
            .with(type_field, stanza.kind.type_name().unwrap_or(default_type))
            .with_optional(id_field, stanza.id.as_ref());
        if !has_bodies {
            return fields;
        }
        let mut xml = Vec::with_capacity(stanza.size());
        stanza.write(&mut xml);
        let body = stanza.child(text, ns::CLIENT).ok().flatten();
        let fields = fields.with("xml", String::from_utf8_lossy(&xml));
        match body {
            Some(body) => fields.with("body", body.text()),
            None => fields,
        }
    }

    fn with_reported(self, message: &ReportedMessage, has_bodies: bool) -> Self {
        self.with_optional("stanza_id", message.row)
            .with_stanza(&mucsub::content(&message.stanza), has_bodies)
    }

    fn with_session(self, session: &SessionKey) -> Self {
        self.with("jid", &session.jid)
            .with("session", digest(&session.id.0.to_string()))
    }

    fn of(event: &HookEvent, has_bodies: bool) -> Self {
        let fields = Self::default();
        match event {
            HookEvent::Login(session, connection) => fields
                .with_session(session)
                .with("address", connection.peer.ip().to_canonical())
                .with("listener", connection.listener)
                .with_optional("software", connection.software.as_ref()),
            HookEvent::Logout(session) | HookEvent::SessionExpired(session) => {
                fields.with_session(session)
            }
            HookEvent::AccountCreated(jid)
            | HookEvent::AccountDeleted(jid)
            | HookEvent::AccountUnbanned(jid)
            | HookEvent::PasswordChanged(jid) => fields.with("jid", jid),
            HookEvent::Message(it) | HookEvent::OfflineMessage(it) => {
                fields.with_reported(it, has_bodies)
            }
            HookEvent::PendingMessage(it, connected) => fields
                .with("connected_sessions", connected)
                .with_reported(it, has_bodies),
            HookEvent::AccountBanned(jid, until) => fields
                .with("jid", jid)
                .with_optional("until", until.map(format_time)),
            HookEvent::AbuseReported {
                reporter,
                reported,
                reason,
                ..
            } => fields
                .with("reporter", reporter)
                .with("jid", reported)
                .with("reason", reason),
            HookEvent::HostAdded(host) | HookEvent::HostRemoved(host) => fields.with("host", host),
            HookEvent::Room(room, change) => {
                let fields = fields.with("room", room);
                match change {
                    RoomChange::Created(owner) => fields.with_optional("owner", owner.as_ref()),
                    RoomChange::Destroyed | RoomChange::Configured => fields,
                    RoomChange::Affiliation(jid, name) => {
                        fields.with("jid", jid).with("affiliation", name)
                    }
                    RoomChange::Joined(jid, nick) => fields.with("jid", jid).with("nick", nick),
                    RoomChange::Left(jid) => fields.with("jid", jid),
                    RoomChange::Message(it) => fields.with_reported(it, has_bodies),
                }
            }
        }
    }

    /// Serialises an event or check with this data.
    pub(crate) fn encode(self, id: &str, kind: &str, unix_millis: u64) -> Box<[u8]> {
        #[derive(Serialize)]
        struct Item<'a> {
            id: &'a str,
            r#type: &'a str,
            timestamp: String,
            data: Fields,
        }
        let timestamp = format_time(unix_millis);
        let item = Item {
            id,
            r#type: kind,
            timestamp,
            data: self,
        };
        // Serialising strings cannot fail.
        serde_json::to_vec(&item).unwrap_or_default().into()
    }
}

impl Serialize for Fields {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

pub(crate) fn encode_event(event: &HookEvent, has_bodies: bool, unix_millis: u64) -> Box<[u8]> {
    let id = stable_id(event).unwrap_or_else(random_id);
    Fields::of(event, has_bodies).encode(&id, EventType::of(event).value(), unix_millis)
}

/// Removes the largest field that a user controls from a serialised event. Returns `None` if there is none.
pub(crate) fn truncate_event(event: &[u8]) -> Option<Box<[u8]>> {
    let mut event: Value = serde_json::from_slice(event).ok()?;
    let data = event.get_mut("data")?.as_object_mut()?;
    let size = |name| Some((data.get::<str>(name)?.as_str()?.len(), name));
    let (_, largest) = ["xml", "body", "message_id"]
        .into_iter()
        .filter_map(size)
        .max()?;
    data.shift_remove(largest);
    data.insert("truncated".to_owned(), "true".into());
    serde_json::to_vec(&event).ok().map(Into::into)
}

fn format_time(unix_millis: u64) -> String {
    date::format(i64::try_from(unix_millis).unwrap_or(i64::MAX))
}

/// Builds the body of a request from serialised events or checks.
pub(crate) fn encode_batch(items: &[impl Borrow<[u8]>]) -> Bytes {
    [b"{\"events\":[", items.join(&b',').as_slice(), b"]}"]
        .concat()
        .into()
}

pub(crate) fn message_of(event: &HookEvent) -> Option<&ReportedMessage> {
    match event {
        HookEvent::Message(it)
        | HookEvent::OfflineMessage(it)
        | HookEvent::PendingMessage(it, _)
        | HookEvent::Room(_, RoomChange::Message(it)) => Some(it),
        _ => None,
    }
}

/// The id of a message's event. Every node computes the same one, so a message that is handled again after a crash
/// keeps it.
fn stable_id(event: &HookEvent) -> Option<String> {
    let message = message_of(event)?;
    let key = if let Some(row) = message.row {
        row.to_string()
    } else {
        // An id that is derived from the content also fits a later message with the same content.
        let ingress = message.ingress.filter(|it| !it.is_of_content())?;
        format!("{} {}", ingress.session, ingress.count)
    };
    let (kind, to) = (
        EventType::of(event).value(),
        message.stanza.to.as_ref()?.bare_str(),
    );
    Some(digest(&match event {
        // A device that has lost its connection since the first report needs a notification too.
        HookEvent::PendingMessage(_, connected) => format!("{kind} {to} {key} {connected}"),
        _ => format!("{kind} {to} {key}"),
    }))
}

fn digest(text: &str) -> String {
    data_encoding::HEXLOWER.encode(Sha256::digest(text).split_at(16).0)
}

/// A random number that costs no system call. Not for keys.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(())
}

pub(crate) fn random_id() -> String {
    format!("{:016x}{:016x}", random(), random())
}

#[cfg(test)]
mod tests {
    use rookery_stanza::{StanzaDedupId, StoredMessageId};

    use super::*;
    use crate::content::has_content;

    fn message(payload: &str) -> Stanza {
        Stanza::parse_trusted(format!("<message to='a@b'>{payload}</message>").into()).unwrap()
    }

    #[test]
    fn a_receipt_does_not_hide_other_content() {
        let receipt = "<received xmlns='urn:xmpp:receipts'/>";
        assert!(!has_content(&message(receipt)));
        for other in [
            "<subject>s</subject>",
            "<x xmlns='custom'/>",
            "<x xmlns='http://jabber.org/protocol/muc#user'/>",
        ] {
            assert!(
                has_content(&message(&format!("{receipt}{other}"))),
                "{other}"
            );
        }
    }

    #[test]
    fn only_a_second_report_of_the_same_event_has_the_same_id() {
        let reported = |row: Option<u64>, ingress| ReportedMessage {
            stanza: message(""),
            row: row.map(|it| StoredMessageId::from_halves(it, 0)),
            ingress,
        };
        let id = |row, ingress| stable_id(&HookEvent::Message(reported(row, ingress)));
        let ingress = |count| Some(StanzaDedupId { session: 1, count });
        assert_eq!(id(Some(1), None).unwrap(), id(Some(1), ingress(1)).unwrap());
        assert_ne!(id(Some(1), None), id(Some(2), None));
        assert_ne!(id(None, ingress(1)), id(None, ingress(2)));
        assert_ne!(
            id(Some(1), None),
            stable_id(&HookEvent::OfflineMessage(reported(Some(1), None)))
        );
        assert_eq!(id(None, Some(StanzaDedupId::of_content(1, 0))), None);
    }
}
