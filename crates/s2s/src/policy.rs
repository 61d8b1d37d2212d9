//! Who this server is to others, and with whom it talks.

use std::collections::{BTreeSet, HashSet};

use rookery_lifecycle::Settings;
use rookery_stanza::Jid;

use crate::block_list::BlockList;
use crate::config::Federation;
use crate::dialback::Keys;
use crate::header;
use crate::published::Published;
use crate::suspended::Suspended;

/// What all streams with other servers keep to.
#[derive(Debug)]
pub(crate) struct Policy {
    /// Our name where it does not matter which.
    name: String,
    /// The domains that are served here, prepared.
    local: BTreeSet<String>,
    pub(crate) keys: Keys,
    rules: Settings<Rules>,
    blocked: Settings<BlockList>,
    pub(crate) published: Published,
    pub(crate) suspended: Suspended,
}

/// What may change while the server runs.
#[derive(Debug)]
struct Rules {
    has_dialback: bool,
    require_certificate: Domains,
    allow: Domains,
    deny: Domains,
}

/// Domains, of which `*.example.org` stands for every one below `example.org`.
#[derive(Debug)]
struct Domains(HashSet<String>);

// === impl Policy ===

impl Policy {
    pub(crate) fn new(config: &Federation, local: Vec<String>, secret: &[u8]) -> Self {
        Self {
            name: local.first().cloned().unwrap_or_default(),
            local: local.into_iter().collect(),
            keys: Keys::new(secret),
            rules: Settings::new(Rules::of(config)),
            blocked: Settings::new(BlockList::default()),
            published: Published::default(),
            suspended: Suspended::default(),
        }
    }

    /// Refuses what those send who are on this list.
    pub(crate) fn blocking(self, blocked: Settings<BlockList>) -> Self {
        Self { blocked, ..self }
    }

    /// From now on these hold, also for streams that there are.
    pub(crate) fn configure(&self, config: &Federation) {
        self.rules.set(Rules::of(config));
    }

    /// Whether dialback is on.
    pub(crate) fn has_dialback(&self) -> bool {
        self.rules.get().has_dialback
    }

    /// Whether the server of `domain` is believed where its certificate proves nothing.
    pub(crate) fn trusts_dns_for(&self, domain: &str) -> bool {
        let rules = self.rules.get();
        rules.has_dialback && !rules.require_certificate.cover(domain)
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn is_local(&self, domain: &str) -> bool {
        self.local.contains(domain)
    }

    /// Whether this server talks with that of `domain`.
    pub(crate) fn talks_with(&self, domain: &str) -> bool {
        let rules = self.rules.get();
        !self.is_local(domain)
            && !rules.deny.cover(domain)
            && (rules.allow.0.is_empty() || rules.allow.cover(domain))
    }

    /// Whether what somebody sends is refused.
    pub(crate) fn blocks(&self, sender: &Jid) -> bool {
        self.lists(sender) || self.suspended.names(sender)
    }

    /// Whether a block list names the sender.
    pub(crate) fn lists(&self, sender: &Jid) -> bool {
        self.blocked.get().names(sender) || self.published.names(sender)
    }
}

// === impl Rules ===

impl Rules {
    fn of(config: &Federation) -> Self {
        let domains =
            |list: &[String]| Domains(list.iter().filter_map(|it| prepared(it)).collect());
        Self {
            has_dialback: config.dialback,
            require_certificate: domains(&config.require_certificate),
            allow: domains(&config.allow),
            deny: domains(&config.deny),
        }
    }
}

/// As domains are compared; nothing if it matches none.
pub(crate) fn prepared(pattern: &str) -> Option<String> {
    let (all, domain) = match pattern.strip_prefix("*.") {
        Some(domain) => ("*.", domain),
        None => ("", pattern),
    };
    let prepared = header::prepared(domain).ok();
    let prepared = prepared.filter(|_| !domain.contains(['*', '@', '/']))?;
    Some(format!("{all}{prepared}"))
}

// === impl Domains ===

impl Domains {
    fn cover(&self, domain: &str) -> bool {
        let is_below = |(at, _)| {
            let above = domain.get(at..).unwrap_or_default();
            self.0.contains(&format!("*{above}"))
        };
        !self.0.is_empty() && (self.0.contains(domain) || domain.match_indices('.').any(is_below))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dialback_is_switched_off_for_all_domains_or_for_some() {
        let mut config = Federation {
            require_certificate: vec!["*.example.org".to_owned()],
            ..Federation::default()
        };
        let policy = Policy::new(&config, Vec::new(), b"");
        assert!(policy.trusts_dns_for("example.net") && !policy.trusts_dns_for("a.example.org"));
        config.dialback = false;
        policy.configure(&config);
        assert!(!policy.trusts_dns_for("example.net"));
    }

    #[test]
    fn what_is_denied_counts_more_than_what_is_allowed() {
        let config = Federation {
            allow: vec!["*.Example.org".to_owned(), "example.net".to_owned()],
            deny: vec!["bad.example.org".to_owned()],
            ..Federation::default()
        };
        let policy = Policy::new(&config, vec!["own.example.org".to_owned()], b"");
        let talks = |domain| policy.talks_with(domain);
        assert!(talks("a.example.org") && talks("b.a.example.org") && talks("example.net"));
        let others = [
            "bad.example.org",
            "own.example.org",
            "example.org",
            "a.example.net",
        ];
        assert!(!others.into_iter().any(talks));
        policy.configure(&Federation::default());
        assert!(policy.talks_with("bad.example.org"));
    }
}
