//! Protects against account enumeration. A remote user who writes to many nonexistent accounts is blocked for a while.
//! If many users of one server do so, that server gets no more errors about nonexistent accounts.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_delivery::FederationBlockUpdate;
use rookery_stanza::{Jid, Stanza};
use tokio::time::Instant;

use crate::context::S2sContext;

const MINUTE: Duration = Duration::from_secs(60);
const SUSPENSION_DURATION: Duration = Duration::from_secs(600);

/// A remote server's limit on nonexistent recipients, for all its users together, is this many
/// times the limit for one user.
const SERVER_LIMIT_FACTOR: usize = 10;

/// Maximum number of remote users and servers whose messages to nonexistent accounts are counted.
const MAX_TRACKED_SENDERS: usize = 10_000;

/// Counts the nonexistent accounts that each remote user and server writes to, and remembers who exceeded the limit.
#[derive(Debug, Default)]
pub(crate) struct AccountEnumerationLimiter {
    attempts: Mutex<HashMap<String, RecentUnknownRecipients>>,
    until: Mutex<HashMap<String, Instant>>,
}

/// The nonexistent accounts that a sender has written to in the current minute.
#[derive(Debug)]
struct RecentUnknownRecipients {
    since: Instant,
    accounts: HashSet<String>,
}

// === impl AccountEnumerationLimiter ===

impl AccountEnumerationLimiter {
    /// Whether the remote user is temporarily blocked for writing to too many nonexistent accounts.
    pub(crate) fn is_user_suspended(&self, somebody: &Jid) -> bool {
        somebody.local().is_some() && self.is_suspended(somebody.bare_str())
    }

    fn is_suspended(&self, name: &str) -> bool {
        let until = self.until.lock();
        until.get(name).is_some_and(|end| *end > Instant::now())
    }

    pub(crate) fn suspend(&self, name: &str, now: Instant) {
        let mut until = self.until.lock();
        if until.len() >= MAX_TRACKED_SENDERS {
            until.retain(|_, end| *end > now);
        }
        if until.len() < MAX_TRACKED_SENDERS {
            until.insert(name.to_owned(), now + SUSPENSION_DURATION);
        }
    }

    /// Counts a message from `by` to the nonexistent `account`. Returns the JIDs that now exceed their limit: the
    /// sender, the sender's domain, both or neither.
    fn record_attempt(&self, account: &Jid, by: &Jid, most: usize, now: Instant) -> Vec<Jid> {
        let server = (by.domain(), most.saturating_mul(SERVER_LIMIT_FACTOR));
        let mut tries = self.attempts.lock();
        if tries.len() >= MAX_TRACKED_SENDERS {
            tries.retain(|_, tries| tries.since + MINUTE > now);
        }
        let mut refused = Vec::new();
        let person = by.local().map(|_| (by.bare_str(), most));
        for (name, most) in person.into_iter().chain([server]) {
            if tries.len() >= MAX_TRACKED_SENDERS && !tries.contains_key(name) {
                continue;
            }
            let begun = || RecentUnknownRecipients {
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

/// Records a message to a nonexistent account, and returns whether its sender gets an error.
pub(crate) fn should_report_unknown_recipient(context: &S2sContext, message: &Stanza) -> bool {
    let most = context.settings.get().unknown_recipients_per_minute;
    let (Some(by), Some(account)) = (&message.from, &message.to) else {
        return true;
    };
    if most == 0 {
        return true;
    }
    let suspended = &context.connector.policy.suspended;
    for name in suspended.record_attempt(account, by, most, context.clock.now()) {
        tracing::info!(%name, "possible account enumeration: a remote sender wrote to too many nonexistent accounts, and is restricted for ten minutes");
        context.metrics.suspended.increment();
        context.notify_peers(&FederationBlockUpdate::Suspended(name));
    }
    !suspended.is_suspended(by.domain())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_senders_that_probe_many_unknown_accounts_are_suspended() {
        let (suspended, now) = (AccountEnumerationLimiter::default(), Instant::now());
        let jid = |text: &str| Jid::parse(text).unwrap();
        let tries = |by: &str, accounts: std::ops::Range<usize>, now| {
            let tried = accounts.flat_map(|number| {
                let account = jid(&format!("a{number}@capulet.example"));
                suspended.record_attempt(&account, &jid(by), 3, now)
            });
            tried.map(|name| name.to_string()).collect::<Vec<_>>()
        };
        assert!(tries("romeo@b.example/x", 0..3, now).is_empty());
        assert!(
            tries("romeo@b.example/x", 0..3, now).is_empty(),
            "the same again"
        );
        assert!(tries("romeo@b.example/x", 3..6, now + MINUTE).is_empty());
        assert!(!suspended.is_user_suspended(&jid("romeo@b.example/x")));
        assert_eq!(tries("tybalt@b.example", 0..4, now), ["tybalt@b.example"]);
        assert!(suspended.is_user_suspended(&jid("tybalt@b.example/y")));
        assert!(!suspended.is_user_suspended(&jid("romeo@b.example")));
        for number in 0..9 {
            tries(
                &format!("made-up{number}@b.example"),
                10 * number..10 * number + 3,
                now,
            );
        }
        let last = tries("one-more@b.example", 100..103, now);
        assert_eq!(last, ["b.example"]);
        assert!(
            suspended.is_suspended("b.example")
                && !suspended.is_user_suspended(&jid("romeo@b.example"))
        );
    }
}
