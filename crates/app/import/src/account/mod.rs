//! Converts the records of accounts and pubsub services. Each feature builds its own stored records.

mod roster;
#[cfg(test)]
mod tests;

use rookery_config::RookeryConfig;
use rookery_features::migration::AccountImport;
use rookery_import_stream::{AccountData, Placed, PubsubData, Report};
use rookery_pubsub::{PubsubLimits, PubsubSnapshot};
use rookery_stanza::BareJid;
use rookery_storage::{AccountRecordWrite, Roster};

/// Converts an account's data, except its login and its messages.
pub(crate) fn convert(
    owner: &BareJid,
    data: Vec<Placed<'_, AccountData>>,
    pubsub: Vec<Placed<'_, PubsubData>>,
    config: &RookeryConfig,
    now: u64,
    report: &mut Report,
) -> (Roster, Vec<AccountRecordWrite>) {
    let has_privacy_lists = config
        .host
        .iter()
        .any(|it| it.privacy_lists && it.name == owner.domain());
    let mut import = AccountImport {
        owner,
        features: &config.features,
        archive: &config.archive,
        has_privacy_lists,
        now,
        report,
    };
    (
        roster::convert(&mut import, &data, config),
        import.convert(data, pubsub),
    )
}

/// Converts the nodes and items of a pubsub service.
pub(crate) fn convert_service(
    domain: &BareJid,
    pubsub: Vec<Placed<'_, PubsubData>>,
    config: &RookeryConfig,
    now: u64,
    report: &mut Report,
) -> Vec<AccountRecordWrite> {
    let limits = PubsubLimits {
        items: config.pubsub.max_items,
        item_bytes: config.pubsub.max_item_bytes,
        nodes: config.pubsub.max_nodes,
        affiliates_or_subscribers: usize::MAX,
    };
    let nodes = PubsubSnapshot::import(domain, pubsub, &limits, now, report);
    nodes.check_limits(
        &limits,
        [
            "pubsub.max_nodes",
            "pubsub.max_items",
            "pubsub.max_item_bytes",
        ],
        report,
    );
    nodes.into_writes()
}
