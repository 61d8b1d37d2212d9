//! The rate limit that all guests of a room share (`[abuse.rooms]`).
//!
//! Refused events count too, so a flood keeps the limit exhausted and gets nothing beyond the first burst. Guests who
//! were in the room when the limit was last unused then draw on a reserve, of which each may take half.

use std::collections::HashMap;

use rookery_abuse::RoomRules;
use rookery_stanza::BareJid;

/// The longest time for which refused events keep a bucket empty, in microseconds.
const MAX_DEBT: u64 = 30_000_000;

/// The reserve holds the burst divided by this.
const RESERVE_DIVISOR: u64 = 5;

/// One guest's own bucket has the same size, and refills this many times slower.
const GUESTS_PER_LIMIT: u64 = 5;

/// Maximum guests whose own buckets are kept.
const MAX_GUESTS: usize = 4096;

/// This many signals cost as much as one message. Each occupant may answer each message with several.
const SIGNALS_PER_MESSAGE: u64 = 100;

/// An action that the limit covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GuestEvent {
    /// A join, or a change of presence or nickname.
    Presence,
    /// A subscription or a registration.
    Request,
    /// A chat state, a receipt or a marker.
    Signal,
    /// This many other messages.
    Messages(u64),
}

/// The state of one room's limit. All times are in microseconds.
#[derive(Debug, Default)]
pub(super) struct GuestLimit {
    shared: Bucket,
    reserve: Bucket,
    /// What these refuse does not count against `shared`, so that one guest cannot close the room.
    guests: HashMap<BareJid, Bucket>,
    /// Each earlier guest's use of the reserve during the current flood.
    shares: HashMap<BareJid, Bucket>,
    /// When `shared` was last full.
    calm_at: u64,
}

/// A token bucket that can be overdrawn, as the time at which it is full again. Tokens are measured in refill time.
#[derive(Clone, Copy, Debug, Default)]
struct Bucket {
    full_at: u64,
}

impl GuestLimit {
    /// Counts an event, and returns whether it may pass. The guest has been in the room `since` that time. Both times
    /// are in unix milliseconds.
    pub(super) fn admits(
        &mut self,
        rules: &RoomRules,
        event: GuestEvent,
        guest: &BareJid,
        since: u64,
        now: u64,
    ) -> bool {
        let (since, now) = (since.saturating_mul(1000), now.saturating_mul(1000));
        let unit = 60_000_000 / u64::from(rules.guest_events_per_minute.max(1));
        let size = unit * u64::from(rules.guest_burst);
        let cost = match event {
            GuestEvent::Presence | GuestEvent::Request => unit,
            GuestEvent::Signal => unit / SIGNALS_PER_MESSAGE,
            GuestEvent::Messages(count) => unit * count,
        };
        if self.guests.len() >= MAX_GUESTS {
            self.guests.retain(|_, it| it.full_at > now);
            if self.guests.len() > MAX_GUESTS / 2 {
                self.guests.clear();
            }
        }
        let own = self.guests.entry(guest.clone()).or_default();
        if !own.take(GUESTS_PER_LIMIT * cost, GUESTS_PER_LIMIT * size, now) {
            return false;
        }
        if self.shared.full_at <= now {
            (self.calm_at, self.shares) = (now, HashMap::new());
        }
        if since < self.calm_at && !self.shared.has(cost, size, now) {
            let (own, size) = (self.shares.entry(guest.clone()), size / RESERVE_DIVISOR);
            if own.or_default().take(2 * cost, size, now) && self.reserve.take(cost, size, now) {
                return true;
            }
        }
        self.shared.take(cost, size, now)
    }
}

impl Bucket {
    fn has(self, cost: u64, size: u64, now: u64) -> bool {
        self.full_at.saturating_sub(now) + cost <= size
    }

    /// Takes the tokens in any case, and returns whether the bucket had them.
    fn take(&mut self, cost: u64, size: u64, now: u64) -> bool {
        let had = self.has(cost, size, now);
        self.full_at = (self.full_at.max(now) + cost).min(now + size + MAX_DEBT);
        had
    }
}

#[cfg(test)]
mod tests {
    use rookery_abuse::{AbuseConfig, Preset};

    use super::*;

    const MESSAGE: GuestEvent = GuestEvent::Messages(1);

