//! Domain pairs, and the keys of outbound queues. On an s2s stream, each pair of a local and a
//! remote domain is authenticated separately (XEP-0220 §2).

use std::collections::{BTreeMap, BTreeSet};

/// A local and a remote domain.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct DomainPair {
    /// One of our domains.
    pub(crate) local: String,
    pub(crate) remote: String,
}

// === impl DomainPair ===

impl DomainPair {
    pub(crate) fn new(local: &str, remote: &str) -> Self {
        let (local, remote) = (local.to_owned(), remote.to_owned());
        Self { local, remote }
    }
}

/// The key of an outbound queue: a remote domain, and optionally a single local domain.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct OutboundQueueKey {
    pub(crate) remote: String,
    /// The only local domain that uses this queue, because the peer rejects it on a shared stream.
    /// `None` for the queue that all other local domains share.
    pub(crate) dedicated_local: Option<String>,
}

/// A set of domain pairs, indexed by local domain.
#[derive(Debug, Default)]
pub(crate) struct DomainPairSet(BTreeMap<String, BTreeSet<String>>);

// === impl DomainPairSet ===

impl DomainPairSet {
    /// Adds a domain pair; false if it was already present.
    pub(crate) fn insert(&mut self, DomainPair { local, remote }: DomainPair) -> bool {
        self.0.entry(local).or_default().insert(remote)
    }

    pub(crate) fn contains(&self, local: &str, remote: &str) -> bool {
        let remotes = self.0.get(local);
        remotes.is_some_and(|remotes| remotes.contains(remote))
    }

    pub(crate) fn has_remote(&self, remote: &str) -> bool {
        self.0.values().any(|remotes| remotes.contains(remote))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.values().map(BTreeSet::len).sum()
    }

    /// Iterates over the pairs as (local, remote).
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let of_one = |(local, remotes)| {
            let remotes: &BTreeSet<String> = remotes;
            remotes.iter().map(move |remote| (local, remote))
        };
        let all = self.0.iter().flat_map(of_one);
        all.map(|(local, remote): (&String, &String)| (&**local, &**remote))
    }
}
