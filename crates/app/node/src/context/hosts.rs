//! Loads the stored hosts at start-up, and passes each change of the hosts on to the subsystems.

use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::SessionCloseReason;
use rookery_tls::CertificateStore;

use super::NodeContext;
use crate::error::NodeError;
use crate::hosts::{HostRegistry, HostsChanged};
use crate::stores::OpenedStores;
use crate::{certificates, components};

/// Pause before another attempt to read the hosts at start-up.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl NodeContext {
    /// Loads the stored hosts, and follows the changes to them and to the file.
    ///
    /// A cluster node waits for the store, because it may be given any host's accounts. A single node starts without
    /// the store, and adds the hosts when it is back.
    pub(crate) async fn load_hosts(
        &self,
        stores: &OpenedStores,
        certificates: &Arc<CertificateStore>,
    ) -> Result<Arc<HostRegistry>, NodeError> {
        let registry = self.host_registry(stores, Arc::clone(certificates));
        self.health
            .wait_status()
            .begin("the store to list the hosts");
        while self.config.cluster.listen.is_some() || stores.health().is_ok() {
            let Err(error) = registry.reload().await else {
                break;
            };
            tracing::warn!(%error, "cannot read the hosts from the store; retrying");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        let (changed, polled) = (Arc::clone(&registry), Arc::clone(&registry));
        self.settings
            .on_change(move |config| changed.set_file(config));
        self.scopes
            .node
            .spawn("hosts", async move { polled.poll().await })?;
        self.health.wait_status().begin("the listeners to open");
        Ok(registry)
    }

    fn host_registry(
        &self,
        stores: &OpenedStores,
        store: Arc<CertificateStore>,
    ) -> Arc<HostRegistry> {
        let (served, services, sessions) = (
            self.hosts.clone(),
            self.services.clone(),
            self.sessions.clone(),
        );
        let (directory, clock) = (self.directory.clone(), self.clock.clone());
        let (components, searchable) = (self.components.clone(), stores.searchable.clone());
        let gauge = self
            .registry
            .gauge("hosts", "Served hosts. Equal on all nodes of a cluster.");
        let count = move |hosts: usize| gauge.set(i64::try_from(hosts).unwrap_or(i64::MAX));
        count(self.config.host.len());
        let certificates = Some(Arc::clone(&store));
        let on_change = move |change: HostsChanged<'_>| {
            services.reindex();
            searchable.set(served.searchable.to_vec());
            components
                .set_greetings(|name| components::privilege_messages(name, &served.table.get()));
            let hosts = served.names.snapshot();
            count(hosts.len());
            if change.is_any_removed {
                for session in
                    sessions.list("", None, usize::MAX, |jid| !hosts.contains(jid.domain()))
                {
                    session.port.close(SessionCloseReason::HostGone);
                }
            }
            if let Err(error) = certificates::reload(&store, change, &directory, &clock) {
                tracing::error!(%error, "cannot reload the certificates; keeping the current ones");
            }
        };
        HostRegistry::new(
            &self.config,
            self.hosts.clone(),
            stores,
            certificates,
            on_change,
        )
    }
}
