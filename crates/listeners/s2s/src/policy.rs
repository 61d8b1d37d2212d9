//! Federation policy: the local domains, and which remote domains and senders are allowed.

use std::collections::HashSet;

use rookery_abuse::{ListScope, SpamLists};
use rookery_lifecycle::{DomainSet, ReloadableSettings};
use rookery_stanza::Jid;

use crate::config::FederationConfig;
use crate::dialback::DialbackKeyGenerator;
use crate::header;
use crate::suspension::AccountEnumerationLimiter;

/// The policy shared by all s2s streams.
#[derive(Debug)]
pub(crate) struct FederationPolicy {
    /// The default local domain.
    name: String,
    /// The local domains, normalised.
    local: DomainSet,
    pub(crate) keys: DialbackKeyGenerator,
    rules: ReloadableSettings<ReloadableFederationRules>,
    lists: SpamLists,
    pub(crate) suspended: AccountEnumerationLimiter,
}

/// The reloadable part of the policy.
#[derive(Debug)]
struct ReloadableFederationRules {
    has_dialback: bool,
    require_certificate: DomainPatterns,
    allow: DomainPatterns,
    deny: DomainPatterns,
}

/// A set of domains, in which `*.example.org` matches every subdomain of `example.org`.
#[derive(Debug)]
struct DomainPatterns(HashSet<String>);

// === impl FederationPolicy ===

impl FederationPolicy {
    pub(crate) fn new(
        config: &FederationConfig,
        name: String,
        local: DomainSet,
        secret: &[u8],
    ) -> Self {
        Self {
            name,
            local,
            keys: DialbackKeyGenerator::new(secret),
            rules: ReloadableSettings::new(ReloadableFederationRules::of(config)),
            lists: SpamLists::default(),
            suspended: AccountEnumerationLimiter::default(),
        }
    }

    /// Blocks the senders on these lists.
    pub(crate) fn with_block_lists(self, lists: SpamLists) -> Self {
        Self { lists, ..self }
    }

    /// Applies reloaded settings, also to existing streams.
    pub(crate) fn configure(&self, config: &FederationConfig) {
        self.rules.set(ReloadableFederationRules::of(config));
    }

    /// Whether dialback is enabled in the configuration.
    pub(crate) fn has_dialback(&self) -> bool {
        self.rules.get().has_dialback
    }

    /// Whether `domain` may authenticate by dialback, without a valid certificate.
    pub(crate) fn allows_dialback_for(&self, domain: &str) -> bool {
        let rules = self.rules.get();
        rules.has_dialback && !rules.require_certificate.matches(domain)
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
            && !rules.deny.matches(domain)
            && (rules.allow.0.is_empty() || rules.allow.matches(domain))
    }

    /// Whether the sender is on a block list, or temporarily blocked for writing to many nonexistent accounts.
    pub(crate) fn blocks(&self, sender: &Jid) -> bool {
        self.is_on_block_list(sender) || self.suspended.is_user_suspended(sender)
    }

    /// Whether a block list with the scope `everything` names the sender.
    pub(crate) fn is_on_block_list(&self, sender: &Jid) -> bool {
        self.lists.blocks(sender, ListScope::Everything)
    }
}

// === impl ReloadableFederationRules ===

impl ReloadableFederationRules {
    fn of(config: &FederationConfig) -> Self {
        let domains = |list: &[String]| {
            DomainPatterns(list.iter().filter_map(|it| normalise_pattern(it)).collect())
        };
        Self {
            has_dialback: config.dialback,
            require_certificate: domains(&config.require_certificate),
            allow: domains(&config.allow),
            deny: domains(&config.deny),
        }
    }
}

/// Normalises a domain pattern; `None` if it is malformed.
pub(crate) fn normalise_pattern(pattern: &str) -> Option<String> {
    let (all, domain) = match pattern.strip_prefix("*.") {
        Some(domain) => ("*.", domain),
        None => ("", pattern),
    };
    let prepared = header::normalise_domain(domain).ok();
    let prepared = prepared.filter(|_| !domain.contains(['*', '@', '/']))?;
    Some(format!("{all}{prepared}"))
}

// === impl DomainPatterns ===

impl DomainPatterns {
    fn matches(&self, domain: &str) -> bool {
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
        let mut config = FederationConfig {
            require_certificate: vec!["*.example.org".to_owned()],
            ..FederationConfig::default()
        };
        let policy = FederationPolicy::new(&config, String::new(), DomainSet::default(), b"");
        assert!(
            policy.allows_dialback_for("example.net")
                && !policy.allows_dialback_for("a.example.org")
        );
        config.dialback = false;
        policy.configure(&config);
        assert!(!policy.allows_dialback_for("example.net"));
    }

    #[test]
    fn deny_list_overrides_allow_list() {
        let config = FederationConfig {
            allow: vec!["*.Example.org".to_owned(), "example.net".to_owned()],
            deny: vec!["bad.example.org".to_owned()],
            ..FederationConfig::default()
        };
        let policy = FederationPolicy::new(
            &config,
            String::new(),
            DomainSet::from_iter(["own.example.org"]),
            b"",
        );
        let talks = |domain| policy.federates_with(domain);
        assert!(talks("a.example.org") && talks("b.a.example.org") && talks("example.net"));
        let others = [
            "bad.example.org",
            "own.example.org",
            "example.org",
            "a.example.net",
        ];
        assert!(!others.into_iter().any(talks));
        policy.configure(&FederationConfig::default());
        assert!(policy.federates_with("bad.example.org"));
    }
}
