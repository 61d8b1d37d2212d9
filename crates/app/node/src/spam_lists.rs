//! Loads the block lists and forbidden phrases, and keeps them in line with the settings, the files and the store.

use std::sync::Arc;

use rookery_abuse::{BlockListConfig, ListScope};
use rookery_config::RookeryConfig;
use rookery_lifecycle::{Clock, DomainSet, watch_files};
use rookery_spam_lists::{ListRegistry, ListSettings, ListStore};
use rookery_stanza::BareJid;
use rookery_telemetry::MetricRegistry;

use crate::context::NodeContext;
use crate::error::NodeError;
use crate::hosts::{CATALOG_ADDRESS, ServedHosts};
use crate::settings::RunningSettings;
use crate::stores::OpenedStores;

/// The lists of `[abuse]` and `[federation]`.
pub(crate) fn settings(config: &RookeryConfig) -> ListSettings {
    let federation = &config.federation;
    let list = |file, node| BlockListConfig {
        file,
        node,
        scope: vec![ListScope::Everything],
        except: Vec::new(),
    };
    let files = (federation.block_lists.iter()).map(|it| list(Some(it.clone()), None));
    let nodes = (federation.block_list_nodes.iter()).map(|it| list(None, Some(it.clone())));
    ListSettings {
        lists: config.abuse.block_list.clone(),
        federation_lists: files
            .chain(nodes)
            .filter(|_| federation.is_enabled())
            .collect(),
        phrase_file: config.abuse.phrase_file.clone(),
        has_federation: federation.is_enabled(),
    }
}

/// Test-loads the block list files and the phrase file.
///
/// # Errors
/// The first file that cannot be loaded.
pub fn check_files(config: &RookeryConfig) -> Result<(), NodeError> {
    let lists = ListRegistry::new(
        DomainSet::default(),
        Clock::system(),
        &MetricRegistry::new(),
    );
    Ok(lists.configure(settings(config))?)
}

/// Loads the files, and lets the hosts use the lists.
pub(crate) fn open(
    running: &RunningSettings,
    hosts: &ServedHosts,
    clock: &Clock,
    registry: &MetricRegistry,
) -> Result<Arc<ListRegistry>, NodeError> {
    let lists = Arc::new(ListRegistry::new(
        hosts.all_domains.clone(),
        clock.clone(),
        registry,
    ));
    lists.configure(settings(&running.get()))?;
    hosts.spam_lists.set(lists.clone());
    let changed = Arc::clone(&lists);
    running.on_change(move |config| changed.reconfigure(settings(config)));
    Ok(lists)
}

impl NodeContext {
    /// Reads the pubsub lists from the store, and starts to follow the store and the files.
    pub(crate) async fn start_spam_lists(&self, stores: &OpenedStores) -> Result<(), NodeError> {
        self.health
            .wait_status()
            .begin("the store to read the block lists");
        let entity = BareJid::from_prepared(CATALOG_ADDRESS);
        let mut stored = ListStore::new(Arc::clone(&self.spam_lists), stores.store(), entity);
        stored.synchronize().await;
        let (lists, scope) = (Arc::clone(&self.spam_lists), &self.scopes.node);
        scope.spawn("block lists", async move { stored.run().await })?;
        let reload = move || lists.reload();
        Ok(watch_files(
            "block_lists_watch",
            scope,
            self.drain_signal.clone(),
            reload,
        )?)
    }
}
