//! A room's access rule: who may join, subscribe, speak, read and administer (`docs/operations/rooms.md`).
//!
//! Every route asks [`Access`]. An account cannot ask a room, so it reads its follower record, which only [`Access`]
//! writes. This file decides on joining and speaking, `reading` on disclosure, and `administering` on changes of others'
//! rights. `membership` changes the affiliations and followers. `standing` adds the server's administrators and block lists.

mod administering;
mod affiliations;
mod followers;
mod membership;
mod reading;
mod standing;

use std::sync::Arc;

use rookery_stanza::{BareJid, Condition, Jid, StanzaError, StanzaErrorType};

use super::occupants::Occupants;
use super::settings::{RoomSettings, VisitorRecipients};
use super::{SharedRoomConfig, StanzaHandlingResult, refuse};
use crate::affiliation::{Affiliation, Role};
use affiliations::RoomAffiliations;
pub(crate) use affiliations::{AffiliationEntry, Origin};
use followers::Followers;
use standing::ServerRules;

/// How many admins may join beyond the occupant limit (§7.2.9).
const EXTRA_ADMIN_SLOTS: usize = 100;

/// The settings, affiliations and followers of a room, and the rights that follow from them.
#[derive(Debug)]
pub(crate) struct Access {
    /// The room's domain, from which operators send requests.
    service: Box<str>,
    shared: Arc<SharedRoomConfig>,
    rules: ServerRules,
    pub(super) settings: RoomSettings,
    pub(crate) affiliations: RoomAffiliations,
    pub(crate) followers: Followers,
    /// Whether the room is not configured yet, so that only its owner may join (XEP-0045 §10.1).
    pub(crate) is_locked: bool,
    /// Whether the room does not exist yet, so that the current stanza may create it.
    pub(crate) is_new: bool,
    /// The accounts whose membership may have lost its origin in the current step.
    lapsed: Vec<BareJid>,
}

/// The standing of a stanza's sender in a room.
#[derive(Debug)]
pub(super) struct Requester {
    pub(super) account: BareJid,
    /// An operator counts as an owner.
    pub(super) affiliation: Affiliation,
    /// `None` unless the client is in the room, or its account has subscribed.
    pub(super) role: Role,
    is_occupant: bool,
    is_subscriber: bool,
    pub(super) is_operator: bool,
}

impl Access {
    /// The access of a new, locked room.
    pub(super) fn new(room: &BareJid, shared: Arc<SharedRoomConfig>) -> Self {
        Self {
            service: room.domain().into(),
            rules: ServerRules::current(room.domain(), &shared),
            shared,
            settings: RoomSettings::default(),
            affiliations: RoomAffiliations::default(),
            followers: Followers::default(),
            is_locked: true,
            is_new: true,
            lapsed: Vec::new(),
        }
    }

    /// Looks up the standing of a client or an account.
    pub(super) fn requester(&self, jid: &Jid, occupants: &Occupants) -> Requester {
        let (account, is_operator) = (jid.bare(), self.is_operator(jid));
        let occupant = occupants.of(jid).map(|it| it.role);
        let is_subscriber = self.followers.subscription(jid).is_some();
        let absent = || is_subscriber.then(|| self.role_while_absent(&account, occupants));
        Requester {
            affiliation: if is_operator {
                Affiliation::Owner
            } else {
                self.affiliation_of(&account)
            },
            role: occupant.or_else(absent).unwrap_or_default(),
            is_occupant: occupant.is_some(),
            is_subscriber,
            is_operator,
            account,
        }
    }

    /// Whether `jid` is the service's own. Only the server can send from it.
    pub(super) fn is_operator(&self, jid: &Jid) -> bool {
        jid.as_str() == &*self.service
    }

    /// Whether a user is not banned, listed or shut out of a members-only room. Occupants and followers must stay so.
    pub(super) fn admits(&self, account: &BareJid) -> bool {
        !self.is_outsider(account) && !self.is_listed(account)
    }

