//! Checks the store while the node starts: waits for it, repairs what is safe to repair, and takes over its keys.

use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::ClusterNode;
use rookery_identity::{
    Attachment, Heartbeat, NodeVolume, ServerKeys, StoreIdentity, StoreMismatch, StoreState, owner,
};
use rookery_storage::{ClusterBootstrapStore, StoreError};
use rookery_web::NodeLifecycleState;
use tokio::time::{sleep, timeout};

use super::{AttachedStore, POLL_INTERVAL, StoreWatch, WAIT_TARGET, volume};
use crate::error::NodeError;
use crate::saved_sessions;

/// How long the check before joining waits for the store. A cluster must be able to restart during a store outage.
const EARLY_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Why an attempt to check the store has not ended in success.
enum Obstacle {
    Mismatch(StoreMismatch),
    /// The store has failed, or another node has written first.
    Retry(String),
    Fatal(NodeError),
}

/// The check of one start.
pub(super) struct StartupCheck<'a> {
    watch: &'a StoreWatch,
    claims: &'a dyn ClusterBootstrapStore,
    volume: NodeVolume,
}

impl StoreWatch {
    /// Waits while the store's settings are unsafe, or it is known not to fit this node of a cluster. Returns at once if
    /// the store is unreachable.
    pub(crate) async fn check_before_joining(&self) -> Result<(), NodeError> {
        // The other nodes of a rolling upgrade may accept these settings, and must not notice this one.
        if self.stores.unsafe_setting().is_some() {
            self.begin_waiting();
        }
        while let Some(setting) = self.stores.unsafe_setting() {
            self.health.wait_status().set_reason(setting);
            sleep(POLL_INTERVAL).await;
        }
        let Some(check) = self.startup_check()?.filter(|_| self.is_clustered) else {
            return Ok(());
        };
        self.begin_waiting();
        let mut is_waiting = false;
        while is_waiting || self.stores.backend_health().is_ok() {
            let state = timeout(EARLY_CHECK_TIMEOUT, StoreState::read(check.claims)).await;
            if let Ok(Ok(state)) = state {
                match check.before_joining(&state).await {
                    Ok(()) => break,
                    Err(obstacle) => self.report(obstacle)?,
                }
                is_waiting = true;
            } else if !is_waiting {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        self.stores.gate.open();
        Ok(())
    }

    /// Waits until the store fits this node, and takes over its keys. A standalone server does not wait for a store that
    /// is unreachable: it starts with its copy of the keys, and checks the store when that is back.
    pub(crate) async fn attach(
        &mut self,
        cluster: Option<Arc<ClusterNode>>,
    ) -> Result<(), NodeError> {
        self.cluster = cluster;
        self.use_keys(&volume::keys(&self.stores.keys.directory)?);
        let Some(check) = self.startup_check()? else {
            return Ok(());
        };
        if !self.is_clustered && self.stores.backend_health().is_err() {
            let reason = "this node has not reached it since its start";
            self.stores.gate.close(reason.to_owned());
            return Ok(());
        }
        self.begin_waiting();
        *self.attached.lock().await = Some(check.until_attached().await?);
        self.stores.gate.open();
        Ok(())
    }

    pub(super) fn startup_check(&self) -> Result<Option<StartupCheck<'_>>, NodeError> {
        let keys = &self.stores.keys;
        let Some(claims) = keys.claims.as_deref() else {
            return Ok(None);
        };
        Ok(Some(StartupCheck {
            watch: self,
            claims,
            volume: volume::describe(&keys.directory, self.is_clustered)?,
        }))
    }

    /// The wait can last until an operator acts, so the start-up probe must already pass.
    fn begin_waiting(&self) {
        self.health.enter(NodeLifecycleState::Joining);
        self.health.wait_status().begin(WAIT_TARGET);
    }

    fn report(&self, obstacle: Obstacle) -> Result<(), NodeError> {
        self.health.wait_status().set_reason(match obstacle {
            Obstacle::Mismatch(mismatch) => {
                self.refuse(&mismatch);
                mismatch.to_string()
            }
            Obstacle::Retry(reason) => reason,
            Obstacle::Fatal(error) => return Err(error),
        });
        Ok(())
    }
}

impl StartupCheck<'_> {
    pub(super) async fn until_attached(&self) -> Result<AttachedStore, NodeError> {
        loop {
            match Box::pin(self.attach()).await {
                Ok(attached) => return Ok(attached),
                Err(obstacle) => self.watch.report(obstacle)?,
            }
            sleep(POLL_INTERVAL / 4).await;
        }
    }

