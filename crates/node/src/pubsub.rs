//! Sets up the pubsub service (XEP-0060) and its domains.

use rookery_lifecycle::Clock;
use rookery_pubsub_service::{PubsubDependencies, PubsubService};
use rookery_telemetry::MetricRegistry;

use crate::{accounts, service_names};
use rookery_config::RookeryConfig;

/// Creates the pubsub service. It handles no stanzas until a later start-up step opens it.
pub(crate) fn prepare(
    config: &RookeryConfig,
    clock: &Clock,
    registry: &MetricRegistry,
) -> PubsubService {
    let hosts = accounts::normalized_hosts(config).map(|(jid, _)| jid.domain().to_owned());
    let hosts: Vec<String> = hosts.collect();
    PubsubService::new(PubsubDependencies {
        config: config.pubsub.clone(),
        domains: service_names::pubsub(config, &hosts),
        hosts,
        clock: clock.clone(),
        registry: registry.clone(),
    })
}