    /// Whether a user is banned, or lacks the membership that the room requires.
    pub(crate) fn is_outsider(&self, account: &BareJid) -> bool {
        match self.affiliation_of(account) {
            Affiliation::Outcast => true,
            Affiliation::None => self.settings.access.is_members_only,
            _ => false,
        }
    }

    /// Checks whether the user may join or subscribe.
    fn check_may_enter(&self, account: &BareJid, password: Option<&str>) -> StanzaHandlingResult {
        self.check_may_see_room(account)?;
        if self.is_outsider(account) {
            return refuse(Condition::RegistrationRequired); // §7.2.6
        }
        let required = self.settings.access.password.as_deref();
        if required.is_some() && required != password && !self.owns_by_office(account) {
            return refuse(Condition::NotAuthorized); // §7.2.5
        }
        Ok(())
    }

    fn check_may_see_room(&self, account: &BareJid) -> StanzaHandlingResult {
        match self.affiliation_of(account) {
            Affiliation::Outcast => refuse(Condition::Forbidden), // §7.2.7
            _ if self.is_listed(account) => refuse(Condition::Forbidden),
            Affiliation::Owner => Ok(()),
            _ if self.is_locked && !self.is_new => refuse(Condition::ItemNotFound), // §7.2.10
            _ => Ok(()),
        }
    }

    /// Checks whether the user may join with this nickname.
    pub(super) fn check_may_join(
        &self,
        account: &BareJid,
        nick: &str,
        password: Option<&str>,
        occupants: &Occupants,
    ) -> StanzaHandlingResult {
        self.check_may_enter(account, password)?;
        self.check_nick(account, nick, occupants)?;
        let most = self.shared.config.get().max_occupants;
        let mut most = self
            .settings
            .access
            .max_occupants
            .map_or(most, |it| it.min(most));
        if self.affiliation_of(account) >= Affiliation::Admin {
            most += EXTRA_ADMIN_SLOTS;
        }
        if occupants.len() >= most && occupants.named(nick).is_none() {
            let error = StanzaError::new(Condition::ServiceUnavailable);
            return Err(Box::new(error.with_type(StanzaErrorType::Wait))); // §7.2.9
        }
        Ok(())
    }

    /// Checks that no other account uses or has reserved the nickname (§7.2.8, §7.10).
    pub(super) fn check_nick(
        &self,
        account: &BareJid,
        nick: &str,
        occupants: &Occupants,
    ) -> StanzaHandlingResult {
        let present = occupants.named(nick).map(|it| &it.account);
        let holders = [
            present,
            self.affiliations.nick_owner(nick),
            self.followers.nick_owner(nick),
        ];
        if holders.into_iter().flatten().any(|it| it != account) {
            return refuse(Condition::Conflict);
        }
        Ok(())
    }

    /// Checks whether an occupant may change to this nickname (§7.6).
    pub(super) fn check_may_rename(
        &self,
        user: &Requester,
        nick: &str,
        occupants: &Occupants,
    ) -> StanzaHandlingResult {
        if user.role == Role::Visitor && !self.settings.visitors.change_nick {
            return refuse(Condition::NotAllowed);
        }
        self.check_nick(&user.account, nick, occupants)
    }

    /// Checks whether `by` may subscribe `account`. An operator needs no password. With `admit`, it needs no membership
    /// either.
    pub(super) fn check_may_subscribe(
        &self,
        by: &Requester,
        account: &BareJid,
        password: Option<&str>,
        admit: bool,
    ) -> StanzaHandlingResult {
        // Rooms that subscribe to each other would exchange errors.
        if !self.settings.access.allows_subscription || account.domain() == &*self.service {
            return refuse(Condition::NotAllowed);
        }
        // Anybody can moderate a room, and must not be able to flood other tenants or servers with it.
        if account.domain() != by.account.domain() && !by.is_operator {
            return refuse(Condition::Forbidden);
        }
        match (by.is_operator, admit) {
            _ if self.followers.subscription(account.as_jid()).is_some() => Ok(()),
            (true, true) => self.check_may_see_room(account),
            (true, false) => {
                self.check_may_enter(account, self.settings.access.password.as_deref())
            }
            (false, _) => self.check_may_enter(account, password),
        }
    }

