//! Evaluates the services' states every second, with the faults that need no attempt to be known.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::ClusterNode;
use rookery_component::ComponentRegistry;
use rookery_config::RookeryConfig;
use rookery_delivery::TrafficMeter;
use rookery_lifecycle::{Clock, DomainSet};
use rookery_stanza::date;
use rookery_telemetry::{Fault, Service, ServiceHealth};
use rookery_tls::CertificateStore;
use rookery_web::{NodeHealth, NodeLifecycleState};

use crate::context::NodeContext;
use crate::error::NodeError;
use crate::hosts::host_names;
use crate::identity::StoreWatch;
use crate::settings::RunningSettings;
use crate::stores::OpenedStores;

const INTERVAL: Duration = Duration::from_secs(1);
/// With more hosts than this, the series of the metrics go to the first hosts with traffic.
const MAX_LISTED_HOSTS: usize = 32;

struct ServiceWatch {
    services: ServiceHealth,
    traffic: TrafficMeter,
    node: NodeHealth,
    clock: Clock,
    settings: RunningSettings,
    hosts: DomainSet,
    stores: OpenedStores,
    store_watch: StoreWatch,
    certificates: Arc<CertificateStore>,
    /// The hosts of the file that have had a valid certificate.
    certified: BTreeSet<String>,
    components: ComponentRegistry,
    cluster: Option<Arc<ClusterNode>>,
}

impl NodeContext {
    pub(crate) fn watch_services(
        &self,
        stores: &OpenedStores,
        store_watch: &StoreWatch,
        certificates: &Arc<CertificateStore>,
        cluster: Option<Arc<ClusterNode>>,
    ) -> Result<(), NodeError> {
        let mut watch = ServiceWatch {
            services: ServiceHealth::of(&self.registry),
            traffic: TrafficMeter::of(&self.registry),
            node: self.health.clone(),
            clock: self.clock.clone(),
            settings: self.settings.clone(),
            hosts: self.hosts.names.clone(),
            stores: stores.clone(),
            store_watch: store_watch.clone(),
            certificates: Arc::clone(certificates),
            certified: BTreeSet::new(),
            components: self.components.clone(),
            cluster,
        };
        watch
            .services
            .monitor(Fault::CertificateRejected)
            .require_success();
        Ok(self.scopes.node.spawn("service health", async move {
            loop {
                watch.tick();
                tokio::time::sleep(INTERVAL).await;
            }
        })?)
    }
}

impl ServiceWatch {
    fn tick(&mut self) {
        let now = self.clock.unix_millis();
        let store = self.stores.health().err().map(|it| it.to_string());
        for (fault, error) in [
            (Fault::LoginStore, store.clone()),
            (Fault::MessageStore, store.clone()),
            (Fault::RoomStore, store),
            (Fault::CertificateInvalid, self.invalid_certificate()),
            (Fault::Component, self.absent_components()),
            (Fault::Backup, self.old_backup(now)),
        ] {
            self.services.monitor(fault).set(error);
        }
        self.services.evaluate(now);
        let hosts = self.hosts.snapshot();
        if hosts.len() <= MAX_LISTED_HOSTS {
            hosts.iter().for_each(|it| self.traffic.add_host(it));
        }
        self.traffic.tick(now);
    }

    /// A further host that has never had a valid certificate may be meant for browsers behind a proxy.
    fn invalid_certificate(&mut self) -> Option<String> {
        let mut first_problem = None;
        for (index, host) in host_names(&self.settings.get()).into_iter().enumerate() {
            match self.certificates.status(&host).problems.into_iter().next() {
                None => drop(self.certified.insert(host)),
                Some(problem) if index == 0 || self.certified.contains(&host) => {
                    first_problem = first_problem.or(Some(format!("{host}: {problem}")));
                }
                Some(_) => {}
            }
        }
        first_problem
    }

    fn absent_components(&self) -> Option<String> {
        let is_absent = |name: &&str| {
            let is_elsewhere = |node: &Arc<ClusterNode>| !node.table().component(name).is_empty();
            !self.components.is_connected_here(name)
                && !self.cluster.as_ref().is_some_and(is_elsewhere)
        };
        let absent = list(self.components.names().filter(is_absent).map(str::to_owned));
        absent.filter(|_| self.node.state() == NodeLifecycleState::Serving)
    }

    fn old_backup(&self, now: u64) -> Option<String> {
        let (last, max_age) = (
            self.store_watch.last_backup(),
            self.settings.get().backup.max_age_seconds,
        );
        let age = (now / 1000).saturating_sub(u64::try_from(last).ok()?);
        (last > 0 && max_age > 0 && age > max_age)
            .then(|| format!("it is from {}", date::format(last * 1000)))
    }
}

fn list(names: impl Iterator<Item = String>) -> Option<String> {
    Some(names.collect::<Vec<_>>().join(", ")).filter(|it| !it.is_empty())
}

/// The services that a configuration does not set up.
pub(crate) fn unused(config: &RookeryConfig) -> Vec<Service> {
    let all = [
        (Service::Uploads, crate::files::uploads_accepted(config)),
        (Service::Federation, config.federation.is_enabled()),
        (Service::Webhooks, config.webhooks.is_enabled()),
        (Service::Directories, !config.directory.is_empty()),
        (Service::Components, !config.component.is_empty()),
        (
            Service::SpamLists,
            !crate::spam_lists::settings(config).is_empty(),
        ),
    ];
    all.into_iter().filter(|it| !it.1).map(|it| it.0).collect()
}
