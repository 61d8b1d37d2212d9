//! Block lists from files and pubsub nodes, and a file of forbidden phrases.
//!
//! [`ListRegistry`] is the adapter of the port [`SpamListSource`]. `entries`, `phrases` and `pubsub` do no I/O. `sources`
//! builds the lists from the settings and the `files`. [`ListStore`] connects the pubsub lists to the store, and
//! federation carries the stanzas of those on other servers.

mod entries;
mod files;
mod phrases;
mod pubsub;
mod sources;
mod store;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rookery_abuse::{ListScope, SpamListSource};
use rookery_lifecycle::{Clock, DomainSet, ReloadableSettings};
use rookery_stanza::{Jid, Stanza};
use rookery_telemetry::{
    Fault, FaultMonitor, Gauge, MetricRegistry, ReloadMetrics, ReloadedFileKind,
};

pub use files::ListFileError;
use pubsub::{NodeAddress, PubsubList, Update};
pub use sources::ListSettings;
use sources::{ActiveLists, FileSources};
pub use store::ListStore;

/// The block lists and phrases of a node.
#[derive(Debug)]
pub struct ListRegistry {
    active: ReloadableSettings<ActiveLists>,
    version: AtomicU64,
    /// Locked while files are read, and before `nodes`.
    files: Mutex<FileSources>,
    nodes: Mutex<BTreeMap<NodeAddress, PubsubList>>,
    /// The problems that were last logged.
    logged: Mutex<BTreeSet<String>>,
    local_domains: DomainSet,
    clock: Clock,
    not_loaded: FaultMonitor,
    stale: FaultMonitor,
    reloads: ReloadMetrics,
    node_entries: Gauge,
}

impl ListRegistry {
    /// Creates a registry without lists. `local_domains` are those of the hosts and their services.
    pub fn new(local_domains: DomainSet, clock: Clock, registry: &MetricRegistry) -> Self {
        Self {
            active: ReloadableSettings::default(),
            version: AtomicU64::new(0),
            files: Mutex::default(),
            nodes: Mutex::default(),
            logged: Mutex::default(),
            local_domains,
            clock,
            not_loaded: FaultMonitor::of(registry, Fault::ListNotLoaded),
            stale: FaultMonitor::of(registry, Fault::ListStale),
            reloads: ReloadMetrics::of(registry),
            node_entries: registry.gauge(
                "s2s_block_list_entries",
                "Blocked JIDs and domains on the block lists that are pubsub nodes.",
            ),
        }
    }

    /// Applies validated settings, and reads their files. Blocks on I/O.
    ///
    /// # Errors
    /// The first unusable file. The earlier lists or phrases stay in use until a [`reload`](Self::reload) can read it.
    pub fn configure(&self, settings: ListSettings) -> Result<(), ListFileError> {
        self.files.lock().configure(settings);
        self.reloads
            .record_success(ReloadedFileKind::BlockLists, self.clock.unix_seconds());
        self.read_files()
    }

    /// Like [`configure`](Self::configure), but leaves an error to the log and the health.
    pub fn reconfigure(&self, settings: ListSettings) {
        self.files.lock().configure(settings);
        self.reload();
    }

    /// Applies the files that have changed. An error shows in the log and the health. Blocks on I/O.
    pub fn reload(&self) {
        if self.read_files().is_err() {
            self.report();
        }
    }

    fn read_files(&self) -> Result<(), ListFileError> {
        let mut files = self.files.lock();
        let had_error = files.errors().next().is_some();
        let is_changed = files.reload(&self.nodes);
        if is_changed {
            self.active.set(files.active.clone());
            self.version.fetch_add(1, Ordering::Release);
        }
        if let Some(error) = files.errors().next() {
            self.reloads.record_failure(ReloadedFileKind::BlockLists);
            return Err(error.clone());
        }
        if is_changed || had_error {
            self.reloads
                .record_success(ReloadedFileKind::BlockLists, self.clock.unix_seconds());
        }
        Ok(())
    }

