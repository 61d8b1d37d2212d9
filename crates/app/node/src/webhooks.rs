//! Starts and stops the webhooks, and looks up the recipients of their checks.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use rookery_config::RookeryConfig;
use rookery_extension::ContactAddressKind;
use rookery_lifecycle::Clock;
use rookery_stanza::{BareJid, Jid};
use rookery_storage::{AccountDataStore, AccountRecord};
use rookery_telemetry::MetricRegistry;
use rookery_webhooks::{RecipientFinder, RecipientKind, Webhooks};
use tokio::runtime::Handle;

use crate::context::NodeContext;
use crate::error::NodeError;
use crate::hosts::ServedHosts;
use crate::settings::RunningSettings;
use crate::stores::OpenedStores;

/// The records of the addresses that an account has written to. Each is named by a bare JID.
const CORRESPONDENT: &str = rookery_features::CORRESPONDENT_KIND;
/// The records of an account's directed presence, as to remote rooms. Each is named by a resource, a line feed and a JID.
const DIRECTED_PRESENCE: &str = "directed_presence";

/// Finds the recipients of checks among the hosts, and their contacts in the store.
pub(crate) struct StoredRecipients {
    hosts: ServedHosts,
    store: Arc<dyn AccountDataStore>,
}

impl StoredRecipients {
    pub(crate) fn new(hosts: &ServedHosts, stores: &OpenedStores) -> Self {
        Self {
            hosts: hosts.clone(),
            store: stores.store(),
        }
    }
}

impl RecipientFinder for StoredRecipients {
    fn kind(&self, to: &Jid) -> Option<RecipientKind> {
        to.local()?;
        let (hosts, domain) = (self.hosts.table.get(), to.domain());
        let (kind, host) = match hosts.get(domain) {
            Some(host) => (RecipientKind::Account, Some(host)),
            None if self.hosts.rooms.contains(domain) => {
                let parent = domain.split_once('.').and_then(|(_, it)| hosts.get(it));
                (RecipientKind::Room, parent)
            }
            None => return None,
        };
        let uris = host.and_then(|it| it.contacts.addresses.get(&ContactAddressKind::Abuse));
        let mut abuse = uris
            .into_iter()
            .flatten()
            .filter_map(|it| Jid::from_uri(it));
        abuse
            .all(|it| it.bare_str() != to.bare_str())
            .then_some(kind)
    }

    fn knows<'a>(
        &'a self,
        account: &'a BareJid,
        sender: &'a BareJid,
    ) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move {
            let read = self
                .store
                .load_account(account, &[CORRESPONDENT, DIRECTED_PRESENCE]);
            let state = read.await.ok()?.unwrap_or_default();
            let is_gateway = |it: &BareJid| {
                it.as_str() == sender.domain() && !self.hosts.names.contains(it.domain())
            };
            let names_sender = |record: &AccountRecord| {
                let jid = record.name.rsplit('\n').next().unwrap_or_default();
                jid.split('/').next() == Some(sender.as_str())
            };
            let mut contacts = state.roster.items.iter().filter(|it| it.listed);
            Some(
                contacts.any(|it| it.jid == *sender || is_gateway(&it.jid))
                    || state.data.iter().any(names_sender),
            )
        })
    }
}

/// Starts the webhooks of this configuration.
///
/// # Errors
/// A file that `[webhooks]` names cannot be loaded.
pub fn start(
    config: &RookeryConfig,
    runtime: &Handle,
    registry: &MetricRegistry,
) -> Result<Webhooks, NodeError> {
    let webhooks = Webhooks::start(runtime.clone(), Clock::system(), registry)?;
    webhooks.configure(&config.webhooks)?;
    webhooks.set_xml_limits(config.stream.limits(true));
    webhooks.set_shared_rooms(matches!(config.muc.domains.as_deref(), Some([_])));
    Ok(webhooks)
}

/// Starts the webhooks of a node, which follow its reloads.
pub(crate) fn start_reloading(
    settings: &RunningSettings,
    runtime: &Handle,
    registry: &MetricRegistry,
) -> Result<Webhooks, NodeError> {
    let webhooks = start(&settings.get(), runtime, registry)?;
    let changed = webhooks.clone();
    settings.on_change(move |config| {
        changed.set_xml_limits(config.stream.limits(true));
        if let Err(error) = changed.configure(&config.webhooks) {
            tracing::error!(%error, "cannot reload the webhook settings; keeping the current ones");
        }
    });
    Ok(webhooks)
}

/// Test-loads the files named in `[webhooks]`.
///
/// # Errors
/// A file cannot be loaded.
pub fn check_files(config: &RookeryConfig) -> Result<(), NodeError> {
    Ok(rookery_webhooks::check_files(&config.webhooks)?)
}

impl NodeContext {
    /// Sends the queued events for at most `within`.
    pub(crate) async fn stop_webhooks(&self, within: Duration) {
        self.health
            .wait_status()
            .begin("the webhook service to accept the queued events");
        let count = self.webhooks.stop(within).await;
        if count > 0 {
            tracing::warn!(count, reason = "shutdown", "webhook events dropped");
        }
    }
}
