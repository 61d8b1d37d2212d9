//! Rules for who may read a room's data. `docs/operations/rooms.md` lists them, and `disclosure_tests.rs` checks them.

use rookery_stanza::Jid;

use super::Room;
use crate::affiliation::Affiliation;

// === impl Room ===

impl Room {
    /// Whether the user may see everything that an occupant sees. True for occupants, and for
    /// members who have not joined. In a password-protected room, a user who has not joined must be
    /// an admin or owner (XEP-0045 §7.2.5).
    pub(super) fn has_occupant_access(&self, user: &Jid) -> bool {
        let required = match self.settings.access.password {
            Some(_) => Affiliation::Admin,
            None => Affiliation::Member,
        };
        self.occupants.of(user).is_some()
            || self.followers.subscription(user).is_some()
            || self.affiliation(user) >= required
    }

    /// Whether the user could join the room without being a member and without a password.
    pub(super) fn is_open_to(&self, user: &Jid) -> bool {
        let access = &self.settings.access;
        !self.is_locked
            && !access.is_members_only
            && access.password.is_none()
            && self.affiliation(user) != Affiliation::Outcast
    }

    /// Whether the user may read the archive (XEP-0313 §5.1.2).
    pub(super) fn discloses_archive_to(&self, user: &Jid) -> bool {
        self.has_occupant_access(user)
            || (self.is_open_to(user) && self.settings.visibility.is_logged)
    }

    /// Whether service discovery shows the user the subject, the nicknames and the contact addresses (XEP-0045 §6.4,
    /// §6.5).
    pub(super) fn discloses_details_to(&self, user: &Jid) -> bool {
        self.has_occupant_access(user) || (self.is_open_to(user) && self.settings.access.is_public)
    }
}
