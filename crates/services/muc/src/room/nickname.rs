//! XEP-0045 §7.6: nickname changes.

use super::followers::PresenceCause;
use super::guest_limit::GuestEvent;
use super::join::write_occupant;
use super::occupants::{Occupant, OccupantClient};
use super::presence::{
    self, MucPresenceAnnotations, OccupantPresenceDetails, PresenceRecipient, status,
};
use super::step::RoomInputOutcome;
use super::{IncomingRoomStanza, Room, StanzaHandlingResult};

impl Room {
    /// Changes the nickname of one client. With `is_joining`, the requesting client gets its
    /// self-presence later, in the join sequence (§7.2.2).
    pub(super) fn change_nick(
        &mut self,
        incoming: IncomingRoomStanza<'_>,
        is_joining: bool,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let IncomingRoomStanza {
            stanza,
            from,
            to,
            session,
            ..
        } = incoming;
        let nick = to.resource().unwrap_or_default();
        self.access
            .check_may_rename(&self.requester(from), nick, &self.occupants)?;
        self.screen(stanza, from, GuestEvent::Presence, step)?;
        let Some((left, mut client)) = self.occupants.remove(from) else {
            return Ok(());
        };
        self.announce_former_nick(&left, &client, nick, step);
        let after = Occupant {
            address: to.clone(),
            clients: Vec::new(),
            ..left
        };
        (client.presence, client.session) =
            (presence::sanitized(stanza.clone(), &self.jid), session);
        write_occupant(&after, &client, step);
        self.occupants.put(after, client);
        self.announce_client(from, PresenceCause::Update, is_joining, step);
        Ok(())
    }

    /// Sends unavailable presence for the old nickname, with the role unchanged (§7.6). If other clients keep that
    /// nickname, only the renamed client gets it, and then sees them as another occupant.
    fn announce_former_nick(
        &self,
        left: &Occupant,
        client: &OccupantClient,
        nick: &str,
        step: &mut RoomInputOutcome,
    ) {
        let note = MucPresenceAnnotations {
            codes: vec![status::NICK_CHANGED],
            nick: Some(nick.to_owned()),
            ..MucPresenceAnnotations::default()
        };
        let gone = OccupantClient {
            presence: presence::unavailable(),
            ..client.clone()
        };
        let staying = left.displayed_client();
        if staying.is_none() {
            self.announce_to_others(left, &gone, &note, step);
        }
        let own = self.presence(
            OccupantPresenceDetails::present(left, &gone),
            &note,
            PresenceRecipient::Own,
        );
        step.send(own.with_to(client.jid.clone()));
        if let Some(staying) = staying.filter(|_| self.access.announces(left.role)) {
            let (source, sees_jids) = (
                OccupantPresenceDetails::present(left, staying),
                self.access.shows_jids_to_role(left.role),
            );
            let other = self.presence(
                source,
                &MucPresenceAnnotations::default(),
                PresenceRecipient::Other { sees_jids },
            );
            step.send(other.with_to(client.jid.clone()));
        }
    }
}
