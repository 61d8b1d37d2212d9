//! Connects the directories of external accounts to the settings, the router and the cluster.

use std::sync::Arc;

use rookery_auth::{AccountError, AccountManager};
use rookery_config::RookeryConfig;
use rookery_directory::{DirectorySet, RecheckContext};
use rookery_lifecycle::Clock;
use rookery_shards::AccountRouter;
use rookery_storage::StoreError;
use rookery_telemetry::MetricRegistry;
use tokio::runtime::Handle;

use crate::accounts::AccountDependencies;
use crate::cluster::JoinedCluster;
use crate::context::NodeContext;
use crate::error::NodeError;
use crate::groups::GroupLoader;
use crate::hosts::ServedHosts;
use crate::settings::RunningSettings;
use crate::stores::OpenedStores;

/// Checks that the files of the directories can be used.
pub fn check_files(config: &RookeryConfig) -> Result<(), NodeError> {
    Ok(rookery_directory::check_files(&config.directory)?)
}

/// Builds the directories, and keeps them in line with the settings. Call it before the hosts follow the settings, because
/// a host's stream features depend on its directory.
pub(crate) fn open(
    settings: &RunningSettings,
    hosts: &ServedHosts,
    runtime: &Handle,
    registry: &MetricRegistry,
) -> Result<Arc<DirectorySet>, NodeError> {
    let set = Arc::new(DirectorySet::new(
        hosts.directories.clone(),
        runtime.clone(),
        Clock::system(),
        registry,
    ));
    set.configure(&settings.get().directory)?;
    let changed = Arc::clone(&set);
    settings.on_change(move |config| {
        if let Err(error) = changed.configure(&config.directory) {
            tracing::error!(%error, "cannot reload a directory; keeping its current settings");
        }
    });
    Ok(set)
}

/// Connects a new router to the directories and the shared groups.
pub(crate) async fn connect(
    context: &NodeContext,
    accounts: AccountManager,
    router: &AccountRouter,
    cluster: Option<&JoinedCluster>,
) -> Result<Arc<GroupLoader>, NodeError> {
    provision_recipients(router, accounts.clone());
    context.load_groups(&accounts, router, cluster).await
}

/// Lets the first stanza for a directory's user create the account.
fn provision_recipients(router: &AccountRouter, accounts: AccountManager) {
    router.set_provisioner(Box::new(move |account| {
        let accounts = accounts.clone();
        Box::pin(async move {
            match accounts.provision(&account).await {
                Err(AccountError::Store(error)) => Err(error),
                Err(error @ AccountError::Directory(_)) => {
                    Err(StoreError::Unavailable(error.to_string()))
                }
                // A name that cannot get an account stays unknown.
                _ => Ok(()),
            }
        })
    }));
}

impl AccountDependencies<'_> {
    /// Builds the directories for a command that runs without a server.
    pub fn open_directories(&self) -> Result<(), NodeError> {
        let set = DirectorySet::new(
            self.hosts.served.directories.clone(),
            self.runtime.clone(),
            Clock::system(),
            self.registry,
        );
        Ok(set.configure(&self.config.directory)?)
    }
}

impl NodeContext {
    /// Starts the periodic checks of the directories' users and groups.
    pub(crate) fn start_rechecks(
        &self,
        stores: &OpenedStores,
        accounts: AccountManager,
        cluster: Option<&JoinedCluster>,
    ) -> Result<(), NodeError> {
        let context = RecheckContext {
            accounts,
            store: stores.store(),
            hosts: self.hosts.auth.clone(),
            sessions: self.sessions.clone(),
            nodes: cluster.map(JoinedCluster::nodes),
        };
        let set = Arc::clone(&self.directories);
        Ok(self
            .scopes
            .node
            .spawn("directories", async move { set.run(context).await })?)
    }
}
