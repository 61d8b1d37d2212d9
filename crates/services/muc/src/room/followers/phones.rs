//! Phones: resources with push that have joined the room, and are woken for its messages while they are away.

use rookery_archive::followers::PhoneRecord;
use rookery_stanza::payload::room_update::{RoomUpdate, RoomUpdateKind, parse_follow_request};
use rookery_stanza::{BareJid, Jid, Stanza};
use rookery_storage::SearchTerm;

use super::updates::searchable_text;
use crate::config::MucConfig;
use crate::room::history::HistoryLimits;
use crate::room::step::RoomInputOutcome;
use crate::room::{IncomingRoomStanza, Room};

/// Maximum phones of one user. A further one replaces the one that was seen longest ago.
const MAX_PHONES: usize = 16;

/// How long a room may take to notice that an occupant's node has crashed, in milliseconds.
const FAILOVER_MS: u64 = 30_000;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Marks the records that expire: a phone that may keep a temporary room, and settings with a scheduled erasure.
pub(crate) fn expiring_term() -> SearchTerm {
    SearchTerm {
        field: "expires",
        text: "1".to_owned(),
    }
}

/// Whether a phone that is not in the room has been away for `muc.push_days`.
pub(crate) fn is_expired(phone: &PhoneRecord, config: &MucConfig, now: u64) -> bool {
    now.saturating_sub(phone.last_seen) >= u64::from(config.push_days) * DAY_MS
}

impl Room {
    /// Handles a presence probe, which may be an account's request about one of its phones.
    pub(in crate::room) fn handle_follow_request(
        &mut self,
        request: IncomingRoomStanza<'_>,
        step: &mut RoomInputOutcome,
    ) {
        let (phone, account) = (request.from, request.from.bare());
        let mut record = self.access.followers.record(&account);
        let is_meant = |it: &PhoneRecord| match phone.resource() {
            Some(resource) => resource == it.resource,
            None => self.absent_phone(&account, it).is_some(),
        };
        let is_known = record.phones.iter().any(is_meant);
        match (
            parse_follow_request(request.stanza),
            self.occupants.of(phone),
            phone.resource(),
        ) {
            (Some(true), Some(occupant), Some(resource)) if !is_known => {
                if record.nodes.is_none() {
                    occupant.nick().clone_into(&mut record.nick);
                }
                record.phones.insert(
                    0,
                    PhoneRecord {
                        resource: resource.to_owned(),
                        last_seen: self.time,
                    },
                );
                record
                    .phones
                    .sort_by_key(|it| std::cmp::Reverse(it.last_seen));
                record.phones.truncate(MAX_PHONES);
                if self.admits_follower(&account, step) {
                    self.access.write_follower(&account, record, step);
                }
            }
            (Some(false), ..) if is_known => {
                record.phones.retain(|it| !is_meant(it));
                self.access.write_follower(&account, record, step);
                self.destroy_if_empty(phone, step);
            }
            _ => {}
        }
    }

    /// Stores the nickname of a client that has gone, if it is a phone, and the time until which it got the messages.
    pub(in crate::room) fn record_departure(
        &mut self,
        client: &Jid,
        nick: &str,
        last_seen: u64,
        step: &mut RoomInputOutcome,
    ) {
        let mut record = self.access.followers.record(&client.bare());
        if let Some(phone) = record
            .phones
            .iter_mut()
            .find(|it| client.resource() == Some(&it.resource))
        {
            phone.last_seen = last_seen;
            if record.nodes.is_none() {
                nick.clone_into(&mut record.nick);
            }
            self.access.write_follower(&client.bare(), record, step);
        }
    }

    /// Wakes a phone whose session was lost, for recent mentions. Its account has pushed the other messages that
    /// bounced, but did not know the nickname.
    pub(crate) fn wake_lost_phone(&self, client: &Jid, step: &mut RoomInputOutcome) {
        let nick = self.occupants.of(client).map(|it| it.nick().to_lowercase());
        let word = nick.unwrap_or_default();
        self.wake_phone(
            client,
            |recent| recent.retain(|it| searchable_text(it).contains(&word)),
            step,
        );
    }

    /// Wakes a phone whose account was too busy for a message, for that one and the later ones.
    pub(in crate::room) fn wake_overloaded_phone(
        &self,
        client: &Jid,
        error: &Stanza,
        step: &mut RoomInputOutcome,
    ) {
        let skip_earlier = |recent: &mut Vec<Stanza>| {
            let refused = recent.iter().rposition(|it| it.id == error.id);
            recent.drain(..refused.unwrap_or(0));
        };
        self.wake_phone(client, skip_earlier, step);
    }

    /// Sends an occupant's account the recent messages that `select` leaves, if the occupant is a phone.
    fn wake_phone(
        &self,
        client: &Jid,
        select: impl FnOnce(&mut Vec<Stanza>),
        step: &mut RoomInputOutcome,
    ) {
        let record = self.access.followers.record(&client.bare());
        let is_phone = record
            .phones
            .iter()
            .any(|it| client.resource() == Some(&it.resource));
        let Some(joined) = self.client(client).filter(|_| is_phone) else {
            return;
        };
        let since = Some(self.time.saturating_sub(FAILOVER_MS).max(joined.joined_at));
        let mut missed = self.history_for_join(HistoryLimits {
            since,
            ..HistoryLimits::default()
        });
        let nick = self.occupants.of(client).map(|it| it.nick().to_owned());
        select(&mut missed);
        if !missed.is_empty() {
            let update = RoomUpdate {
                nick,
                ..RoomUpdate::new(RoomUpdateKind::Wake)
            };
            step.send(
                update
                    .to_stanza(&self.jid, "wake", &missed)
                    .with_to(client.clone()),
            );
        }
    }

    /// The phone's full JID, unless it is in the room.
    pub(super) fn absent_phone(&self, account: &BareJid, phone: &PhoneRecord) -> Option<Jid> {
        account
            .with_resource(&phone.resource)
            .ok()
            .filter(|it| self.occupants.of(it).is_none())
    }

    pub(super) fn remove_expired_phones(&mut self, step: &mut RoomInputOutcome) {
        let config = self.shared_config.config.get();
        let changed = self
            .access
            .followers
            .iter()
            .filter_map(|(account, record)| {
                let is_over = |it: &PhoneRecord| {
                    is_expired(it, &config, self.time) && self.absent_phone(account, it).is_some()
                };
                let mut record = record.phones.iter().any(is_over).then(|| record.clone())?;
                record.phones.retain(|it| !is_over(it));
                Some((account.clone(), record))
            });
        for (account, record) in changed.collect::<Vec<_>>() {
            self.access.write_follower(&account, record, step);
        }
    }
}
