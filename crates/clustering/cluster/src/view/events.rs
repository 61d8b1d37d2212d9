//! Handles the routing table's events on this node.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use rookery_delivery::{
    AccountToSessionMessage, ClusterEventHandler, ClusterPeerRouting as _, DomainServices,
    PeerMessage, SessionCloseReason, SessionKey,
};
use rookery_routing::{ClusterRoutingTable, NodeProcessId, RoutingEvent, SessionRef};
use rookery_stanza::BareJid;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::departures::Departures;
use super::{ClusterRouter, node_id};
use crate::raft::machine::AppliedRaftEntry;

/// Pause after removing dead nodes' sessions from one partition of the routing table.
///
/// Sending unavailable presence for those sessions loads their accounts from the store, so the
/// pause keeps the store from being overloaded.
const SWEEP_PAUSE: Duration = Duration::from_millis(2);

/// Maximum number of Raft log entries whose events are handled together.
const MAX_ENTRIES: usize = 1024;

/// Maximum number of accounts whose events are in the worker threads' mailboxes at once.
const MAX_CONCURRENT_ACCOUNTS: usize = 2048;

impl ClusterRouter {
    /// Processes the events of applied Raft log entries until the node is stopped.
    pub(super) async fn process_events(
        self: Arc<Self>,
        mut events: mpsc::Receiver<AppliedRaftEntry>,
        homes: Arc<dyn ClusterEventHandler>,
        services: DomainServices,
    ) {
        // Publish this node's state now, in case it changed before this task started.
        self.publish_own_state();
        if !self.others().is_empty() {
            // Remove the sessions of nodes that died before this node started, without sending
            // unavailable presence: other nodes have already sent it. If they stayed in the table,
            // this node would send it again at the next node failure.
            (0..ClusterRoutingTable::PARTS).for_each(|part| drop(self.table.sweep(part)));
        }
        // After a node dies, its sessions are removed one routing table partition at a time.
        // `unswept` is the next partition, and `due` is when to clear it. Other events must not postpone that.
        let (mut unswept, mut due) = (ClusterRoutingTable::PARTS, Instant::now());
        // The newest process so far, and the newest that was running when those nodes died.
        let members = self.table.members();
        let mut newest = members.iter().filter_map(|(id, _)| members.run(id)).max();
        let mut last_witness = newest;
        drop(members);
        let mut departures = Departures::default();
        loop {
            let mut entries = Vec::new();
            let received = tokio::select! {
                biased;
                received = events.recv_many(&mut entries, MAX_ENTRIES) => received,
                () = sleep_until(due), if unswept < ClusterRoutingTable::PARTS => {
                    let departed = departures.sweep(&self.table, self.own, unswept, last_witness);
                    let pause = if departed.is_empty() { Duration::ZERO } else { SWEEP_PAUSE };
                    homes.sessions_lost(departed).await;
                    due = Instant::now() + pause;
                    unswept += 1;
                    continue;
                }
            };
            if received == 0 {
                return;
            }
            departures.expire();
            let batch: Vec<_> = entries.into_iter().flat_map(|it| it.events).collect();
            for event in &batch {
                match event {
                    RoutingEvent::Up(run) => newest = newest.max(Some(*run)),
                    RoutingEvent::Down(_) if unswept < ClusterRoutingTable::PARTS => unswept = 0,
                    RoutingEvent::Down(_) => (unswept, last_witness) = (0, newest),
                    _ => {}
                }
            }
            self.handle_batch(batch, &*homes, &services).await;
        }
    }

    /// Handles events in log order, except that those of different accounts run concurrently.
    ///
    /// Each event waits for a turn of a worker thread. One at a time, a busy node would handle only a few hundred a
    /// second, fewer than a drain produces.
    async fn handle_batch(
        &self,
        batch: Vec<RoutingEvent>,
        homes: &dyn ClusterEventHandler,
        services: &DomainServices,
    ) {
        let in_order = |events: Vec<RoutingEvent>| async move {
            for event in events {
                self.handle_event(event, homes, services).await;
            }
        };
        let concurrently = |accounts: BTreeMap<BareJid, Vec<RoutingEvent>>| {
            stream::iter(accounts.into_values())
                .for_each_concurrent(MAX_CONCURRENT_ACCOUNTS, in_order)
        };
        let mut accounts: BTreeMap<BareJid, Vec<RoutingEvent>> = BTreeMap::new();
        for event in batch {
            if let Some(account) = account_of(&event) {
                accounts.entry(account.clone()).or_default().push(event);
            } else {
                concurrently(mem::take(&mut accounts)).await;
                self.handle_event(event, homes, services).await;
            }
        }
        concurrently(accounts).await;
    }

