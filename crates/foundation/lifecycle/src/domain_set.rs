//! A set of domains that may change while the server runs.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::settings::ReloadableSettings;

/// Normalised domains, such as the served hosts. Cheap to clone, and every clone sees each change.
#[derive(Clone, Debug, Default)]
pub struct DomainSet(ReloadableSettings<BTreeSet<String>>);

impl DomainSet {
    /// Whether the set has this domain now.
    pub fn contains(&self, domain: &str) -> bool {
        self.0.get().contains(domain)
    }

    /// The current domains. Later changes do not affect the result.
    pub fn snapshot(&self) -> Arc<BTreeSet<String>> {
        self.0.snapshot()
    }

    /// The current domains, sorted.
    pub fn to_vec(&self) -> Vec<String> {
        self.0.get().iter().cloned().collect()
    }

    /// Replaces the domains.
    pub fn set(&self, domains: impl IntoIterator<Item = String>) {
        self.0.set(domains.into_iter().collect());
    }
}

impl<S: Into<String>> FromIterator<S> for DomainSet {
    fn from_iter<I: IntoIterator<Item = S>>(domains: I) -> Self {
        Self(ReloadableSettings::new(
            domains.into_iter().map(S::into).collect(),
        ))
    }
}
