//! Sets up the pubsub service (XEP-0060) and its domains.

use rookery_lifecycle::Clock;
use rookery_pubsub_service::{PubsubDependencies, PubsubService};
use rookery_telemetry::MetricRegistry;

use crate::hosts::ServedHosts;
use rookery_config::RookeryConfig;

/// Creates the pubsub service. It handles no stanzas until a later start-up step opens it.
pub(crate) fn prepare(
    config: &RookeryConfig,
    hosts: &ServedHosts,
    clock: &Clock,
    registry: &MetricRegistry,
) -> PubsubService {
    PubsubService::new(PubsubDependencies {
        config: config.pubsub.clone(),
        domains: hosts.pubsub.clone(),
        hosts: hosts.names.clone(),
        suspended: hosts.closed_with_subdomains.clone(),
        creator_components: crate::components::domains_with(config, |it| it.create_nodes),
        clock: clock.clone(),
        registry: registry.clone(),
    })
}
