//! The nodes that many share (XEP-0060), and under which domains.

use rookery_lifecycle::Clock;
use rookery_pubsub_service::{Parts, Pubsub};
use rookery_telemetry::Registry;

use super::{accounts, beside};
use crate::config::Config;

/// A service that does not answer yet.
pub(super) fn prepare(config: &Config, clock: &Clock, registry: &Registry) -> Pubsub {
    let hosts = accounts::prepared(config).map(|(jid, _)| jid.domain().to_owned());
    let hosts: Vec<String> = hosts.collect();
    Pubsub::new(Parts {
        config: config.pubsub.clone(),
        domains: beside::pubsub(config, &hosts),
        hosts,
        clock: clock.clone(),
        registry: registry.clone(),
    })
}