    async fn handle_event(
        &self,
        event: RoutingEvent,
        homes: &dyn ClusterEventHandler,
        services: &DomainServices,
    ) {
        match event {
            // Close the old session only if the new session's client is still waiting for the
            // resource. A login that was already refused must not close another session.
            RoutingEvent::Displaced {
                account,
                session,
                by,
                ..
            } => {
                if by.run == self.run && self.pending_binds.is_pending(by.session) {
                    self.displace(&account, session, homes).await;
                }
            }
            RoutingEvent::Promoted { session, .. } if session.run == self.run => {
                self.pending_binds.complete(session.session, true);
            }
            RoutingEvent::BindSuperseded { session, .. } if session.run == self.run => {
                self.pending_binds.complete(session.session, false);
            }
            RoutingEvent::Attached { domain, stream } if stream.run != self.run => {
                services.replaced(&domain);
            }
            RoutingEvent::AccountLeftNode { account, index } => {
                let epoch = self.first_epoch.saturating_add(index);
                homes.home_moved(account, epoch).await;
            }
            RoutingEvent::SessionMoved {
                account,
                resource,
                session: id,
                to,
            } => {
                if let Ok(jid) = account.with_resource(&resource) {
                    self.handle_session_move(SessionKey { jid, id }, to, homes)
                        .await;
                }
            }
            RoutingEvent::MembersChanged => {
                self.publish_own_state();
                homes.nodes_changed().await;
                services.nodes_changed();
            }
            RoutingEvent::Down(run) => {
                self.complete_unblocked_binds();
                let unsettled = self.forwarder.close(node_id(run));
                if !unsettled.is_empty() {
                    let messages = unsettled.len();
                    tracing::info!(%run, messages, "node is down; rerouting the peer messages that it had not acknowledged");
                }
                homes.node_down(node_id(run), unsettled).await;
                services.nodes_changed();
            }
            RoutingEvent::Attached { .. }
            | RoutingEvent::Promoted { .. }
            | RoutingEvent::BindSuperseded { .. }
            | RoutingEvent::Up(_)
            | RoutingEvent::RoomTransferred { .. } => {}
        }
    }

    /// Publishes this node's state in the routing table (joining, serving or draining) to its watchers.
    fn publish_own_state(&self) {
        let members = self.table.members();
        if let Some(member) = members.get(self.own) {
            self.own_state
                .send_if_modified(|standing| mem::replace(standing, member.state) != member.state);
        }
    }

    /// Asks a session, on any node, to close because another session has claimed its resource.
    async fn displace(
        &self,
        account: &BareJid,
        place: SessionRef,
        homes: &dyn ClusterEventHandler,
    ) {
        let routes = self.table.routes(account);
        let Some(route) = routes.iter().find(|route| route.session_ref == place) else {
            return;
        };
        let Ok(jid) = account.with_resource(&route.resource) else {
            return;
        };
        let session = SessionKey {
            jid,
            id: place.session,
        };
        let close = PeerMessage::ToSession(
            session,
            AccountToSessionMessage::Close(SessionCloseReason::Conflict),
        );
        let node = node_id(route.hosting_run());
        if node == self.own_id() {
            homes.receive(node, vec![close.into()]).await;
        } else if self.forwarder.post(node, close.into()).is_err() {
            tracing::debug!(
                %account,
                "resource conflict: no close request sent, because the old session's node is down"
            );
        }
    }

    /// Handles the committed move of a session to the node process `to`.
    async fn handle_session_move(
        &self,
        session: SessionKey,
        to: NodeProcessId,
        homes: &dyn ClusterEventHandler,
    ) {
        if to != self.run {
            return homes.session_left(session).await;
        }
        let arriving = &self.sessions_service.arriving;
        if let Some(written) = arriving.get(&session) {
            homes.session_arrived(session.clone(), written).await;
            // If a new login wants this session's resource, close the session now that it has
            // arrived. An earlier close request may have reached this node too early and been
            // missed.
            if let Some(displaced) = self.displaced_ref(&session) {
                self.displace(&session.jid.bare(), displaced, homes).await;
            }
            // Remove the session from `arriving` only now that the account's actor has it. Shutdown
            // waits until `arriving` is empty, and must not proceed earlier.
            return arriving.remove(&session);
        }
        // The sending node took too long to commit the move.
        tracing::error!(session = %session.jid, "moving a session here from another node took too long, and its saved state has expired; the session ends");
        self.released(&session);
    }

    /// Returns a reference to the session `key` if it must be closed because a newer session is
    /// waiting for its resource.
    pub(super) fn displaced_ref(&self, key: &SessionKey) -> Option<SessionRef> {
        let routes = self.table.routes(&key.jid.bare());
        let resource = key.jid.resource();
        let mut same = routes.iter().filter(|it| Some(&*it.resource) == resource);
        let owner = same.next().filter(|it| it.session_ref.session == key.id)?;
        same.next().map(|_| owner.session_ref)
    }

    /// Completes the resource binds that were waiting for a session on a dead node to release the resource.
    fn complete_unblocked_binds(&self) {
        for waiting in self.pending_binds.all() {
            let resource = waiting.jid.resource().unwrap_or_default();
            let found = self.table.session(&waiting.jid.bare(), resource);
            if found.is_some_and(|(place, _)| place.session == waiting.id) {
                self.pending_binds.complete(waiting.id, true);
            }
        }
    }
}

/// The one account or room that an event concerns; `None` if it concerns the whole node.
fn account_of(event: &RoutingEvent) -> Option<&BareJid> {
    match event {
        RoutingEvent::Displaced { account, .. }
        | RoutingEvent::Promoted { account, .. }
        | RoutingEvent::BindSuperseded { account, .. }
        | RoutingEvent::AccountLeftNode { account, .. }
        | RoutingEvent::SessionMoved { account, .. }
        | RoutingEvent::RoomTransferred { room: account, .. } => Some(account),
        RoutingEvent::Up(_)
        | RoutingEvent::Down(_)
        | RoutingEvent::MembersChanged
        | RoutingEvent::Attached { .. } => None,
    }
}
