//! Ids of stored messages: ordered by time, unique and unguessable.

use std::fmt;
use std::str::FromStr;

use data_encoding::HEXLOWER;

/// A message id's sort key is a timestamp in milliseconds followed by a counter of this many bits.
/// If the counter overflows, it carries into the timestamp, so ids stay ordered.
const SEQUENCE_BITS: u32 = 20;
/// Upper limit for the timestamp in a message id, in unix milliseconds (the year 2109). Ids never
/// decrease, so without this limit, a clock set far into the future could use up all remaining ids.
const MAX_TIME_MS: u64 = 1 << 42;
/// Marks a [position in a room's log](StoredMessageId::of_room_position). No sort key has this bit.
const ROOM_FLAG: u64 = 1 << 63;
/// Length of an id in hexadecimal digits.
const HEX_LEN: usize = 32;

/// The id of an entry in an account's message log, which is also the stanza id of its message (XEP-0359 §3).
///
/// The first half is the sort key. It is the time of the append, or just above the previous entry's key if the clock
/// stood still or went back. The second half is random, so that ids cannot be guessed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoredMessageId {
    order: u64,
    salt: u64,
}

/// Error for a string that is not a valid id of a message log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid id of a stored message")]
pub struct InvalidStoredMessageId;

// === impl StoredMessageId ===

impl StoredMessageId {
    /// Creates the id for a message that is stored at `now` (unix milliseconds). It sorts after
    /// `last`, the id of the previous message. `salt` is the id's random half and must be
    /// unpredictable.
    pub fn next(last: Option<Self>, now: u64, salt: u64) -> Self {
        let by_time = Self::order_at(now);
        let order = last.map_or(by_time, |last| by_time.max(last.order + 1));
        Self { order, salt }
    }

    /// Rebuilds an id from its sort key (`order`) and its random half (`salt`).
    pub fn from_halves(order: u64, salt: u64) -> Self {
        Self { order, salt }
    }

    /// Creates the id by which a session confirms a message that is in a room's log instead of its account's. `room`
    /// identifies the room, and `order` is the message's sort key there.
    pub fn of_room_position(room: u64, order: u64) -> Self {
        Self::from_halves(order | ROOM_FLAG, room)
    }

    /// The room and the sort key, if the id is from [`Self::of_room_position`].
    pub fn room_position(self) -> Option<(u64, u64)> {
        (self.order & ROOM_FLAG != 0).then_some((self.salt, self.order & !ROOM_FLAG))
    }

    /// The lowest sort key that the id of a message stored at `time` (unix milliseconds) can have.
    pub fn order_at(time: u64) -> u64 {
        time.min(MAX_TIME_MS) << SEQUENCE_BITS
    }

    /// The half of the id by which stored messages are sorted; below 2^63.
    pub fn order(self) -> u64 {
        self.order
    }

    /// The random half of the id.
    pub fn salt(self) -> u64 {
        self.salt
    }

    /// When the message was stored, in unix milliseconds. A later message in the same log never has an earlier time.
    pub fn time(self) -> u64 {
        self.order >> SEQUENCE_BITS
    }
}

impl fmt::Display for StoredMessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let halves = [self.order, self.salt].map(u64::to_be_bytes);
        f.write_str(HEXLOWER.encode_mut_str(halves.as_flattened(), &mut [0; HEX_LEN]))
    }
}

impl fmt::Debug for StoredMessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for StoredMessageId {
    type Err = InvalidStoredMessageId;

    fn from_str(text: &str) -> Result<Self, InvalidStoredMessageId> {
        let mut halves = [[0; 8]; 2];
        if text.len() != HEX_LEN
            || HEXLOWER
                .decode_mut(text.as_bytes(), halves.as_flattened_mut())
                .is_err()
        {
            return Err(InvalidStoredMessageId);
        }
        let [order, salt] = halves.map(u64::from_be_bytes);
        Ok(Self { order, salt })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn row_id_exposes_its_time_and_salt() {
        let id = StoredMessageId::next(None, 1_700_000_000_000, 7);
        assert_eq!(id.time(), 1_700_000_000_000);
        assert_eq!(id.salt(), 7);
    }

    #[test]
    fn malformed_row_ids_are_rejected() {
        let id = StoredMessageId::next(None, 1_700_000_000_000, u64::MAX).to_string();
        let rest: String = id.chars().skip(1).collect();
        for text in ["", "0", &id.to_uppercase(), &rest, &format!("+{rest}")] {
            assert_eq!(
                text.parse::<StoredMessageId>(),
                Err(InvalidStoredMessageId),
                "{text:?}"
            );
        }
    }

    proptest! {
        #[test]
        fn row_ids_increase_whatever_the_clock_does(clock in prop::collection::vec((any::<u64>(), any::<u64>()), 1..100)) {
            let mut last = None;
            for (now, salt) in clock {
                let id = StoredMessageId::next(last, now, salt);
                prop_assert!(last < Some(id));
                prop_assert!(id.order() < 1 << 63);
                prop_assert!(id.time() >= now.min(MAX_TIME_MS));
                last = Some(id);
            }
        }

        #[test]
        fn row_ids_round_trip_and_sort_like_their_text(one: (u64, u64), other: (u64, u64)) {
            let (one, other) = (StoredMessageId::from_halves(one.0, one.1), StoredMessageId::from_halves(other.0, other.1));
            prop_assert_eq!(one.to_string().parse(), Ok(one));
            prop_assert_eq!(one.cmp(&other), one.to_string().cmp(&other.to_string()));
        }
    }
}
