//! Checks that offline subscribers and phones are woken, and that a phone that has left a room is not.

use rookery_stanza::{BareJid, PresenceType, Stanza, StanzaType, StoredMessageId};

use super::{Checker, Follower, MembershipChange, StreamId, TrackedFollower};
use crate::hazard::Hazard;
use crate::inspect;
use crate::node::followed_rooms;

/// The resource that has registered for push, in each account.
pub(crate) const PHONE: &str = "one";

const USER: &str = "http://jabber.org/protocol/muc#user";

/// Whether a phone follows a room, as far as the stanzas show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PhoneState {
    #[default]
    Unknown,
    /// With the number of the join.
    Joining(StreamId, u64),
    Following(StreamId),
    Leaving(StreamId),
    /// The kick or ban with this number is in flight.
    Expelling(u64),
    /// With the first message that was sent afterwards.
    Left(Option<u64>),
}

impl PhoneState {
    pub(super) fn removal_succeeded(&mut self, number: u64) {
        if *self == Self::Expelling(number) {
            *self = Self::Left(None);
        }
    }
}

impl TrackedFollower {
    pub(super) fn phone_is_affected(&mut self, change: MembershipChange, number: u64) {
        use MembershipChange::{Ban, Kick, Subscribe};
        self.phone = match (change, self.phone) {
            (Subscribe, _) | (_, PhoneState::Left(_)) => return,
            (Kick | Ban, PhoneState::Following(_)) => PhoneState::Expelling(number),
            _ => PhoneState::Unknown,
        };
        self.sent_while_offline
            .values_mut()
            .for_each(|it| *it = false);
    }

    /// One notification covers the earlier messages of its room.
    pub(super) fn find_missing_push(
        &self,
        archive: &[(StoredMessageId, u64)],
        hazards: &mut Vec<Hazard>,
        is_pushed: impl Fn(u64) -> bool,
        is_excused: impl Fn(u64) -> bool,
    ) -> Option<String> {
        let subscription = self.subscriptions.last().filter(|it| it.is_current());
        let mut is_woken = false;
        for (row, number) in archive.iter().rev() {
            is_woken |= is_pushed(*number);
            let hazard = match self.sent_while_offline.get(number) {
                Some(_) if subscription.is_some_and(|it| it.covers(*row, *number)) => {
                    Hazard::SubscriberWoken
                }
                Some(true) => Hazard::PhoneWoken,
                _ => continue,
            };
            if !is_woken && !is_excused(*number) {
                return Some(format!("no push for said{number} ({hazard:?})"));
            }
            hazards.extend(is_woken.then_some(hazard));
        }
        None
    }
}

impl Checker {
    /// Chooses and records a phone's next presence to a room; `None` while it waits for an answer.
    pub(crate) fn next_phone_presence(
        &mut self,
        follower: &Follower,
        stream: StreamId,
        may_leave: bool,
        number: u64,
    ) -> Option<PresenceType> {
        let tracked = self.followers.of(follower);
        match tracked.phone {
            _ if tracked.may_be_removed() => None,
            PhoneState::Following(it) if it == stream && may_leave => {
                tracked.phone = PhoneState::Leaving(stream);
                Some(PresenceType::Unavailable)
            }
            PhoneState::Joining(it, _) | PhoneState::Following(it) | PhoneState::Leaving(it)
                if it == stream =>
            {
                None
            }
            _ => {
                tracked.phone = PhoneState::Joining(stream, number);
                Some(PresenceType::Available)
            }
        }
    }

    pub(super) fn phone_reads_presence(
        &mut self,
        follower: &Follower,
        stream: StreamId,
        presence: &Stanza,
    ) -> Option<Hazard> {
        let x = presence.child("x", USER).unwrap()?;
        let has = |code| x.children().any(|it| it.attribute("code") == Some(code));
        let is_available = presence.kind == StanzaType::Presence(PresenceType::Available);
        let tracked = self.followers.of(follower);
        if !has("110") || has("333") {
            return None;
        }
        // A room that has been reloaded may resend the answer to an earlier join.
        let answered =
            inspect::numbered(presence, "join").map(|it| PhoneState::Joining(stream, it));
        if is_available && Some(tracked.phone) == answered {
            tracked.phone = PhoneState::Following(stream);
        } else if !is_available && tracked.phone == PhoneState::Leaving(stream) {
            tracked.phone = PhoneState::Left(None);
            return Some(Hazard::PhoneLeft);
        }
        None
    }

    /// Records a message to a follower's room.
    pub(crate) fn sends_to_follower(&mut self, follower: &Follower, number: u64, is_offline: bool) {
        let tracked = self.followers.of(follower);
        if let PhoneState::Left(first) = &mut tracked.phone {
            first.get_or_insert(number);
        }
        if is_offline {
            let is_following = matches!(tracked.phone, PhoneState::Following(_));
            tracked.sent_while_offline.insert(number, is_following);
        }
    }

    /// Exception: a message that has bounced may be archived all the same, without a push notification.
    pub(in crate::checker) fn expect_no_push(&mut self, number: u64) {
        for tracked in self.followers.all.values_mut() {
            tracked.sent_while_offline.remove(&number);
        }
    }

    /// Checks a message for which an account's phone gets a push notification.
    pub(in crate::checker) fn phone_woken(&mut self, account: &BareJid, message: &Stanza) {
        let (Some(number), Some(from), Some(to)) = (
            inspect::numbered(message, "said"),
            &message.from,
            &message.to,
        ) else {
            return;
        };
        if message.is_error() || !followed_rooms().contains(&from.bare()) {
            return;
        }
        let (room, account) = (from.bare(), account.clone());
        let follower = Follower { room, account };
        let tracked = self.followers.of(&follower);
        if to.is_bare() {
            tracked.pushed_to_subscriber.insert(number);
        } else if matches!(tracked.phone, PhoneState::Left(Some(first)) if first <= number) {
            self.violate(|| {
                format!("{follower}: the phone has left, and is woken for said{number}")
            });
        }
    }
}
