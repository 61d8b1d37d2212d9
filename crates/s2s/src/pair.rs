//! The domains at both ends of a stream. Each pair is proved for itself (XEP-0220 §2).

use std::collections::{BTreeMap, BTreeSet};

/// Who talks with whom.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Pair {
    /// One of our domains.
    pub(crate) local: String,
    pub(crate) remote: String,
}

// === impl Pair ===

impl Pair {
    pub(crate) fn new(local: &str, remote: &str) -> Self {
        let (local, remote) = (local.to_owned(), remote.to_owned());
        Self { local, remote }
    }
}

/// By which stream stanzas go to another server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Way {
    pub(crate) remote: String,
    /// The only domain of ours that goes this way, since the other server does not believe it on the stream of all.
    pub(crate) only: Option<String>,
}

/// Several pairs, by our domains.
#[derive(Debug, Default)]
pub(crate) struct Pairs(BTreeMap<String, BTreeSet<String>>);

// === impl Pairs ===

impl Pairs {
    /// Adds one; false if it was there.
    pub(crate) fn insert(&mut self, Pair { local, remote }: Pair) -> bool {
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

    /// All of them: a domain of ours, and one of others.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let of_one = |(local, remotes)| {
            let remotes: &BTreeSet<String> = remotes;
            remotes.iter().map(move |remote| (local, remote))
        };
        let all = self.0.iter().flat_map(of_one);
        all.map(|(local, remote): (&String, &String)| (&**local, &**remote))
    }
}
