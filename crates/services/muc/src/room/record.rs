//! The stored records of a room. The store treats a room as an account without a password: records and a message log.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message;
use rookery_archive::followers::FollowerRecord;
use rookery_stanza::{BareJid, Jid, Stanza};
use rookery_storage::record::VersionedRecord;
use rookery_storage::{AccountRecord, AccountRecordWrite, SearchTerm, StoreError, removal};
use rookery_xml::Element;

use super::access::{AffiliationEntry, Origin};
use super::hats::Hat;
use super::join::RESENT_JOIN_WINDOW_MS;
pub(crate) use super::mentions::NotifiedRecord;
use super::occupants::{Occupant, OccupantClient};
pub(crate) use super::settings::RoomConfigRecord;
use super::step::RoomInputOutcome;
use super::subject::RoomSubject;
use super::vcard::RoomVCard;
use super::{Room, SharedRoomConfig};
use crate::affiliation::{ADMITTED, Affiliation, Role};

/// All kinds of records that a room stores.
pub(crate) const KINDS: &[&str] = &[
    RoomConfigRecord::KIND,
    AffiliationRecord::KIND,
    OccupantRecord::KIND,
    FollowerRecord::KIND,
    RoomDeliveryProgressRecord::KIND,
    SubjectRecord::KIND,
    RoomVCardRecord::KIND,
    HatRecord::KIND,
    NotifiedRecord::KIND,
    removal::REMOVED_CONTACT_KIND,
];

/// The kinds of room records that refer to accounts, and must be updated when an account is deleted.
pub(crate) const LISTS: &[&str] = &[
    AffiliationRecord::KIND,
    FollowerRecord::KIND,
    HatRecord::KIND,
    NotifiedRecord::KIND,
    AUTHOR_KIND,
];

/// The kind of the empty records that name the local accounts with messages in the room's archive. They are only
/// searched, so a room does not load them.
pub(crate) const AUTHOR_KIND: &str = "correspondent";

/// Builds the record of [`AUTHOR_KIND`] for an account.
pub(crate) fn author_record(author: &BareJid) -> AccountRecordWrite {
    AccountRecordWrite::Put {
        kind: AUTHOR_KIND,
        name: author.to_string(),
        value: Vec::new(),
        terms: vec![removal::account_search_term(author)],
    }
}

/// Implements the storage `Record` trait for a protobuf message type.
macro_rules! record {
    ($name:ident, $what:literal) => {
        impl rookery_storage::record::VersionedRecord for $name {
            const NAME: &'static str = $what;
            const VERSION: u32 = 1;

            fn encode_body(&self) -> Vec<u8> {
                prost::Message::encode_to_vec(self)
            }

            fn decode_body(
                body: &[u8],
            ) -> Result<Self, rookery_storage::record::RecordDecodeError> {
                Ok(<Self as prost::Message>::decode(body)?)
            }
        }
    };
}
pub(super) use record;

/// A stored affiliation.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AffiliationRecord {
    #[prost(string, tag = "1")]
    affiliation: String,
    #[prost(string, optional, tag = "2")]
    nick: Option<String>,
    #[prost(string, optional, tag = "3")]
    reason: Option<String>,
    #[prost(string, optional, tag = "4")]
    role: Option<String>,
    #[prost(bool, tag = "5")]
    notifies_all: bool,
    #[prost(bool, tag = "6")]
    is_registration: bool,
    #[prost(bool, tag = "7")]
    is_creator: bool,
}

/// A client in the room, stored so that it stays joined if the room's node fails.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct OccupantRecord {
    #[prost(string, tag = "1")]
    pub(crate) nick: String,
    #[prost(string, tag = "2")]
    role: String,
    #[prost(bytes = "vec", tag = "3")]
    presence: Vec<u8>,
    #[prost(uint64, tag = "4")]
    since: u64,
    #[prost(fixed64, tag = "5")]
    session: u64,
    #[prost(fixed64, tag = "6")]
    join_number: u64,
}

/// The stored record of which cluster node hosts an occupied room, and up to what time the room's stanzas were
/// delivered. If that node fails, another node finds the room through this record and loads it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RoomDeliveryProgressRecord {
    /// Always 1. Despite its name, this field is not a count; it only marks the room as occupied.
    #[prost(uint32, tag = "1")]
    pub(crate) occupants: u32,
    /// Timestamp up to which all of the room's stanzas were delivered. 0 if written by a version without this field.
    #[prost(uint64, tag = "2")]
    pub(crate) settled_until: u64,
    /// Id of the cluster node that hosts the room, or did until it crashed; 0 if the room was
    /// unloaded cleanly. A restarted node gets a new id.
    #[prost(uint64, tag = "3")]
    pub(crate) holder: u64,
    /// The recent joins of clients that have since been removed for overload.
    #[prost(message, repeated, tag = "4")]
    pub(crate) revoked_joins: Vec<RevokedJoin>,
    /// The tombstone: the `<destroy/>` for the occupants, stored before the room is deleted. Whoever loads the room
    /// finishes its destruction.
    #[prost(string, optional, tag = "5")]
    pub(crate) destroyed: Option<String>,
    /// Timestamp up to which occupants on other servers have the room's messages. It may be ahead of `settled_until`.
    #[prost(uint64, tag = "6")]
    pub(crate) remote_settled_until: u64,
    /// The subscribers on other servers that are behind, each with the sort key of the last message that it has.
    #[prost(btree_map = "string, uint64", tag = "7")]
    pub(crate) owed: BTreeMap<String, u64>,
}

