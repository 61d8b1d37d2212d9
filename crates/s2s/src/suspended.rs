//! People on other servers who try out which accounts there are. Whoever writes to many that do not exist is refused for a while. When
//! there are many such people on one server, nobody there is told any more that an account does not exist.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_delivery::Notice;
use rookery_stanza::{Jid, Stanza};
use tokio::time::Instant;

use crate::world::World;

const MINUTE: Duration = Duration::from_secs(60);
const SUSPENDED: Duration = Duration::from_secs(600);

/// How many times as much as one person all people of a server may do.
const OF_SERVER: usize = 10;

/// How many people and servers are remembered.
const NAMES: usize = 10_000;

/// Whom this is about: people by their addresses, and servers by their domains.
#[derive(Debug, Default)]
pub(crate) struct Suspended {
    tries: Mutex<HashMap<String, Tries>>,
    until: Mutex<HashMap<String, Instant>>,
}

/// The accounts that somebody has written to of late, and that do not exist.
#[derive(Debug)]
struct Tries {
    since: Instant,
    accounts: HashSet<String>,
}

// === impl Suspended ===

impl Suspended {
    /// Whether somebody is refused.
    pub(crate) fn names(&self, somebody: &Jid) -> bool {
        somebody.local().is_some() && self.has(somebody.bare_str())
    }

    fn has(&self, name: &str) -> bool {
        let until = self.until.lock();
        until.get(name).is_some_and(|end| *end > Instant::now())
    }

    pub(crate) fn suspend(&self, name: &str, now: Instant) {
        let mut until = self.until.lock();
        if until.len() >= NAMES {
            until.retain(|_, end| *end > now);
        }
        if until.len() < NAMES {
            until.insert(name.to_owned(), now + SUSPENDED);
        }
    }

    /// Somebody has written to an account that does not exist, which he may do so often in a minute. Whom this is too much of.
    fn tried(&self, account: &Jid, by: &Jid, most: usize, now: Instant) -> Vec<Jid> {
        let server = (by.domain(), most.saturating_mul(OF_SERVER));
        let mut tries = self.tries.lock();
        if tries.len() >= NAMES {
            tries.retain(|_, tries| tries.since + MINUTE > now);
        }
        let mut refused = Vec::new();
        let person = by.local().map(|_| (by.bare_str(), most));
        for (name, most) in person.into_iter().chain([server]) {
            if tries.len() >= NAMES && !tries.contains_key(name) {
                continue;
            }
            let begun = || Tries {
                since: now,
                accounts: HashSet::new(),
            };
            let tried = tries.entry(name.to_owned()).or_insert_with(begun);
            if tried.since + MINUTE <= now {
                *tried = begun();
            }
            tried.accounts.insert(account.bare_str().to_owned());
            if tried.accounts.len() > most {
                tries.remove(name);
                self.suspend(name, now);
                refused.extend(Jid::parse(name));
            }
        }
        refused
    }
}

/// Whether somebody is told that he has written to an account that does not exist.
pub(crate) fn is_told(world: &World, message: &Stanza) -> bool {
    let most = world.settings.get().unknown_recipients_per_minute;
    let (Some(by), Some(account)) = (&message.from, &message.to) else {
        return true;
    };
    if most == 0 {
        return true;
    }
    let suspended = &world.reach.policy.suspended;
    for name in suspended.tried(account, by, most, world.clock.now()) {
        tracing::info!(%name, "somebody looks for accounts, and learns nothing for a while");
        world.metrics.suspended.increment();
        world.notify_peers(&Notice::Suspended(name));
    }
    !suspended.has(by.domain())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_writes_to_many_accounts_that_do_not_exist_is_refused_and_nobody_else() {
        let (suspended, now) = (Suspended::default(), Instant::now());
        let jid = |text: &str| Jid::parse(text).unwrap();
        let tries = |by: &str, accounts: std::ops::Range<usize>, now| {
            let tried = accounts.flat_map(|number| {
                let account = jid(&format!("a{number}@capulet.example"));
                suspended.tried(&account, &jid(by), 3, now)
            });
            tried.map(|name| name.to_string()).collect::<Vec<_>>()
        };
        assert!(tries("romeo@b.example/x", 0..3, now).is_empty());
        assert!(
            tries("romeo@b.example/x", 0..3, now).is_empty(),
            "the same again"
        );
        assert!(tries("romeo@b.example/x", 3..6, now + MINUTE).is_empty());
        assert!(!suspended.names(&jid("romeo@b.example/x")));
        assert_eq!(tries("tybalt@b.example", 0..4, now), ["tybalt@b.example"]);
        assert!(suspended.names(&jid("tybalt@b.example/y")));
        assert!(!suspended.names(&jid("romeo@b.example")));
        for number in 0..9 {
            tries(
                &format!("made-up{number}@b.example"),
                10 * number..10 * number + 3,
                now,
            );
        }
        let last = tries("one-more@b.example", 100..103, now);
        assert_eq!(last, ["b.example"]);
        assert!(suspended.has("b.example") && !suspended.names(&jid("romeo@b.example")));
    }
}