    /// Checks whether the API may post for a user who has not joined: as if the user joined without a password (§7.2).
    pub(super) fn check_may_post(&self, author: &Requester) -> StanzaHandlingResult {
        if self.is_insider(author) || self.is_administrator(&author.account) {
            return Ok(());
        }
        self.check_may_enter(&author.account, None)
    }

    /// Refuses users who may not register. Members may always reserve a nickname.
    pub(super) fn check_may_register(&self, user: &Requester) -> StanzaHandlingResult {
        let access = &self.settings.access;
        let knows_password = access.password.is_none() || user.is_occupant;
        match user.affiliation {
            Affiliation::Member | Affiliation::Admin | Affiliation::Owner => Ok(()),
            _ if self.is_locked => refuse(Condition::ItemNotFound),
            Affiliation::None if access.allows_registration && knows_password => Ok(()),
            Affiliation::None | Affiliation::Outcast => refuse(Condition::NotAllowed),
        }
    }

    /// Whether an admin must approve a registration, because membership grants entry or voice.
    pub(super) fn needs_approval(&self, user: &Requester) -> bool {
        (self.settings.access.is_members_only || self.settings.messaging.is_moderated)
            && user.affiliation < Affiliation::Member
    }

    /// The role on joining. In a moderated room, a role granted earlier by a moderator applies again (§5.1).
    pub(super) fn role_on_join(&self, account: &BareJid) -> Role {
        let usual = self.usual_role(account);
        let given = self.affiliations.get(account).role;
        given
            .filter(|_| self.settings.messaging.is_moderated && usual < Role::Moderator)
            .unwrap_or(usual)
    }

    /// The role that follows from the affiliation alone (§5.1.2).
    pub(super) fn usual_role(&self, account: &BareJid) -> Role {
        let affiliation = self.affiliation_of(account);
        affiliation.initial_role(self.settings.messaging.mutes_guests())
    }

    /// The role of a client that acts without being in the room: that of the account's other clients, if they are.
    pub(super) fn role_while_absent(&self, account: &BareJid, occupants: &Occupants) -> Role {
        let present = occupants.of_account(account).next();
        present.map_or_else(|| self.role_on_join(account), |it| it.role)
    }

    /// Checks whether this role may send a message (§7.4), or change the subject (§8.1).
    pub(super) fn check_may_speak(&self, role: Role, is_subject: bool) -> StanzaHandlingResult {
        let is_restricted = is_subject && !self.settings.messaging.anybody_changes_subject;
        allow_if(role == Role::Moderator || (role == Role::Participant && !is_restricted))
    }

    /// Checks whether one role may send a private message to another (§7.5).
    pub(super) fn check_may_whisper(&self, from: Role, to: Role) -> StanzaHandlingResult {
        let is_within_reach = match self.settings.visitors.recipients {
            _ if from != Role::Visitor => true,
            VisitorRecipients::Anyone => true,
            VisitorRecipients::Moderators => to == Role::Moderator,
            VisitorRecipients::Nobody => false,
        };
        allow_if(is_within_reach && self.settings.messaging.private_messages.allow(from))
    }

    /// Checks whether a participant may invite. An invitation to a members-only room grants membership (§9.5).
    pub(super) fn check_may_invite(&self, inviter: &Requester) -> StanzaHandlingResult {
        let access = &self.settings.access;
        let may_add = inviter.affiliation >= Affiliation::Admin
            || (access.members_invite && inviter.affiliation >= Affiliation::Member);
        allow_if(inviter.role >= Role::Participant && (may_add || !access.is_members_only))
    }
}

impl Requester {
    /// Whether the user may manage the subscriptions of others.
    pub(super) fn moderates(&self) -> bool {
        self.affiliation >= Affiliation::Admin || self.role == Role::Moderator
    }
}

fn allow_if(is_allowed: bool) -> StanzaHandlingResult {
    if is_allowed {
        Ok(())
    } else {
        refuse(Condition::Forbidden)
    }
}
