//! XEP-0441 §2.3: applies archiving preferences to a conversation.

use rookery_stanza::Jid;
use rookery_stanza::payload::archive::{ArchivePolicy, MamPreferences};

/// Whether messages exchanged with `contact` are archived under these preferences.
///
/// `contact` is the `to` of a sent message or the `from` of a received one (§2.3.2, §2.3.3). `is_in_roster` is
/// called only if the result depends on it.
///
/// A contact in both lists, a case that the standard leaves open, is not archived.
pub fn should_archive(
    preferences: &MamPreferences,
    contact: &Jid,
    is_in_roster: impl FnOnce() -> bool,
) -> bool {
    let lists = |list: &[Jid]| list.iter().any(|listed| matches(listed, contact));
    if lists(&preferences.never) {
        return false;
    }
    lists(&preferences.always)
        || match preferences.default {
            ArchivePolicy::Always => true,
            ArchivePolicy::Never => false,
            ArchivePolicy::Roster => is_in_roster(),
        }
}

/// A listed full JID must match exactly; a bare JID matches any resource (§2.3.1).
fn matches(listed: &Jid, contact: &Jid) -> bool {
    if listed.is_full() {
        listed == contact
    } else {
        listed.as_str() == contact.bare_str()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jid(text: &str) -> Jid {
        Jid::parse(text).unwrap()
    }

    fn preferences(default: ArchivePolicy, always: &[&str], never: &[&str]) -> MamPreferences {
        let jids = |list: &[&str]| list.iter().map(|text| jid(text)).collect();
        MamPreferences {
            default,
            always: jids(always),
            never: jids(never),
        }
    }

    #[test]
    fn the_default_policy_applies_to_unlisted_jids_s2_1_1() {
        let contact = jid("romeo@montague.lit/orchard");
        for (default, in_roster, expected) in [
            (ArchivePolicy::Always, false, true),
            (ArchivePolicy::Never, true, false),
            (ArchivePolicy::Roster, true, true),
            (ArchivePolicy::Roster, false, false),
        ] {
            let preferences = MamPreferences::new(default);
            assert_eq!(
                should_archive(&preferences, &contact, || in_roster),
                expected
            );
        }
    }

    #[test]
    fn the_lists_override_the_default_policy_s2_1_2() {
        let contact = jid("romeo@montague.lit/orchard");
        let not_asked = || panic!("the lists decide");
        let always = preferences(ArchivePolicy::Never, &["romeo@montague.lit"], &[]);
        assert!(should_archive(&always, &contact, not_asked));
        let never = preferences(ArchivePolicy::Always, &[], &["romeo@montague.lit"]);
        assert!(!should_archive(&never, &contact, not_asked));
        let both = preferences(
            ArchivePolicy::Always,
            &["romeo@montague.lit"],
            &["romeo@montague.lit"],
        );
        assert!(!should_archive(&both, &contact, not_asked));
    }

    #[test]
    fn a_listed_full_jid_matches_only_that_resource_s2_3_1() {
        let never = preferences(ArchivePolicy::Always, &[], &["romeo@montague.lit/orchard"]);
        assert!(!should_archive(
            &never,
            &jid("romeo@montague.lit/orchard"),
            || true
        ));
        assert!(should_archive(
            &never,
            &jid("romeo@montague.lit/garden"),
            || true
        ));
        assert!(should_archive(&never, &jid("romeo@montague.lit"), || true));
        let domain = preferences(ArchivePolicy::Always, &[], &["montague.lit"]);
        assert!(should_archive(&domain, &jid("romeo@montague.lit"), || true));
        assert!(!should_archive(&domain, &jid("montague.lit"), || true));
    }
}
