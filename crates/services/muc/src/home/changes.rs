//! Derives a room's webhook events from its store writes, so that every cause of a change is covered.

use rookery_delivery::{ReportedMessage, RoomChange, ServiceStanza};
use rookery_stanza::{BareJid, Jid, MessageType, PresenceType, StanzaType};
use rookery_storage::AccountRecordWrite::{Put, Remove};

use super::{LoadedRoom, RoomWritesAndActions};
use crate::room::record::{AffiliationRecord, OccupantRecord, RoomConfigRecord};
use crate::room::{Room, RoomEffect};

impl LoadedRoom {
    /// Handles a stanza as [`handle`](Self::handle) does, and lists the changes that it causes.
    pub(crate) fn handle_and_list_changes(
        &mut self,
        arrived: &ServiceStanza,
        now: u64,
    ) -> RoomWritesAndActions {
        let (stanza, ingress) = (&arrived.stanza, arrived.ingress);
        let newcomer = stanza.from.as_ref().filter(|from| {
            stanza.kind == StanzaType::Presence(PresenceType::Available)
                && !self.room.has_client(from)
        });
        let creator = stanza.from.as_ref().filter(|_| self.room.access.is_new);
        let mut step = self.handle(stanza.clone(), ingress, now);
        if step.puts(RoomConfigRecord::KIND) {
            let created = creator.map(|owner| RoomChange::Created(Some(owner.bare())));
            step.changes.push(created.unwrap_or(RoomChange::Configured));
        }
        step.list_changes(&self.room);
        if let Some(client) = newcomer.filter(|_| step.puts(OccupantRecord::KIND)) {
            let nick = stanza
                .to
                .as_ref()
                .and_then(Jid::resource)
                .unwrap_or_default();
            step.changes
                .push(RoomChange::Joined(client.clone(), nick.to_owned()));
        }
        let is_broadcast = |effect: &RoomEffect| matches!(effect, RoomEffect::Reflect { .. });
        if stanza.kind == StanzaType::Message(MessageType::Groupchat)
            && step.effects.iter().any(is_broadcast)
        {
            let mut stanza = stanza.clone();
            stanza.retain(|child| child.namespace() != crate::ns::POST);
            step.changes.push(RoomChange::Message(ReportedMessage {
                stanza,
                row: None,
                ingress,
            }));
        }
        step
    }
}

impl RoomWritesAndActions {
    fn puts(&self, wanted: &str) -> bool {
        let mut records = self.write.records.iter();
        records.any(|it| matches!(it, Put { kind, .. } if *kind == wanted))
    }

    /// Lists the changes that can also happen without a stanza. Call it before the writes go to the store.
    pub(crate) fn list_changes(&mut self, room: &Room) {
        for record in &self.write.records {
            match record {
                Put {
                    kind: AffiliationRecord::KIND,
                    name,
                    ..
                }
                | Remove {
                    kind: AffiliationRecord::KIND,
                    name,
                } => {
                    let user = BareJid::from_prepared(name);
                    let affiliation = room.affiliation_of(&user).as_str();
                    self.changes
                        .push(RoomChange::Affiliation(user, affiliation));
                }
                Remove {
                    kind: OccupantRecord::KIND,
                    name,
                } => {
                    self.changes.extend(Jid::parse(name).map(RoomChange::Left));
                }
                _ => {}
            }
        }
        if self.destroys_room {
            self.changes.push(RoomChange::Destroyed);
        }
    }

    /// Takes the listed changes. Call it once the writes are durable.
    pub(crate) fn take_changes(&mut self) -> Vec<RoomChange> {
        for change in &mut self.changes {
            if let RoomChange::Message(message) = change {
                message.row = self.row;
            }
        }
        std::mem::take(&mut self.changes)
    }
}