    /// The requests from `own` for the remote lists that are due. `has_stream` tells whether this cluster node is the one
    /// that sends to a service.
    pub fn due_requests(&self, own: &Jid, has_stream: impl Fn(&Jid) -> bool) -> Vec<Stanza> {
        let (mut requests, now) = (Vec::new(), self.clock.now());
        for (address, list) in self.nodes.lock().iter_mut() {
            if !self.is_local(&address.service) && list.is_due(has_stream(&address.service), now) {
                requests.extend(address.requests(own));
            }
        }
        requests
    }

    /// Applies a stanza from another server, and returns the follow-up requests. `None` if it is not about a list.
    pub fn apply_stanza(&self, stanza: &Stanza) -> Option<Vec<Stanza>> {
        let mut addresses = self.node_addresses();
        addresses.retain(|it| Some(&it.service) == stanza.from.as_ref());
        addresses.first()?;
        let (node, update) = Update::parse(stanza)?;
        addresses.retain(|it| node.as_ref().is_none_or(|node| *node == it.node));
        addresses.first()?;
        let apply = |address| self.with_node(address, |it| it.apply(&update, self.clock.now()))?;
        Some(addresses.iter().filter_map(apply).collect())
    }

    /// Makes all remote lists due, because a node that has left the cluster may have taken an update with it.
    pub fn schedule_refetch(&self) {
        self.nodes
            .lock()
            .values_mut()
            .for_each(PubsubList::schedule_refetch);
    }

    fn is_local(&self, jid: &Jid) -> bool {
        self.local_domains.contains(jid.domain())
    }

    fn node_addresses(&self) -> Vec<NodeAddress> {
        self.nodes.lock().keys().cloned().collect()
    }

    /// Reads or changes a pubsub list; `None` if it is no longer configured.
    fn with_node<T>(
        &self,
        address: &NodeAddress,
        act: impl FnOnce(&mut PubsubList) -> T,
    ) -> Option<T> {
        let mut nodes = self.nodes.lock();
        let list = nodes.get_mut(address)?;
        let (revision, was_loaded) = (list.revision, list.is_loaded);
        let result = act(list);
        if list.is_loaded && !was_loaded {
            tracing::info!(list = %address, entries = list.entries.read().len(), "block list loaded");
        }
        if list.revision != revision {
            self.version.fetch_add(1, Ordering::Release);
        }
        Some(result)
    }

    /// Updates the health and the gauge, and logs each new problem.
    fn report(&self) {
        let (files, now) = (self.files.lock(), self.clock.now());
        let mut stale: Vec<_> = files.errors().map(ToString::to_string).collect();
        let (mut not_loaded, mut entries) = (Vec::new(), 0);
        for (address, list) in self.nodes.lock().iter() {
            entries += list.entries.read().len();
            let is_unreachable = !files.settings.has_federation && !self.is_local(&address.service);
            let problem = is_unreachable
                .then_some("federation is off")
                .or(list.problem(now));
            let problems = if list.is_loaded {
                &mut stale
            } else {
                &mut not_loaded
            };
            problems.extend(problem.map(|it| format!("{address}: {it}")));
        }
        self.node_entries
            .set(i64::try_from(entries).unwrap_or(i64::MAX));
        let mut logged = self.logged.lock();
        for problem in not_loaded.iter().filter(|it| !logged.contains(*it)) {
            tracing::warn!(problem, "block list not loaded; it blocks nobody");
        }
        for problem in stale.iter().filter(|it| !logged.contains(*it)) {
            tracing::error!(
                problem,
                "block list or phrases not updated; the previous version stays in use"
            );
        }
        for (monitor, problems) in [(&self.not_loaded, &not_loaded), (&self.stale, &stale)] {
            monitor.set((!problems.is_empty()).then(|| problems.join("; ")));
        }
        *logged = not_loaded.into_iter().chain(stale).collect();
    }
}

impl SpamListSource for ListRegistry {
    fn blocks(&self, jid: &Jid, scope: ListScope) -> bool {
        self.active.get().lists.iter().any(|list| {
            list.scope
                .iter()
                .any(|it| *it == scope || *it == ListScope::Everything)
                && list.entries.read().contains(jid)
                && !list.except.contains(jid)
                && !(list.is_remote_only && self.is_local(jid))
        })
    }

    fn forbids(&self, stanza: &Stanza) -> bool {
        let active = self.active.get();
        active.phrases.as_ref().is_some_and(|it| it.are_in(stanza))
    }

    fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }
}