/// A join that must not admit its client again if it is resent.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RevokedJoin {
    #[prost(fixed64, tag = "1")]
    pub(super) number: u64,
    #[prost(uint64, tag = "2")]
    pub(super) joined_at: u64,
}

/// The stored subject of a room.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SubjectRecord {
    #[prost(bytes = "vec", tag = "1")]
    message: Vec<u8>,
    #[prost(uint64, tag = "2")]
    since: u64,
}

/// The stored vCard of a room.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RoomVCardRecord {
    #[prost(string, tag = "1")]
    card: String,
}

/// A stored hat (XEP-0317). The record's name is the hat's URI.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct HatRecord {
    #[prost(string, tag = "1")]
    title: String,
    #[prost(string, optional, tag = "2")]
    hue: Option<String>,
    #[prost(string, repeated, tag = "3")]
    wearers: Vec<String>,
}

record!(AffiliationRecord, "affiliation");
record!(OccupantRecord, "occupant");
record!(RoomDeliveryProgressRecord, "mark of an occupied room");
record!(SubjectRecord, "subject");
record!(RoomVCardRecord, "vcard of a room");
record!(HatRecord, "hat");

// === impl Room ===

impl Room {
    /// Rebuilds a room from its records.
    ///
    /// # Errors
    /// When a record cannot be read.
    pub fn load(
        jid: BareJid,
        rules: Arc<SharedRoomConfig>,
        records: &[AccountRecord],
    ) -> Result<Self, StoreError> {
        let mut room = Self::new(jid, rules);
        let mut clients = Vec::new();
        for datum in records {
            match datum.kind.as_str() {
                RoomConfigRecord::KIND => {
                    let record = RoomConfigRecord::from_record(&datum.value)?;
                    room.access.is_new = false;
                    room.access.is_locked = record.is_locked;
                    room.created = record.created;
                    room.has_scheduled_erasure = record.archive_off_since > 0;
                    room.occupant_id_salt.clone_from(&record.occupant_id_salt);
                    room.access.settings = record.into_settings();
                }
                AffiliationRecord::KIND => {
                    let entry = AffiliationRecord::from_record(&datum.value)?.into_entry();
                    let account = BareJid::from_prepared(&datum.name);
                    room.access.load_affiliation(account, entry);
                }
                OccupantRecord::KIND => {
                    let record = OccupantRecord::from_record(&datum.value)?;
                    clients.push((datum.name.clone(), record));
                }
                FollowerRecord::KIND => {
                    let record = FollowerRecord::from_record(&datum.value)?;
                    room.access
                        .load_follower(&BareJid::from_prepared(&datum.name), record);
                }
                SubjectRecord::KIND => {
                    let record = SubjectRecord::from_record(&datum.value)?;
                    room.subject = record.into_subject();
                }
                RoomVCardRecord::KIND => {
                    let record = RoomVCardRecord::from_record(&datum.value)?;
                    room.vcard = Element::parse_str(&record.card).ok().map(RoomVCard::new);
                }
                HatRecord::KIND => {
                    let record = HatRecord::from_record(&datum.value)?;
                    room.hats.put(&datum.name, record.into_hat());
                }
                NotifiedRecord::KIND => {
                    let record = NotifiedRecord::from_record(&datum.value)?;
                    (room.notified).insert(BareJid::from_prepared(&datum.name), record);
                }
                RoomDeliveryProgressRecord::KIND => {
                    room.checkpoint = RoomDeliveryProgressRecord::from_record(&datum.value)?;
                }
                removal::REMOVED_CONTACT_KIND => room.removal_records.push(datum.clone()),
                _ => {}
            }
        }
        for (client, record) in clients {
            room.restore_client(&client, record);
        }
        room.is_publishing = room.checkpoint.occupants > 0
            && (room.followers() > 0 || !room.checkpoint.owed.is_empty());
        Ok(room)
    }

    /// Stores the room's delivery progress record, without the joins that are too old to be resent.
    pub(crate) fn write_checkpoint(&mut self, now: u64, step: &mut RoomInputOutcome) {
        let revoked = &mut self.checkpoint.revoked_joins;
        revoked.retain(|it| now < it.joined_at + RESENT_JOIN_WINDOW_MS);
        let terms = vec![RoomDeliveryProgressRecord::term()];
        step.put_with(
            RoomDeliveryProgressRecord::KIND,
            "",
            &self.checkpoint,
            terms,
        );
    }

