//! Decides who may read a room's data. `disclosure_tests.rs` checks these rules against the manual's table.

use rookery_stanza::BareJid;

use super::{Access, Requester};
use crate::affiliation::{Affiliation, Role};

impl Access {
    /// Whether the user may see everything that an occupant sees: an occupant, a subscriber or a member. In a
    /// password-protected room, an absent member must be an admin or owner (XEP-0045 §7.2.5).
    pub(in crate::room) fn is_insider(&self, user: &Requester) -> bool {
        let required = match self.settings.access.password {
            Some(_) => Affiliation::Admin,
            None => Affiliation::Member,
        };
        user.is_occupant || user.is_subscriber || user.affiliation >= required
    }

    /// Whether the room passes messages on to the user, who may be absent. An administrator's office is no reason to.
    pub(in crate::room) fn notifies(&self, mut user: Requester) -> bool {
        user.affiliation = self.affiliations.of(&user.account);
        self.is_insider(&user) && !self.is_listed(&user.account)
    }

    /// Whether the user could join the room without being a member and without a password.
    fn is_open_to(&self, user: &Requester) -> bool {
        let access = &self.settings.access;
        !self.is_locked
            && !access.is_members_only
            && access.password.is_none()
            && user.affiliation != Affiliation::Outcast
    }

    /// Whether the room archives its messages.
    pub(crate) fn has_archive(&self) -> bool {
        self.settings.visibility.has_archive
    }

    /// Whether the user may query the archive (XEP-0313 §5.1.2).
    pub(in crate::room) fn shows_archive(&self, user: &Requester) -> bool {
        self.is_insider(user) || (self.is_open_to(user) && self.settings.visibility.is_logged)
    }

    /// Whether service discovery shows the user the subject and the contact addresses (XEP-0045 §6.4).
    pub(in crate::room) fn shows_details(&self, user: &Requester) -> bool {
        self.is_insider(user) || (self.is_open_to(user) && self.settings.access.is_public)
    }

    /// Whether service discovery shows the user the occupants' nicknames (XEP-0045 §6.5).
    pub(in crate::room) fn shows_occupants(&self, user: &Requester) -> bool {
        self.is_insider(user)
            || (self.shows_details(user) && self.settings.visibility.lists_occupants)
    }

    /// Whether the user may list the subscribers.
    pub(in crate::room) fn shows_subscribers(user: &Requester) -> bool {
        user.moderates() || user.is_subscriber
    }

    /// Whether the user sees real JIDs in the archive and in lists.
    pub(in crate::room) fn shows_jids(&self, user: &Requester) -> bool {
        self.settings.visibility.shows_jids || user.moderates()
    }

    /// Whether occupants with this role see real JIDs.
    pub(in crate::room) fn shows_jids_to_role(&self, role: Role) -> bool {
        self.settings.visibility.shows_jids || role == Role::Moderator
    }

    /// Whether a subscriber's events have real JIDs.
    pub(in crate::room) fn shows_jids_to_subscriber(&self, account: &BareJid) -> bool {
        self.settings.visibility.shows_jids || self.affiliation_of(account) >= Affiliation::Admin
    }

    /// Whether the presence of this role is broadcast.
    pub(in crate::room) fn announces(&self, role: Role) -> bool {
        self.settings.visibility.broadcast_roles.contains(&role)
    }

    /// Whether the user may see the list for this affiliation (§9.5, §10.5, §10.8).
    pub(in crate::room) fn shows_list(&self, list: Affiliation, user: &Requester) -> bool {
        let (own, visibility) = (user.affiliation, &self.settings.visibility);
        let is_shown = visibility.shows_jids
            && self.is_insider(user)
            && (own >= Affiliation::Member || visibility.member_list_roles.contains(&user.role));
        match list {
            Affiliation::Outcast | Affiliation::None => own >= Affiliation::Admin,
            Affiliation::Member => own >= Affiliation::Admin || is_shown,
            Affiliation::Admin | Affiliation::Owner => own == Affiliation::Owner || is_shown,
        }
    }
}
