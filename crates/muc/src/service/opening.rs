//! Opens a room: waits for its former home, reads it, and finds the occupants whose sessions are gone.

use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::{NodeId, Nodes};
use rookery_stanza::{BareJid, IngressId, Jid};
use rookery_storage::{StoreError, message_log};
use tokio::time::sleep;

use super::{Shared, World};
use crate::home::RoomHome;

/// How long a former home on a living node is waited for. After that it is fenced, and its last messages are resent.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(6);

/// How often the store is asked meanwhile.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A room that was read.
pub(super) struct Opened {
    pub(super) epoch: u64,
    /// `None` if there is no such room.
    pub(super) home: Option<Box<RoomHome>>,
}

/// Why a room could not be read or written.
pub(super) struct Failure {
    pub(super) error: StoreError,
    /// A later home has opened the room, perhaps before the routing table of this node says so.
    pub(super) is_fenced: bool,
}

impl Shared {
    /// Finds out whether a home failed because it is fenced.
    pub(super) async fn failure(&self, room: &BareJid, epoch: u64, error: StoreError) -> Failure {
        let is_fenced = match self.running.get() {
            Some(world) if epoch > 0 => {
                matches!(
                    world.store.log.open(room, epoch).await,
                    Ok(message_log::Opened::Fenced { .. })
                )
            }
            _ => false,
        };
        Failure { error, is_fenced }
    }

    pub(super) async fn open_room(&self, jid: BareJid) -> Result<Opened, Failure> {
        let mut epoch = 0;
        match self.read_room(jid.clone(), &mut epoch).await {
            Ok(home) => Ok(Opened { epoch, home }),
            Err(error) => Err(self.failure(&jid, epoch, error).await),
        }
    }

    async fn read_room(
        &self,
        jid: BareJid,
        epoch: &mut u64,
    ) -> Result<Option<Box<RoomHome>>, StoreError> {
        let unavailable = |why: &str| StoreError::Unavailable(why.to_owned());
        let world = self
            .running
            .get()
            .ok_or_else(|| unavailable("the node stops"))?;
        let begun = self.clock.now();
        if let Some(nodes) = &world.nodes {
            while self.clock.now() - begun < HANDOVER_TIMEOUT
                && world.is_held_elsewhere(&jid, &**nodes).await?
            {
                sleep(POLL_INTERVAL).await;
            }
            // Only the home has an epoch, and only it may write.
            *epoch = nodes
                .epoch(&jid)
                .ok_or_else(|| unavailable("its home is not here"))?;
        }
        let (now, rules) = (self.clock.unix_millis(), Arc::clone(&world.rules));
        let Some(stored) = world.store.load(jid.clone(), (*epoch, now), rules).await? else {
            return Ok(None);
        };
        let clients = stored.room.clients();
        let bound = world.inlet.bound(clients.clone()).await;
        let clients = clients.into_iter().zip(bound);
        let lost = clients.filter(|(client, now)| stored.room.is_former(client, *now));
        let lost: Vec<Jid> = lost.map(|(client, _)| client).collect();
        let mut home = Box::new(RoomHome::reopened(stored, &lost, world.holder()));
        // The store names this home before it takes a stanza. A next home that has looked earlier does not wait, and would resend it.
        if let Some(write) = home.write() {
            let no_message = |_| IngressId {
                session: 0,
                count: 0,
            };
            home.written(&world.store.write(&jid, *epoch, write, no_message).await?);
        }
        self.metrics.loading.observe(self.clock.now() - begun);
        Ok(Some(home))
    }
}

impl World {
    /// What names this run of the node in checkpoints.
    pub(super) fn holder(&self) -> u64 {
        self.nodes.as_ref().map_or(u64::MAX, |nodes| nodes.own().0)
    }

    /// Whether a room whose home is here now is still being closed on another node.
    async fn is_held_elsewhere(
        &self,
        room: &BareJid,
        nodes: &dyn Nodes,
    ) -> Result<bool, StoreError> {
        let holder = NodeId(self.store.holder(room).await?);
        Ok(holder != nodes.own() && nodes.is_alive(holder) && nodes.home(room).is_none())
    }
}
