//! Sets up the pubsub service (XEP-0060) and its domains.

use rookery_lifecycle::Clock;
use rookery_pubsub_service::{Pubsub, PubsubDependencies};
use rookery_telemetry::Registry;

use crate::{accounts, service_names};
use rookery_config::Config;

/// Creates the pubsub service, which handles stanzas only after it is opened.
pub(crate) fn prepare(config: &Config, clock: &Clock, registry: &Registry) -> Pubsub {
    let hosts = accounts::prepared(config).map(|(jid, _)| jid.domain().to_owned());
    let hosts: Vec<String> = hosts.collect();
    Pubsub::new(PubsubDependencies {
        config: config.pubsub.clone(),
        domains: service_names::pubsub(config, &hosts),
        hosts,
        clock: clock.clone(),
        registry: registry.clone(),
    })
}
