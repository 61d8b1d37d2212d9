//! Federation policy: the local domains, and which remote domains and senders are allowed.

use std::collections::{BTreeSet, HashSet};

use rookery_lifecycle::Settings;
use rookery_stanza::Jid;

use crate::block_list::BlockList;
use crate::config::Federation;
use crate::dialback::DialbackKeys;
use crate::header;
use crate::pubsub_block_lists::PubsubBlockLists;
use crate::suspension::Suspensions;

/// The policy shared by all s2s streams.
#[derive(Debug)]
pub(crate) struct Policy {
    /// The default local domain.
    name: String,
    /// The local domains, normalised.
    local: BTreeSet<String>,
    pub(crate) keys: DialbackKeys,
    rules: Settings<ReloadableRules>,
    blocked: Settings<BlockList>,
    pub(crate) published: PubsubBlockLists,
    pub(crate) suspended: Suspensions,
}

/// The reloadable part of the policy.
#[derive(Debug)]
struct ReloadableRules {
    has_dialback: bool,
    require_certificate: Domains,
    allow: Domains,
    deny: Domains,
}

/// A set of domains, in which `*.example.org` matches every subdomain of `example.org`.
#[derive(Debug)]
struct Domains(HashSet<String>);

// === impl Policy ===

impl Policy {
    pub(crate) fn new(config: &Federation, local: Vec<String>, secret: &[u8]) -> Self {
        Self {
            name: local.first().cloned().unwrap_or_default(),
            local: local.into_iter().collect(),
            keys: DialbackKeys::new(secret),
            rules: Settings::new(ReloadableRules::of(config)),
            blocked: Settings::new(BlockList::default()),
            published: PubsubBlockLists::default(),
            suspended: Suspensions::default(),
        }
    }

    /// Blocks the senders on this list.
    pub(crate) fn blocking(self, blocked: Settings<BlockList>) -> Self {
        Self { blocked, ..self }
    }

    /// Applies reloaded settings, also to existing streams.
    pub(crate) fn configure(&self, config: &Federation) {
        self.rules.set(ReloadableRules::of(config));
    }

    /// Whether dialback is enabled in the configuration.
    pub(crate) fn has_dialback(&self) -> bool {
        self.rules.get().has_dialback
    }

    /// Whether `domain` may authenticate by dialback, without a valid certificate.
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

    /// Whether federation with `domain` is allowed.
    pub(crate) fn federates_with(&self, domain: &str) -> bool {
        let rules = self.rules.get();
        !self.is_local(domain)
            && !rules.deny.cover(domain)
            && (rules.allow.0.is_empty() || rules.allow.cover(domain))
    }

    /// Whether the sender is on a block list or suspended.
    pub(crate) fn blocks(&self, sender: &Jid) -> bool {
        self.lists(sender) || self.suspended.names(sender)
    }

    /// Whether a block list names the sender.
    pub(crate) fn lists(&self, sender: &Jid) -> bool {
        self.blocked.get().names(sender) || self.published.names(sender)
    }
}

// === impl ReloadableRules ===

impl ReloadableRules {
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

/// Normalises a domain pattern; `None` if it is malformed.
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
    fn dialback_can_be_disabled_globally_or_per_domain() {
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
    fn deny_list_overrides_allow_list() {
        let config = Federation {
            allow: vec!["*.Example.org".to_owned(), "example.net".to_owned()],
            deny: vec!["bad.example.org".to_owned()],
            ..Federation::default()
        };
        let policy = Policy::new(&config, vec!["own.example.org".to_owned()], b"");
        let talks = |domain| policy.federates_with(domain);
        assert!(talks("a.example.org") && talks("b.a.example.org") && talks("example.net"));
        let others = [
            "bad.example.org",
            "own.example.org",
            "example.org",
            "a.example.net",
        ];
        assert!(!others.into_iter().any(talks));
        policy.configure(&Federation::default());
        assert!(policy.federates_with("bad.example.org"));
    }
}
