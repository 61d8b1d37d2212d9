//! Removes a client whose account is too overloaded to accept the room's stanzas.
//!
//! The client has missed stanzas, and must find out by being outside the room. But after a crash, its node may resend
//! its join, which would admit it again unnoticed. The room therefore stores that join as revoked. So does a kick
//! or a ban.

use rookery_stanza::Jid;

use super::join::RESENT_JOIN_WINDOW_MS;
use super::occupants::OccupantClient;
use super::record::RevokedJoin;
use super::step::RoomInputOutcome;
use super::{IncomingRoomStanza, Room};

/// Maximum number of revoked joins that a room stores. At the limit, the oldest is dropped.
const MAX_REVOKED_JOINS: usize = 100;

/// How far an overloaded phone's departure is backdated. Its account may refuse the messages that the room is still storing,
/// so they must wake the phone.
const IN_FLIGHT_MS: u64 = 120_000;

impl Room {
    /// Removes the client, and revokes its join if that may still be resent.
    pub(super) fn remove_overloaded_client(
        &mut self,
        jid: &Jid,
        now: u64,
        step: &mut RoomInputOutcome,
    ) {
        let client = self.client(jid).cloned();
        self.remove_after_error(jid, self.time.saturating_sub(IN_FLIGHT_MS), step);
        if let Some(client) = client {
            self.revoke_join(&client, now, step);
        }
    }

    /// Revokes the join of a client that has been removed, if it may still be resent.
    pub(super) fn revoke_join(
        &mut self,
        client: &OccupantClient,
        now: u64,
        step: &mut RoomInputOutcome,
    ) {
        let join = RevokedJoin {
            number: client.join_number,
            joined_at: client.joined_at,
        };
        let may_be_resent = join.number > 0 && now < join.joined_at + RESENT_JOIN_WINDOW_MS;
        // An empty room has no progress record.
        if !may_be_resent || self.occupants.is_empty() {
            return;
        }
        let revoked = &mut self.checkpoint.revoked_joins;
        if revoked.len() == MAX_REVOKED_JOINS {
            revoked.remove(0);
        }
        revoked.push(join);
        self.write_checkpoint(now, step);
    }

    /// Whether this presence is a copy of a join that has been revoked.
    pub(super) fn is_revoked_join(&self, join: IncomingRoomStanza<'_>) -> bool {
        let mut revoked = self.checkpoint.revoked_joins.iter();
        revoked.any(|it| it.number == join.presence_number)
    }
}
