//! Loads the stored hosts at start-up, and passes each change of the hosts on to the subsystems.

use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::{SessionCloseReason, SessionRegistry};
use rookery_tls::CertificateStore;
use rookery_web::AdminApi;

use super::NodeContext;
use super::admin_tokens::usable_tokens;
use crate::error::NodeError;
use crate::hosts::{HostRegistry, HostsChanged, ServedHosts};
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
        administration: &AdminApi,
    ) -> Result<Arc<HostRegistry>, NodeError> {
        let registry = self.host_registry(stores, Arc::clone(certificates), administration.clone());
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
        // The hosts decide which lists are on this server's own pubsub service.
        self.start_spam_lists(stores).await?;
        self.health.wait_status().begin("the listeners to open");
        Ok(registry)
    }

    fn host_registry(
        &self,
        stores: &OpenedStores,
        store: Arc<CertificateStore>,
        administration: AdminApi,
    ) -> Arc<HostRegistry> {
        let (served, services, sessions) = (
            self.hosts.clone(),
            self.services.clone(),
            self.sessions.clone(),
        );
        let (directory, clock) = (self.directory.clone(), self.clock.clone());
        let (components, searchable) = (self.components.clone(), stores.searchable.clone());
        let (rooms, pubsub) = (self.built_in.rooms.clone(), self.built_in.pubsub.clone());
        let (webhooks, traffic) = (
            self.webhooks.clone(),
            rookery_delivery::TrafficMeter::of(&self.registry),
        );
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
            rooms.set_room_quotas(served.room_quotas());
            webhooks.set_host_webhooks(served.webhooks());
            let limits = change
                .limits
                .iter()
                .filter(|it| !it.has_expired(clock.unix_millis()));
            traffic.limits().set(limits.cloned());
            let tokens = change.tokens.iter().map(|it| it.config.clone()).collect();
            match usable_tokens(&served, tokens) {
                Ok(tokens) => administration.set_tokens(tokens),
                Err(error) => {
                    tracing::error!(%error, "cannot reload the admin tokens; keeping the current ones");
                }
            }
            if change.is_any_removed || change.is_any_closed {
                close_sessions(&sessions, &served);
            }
            if change.is_any_removed {
                rooms.unload_removed_domains();
                pubsub.unload_removed_domains();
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

/// Ends the sessions of the hosts that are removed, suspended or being erased.
fn close_sessions(sessions: &SessionRegistry, hosts: &ServedHosts) {
    let (names, policies) = (hosts.names.snapshot(), hosts.policies.snapshot());
    let reason_for = |host: &str| match policies.get(host) {
        _ if !names.contains(host) => Some(SessionCloseReason::HostGone),
        Some(policy) if policy.is_erasing => Some(SessionCloseReason::HostGone),
        Some(policy) if policy.is_suspended => Some(SessionCloseReason::Administrator),
        _ => None,
    };
    for reason in [
        SessionCloseReason::HostGone,
        SessionCloseReason::Administrator,
    ] {
        for session in sessions.list("", None, usize::MAX, |jid| {
            reason_for(jid.domain()) == Some(reason)
        }) {
            session.port.close(reason);
        }
    }
}
