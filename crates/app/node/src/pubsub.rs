//! Sets up the pubsub service (XEP-0060) and its domains.

use rookery_lifecycle::Clock;
use rookery_pubsub_service::{PubsubDependencies, PubsubService, ReservedNodes};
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
    let service = PubsubService::new(PubsubDependencies {
        config: config.pubsub.clone(),
        domains: hosts.pubsub.clone(),
        hosts: hosts.names.clone(),
        suspended: hosts.closed_with_subdomains.clone(),
        creator_components: crate::components::domains_with(config, |it| it.create_nodes),
        clock: clock.clone(),
        registry: registry.clone(),
    });
    service.reserve(block_list_nodes(config));
    service
}

/// The creator of a block list's node could block any address.
pub(crate) fn block_list_nodes(config: &RookeryConfig) -> ReservedNodes {
    let settings = crate::spam_lists::settings(config);
    let lists = settings.lists.iter().chain(&settings.federation_lists);
    let nodes = lists.filter_map(|it| it.service_and_node());
    ReservedNodes {
        nodes: nodes.map(|it| (it.0, it.1.to_owned())).collect(),
        creators: config.admin.parse_accounts().unwrap_or_default(),
    }
}
