//! Erases deleted accounts from a pubsub domain, so that a new account with the same JID inherits nothing.

use std::sync::Arc;

use rookery_pubsub::{
    EmptyPepOwnerRoster, PubsubNodeMap, PubsubNotification, PubsubRequestProcessor,
    PubsubServiceKind, nodes_of,
};
use rookery_stanza::BareJid;
use rookery_storage::{AccountRecordWrite, FencedStoreWriter, StoreError, removal};

use crate::PubsubSharedState;

/// An erasure in progress. It works on a copy of the domain's nodes.
pub(crate) struct AccountErasure {
    pub(crate) shared: Arc<PubsubSharedState>,
    pub(crate) handle: FencedStoreWriter,
    pub(crate) nodes: PubsubNodeMap,
    /// The notifications of deleted nodes.
    pub(crate) notices: Vec<PubsubNotification>,
}

impl AccountErasure {
    /// Erases an account node by node. Its removal record goes last, so an interrupted erasure continues when the
    /// domain is next loaded.
    pub(crate) async fn erase(&mut self, account: &BareJid, until: u64) -> Result<(), StoreError> {
        let (running, address) = (self.shared.running()?, self.handle.entity());
        let (now, limits) = (self.shared.clock.unix_millis(), self.shared.limits());
        for (_, name) in nodes_of(&*running.store, &[address.to_string()], account).await? {
            let id_prefix = format!("{now:x}-erased-{}", self.notices.len());
            let service = PubsubRequestProcessor {
                address,
                profile: PubsubServiceKind::Shared,
                nodes: &self.nodes,
                contacts: &EmptyPepOwnerRoster,
                limits: &limits,
                now,
                id_prefix: &id_prefix,
            };
            let Some(change) = service
                .erase_account(&name, account, until, &running.records)
                .await?
            else {
                continue;
            };
            let prepared = change.prepare(&running.records).await;
            let (writes, changed) =
                prepared.map_err(|error| StoreError::Unavailable(error.to_string()))?;
            self.handle.update(writes, u64::MAX).await?;
            self.nodes.put(&name, changed.node);
            self.notices.extend(changed.notices);
        }
        let done = AccountRecordWrite::Remove {
            kind: removal::REMOVED_CONTACT_KIND,
            name: account.to_string(),
        };
        self.handle.update(vec![done], u64::MAX).await.map(drop)
    }
}