    async fn before_joining(&self, state: &StoreState) -> Result<(), Obstacle> {
        self.check_contents(state).await?;
        let is_foreign = state.cluster.is_some() && state.cluster != self.volume.cluster;
        // The node now waits for the store's cluster to admit it, which takes an operator if that cluster is lost.
        self.watch.metrics.mismatch.set(is_foreign.into());
        if is_foreign
            && let Some(lost) = &self.watch.replaces
            && state.cluster.as_ref() == Some(lost)
            && state.heartbeat.writer == *lost
            && !state.heartbeat.is_alive(self.claims).await?
        {
            owner::replace(self.claims, lost).await?;
        }
        Ok(())
    }

    async fn check_contents(&self, state: &StoreState) -> Result<(), Obstacle> {
        if let Some(mismatch) = self.watch.stores.keys.mark.mismatch(state).await? {
            return Err(Obstacle::Mismatch(mismatch));
        }
        match state.mismatch(&self.volume) {
            Some(StoreMismatch::Empty) if self.watch.replaces.is_some() => {}
            Some(mismatch) => return Err(Obstacle::Mismatch(mismatch)),
            None => {}
        }
        if let Some(identity) = &state.identity {
            self.keys_of(identity)?;
        }
        Ok(())
    }

    async fn attach(&self) -> Result<AttachedStore, Obstacle> {
        let StoreWatch {
            stores, metrics, ..
        } = self.watch;
        stores.gate.accept_losses();
        let state = StoreState::read(self.claims).await?;
        self.check_contents(&state).await?;
        if state.has_foreign_writer(&self.volume) {
            self.check_is_unused(&state).await?;
        }
        if let Some(node) = &self.watch.cluster {
            self.check_cluster(&state, node).await?;
        }
        let identity = self.update_identity(&state).await?;
        let keys = self.keys_of(&identity)?;
        let attachment = self.take_heartbeat(&state.heartbeat, &identity).await?;

        let directory = &stores.keys.directory;
        let known = self.volume.attachment.as_ref();
        if known.map_or(0, |it| it.generation) != identity.generation {
            // They refer to messages and rosters that the store may no longer have.
            saved_sessions::remove(directory)?;
        }
        volume::copy_keys(directory, &keys)?;
        stores.keys.mark.accept()?;
        volume::save_attachment(directory, &attachment)?;
        self.watch.use_keys(&keys);
        metrics.show(&identity);
        metrics.mismatch.set(0);
        Ok(AttachedStore {
            attachment,
            identity,
            idle_polls: 0,
        })
    }

    async fn check_is_unused(&self, state: &StoreState) -> Result<(), Obstacle> {
        if state.heartbeat.is_alive(self.claims).await? {
            return Err(Obstacle::Mismatch(StoreMismatch::InUse(state.user())));
        }
        Ok(())
    }

    /// Checks that the store is still this cluster's, and that the cluster's Raft log has not gone back in time.
    ///
    /// Epochs derive from log indexes, so the store would refuse the writes of a cluster whose volumes come from
    /// snapshots. The log holds nothing that cannot be rebuilt, and a new cluster has higher epochs.
    async fn check_cluster(&self, state: &StoreState, node: &ClusterNode) -> Result<(), Obstacle> {
        let (cluster, heartbeat) = (node.cluster(), &state.heartbeat);
        if state.cluster.as_deref() != Some(cluster) {
            return Err(NodeError::Restart.into());
        }
        if heartbeat.writer != cluster || heartbeat.raft_index <= node.table().applied() {
            return Ok(());
        }
        if !node.has_lost_entry(heartbeat.raft_index).await {
            let reason = "this node's Raft log is behind the store";
            return Err(Obstacle::Retry(reason.to_owned()));
        }
        self.check_is_unused(state).await?;
        tracing::warn!(
            cluster,
            "the nodes' volumes are older than the store, as after a restore from snapshots; the nodes form a new cluster"
        );
        saved_sessions::remove(&self.watch.stores.keys.directory)?;
        owner::replace(self.claims, cluster).await?;
        Err(NodeError::Restart.into())
    }

