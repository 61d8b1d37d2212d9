//! A small model of the access rule in `docs/operations/rooms.md`. It shares no code with the room.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::sample::select;

use crate::Affiliation;

pub(super) const USERS: usize = 4;
/// The users from this index on are at a second domain.
pub(super) const FIRST_GUEST: usize = 2;

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Join(usize),
    Leave(usize),
    /// A phone with push loses its connection.
    Sleep(usize),
    Subscribe(usize, Actor),
    Unsubscribe(usize, Actor),
    Register(usize),
    Unregister(usize),
    Kick(usize),
    Affiliate(usize, Affiliation),
    AffiliateGuests(Affiliation),
    Configure(Setting, bool),
    Delete(usize),
    Say(Message),
    Restart,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Actor {
    User,
    Owner,
    Operator,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Setting {
    MembersOnly,
    Subscriptions,
    Archive,
    PublicLog,
    Password,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Message {
    Text,
    /// A text that mentions all users.
    Mention,
    /// A text with `<no-permanent-store/>`.
    Unarchived,
    Typing,
}

#[derive(Clone, Debug, Default)]
pub(super) struct User {
    granted: Affiliation,
    is_admitted: bool,
    is_registered: bool,
    pub(super) is_joined: bool,
    pub(super) has_phone: bool,
    /// The number of the first message after the user was last in the room.
    away_since: usize,
    /// Whether the operator has made the subscription, if there is one.
    pub(super) subscription: Option<bool>,
    /// The number of the first message of that subscription.
    since: usize,
    /// The messages that came while the user was subscribed.
    pub(super) kept: BTreeSet<usize>,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) users: [User; USERS],
    guests: Affiliation,
    settings: [bool; 5],
    pub(super) messages: Vec<Message>,
    pub(super) archived: BTreeSet<usize>,
    pub(super) history: Vec<usize>,
}

impl Model {
    pub(super) fn new() -> Self {
        let mut model = Self::default();
        model.settings[Setting::Subscriptions as usize] = true;
        model.settings[Setting::Archive as usize] = true;
        model
    }

    pub(super) fn has(&self, setting: Setting) -> bool {
        self.settings[setting as usize]
    }

    pub(super) fn affiliation(&self, index: usize) -> Affiliation {
        let user = &self.users[index];
        match (user.granted, self.guests) {
            (Affiliation::None, shared) if index >= FIRST_GUEST && shared != Affiliation::None => {
                shared
            }
            (Affiliation::None, _) if user.is_admitted || user.is_registered => Affiliation::Member,
            (own, _) => own,
        }
    }

    fn admits(&self, user: usize) -> bool {
        let affiliation = self.affiliation(user);
        affiliation == Affiliation::Member
            || (affiliation == Affiliation::None && !self.has(Setting::MembersOnly))
    }

    pub(super) fn is_insider(&self, index: usize) -> bool {
        let user = &self.users[index];
        let is_member = self.affiliation(index) == Affiliation::Member;
        user.is_joined || user.subscription.is_some() || (is_member && !self.has(Setting::Password))
    }

    pub(super) fn reads_archive(&self, user: usize) -> bool {
        let is_open = !self.has(Setting::MembersOnly) && !self.has(Setting::Password);
        self.is_insider(user) || (is_open && self.has(Setting::PublicLog) && self.admits(user))
    }

    /// Whether a user is outside the room, and gets no wrappers.
    pub(super) fn is_away(&self, user: usize) -> bool {
        !self.users[user].is_joined && self.users[user].subscription.is_none()
    }

    /// Whether a user's phone is woken for a message. A subscription takes that over from its beginning.
    pub(super) fn wakes_phone(&self, user: usize, message: usize) -> bool {
        let user = &self.users[user];
        user.has_phone
            && message >= user.away_since
            && !user.is_joined
            && (user.subscription.is_none() || message < user.since)
    }

    pub(super) fn apply(&mut self, action: Action) {
        match action {
            Action::Join(it) => self.users[it].is_joined = self.admits(it),
            Action::Leave(it) => {
                (self.users[it].is_joined, self.users[it].has_phone) = (false, false);
            }
            Action::Sleep(it) => {
                if self.users[it].is_joined {
                    self.users[it].away_since = self.messages.len();
                }
                self.users[it].has_phone |= std::mem::take(&mut self.users[it].is_joined);
            }
            Action::Subscribe(it, by) => self.subscribe(it, by),
            Action::Unsubscribe(it, _) => {
                let user = &mut self.users[it];
                (user.subscription, user.has_phone) = (None, user.has_phone && user.is_joined);
            }
            Action::Register(it) => {
                let may =
                    self.admits(it) && (self.users[it].is_joined || !self.has(Setting::Password));
                self.users[it].is_registered |= may && self.affiliation(it) == Affiliation::None;
            }
            Action::Unregister(it) if self.affiliation(it) == Affiliation::Member => {
                self.grant(it, Affiliation::None);
            }
            Action::Kick(it) if !self.is_away(it) || self.users[it].has_phone => self.remove(it),
            Action::Affiliate(it, affiliation) => self.grant(it, affiliation),
            Action::AffiliateGuests(affiliation) => self.guests = affiliation,
            Action::Configure(setting, is_on) => {
                self.settings[setting as usize] = is_on;
                (0..USERS).for_each(|it| self.admit(it));
            }
            Action::Delete(it) => {
                self.remove(it);
                self.grant(it, self.users[it].granted.min(Affiliation::None));
            }
            Action::Say(message) => self.say(message),
            Action::Restart if self.has(Setting::Archive) => {
                self.history = self.archived.iter().copied().collect();
            }
            Action::Restart => self.history.clear(),
            Action::Unregister(_) | Action::Kick(_) => {}
        }
        for it in 0..USERS {
            let allows = self.has(Setting::Subscriptions) && self.admits(it);
            let is_banned = self.affiliation(it) == Affiliation::Outcast;
            let user = &mut self.users[it];
            user.is_registered &= !is_banned;
            user.subscription = user.subscription.filter(|_| allows);
            user.is_admitted &= user.subscription.is_some();
            if !self.admits(it) {
                self.remove(it);
            }
        }
    }

    fn subscribe(&mut self, user: usize, by: Actor) {
        let may = match by {
            Actor::User => self.admits(user),
            Actor::Owner => self.admits(user) && user < FIRST_GUEST,
            Actor::Operator => self.affiliation(user) != Affiliation::Outcast,
        };
        if may && self.has(Setting::Subscriptions) {
            if self.users[user].subscription.is_none() {
                self.users[user].since = self.messages.len();
            }
            *self.users[user].subscription.get_or_insert(false) |= by == Actor::Operator;
            self.admit(user);
        }
    }

    fn admit(&mut self, user: usize) {
        self.users[user].is_admitted |= self.users[user].subscription == Some(true)
            && self.has(Setting::MembersOnly)
            && self.affiliation(user) == Affiliation::None;
    }

    fn grant(&mut self, user: usize, affiliation: Affiliation) {
        let user = &mut self.users[user];
        (user.granted, user.is_admitted, user.is_registered) = (affiliation, false, false);
    }

    fn remove(&mut self, user: usize) {
        let User {
            granted,
            is_registered,
            ..
        } = self.users[user];
        self.users[user] = User {
            granted,
            is_registered,
            ..User::default()
        };
    }

    fn say(&mut self, message: Message) {
        let number = self.messages.len();
        self.messages.push(message);
        if matches!(message, Message::Text | Message::Mention) {
            self.history.push(number);
            self.archived
                .extend(self.has(Setting::Archive).then_some(number));
        }
        for user in self.users.iter_mut().filter(|it| it.subscription.is_some()) {
            user.kept
                .extend((message != Message::Typing).then_some(number));
        }
    }
}

pub(super) fn action() -> impl Strategy<Value = Action> {
    let actor = || select(&[Actor::User, Actor::Owner, Actor::Operator][..]);
    let affiliation = || {
        select(
            &[
                Affiliation::Outcast,
                Affiliation::None,
                Affiliation::None,
                Affiliation::Member,
            ][..],
        )
    };
    let settings = &[
        Setting::MembersOnly,
        Setting::MembersOnly,
        Setting::Archive,
        Setting::PublicLog,
        Setting::Password,
    ];
    let messages = &[
        Message::Text,
        Message::Text,
        Message::Mention,
        Message::Unarchived,
        Message::Typing,
    ];
    prop_oneof![
        4 => (0..USERS).prop_map(Action::Join),
        1 => (0..USERS).prop_map(Action::Leave),
        2 => (0..USERS).prop_map(Action::Sleep),
        8 => (0..USERS, actor()).prop_map(|(it, by)| Action::Subscribe(it, by)),
        4 => (0..USERS, actor()).prop_map(|(it, by)| Action::Unsubscribe(it, by)),
        2 => (0..USERS).prop_map(Action::Register),
        1 => (0..USERS).prop_map(Action::Unregister),
        2 => (0..USERS).prop_map(Action::Kick),
        3 => (0..USERS, affiliation()).prop_map(|(it, to)| Action::Affiliate(it, to)),
        1 => affiliation().prop_map(Action::AffiliateGuests),
        4 => (select(&settings[..]), any::<bool>()).prop_map(|(it, is_on)| Action::Configure(it, is_on)),
        1 => prop::bool::weighted(0.7).prop_map(|it| Action::Configure(Setting::Subscriptions, it)),
        1 => (0..USERS).prop_map(Action::Delete),
        10 => select(&messages[..]).prop_map(Action::Say),
        2 => Just(Action::Restart),
    ]
}
