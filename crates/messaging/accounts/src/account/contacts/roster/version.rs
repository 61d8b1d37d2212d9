//! Generates unique roster versions (RFC 6121 §2.6).
//!
//! A new version never repeats one of an earlier account with the same name, or one that was lost by restoring a
//! backup.
//!
//! A version combines the time of the change with a random number of the account's actor. It is odd and has at most 53
//! bits, because some stores keep it as a floating-point number and format trailing zeros differently.

use std::hash::{DefaultHasher, Hasher};

use super::contacts::CompactRosterEntries;

/// The bit that marks a roster version as globally unique. It sets these versions apart from those
/// of earlier releases, which counted up from 1 for each account.
const UNIQUE_BIT: u64 = 1 << 52;

/// The number of random bits in a roster version. They are drawn anew for each instance of the
/// account's actor, so that two instances do not generate the same version.
const HOME_BITS: u32 = 10;

/// Generates a roster version greater than `before`, from the time `now` in unix milliseconds and the random number
/// `home`.
pub(super) fn next(before: u64, now: u64, home: u64) -> u64 {
    let made = (now << HOME_BITS) | (home & ((1 << HOME_BITS) - 1));
    let made = UNIQUE_BIT | (made & (UNIQUE_BIT - 1));
    made.max(before.saturating_add(1)) | 1
}

/// Whether this roster version is globally unique, unlike the per-account counters that earlier releases issued.
pub(super) fn is_unique(version: u64) -> bool {
    version & UNIQUE_BIT != 0
}

/// Writes the version for clients: that of the stored roster, and that of the shared groups unless it is 0.
pub(super) fn format(stored: u64, groups: u64) -> String {
    if groups == 0 {
        stored.to_string()
    } else {
        format!("{stored}-{groups}")
    }
}

/// Reads the stored roster's version from a client's version, if that was written for these `groups`.
pub(super) fn parse(version: &str, groups: u64) -> Option<u64> {
    let (stored, known) = version.split_once('-').unwrap_or((version, "0"));
    stored.parse().ok().filter(|_| known.parse() == Ok(groups))
}

/// Derives a version from a hash of the contacts, for a roster that has no unique version yet.
pub(super) fn of_contacts(contacts: &CompactRosterEntries) -> u64 {
    let mut hasher = DefaultHasher::new();
    for contact in contacts.iter().filter(|contact| contact.is_listed()) {
        contact.hash(&mut hasher);
    }
    (hasher.finish() & (UNIQUE_BIT - 1)) | UNIQUE_BIT
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000_000;

    #[test]
    fn versions_increase_even_if_the_clock_goes_back() {
        let first = next(0, NOW, 7);
        let versions = [first, next(first, NOW, 7), next(first + 2, NOW - 5000, 9)];
        assert!(versions.is_sorted_by(|one, next| one < next));
        assert!(next(first, NOW + 1, 7) > first + (1 << (HOME_BITS - 1)));
    }

    #[test]
    fn versions_fit_a_double_until_the_year_2100() {
        for now in [0, NOW, 4_102_444_800_000] {
            let version = next(0, now, u64::MAX);
            assert!(version < 1 << 53 && version % 2 == 1 && is_unique(version));
        }
    }

    #[test]
    fn two_homes_make_different_versions_at_the_same_time() {
        assert_ne!(next(6, NOW, 0x1234), next(6, NOW, 0x1243));
    }
}
