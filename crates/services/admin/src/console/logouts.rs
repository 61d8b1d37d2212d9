//! The console logins that have ended before their time. A cookie is only signed, so all nodes need this list.

use std::collections::{BTreeMap, BTreeSet};

/// The logouts that are kept for one token. Once it has this many, its earlier logins count as ended too.
const MAX_PER_TOKEN: usize = 256;

/// Identifies a login to the console.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsoleLogin {
    /// The hash of its token, in hexadecimal.
    pub token: String,
    /// When it expires, in Unix milliseconds.
    pub end: u64,
}

/// The logins whose users have logged out.
#[derive(Clone, Debug, Default)]
pub struct Logouts(BTreeMap<String, BTreeSet<u64>>);

impl Logouts {
    /// Adds a stored logout.
    pub fn insert(&mut self, login: ConsoleLogin) {
        self.0.entry(login.token).or_default().insert(login.end);
    }

    pub(super) fn has_ended(&self, login: &ConsoleLogin) -> bool {
        self.0.get(&login.token).is_some_and(|ends| {
            ends.contains(&login.end)
                || ends.len() >= MAX_PER_TOKEN && ends.first() > Some(&login.end)
        })
    }

    /// The logouts to remove when `new` is added: the expired ones, and its token's oldest beyond the limit.
    pub(super) fn obsolete(&self, new: &ConsoleLogin, now: u64) -> Vec<ConsoleLogin> {
        let mut obsolete = Vec::new();
        for (token, ends) in &self.0 {
            let surplus =
                (ends.len() + usize::from(*token == new.token)).saturating_sub(MAX_PER_TOKEN);
            let old = ends
                .iter()
                .enumerate()
                .take_while(|(index, end)| *index < surplus || **end <= now);
            obsolete.extend(old.map(|(_, &end)| ConsoleLogin {
                token: token.clone(),
                end,
            }));
        }
        obsolete
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(token: &str, end: u64) -> ConsoleLogin {
        let token = token.to_owned();
        ConsoleLogin { token, end }
    }

    #[test]
    fn the_list_is_bounded_and_no_ended_login_returns() {
        let (mut logouts, ends) = (Logouts::default(), (1..1000).map(|it| it * 2));
        for end in ends.clone() {
            for old in logouts.obsolete(&login("a", end), 0) {
                logouts.0.get_mut(&old.token).unwrap().remove(&old.end);
            }
            logouts.insert(login("a", end));
        }
        assert_eq!(logouts.0["a"].len(), MAX_PER_TOKEN);
        assert!(
            ends.into_iter()
                .all(|it| logouts.has_ended(&login("a", it)))
        );
        assert!(!logouts.has_ended(&login("a", 1997)) && !logouts.has_ended(&login("b", 2)));
        assert_eq!(
            logouts.obsolete(&login("b", 3000), 2000).len(),
            MAX_PER_TOKEN
        );
    }
}
