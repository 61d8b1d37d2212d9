//! Access rules for a room's data. `docs/operations/rooms.md` has the table, and `disclosure_tests.rs` checks it.

use rookery_stanza::Jid;

use super::Room;
use crate::affiliation::Affiliation;

// === impl Room ===

impl Room {
    /// Whether the user may see all that an occupant sees. Membership does not replace the password (XEP-0045 §7.2.5),
    /// but administrators count without it.
    pub(super) fn is_insider(&self, user: &Jid) -> bool {
        let required = match self.settings.access.password {
            Some(_) => Affiliation::Admin,
            None => Affiliation::Member,
        };
        self.occupants.of(user).is_some() || self.affiliation(user) >= required
    }

    /// Whether the user could enter without membership and without a password.
    pub(super) fn is_open_to(&self, user: &Jid) -> bool {
        let access = &self.settings.access;
        !self.is_locked
            && !access.is_members_only
            && access.password.is_none()
            && self.affiliation(user) != Affiliation::Outcast
    }

    /// Whether the user may read the archive (XEP-0313 §5.1.2).
    pub(super) fn discloses_archive_to(&self, user: &Jid) -> bool {
        self.is_insider(user) || (self.is_open_to(user) && self.settings.visibility.is_logged)
    }

    /// Whether service discovery shows the user the subject, the nicknames and the contact addresses (XEP-0045 §6.4,
    /// §6.5).
    pub(super) fn discloses_details_to(&self, user: &Jid) -> bool {
        self.is_insider(user) || (self.is_open_to(user) && self.settings.access.is_public)
    }
}
