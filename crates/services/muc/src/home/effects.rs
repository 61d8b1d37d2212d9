//! Turns a room's effects into stanzas and archive operations, once its writes are durable.

use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{Jid, Stanza, StoredMessageId};

use super::{ArchiveView, FollowerOutput, LoadedRoom, RoomActionAfterWrite};
use crate::room::RoomEffect;

impl LoadedRoom {
    /// The occupants to whom a resent message is reflected; `None` for a new message.
    ///
    /// After a crash, the sender's node resends a message until it sees the reflection. The others have it already.
    fn recipients_of_resent(
        &self,
        stanza: &Stanza,
        row: Option<StoredMessageId>,
    ) -> Option<Vec<Jid>> {
        let row = row.filter(|row| Some(*row) <= self.newest_sent)?;
        Some(self.room.senders_awaiting_reflection(stanza, row.time()))
    }

    fn query(&self, request: Stanza, sees_jids: bool) -> RoomActionAfterWrite {
        let newest = StoredMessageId::from_halves(self.publishing.newest, 0).time();
        let until = self.room.access.has_archive().then_some(newest);
        RoomActionAfterWrite::Archive(request, ArchiveView { sees_jids, until })
    }

    /// Builds the mention notification for absent users, and records its recipients.
    fn notify_absent(
        &mut self,
        stanza: &Stanza,
        to: Vec<Jid>,
        row: Option<StoredMessageId>,
        now: u64,
    ) -> RoomActionAfterWrite {
        self.publishing.notified.clone_from(&to);
        self.publishing.notified_of = row;
        RoomActionAfterWrite::Many(self.room.mention_notification(stanza, now), to)
    }

    pub(super) fn apply_effect(
        &mut self,
        effect: RoomEffect,
        row: Option<StoredMessageId>,
        now: u64,
        out: &mut Vec<RoomActionAfterWrite>,
    ) {
        let followers = RoomActionAfterWrite::Followers;
        let add_id = |stanza: &mut Stanza| {
            if let Some(row) = row {
                StanzaId::add(stanza, row, self.room.jid());
            }
        };
        match effect {
            RoomEffect::Send(stanza) => out.push(RoomActionAfterWrite::One(stanza)),
            RoomEffect::FanOut(stanza, to) => out.push(RoomActionAfterWrite::Many(stanza, to)),
            RoomEffect::Reflect {
                mut stanza,
                to,
                is_history,
            } => {
                add_id(&mut stanza);
                let senders = self.recipients_of_resent(&stanza, row);
                if is_history && senders.is_none() {
                    self.room.add_to_history(stanza.clone(), now);
                }
                out.extend(self.publish(&stanza, row));
                if senders.as_ref().is_none_or(|it| !it.is_empty()) {
                    out.push(RoomActionAfterWrite::Many(stanza, senders.unwrap_or(to)));
                }
            }
            RoomEffect::Republish(stanza) => out.extend(self.republish(&stanza)),
            RoomEffect::Event(event) => out.push(followers(FollowerOutput::Event(event))),
            RoomEffect::UpdateAccount(it) => out.push(followers(FollowerOutput::Update(it))),
            RoomEffect::WrapperBounced(to, row) => {
                out.push(followers(FollowerOutput::Bounced(to, row)));
            }
            RoomEffect::FollowerRefused => out.push(followers(FollowerOutput::Refused)),
            RoomEffect::NotifyAbsent(mut stanza, to) => {
                add_id(&mut stanza);
                out.push(self.notify_absent(&stanza, to, row, now));
            }
            RoomEffect::History(to, wanted) => {
                let earlier = self.room.history_for_join(wanted).into_iter();
                out.extend(
                    earlier.map(|stanza| RoomActionAfterWrite::One(stanza.with_to(to.clone()))),
                );
            }
            RoomEffect::Archive { request, sees_jids } => out.push(self.query(request, sees_jids)),
            RoomEffect::OptionsIgnored(it) => out.push(RoomActionAfterWrite::OptionsIgnored(it)),
            RoomEffect::Moderate(retraction, moderation) => {
                out.push(RoomActionAfterWrite::Moderate(retraction, moderation));
            }
            RoomEffect::Erase(erasure) => out.push(RoomActionAfterWrite::Erase(erasure)),
            RoomEffect::EraseDeleted(author) => {
                self.room.remove_history_of(&author);
                out.push(RoomActionAfterWrite::EraseDeleted(author));
            }
            RoomEffect::Clear(until) => {
                self.room.clear_history(until);
                out.push(RoomActionAfterWrite::Clear(until));
            }
            RoomEffect::CheckSession(client) => {
                out.push(RoomActionAfterWrite::CheckSession(client));
            }
        }
    }
}