    /// Restores a client from its record.
    fn restore_client(&mut self, client: &str, record: OccupantRecord) {
        let (Ok(client), Ok(address)) = (Jid::parse(client), self.jid.with_resource(&record.nick))
        else {
            return;
        };
        let Ok(presence) = Stanza::parse_trusted(record.presence.into()) else {
            return;
        };
        let account = client.bare();
        let occupant = Occupant {
            address,
            role: Role::from_name(&record.role).unwrap_or(Role::Visitor),
            id: self.occupant_id(&account),
            account,
            clients: Vec::new(),
        };
        self.occupants.put(
            occupant,
            OccupantClient {
                jid: client,
                presence,
                joined_at: record.since,
                session: record.session,
                join_number: record.join_number,
                has_private_messages: false,
            },
        );
    }
}

// === impl AffiliationRecord ===

impl AffiliationRecord {
    pub(crate) const KIND: &'static str = "muc.affiliation";

    pub(crate) fn of(entry: &AffiliationEntry) -> Self {
        Self {
            affiliation: entry.affiliation.as_str().to_owned(),
            nick: entry.nick.clone(),
            reason: match entry.origin {
                Origin::Subscription => Some(ADMITTED.to_owned()),
                _ => entry.reason.clone(),
            },
            is_registration: entry.origin == Origin::Registration,
            role: entry.role.map(|it| it.as_str().to_owned()),
            notifies_all: entry.notifies_all,
            is_creator: entry.is_creator,
        }
    }

    pub(crate) fn into_entry(self) -> AffiliationEntry {
        // Treat an unrecognised stored affiliation as a ban, so that it cannot grant access.
        let affiliation = Affiliation::from_name(&self.affiliation).unwrap_or(Affiliation::Outcast);
        let origin = match affiliation {
            Affiliation::Member if self.reason.as_deref() == Some(ADMITTED) => Origin::Subscription,
            Affiliation::Member if self.is_registration => Origin::Registration,
            _ => Origin::Grant,
        };
        AffiliationEntry {
            affiliation,
            origin,
            nick: self.nick,
            reason: self.reason.filter(|_| origin == Origin::Grant),
            role: self.role.and_then(|it| Role::from_name(&it)),
            notifies_all: self.notifies_all,
            is_creator: self.is_creator,
        }
    }
}

// === impl OccupantRecord ===

impl OccupantRecord {
    pub(crate) const KIND: &'static str = "muc.occupant";

    pub(crate) fn of(occupant: &Occupant, client: &OccupantClient) -> Self {
        let mut presence = Vec::new();
        client.presence.write(&mut presence);
        Self {
            nick: occupant.nick().to_owned(),
            role: occupant.role.as_str().to_owned(),
            presence,
            since: client.joined_at,
            session: client.session,
            join_number: client.join_number,
        }
    }
}

// === impl RoomDeliveryProgressRecord ===

impl RoomDeliveryProgressRecord {
    pub(crate) const KIND: &'static str = "muc.occupied";

    /// The search index entry for this record, through which the store finds all occupied rooms.
    pub(crate) fn term() -> SearchTerm {
        SearchTerm {
            field: "occupied",
            text: "1".to_owned(),
        }
    }
}

// === impl SubjectRecord ===

impl SubjectRecord {
    pub(crate) const KIND: &'static str = "muc.subject";

    pub(crate) fn of(subject: &RoomSubject) -> Self {
        let mut message = Vec::new();
        subject.message.write(&mut message);
        Self {
            message,
            since: subject.set_at,
        }
    }

    fn into_subject(self) -> Option<RoomSubject> {
        Some(RoomSubject {
            message: Stanza::parse_trusted(self.message.into()).ok()?,
            set_at: self.since,
        })
    }
}

// === impl RoomVCardRecord ===

impl RoomVCardRecord {
    pub(crate) const KIND: &'static str = "muc.vcard";

    pub(crate) fn of(card: &RoomVCard) -> Self {
        let bytes = card.element.to_bytes("");
        Self {
            card: String::from_utf8_lossy(&bytes).into_owned(),
        }
    }
}

// === impl HatRecord ===

impl HatRecord {
    pub(crate) const KIND: &'static str = "muc.hat";

    pub(crate) fn of(hat: &Hat) -> Self {
        Self {
            title: hat.title.clone(),
            hue: hat.hue.clone(),
            wearers: hat.wearers.iter().map(BareJid::to_string).collect(),
        }
    }

    fn into_hat(self) -> Hat {
        let wearers = self.wearers.iter().map(|it| BareJid::from_prepared(it));
        Hat {
            title: self.title,
            hue: self.hue,
            wearers: wearers.collect(),
        }
    }
}
