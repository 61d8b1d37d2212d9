//! Watches the store of a running node, and writes the store's heartbeat.

use std::time::Duration;

use rookery_identity::{Attachment, Heartbeat, StoreIdentity, StoreState, StoreVerdict, owner};
use rookery_lifecycle::{TaskScope, TaskSpawnError};
use rookery_storage::{ClusterBootstrapStore, StoreError};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::{AttachedStore, POLL_INTERVAL, StoreChange, StoreWatch, seconds, volume};
use crate::directory::DataDirectory;
use crate::error::NodeError;

/// The node writes to its volume which heartbeat it has seen after this many checks, and when it stops.
const POLLS_PER_SAVE: u64 = 60;
/// The embedded store's parts are checked and recorded after this many checks.
const POLLS_PER_PARTS_CHECK: u64 = 5;
/// How long a stopping node waits for its last heartbeat.
const DETACH_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn report_lost_writes() {
    tracing::error!(
        "the store has gone back in time, as after a point-in-time restore or a failover to an outdated standby: \
         later messages and changes are lost, and all clients must log in again"
    );
}

impl StoreWatch {
    /// Starts the task that watches the store.
    pub(crate) fn start(&self, scope: &TaskScope) -> Result<(), TaskSpawnError> {
        let watch = self.clone();
        scope.spawn("store watch", async move {
            let Some(claims) = watch.stores.keys.claims.clone() else {
                watch.follow_files().await;
            };
            let change = Box::pin(watch.follow_store(&*claims)).await;
            if change == Some(StoreChange::Outdated) {
                let reason = "it has changed, and this node is restarting";
                watch.stores.gate.close(reason.to_owned());
            }
            watch.end.send_replace(change);
        })
    }

    /// Writes a last heartbeat and remembers it, so that the next start notices any loss since. A standalone server
    /// also releases the store.
    pub(crate) async fn detach(&self) {
        let detach = async {
            let known = self.attached.lock().await.take()?.attachment;
            let claims = self.stores.keys.claims.as_deref()?;
            let state = StoreState::read(claims).await.ok()?;
            (self.judge(&state, &known) == StoreVerdict::Serve).then_some(())?;
            let (writer, index) = (self.cluster_id().unwrap_or_default(), self.raft_index());
            state.heartbeat.advance(claims, writer, index).await.ok()?;
            let heartbeat = state.heartbeat.count.saturating_add(1);
            self.remember(Attachment { heartbeat, ..known }).await;
            Some(())
        };
        if self.stores.health().is_ok() && timeout(DETACH_TIMEOUT, detach).await.is_err() {
            tracing::info!("timed out writing this node's last heartbeat; shutdown continues");
        }
    }

    pub(super) fn raft_index(&self) -> u64 {
        self.cluster.as_ref().map_or(0, |it| it.table().applied())
    }

