//! The addresses of the shards, and the choice of a shard for an account.

use std::fmt;
use std::hash::BuildHasher;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use actix::dev::ToEnvelope;
use actix::{Addr, Context, Handler, MailboxError, Message};
use rookery_delivery::{ClusterPeerRouting, DomainServices, InFlightCounter, LocalSessions};
use rookery_extension::VirtualHosts;
use rookery_homes::{HomeTimeouts, ServiceRouter};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::Jid;
use rookery_storage::StoreBurstLimit;
use rookery_telemetry::Gauge;
use tokio::sync::RwLock;

use super::AccountWorkerActor;

/// The actix addresses of the shards: the actors that run the accounts, one on each worker thread.
///
/// All senders share these addresses, because each clone of an actix address would raise the bound of its mailbox.
pub(crate) struct AccountWorkerAddresses {
    pub(crate) addresses: OnceLock<Box<[Addr<AccountWorkerActor>]>>,
    /// Gauge of the actor messages that are queued in the shards' mailboxes.
    pub(crate) waiting: Gauge,
    pub(crate) hosts: ReloadableSettings<VirtualHosts>,
    /// This node's handlers for rooms, pubsub, components and federation.
    pub(crate) services: DomainServices,
    /// The other nodes of the cluster; `None` on a single node.
    pub(crate) nodes: Option<Arc<dyn ClusterPeerRouting>>,
    /// Routes stanzas for rooms, pubsub, components and remote servers to the responsible node; `None` on a single
    /// node.
    pub(crate) service_router: Option<Arc<ServiceRouter>>,
    /// Write-locked during startup, until the sessions that were saved at shutdown are restored. A
    /// lookup of a JID's session checks this lock, because that session may not be restored yet.
    pub(crate) restoring: Arc<RwLock<()>>,
    /// Whether this node has announced the end of another's sessions while all nodes stop. That node may have saved them.
    pub(crate) has_outlived_peer: AtomicBool,
    /// Counts the sessions that have moved to this node, but are not yet registered with the nodes
    /// that own their accounts.
    pub(crate) registering: InFlightCounter,
    pub(crate) timeouts: HomeTimeouts,
    /// Limits the accounts that all shards load at once.
    pub(crate) loads: StoreBurstLimit,
    /// Restores the sessions that move to this node.
    pub(crate) local_sessions: OnceLock<Arc<dyn LocalSessions>>,
    pub(crate) provisioner: OnceLock<crate::homes::AccountProvisioner>,
}

impl AccountWorkerAddresses {
    pub(crate) fn all(&self) -> &[Addr<AccountWorkerActor>] {
        self.addresses.get().map(AsRef::as_ref).unwrap_or_default()
    }

    /// Sends an actor message to a shard, waiting for room in its mailbox, and then waits until it is handled.
    pub(crate) async fn send_to_shard<M>(&self, shard: usize, message: M)
    where
        M: Message<Result = ()> + Send + 'static,
        AccountWorkerActor: Handler<M>,
        Context<AccountWorkerActor>: ToEnvelope<AccountWorkerActor, M>,
    {
        let Some(address) = self.all().get(shard) else {
            return;
        };
        if let Err(error) = self.send(address, message).await {
            tracing::debug!(shard, %error, "internal message dropped: the worker thread that serves the account has stopped");
        }
    }

    /// Sends an actor message to a shard's address, waiting for room in its mailbox, and then waits until it is
    /// handled.
    pub(crate) async fn send<M>(
        &self,
        shard: &Addr<AccountWorkerActor>,
        message: M,
    ) -> Result<(), MailboxError>
    where
        M: Message<Result = ()> + Send + 'static,
        AccountWorkerActor: Handler<M>,
        Context<AccountWorkerActor>: ToEnvelope<AccountWorkerActor, M>,
    {
        self.waiting.add(1);
        let handled = shard.send(message).await;
        if handled.is_err() {
            self.waiting.add(-1);
        }
        handled
    }

    /// The shard that runs the account of this JID.
    pub(crate) fn of(&self, jid: &Jid) -> Option<&Addr<AccountWorkerActor>> {
        self.all().get(self.index_of(jid))
    }

    /// The index of the shard that runs the account of this JID.
    pub(crate) fn index_of(&self, jid: &Jid) -> usize {
        let shards = self.all().len().max(1);
        let hash = foldhash::quality::FixedState::default().hash_one(jid.bare_str());
        // The conversion cannot fail, because the remainder is less than the number of shards, which is a `usize`.
        usize::try_from(hash % shards as u64).unwrap_or_default()
    }
}

impl fmt::Debug for AccountWorkerAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccountWorkerAddresses")
            .field("count", &self.all().len())
            .finish()
    }
}
