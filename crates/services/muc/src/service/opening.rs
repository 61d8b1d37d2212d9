//! Loads a room on this node: waits until the room's previous node has unloaded it, reads its last messages, and finds
//! the occupants whose sessions have ended.

use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::{InFlightCounter, NodeId, PeerEnvelope, PeerMessage, RoutedPayload};
use rookery_homes::StoredServiceState;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use tokio::time::sleep;

use super::RoomContext;
use crate::home::{LoadedRoom, RoomWritesAndActions};
use crate::room::{Room, RoomInputOutcome};

/// How long to wait for another running node to unload a room that has moved to this node. Time in which that node or
/// the store is stalled does not count, because the room cannot be unloaded then.
///
/// After the timeout, the store rejects the other node's writes, and this node resends the room's last messages.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(6);

/// How often the other node must answer a probe for the time to count.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Bounds the wait for a node that answers no probe and keeps its lease. The polls take at least 30 seconds.
const MAX_POLLS: usize = 3000;

/// How often to check the store while waiting for another node to unload a room that has moved to this node.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits until another node has finished closing a room that has moved to this node.
pub(super) async fn await_former_home(
    context: Arc<RoomContext>,
    room: BareJid,
) -> Result<(), StoreError> {
    let Some(nodes) = &context.nodes else {
        return Ok(());
    };
    let (clock, probes) = (&context.shared.clock, InFlightCounter::default());
    let (mut waited, mut probed_at) = (Duration::ZERO, clock.now());
    for _ in 0..MAX_POLLS {
        let holder = NodeId(context.store.holder(&room).await?);
        if holder == nodes.own_id() || !nodes.is_alive(holder) || nodes.home(&room).is_some() {
            break;
        }
        if clock.now() - probed_at >= PROBE_INTERVAL && probes.is_drained() {
            context.store.until_writable(&room).await?;
            (waited, probed_at) = (waited + PROBE_INTERVAL, clock.now());
            if waited >= HANDOVER_TIMEOUT {
                break;
            }
            // A presence probe without recipients is only acknowledged. If the queue refuses it, the time counts.
            let probe = PeerEnvelope {
                permit: Some(context.shared.permit().counted_on(&probes)),
                ..PeerMessage::Stanzas(RoutedPayload::Probe(room.to_jid(), Vec::new())).into()
            };
            drop(nodes.post(holder, probe));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Rebuilds a room from the store; `None` if it does not exist. Also returns the writes and actions
/// that resend to the occupants any stanzas they may have missed.
pub(super) async fn reopen(
    context: &RoomContext,
    opened: &StoredServiceState,
) -> Result<Option<(LoadedRoom, Vec<RoomWritesAndActions>)>, StoreError> {
    let Some(state) = &opened.state else {
        return Ok(None);
    };
    let (jid, clock) = (opened.handle.entity().clone(), &context.shared.clock);
    let mut room = Room::load(jid, Arc::clone(&context.shared_config), &state.data)?;
    room.time = clock.unix_millis();
    let mut stored = context
        .store
        .load_history(room, opened.handle.last_id(), clock.unix_millis())
        .await?;
    let clients = stored.room.clients();
    let bound = context.inlet.bind_statuses(clients.clone()).await;
    let lost = (stored.room).lost_clients(clients, bound, &mut RoomInputOutcome::default());
    let metrics = &context.shared.metrics;
    metrics.load_duration.observe(clock.now() - opened.began);
    Ok(Some(LoadedRoom::reopened(stored, &lost, context.holder())))
}