    /// Follows the commands that change the embedded store's keys or back it up. Refuses to serve while a part of that
    /// store is lost: writes to a deleted file would still succeed.
    async fn follow_files(&self) -> ! {
        let mut polls = 0_u64;
        loop {
            if polls.is_multiple_of(POLLS_PER_PARTS_CHECK) {
                let loss = self.stores.record_parts().await;
                self.metrics.mismatch.set(loss.is_some().into());
                match loss {
                    Some(loss) => self.refuse(&loss),
                    None => drop(self.stores.gate.open()),
                }
            }
            polls += 1;
            let read = |it: &DataDirectory| Ok((volume::keys_if_any(it)?, volume::last_backup(it)));
            if let Ok((keys, last_backup)) = self.on_volume(read).await {
                keys.inspect(|keys| self.use_keys(keys));
                self.metrics.last_backup.set(seconds(last_backup));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns why the node must stop; `None` if it is already stopping.
    async fn follow_store(&self, claims: &dyn ClusterBootstrapStore) -> Option<StoreChange> {
        let is_attached = self.attached.lock().await.is_some();
        if !is_attached && !matches!(self.attach_late().await, Ok(true)) {
            return Some(StoreChange::Outdated);
        }
        for polls in 1_u64.. {
            let mut locked = self.attached.lock().await;
            let attached = locked.as_mut()?;
            match self.poll(claims, attached).await {
                Ok(None) => {}
                Ok(change) => return change,
                Err(error) => tracing::debug!(%error, "cannot check the store's identity"),
            }
            if polls % POLLS_PER_SAVE == 0 {
                self.remember(attached.attachment.clone()).await;
            }
            drop(locked);
            sleep(POLL_INTERVAL).await;
        }
        None
    }

    /// Checks the store of a server that has started without it. Returns whether the server has the store's secret. If
    /// not, or after an error, it must start again.
    async fn attach_late(&self) -> Result<bool, NodeError> {
        let secret = self.stores.keys.directory.secret()?;
        let Some(check) = self.startup_check()? else {
            return Ok(true);
        };
        let attached = check.until_attached().await?;
        let is_same = self.stores.keys.directory.secret()? == secret;
        if is_same {
            *self.attached.lock().await = Some(attached);
            self.stores.gate.open();
        }
        Ok(is_same)
    }

    async fn poll(
        &self,
        claims: &dyn ClusterBootstrapStore,
        attached: &mut AttachedStore,
    ) -> Result<Option<StoreChange>, StoreError> {
        let state = StoreState::read(claims).await?;
        if let Some(node) = &self.cluster {
            node.report_store_heartbeat(state.heartbeat.count);
        }
        match self.judge(&state, &attached.attachment) {
            StoreVerdict::Serve => {}
            StoreVerdict::Refuse(mismatch) => {
                self.refuse(&mismatch);
                return Ok(None);
            }
            StoreVerdict::WentBack => {
                let (known, now) = (attached.attachment.generation, self.clock.unix_millis());
                self.stores
                    .gate
                    .close("it has gone back in time".to_owned());
                let renew = |stored: Option<StoreIdentity>| {
                    let old = stored.filter(|it| it.generation <= known)?;
                    Some(old.next_generation(now.max(known.saturating_add(1))))
                };
                StoreIdentity::update(claims, renew).await?;
                report_lost_writes();
                return Ok(Some(StoreChange::Outdated));
            }
            StoreVerdict::NotOwned
                if owner::is_replaced(claims, &attached.attachment.writer).await? =>
            {
                return Ok(Some(StoreChange::ClusterReplaced));
            }
            StoreVerdict::Restart | StoreVerdict::NotOwned => {
                return Ok(Some(StoreChange::Outdated));
            }
        }
        self.metrics.mismatch.set(0);
        if self.stores.gate.open() {
            tracing::info!("the store matches this node again");
        }
        if let Some(identity) = state.identity {
            self.follow_keys(identity, attached).await;
        }
        self.beat(claims, &state.heartbeat, attached).await?;
        Ok(None)
    }

    fn judge(&self, state: &StoreState, known: &Attachment) -> StoreVerdict {
        let has_lost_writes = self.stores.gate.has_lost_writes();
        state.judge(known, self.cluster_id(), has_lost_writes)
    }

    async fn follow_keys(&self, identity: StoreIdentity, attached: &mut AttachedStore) {
        self.metrics.show(&identity);
        if !identity.has_keys_of(&attached.identity) {
            let copied = match identity.keys(self.stores.keys.wrapping()) {
                Ok(keys) => {
                    self.use_keys(&keys);
                    self.on_volume(move |it| volume::copy_keys(it, &keys)).await
                }
                Err(error) => Err(error.into()),
            };
            match copied {
                Ok(()) => tracing::info!("the server's keys have changed in the store"),
                Err(error) => tracing::warn!(%error, "cannot take over the store's changed keys"),
            }
        }
        attached.identity = identity;
    }

    /// Writes a heartbeat if no other node of the cluster has written one for an interval.
    async fn beat(
        &self,
        claims: &dyn ClusterBootstrapStore,
        last: &Heartbeat,
        attached: &mut AttachedStore,
    ) -> Result<(), StoreError> {
        let AttachedStore {
            attachment: known,
            idle_polls,
            ..
        } = attached;
        *idle_polls = if last.count == known.heartbeat {
            idle_polls.saturating_add(1)
        } else {
            0
        };
        known.heartbeat = last.count;
        let serves = self.cluster.as_ref().is_none_or(|it| it.lease().holds());
        let is_due = POLL_INTERVAL.saturating_mul(*idle_polls) >= Heartbeat::INTERVAL;
        if serves
            && is_due
            && last
                .advance(claims, &known.writer, self.raft_index())
                .await?
        {
            (known.heartbeat, *idle_polls) = (last.count.saturating_add(1), 0);
        }
        Ok(())
    }

    async fn remember(&self, attachment: Attachment) {
        let saved = self.on_volume(move |it| volume::save_attachment(it, &attachment));
        if let Err(error) = saved.await {
            tracing::warn!(%error, "cannot record the store's position in data_dir");
        }
    }

    async fn on_volume<T: Send + 'static>(
        &self,
        work: impl FnOnce(&DataDirectory) -> Result<T, NodeError> + Send + 'static,
    ) -> Result<T, NodeError> {
        let directory = self.stores.keys.directory.clone();
        let done = spawn_blocking(move || work(&directory)).await;
        done.map_err(|error| NodeError::Threads(error.into()))?
    }
}