    /// Plays `(time, guest, event)` with the preset's values. A guest's first presence is its join, without which its
    /// messages reach nobody. Returns the events that passed.
    fn play(mut events: Vec<(u64, u64, GuestEvent)>) -> Vec<(u64, u64, GuestEvent)> {
        let config = AbuseConfig {
            preset: Some(Preset::Public),
            ..AbuseConfig::default()
        };
        let rules = config
            .policy(&rookery_abuse::HostAbuseConfig::default())
            .rooms;
        let (mut limit, mut joined) = (GuestLimit::default(), HashMap::new());
        events.sort_by_key(|it| it.0);
        events.retain(|&(now, guest, event)| {
            if event != GuestEvent::Presence && !joined.contains_key(&guest) {
                return false;
            }
            let account = BareJid::parse(&format!("{guest}@users.example")).unwrap();
            let since = joined.get(&guest).copied().unwrap_or(now);
            let passes = limit.admits(&rules, event, &account, since, now);
            joined.extend(passes.then_some((guest, since)));
            passes
        });
        events
    }

    /// 40 guests join within two seconds, and send five messages a second, which all mark and confirm.
    fn lively_room(seconds: u64) -> Vec<(u64, u64, GuestEvent)> {
        let mut events = Vec::new();
        for guest in 0..40 {
            events.extend([(1000 + guest * 50, guest, GuestEvent::Presence); 2]);
        }
        for turn in 0..seconds * 5 {
            let (now, guest) = (3000 + turn * 200, turn % 40);
            events.extend([GuestEvent::Signal, MESSAGE].map(|it| (now, guest, it)));
            events.extend((0..80).map(|it| (now + it, it / 2, GuestEvent::Signal)));
        }
        events
    }

    /// 250 addresses join `join_gap` apart, wait for `pause`, and send ten messages `gap` apart.
    fn flood(start: u64, join_gap: u64, pause: u64, gap: u64) -> Vec<(u64, u64, GuestEvent)> {
        let of = |index: u64| {
            let (joins, guest) = (start + index * join_gap, 1000 + index);
            let messages = (0..10).map(move |it| (joins + pause + it * gap, guest, MESSAGE));
            std::iter::once((joins, guest, GuestEvent::Presence)).chain(messages)
        };
        (0..250).flat_map(of).collect()
    }

    #[test]
    fn a_lively_room_notices_nothing() {
        let events = lively_room(300);
        assert_eq!(play(events.clone()).len(), events.len());
    }

    #[test]
    fn at_most_a_twentieth_of_a_flood_passes_at_any_pace() {
        for join_gap in [0, 4, 20, 40] {
            for pause in [0, 2000, 15_000, 120_000] {
                for gap in [0, 100, 1000] {
                    let passed = play(flood(1000, join_gap, pause, gap));
                    let messages = passed.iter().filter(|it| it.2 == MESSAGE).count();
                    assert!(messages <= 125, "{join_gap} {pause} {gap}: {messages}");
                }
            }
        }
    }

    #[test]
    fn earlier_guests_talk_on_during_a_flood() {
        let ordinary = lively_room(300);
        let passed = play([ordinary.clone(), flood(200_000, 20, 0, 1000)].concat());
        let (own, spam): (Vec<_>, Vec<_>) = passed.into_iter().partition(|it| it.1 < 1000);
        assert_eq!(own.len(), ordinary.len());
        assert!(spam.len() <= 125, "{}", spam.len());
    }

    #[test]
    fn one_earlier_guest_cannot_use_up_the_reserve() {
        let joins = [0, 1].map(|guest| (1000, guest, GuestEvent::Presence));
        let spam = (0..3000).map(|it| (10_000 + it * 10, 0, MESSAGE));
        let talk = (0..30).map(|it| (10_000 + it * 1000, 1, MESSAGE));
        let passed = play(joins.into_iter().chain(spam).chain(talk).collect());
        let of = |guest| passed.iter().filter(|it| it.1 == guest).count();
        assert!(of(0) <= 125 && of(1) == 31, "{} {}", of(0), of(1));
    }

    #[test]
    fn one_guest_neither_floods_on_nor_closes_the_room() {
        for gap in [1, 125] {
            let spam = (0..60_000 / gap).map(|it| (2000 + it * gap, 0, MESSAGE));
            let joins = [(1000, 0), (5000, 1)].map(|(now, it)| (now, it, GuestEvent::Presence));
            let passed = play(spam.chain(joins).collect());
            assert!(
                passed.len() < 120 && passed.iter().any(|it| it.1 == 1),
                "{}",
                passed.len()
            );
        }
    }

    #[test]
    fn newcomers_are_admitted_half_a_minute_after_the_longest_flood() {
        let flood = (0..60_000).map(|it| (1000 + it, 10 + it, GuestEvent::Presence));
        let late = [(80_000, 1), (91_500, 2)].map(|(now, it)| (now, it, GuestEvent::Presence));
        let passed = play(flood.chain(late).collect());
        let late: Vec<_> = passed.iter().map(|it| it.1).filter(|it| *it < 10).collect();
        assert_eq!(late, [2]);
    }
}
