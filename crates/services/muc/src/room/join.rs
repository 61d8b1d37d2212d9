//! XEP-0045 §7.2: joining a room.

use rookery_stanza::{Condition, Jid};
use rookery_storage::removal;
use rookery_xml::Element;

use super::followers::PresenceCause;
use super::guest_limit::GuestEvent;
use super::history::HistoryLimits;
use super::occupants::{Occupant, OccupantClient};
use super::presence::{
    self, MucPresenceAnnotations, OccupantPresenceDetails, PresenceRecipient, status,
};
use super::record::{OccupantRecord, RoomDeliveryProgressRecord};
use super::step::{RoomEffect, RoomInputOutcome};
use super::{IncomingRoomStanza, Room, StanzaHandlingResult, refuse};
use crate::ns;

/// Maximum number of recent joins whose presence a reloaded room broadcasts again, in case a crash
/// lost the first broadcast.
const MAX_REPEATED_JOINS: usize = 100;

/// How long after a join a duplicate of the join presence may still arrive, in milliseconds. The
/// user's cluster node resends it after a crash.
pub(super) const RESENT_JOIN_WINDOW_MS: u64 = 60_000;

impl Room {
    /// Handles available presence: a join, a nickname change or a presence update.
    pub(super) fn handle_available_presence(
        &mut self,
        incoming: IncomingRoomStanza<'_>,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let IncomingRoomStanza {
            stanza,
            from,
            to,
            now,
            ..
        } = incoming;
        let x = stanza.child("x", ns::MUC).ok().flatten();
        let nick = to.resource().unwrap_or_default();
        // §17.1: a nickname must have a visible character.
        if !nick.chars().any(is_visible) {
            return refuse(Condition::JidMalformed);
        }
        if let Some(occupant) = self.occupants.of(from) {
            if occupant.nick() == nick {
                let occupant = occupant.clone();
                self.change_presence(&occupant, incoming, x.is_some(), step)?;
            } else {
                self.change_nick(incoming, x.is_some(), step)?;
            }
            // §7.2.2: an occupant that joins again has forgotten the room's state, so send it the full join sequence.
            if let Some(x) = x {
                // This join may be a duplicate that was resent after a crash. If so, send history
                // only up to the time of the original join, because the client has already received
                // the later messages.
                let history = HistoryLimits {
                    until: self.take_replayed_join(incoming),
                    ..HistoryLimits::of(&x, now)
                };
                self.send_join_sequence(from, history, &[], step);
            }
            return Ok(());
        }
        let Some(x) = x.filter(|_| !self.is_revoked_join(incoming)) else {
            // XEP-0045 §7.2.17: presence without the MUC `<x/>` is not a join, and a revoked one no longer is. Reply
            // with a kick presence, which tells the client that it is not in the room.
            step.effects
                .extend(presence::not_in_the_room(stanza).map(RoomEffect::Send));
            return Ok(());
        };
        let password = x.child("password", ns::MUC).map(Element::text);
        self.access
            .check_may_join(&from.bare(), nick, password.as_deref(), &self.occupants)?;
        self.screen(stanza, from, GuestEvent::Presence, step)?;
        if self.access.is_new {
            self.access.is_locked = self.shared_config.config.get().lock_new_rooms;
            // As in Prosody and ejabberd, a bookmark's password protects a temporary room that it creates again.
            if let Some(password) = password.filter(|it| !it.is_empty()) {
                self.access.settings.access.password = Some(password.into_owned());
            }
        }
        let is_created = self.add_client(incoming, step);
        let codes = is_created.then_some(status::CREATED);
        self.send_join_sequence(from, HistoryLimits::of(&x, now), codes.as_slice(), step);
        Ok(())
    }

    /// Adds the client to the room. Returns whether this join created the room.
    fn add_client(
        &mut self,
        incoming: IncomingRoomStanza<'_>,
        step: &mut RoomInputOutcome,
    ) -> bool {
        let IncomingRoomStanza {
            stanza,
            from,
            to,
            session,
            presence_number,
            now,
        } = incoming;
        let nick = to.resource().unwrap_or_default();
        let is_new = self.access.is_new;
        let account = from.bare();
        if is_new {
            self.store_new(Some(&account), step);
        }
        let occupant = match self.occupants.named(nick) {
            Some(occupant) => occupant.clone(),
            None => Occupant {
                address: to.clone(),
                role: self.access.role_on_join(&account),
                id: self.occupant_id(&account),
                account,
                clients: Vec::new(),
            },
        };
        // A repeated join from the same session keeps the original join time.
        let there = occupant.clients.iter().find(|it| it.jid == *from);
        let there = there.filter(|it| it.session == session);
        let client = OccupantClient {
            jid: from.clone(),
            presence: presence::sanitized(stanza.clone(), &self.jid),
            joined_at: there.map_or(now, |it| it.joined_at),
            session,
            join_number: presence_number,
            has_private_messages: false,
        };
        write_occupant(&occupant, &client, step);
        if !self.tracks_progress() {
            // This is the first occupant, so nothing from before this join needs resending after a crash. Mark all
            // earlier stanzas as delivered.
            self.checkpoint = RoomDeliveryProgressRecord {
                settled_until: now.saturating_sub(1),
                ..RoomDeliveryProgressRecord::default()
            };
        }
        self.occupants.put(occupant, client);
        self.announce_client(from, PresenceCause::JoinOrLeave, true, step);
        is_new
    }

    /// Broadcasts a client's presence. With `is_joining`, the client itself gets it later, in the join sequence.
    pub(super) fn announce_client(
        &self,
        from: &Jid,
        cause: PresenceCause,
        is_joining: bool,
        step: &mut RoomInputOutcome,
    ) {
        let occupant = self.occupants.of(from);
        let Some((occupant, client)) = occupant.zip(occupant.and_then(Occupant::displayed_client))
        else {
            return;
        };
        let note = MucPresenceAnnotations {
            cause,
            ..MucPresenceAnnotations::default()
        };
        self.announce_to_others(occupant, client, &note, step);
        let mut own = occupant.jids();
        own.retain(|it| !is_joining || it != from);
        if !own.is_empty() {
            let source = OccupantPresenceDetails::present(occupant, client);
            step.fan_out(self.presence(source, &note, PresenceRecipient::Own), own);
        }
    }

    /// Sends the join sequence in order: the others' presence, self-presence, history and subject (§7.1).
    fn send_join_sequence(
        &self,
        to: &Jid,
        history: HistoryLimits,
        codes: &[u16],
        step: &mut RoomInputOutcome,
    ) {
        self.send_occupant_list(to, codes, step);
        step.effects.push(RoomEffect::History(to.clone(), history));
        step.send(self.subject_message().with_to(to.clone()));
    }

    /// Repeats the presence broadcast for each client that joined after the timestamp `after`. The
    /// node that hosted the room before may have crashed before it announced those joins.
    pub(crate) fn replay_joins(&mut self, after: u64) -> RoomInputOutcome {
        let mut step = RoomInputOutcome::default();
        let mut recent: Vec<_> = self.occupants.clients().collect();
        recent.retain(|(_, client)| client.joined_at > after);
        recent.sort_by_key(|(_, client)| client.joined_at);
        let first = recent.len().saturating_sub(MAX_REPEATED_JOINS);
        let mut replayed = Vec::new();
        for (occupant, client) in recent.into_iter().skip(first) {
            replayed.push(client.clone());
            self.announce_to_others(
                occupant,
                client,
                &MucPresenceAnnotations::default(),
                &mut step,
            );
            self.send_occupant_list(&client.jid, &[], &mut step);
            step.send(self.subject_message().with_to(client.jid.clone()));
        }
        self.replayed_joins = replayed;
        step
    }

    /// Checks whether `join` is a duplicate that the client's node resent after a crash. If so,
    /// removes the client from `replayed_joins` and returns the time of its original join.
    fn take_replayed_join(&mut self, join: IncomingRoomStanza<'_>) -> Option<u64> {
        let replayed = &mut self.replayed_joins;
        replayed.retain(|it| join.now < it.joined_at + RESENT_JOIN_WINDOW_MS);
        let is_sender = |it: &OccupantClient| it.jid == *join.from && it.session == join.session;
        let index = replayed.iter().position(is_sender)?;
        Some(replayed.swap_remove(index).joined_at)
    }

    fn send_occupant_list(&self, to: &Jid, codes: &[u16], step: &mut RoomInputOutcome) {
        let Some(own) = self.occupants.of(to) else {
            return;
        };
        let sees_jids = self.access.shows_jids_to_role(own.role);
        for other in self.occupants.iter() {
            if let Some(client) = other.displayed_client()
                && other.address != own.address
                && self.access.announces(other.role)
            {
                let note = MucPresenceAnnotations::default();
                let recipient = PresenceRecipient::Other { sees_jids };
                let source = OccupantPresenceDetails::present(other, client);
                let presence = self.presence(source, &note, recipient);
                step.send(presence.with_to(to.clone()));
            }
        }
        let visibility = &self.access.settings.visibility;
        let shown = [
            (visibility.shows_jids, status::JIDS_ARE_SHOWN),
            (visibility.has_public_log(), status::LOGGED),
        ];
        let shown = shown
            .into_iter()
            .filter_map(|(is, code)| is.then_some(code));
        let note = MucPresenceAnnotations {
            own_codes: shown.chain(codes.iter().copied()).collect(),
            ..MucPresenceAnnotations::default()
        };
        if let Some(client) = own.clients.iter().find(|it| it.jid == *to) {
            let source = OccupantPresenceDetails::present(own, client);
            let presence = self.presence(source, &note, PresenceRecipient::Own);
            step.send(presence.with_to(to.clone()));
        }
    }

    /// Handles an occupant's presence update (§7.7).
    fn change_presence(
        &mut self,
        occupant: &Occupant,
        incoming: IncomingRoomStanza<'_>,
        is_joining: bool,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let IncomingRoomStanza {
            stanza,
            from,
            session,
            ..
        } = incoming;
        let Some(before) = occupant.clients.iter().find(|it| it.jid == *from) else {
            return Ok(());
        };
        let mut client = OccupantClient {
            presence: presence::sanitized(stanza.clone(), &self.jid),
            session,
            ..before.clone()
        };
        if !presence::is_same(&before.presence, &client.presence) {
            match self.screen(stanza, from, GuestEvent::Presence, step) {
                // A rejoin always succeeds, but is no way around the screening of presence.
                Err(_) if is_joining => client.presence = before.presence.clone(),
                other => other?,
            }
        }
        if presence::is_same(&before.presence, &client.presence) && before.session == session {
            return Ok(());
        }
        write_occupant(occupant, &client, step);
        self.occupants.put(occupant.clone(), client);
        self.announce_client(from, PresenceCause::Update, is_joining, step);
        Ok(())
    }
}

/// Stores the record of a client in the room.
pub(super) fn write_occupant(
    occupant: &Occupant,
    client: &OccupantClient,
    step: &mut RoomInputOutcome,
) {
    let record = OccupantRecord::of(occupant, client);
    let terms = vec![removal::account_search_term(&occupant.account)];
    step.put_with(OccupantRecord::KIND, client.jid.as_str(), &record, terms);
}

pub(super) fn is_visible(c: char) -> bool {
    !c.is_whitespace() && !c.is_control()
}