    /// Gives the store an identity if it has none, encrypts its keys as configured, and starts a new generation if it
    /// has gone back in time.
    async fn update_identity(&self, state: &StoreState) -> Result<StoreIdentity, Obstacle> {
        let store = &self.watch.stores.keys;
        let known = self.volume.attachment.as_ref();
        let went_back = known.filter(|known| state.is_earlier_than(known));
        let keys = match (&state.identity, &self.watch.cluster) {
            (Some(identity), _) => self.keys_of(identity)?,
            (None, Some(node)) if known.is_none() => ServerKeys::new(node.secret().0),
            (None, _) => volume::keys(&store.directory)?,
        };
        let wrapped = StoreIdentity::new(&keys, store.wrapping()).map_err(NodeError::from)?;
        let mut wanted = state.identity.clone().unwrap_or_else(|| wrapped.clone());
        if !wanted.is_wrapped_by(store.wrapping()) {
            wanted = wanted.with_keys_of(&wrapped);
        }
        if let Some(known) = went_back {
            super::running::report_lost_writes();
            let now = self.watch.clock.unix_millis();
            wanted = wanted.next_generation(now.max(known.generation.saturating_add(1)));
        }
        if state.identity.as_ref() == Some(&wanted) {
            return Ok(wanted);
        }
        let updated = store.update(|stored| (stored == state.identity).then(|| wanted.clone()));
        updated.await?.filter(|it| *it == wanted).ok_or_else(raced)
    }

    /// Writes a heartbeat, so that from now on the store differs from each earlier copy. Of two servers that start at
    /// once, only one succeeds, unless they are of one cluster.
    async fn take_heartbeat(
        &self,
        last: &Heartbeat,
        identity: &StoreIdentity,
    ) -> Result<Attachment, Obstacle> {
        let known = self.volume.attachment.as_ref().map(|it| it.writer.clone());
        let writer = match self.watch.cluster_id() {
            Some(cluster) => cluster.to_owned(),
            None => standalone_name(known)?,
        };
        let is_new = last.writer != writer;
        let index = self.watch.raft_index();
        if !last.advance(self.claims, &writer, index).await? && is_new {
            return Err(raced());
        }
        let heartbeat = last.count.saturating_add(1);
        if let Some(node) = &self.watch.cluster {
            node.report_store_heartbeat(heartbeat);
        }
        Ok(Attachment {
            writer,
            fingerprint: identity.fingerprint.clone(),
            generation: identity.generation,
            filled_at: identity.filled_at.unwrap_or(0),
            heartbeat,
        })
    }

    fn keys_of(&self, identity: &StoreIdentity) -> Result<ServerKeys, NodeError> {
        Ok(identity.keys(self.watch.stores.keys.wrapping())?)
    }
}

/// A standalone server keeps its name, so that it need not wait for its own heartbeat to stop after a crash.
fn standalone_name(known: Option<String>) -> Result<String, NodeError> {
    const PREFIX: &str = "standalone server ";
    let random = getrandom::u64().map_err(NodeError::Randomness)?;
    let known = known.filter(|name| name.starts_with(PREFIX));
    Ok(known.unwrap_or_else(|| format!("{PREFIX}{random:016x}")))
}

fn raced() -> Obstacle {
    Obstacle::Retry("another node has just changed the store's identity".to_owned())
}

impl From<StoreError> for Obstacle {
    fn from(error: StoreError) -> Self {
        Self::Retry(error.to_string())
    }
}

impl From<NodeError> for Obstacle {
    fn from(error: NodeError) -> Self {
        match error {
            NodeError::Identity(error) => error.into(),
            other => Self::Fatal(other),
        }
    }
}
