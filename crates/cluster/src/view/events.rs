//! What the log of the cluster means for this node, in the order of the log.

use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::{
    Close, ClusterHandler, Nodes as _, PeerMessage, Services, SessionKey, ToSession,
};
use rookery_routing::{Event, RunId, SessionRef, Table};
use rookery_stanza::{BareJid, Jid};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::{ClusterView, node_id};
use crate::raft::machine::Applied;

/// After a part of the table in which sessions have fallen: their accounts are read, and others need the store as well.
const PAUSE: Duration = Duration::from_millis(2);

impl ClusterView {
    /// Follows the log until the node is stopped.
    pub(super) async fn follow(
        self: Arc<Self>,
        mut events: mpsc::Receiver<Applied>,
        homes: Arc<dyn ClusterHandler>,
        services: Services,
    ) {
        // What came before nobody has heard.
        self.look_at_standing();
        if !self.others().is_empty() {
            // The serving nodes have announced these sessions. This one would do so again when the next node goes down.
            (0..Table::PARTS).for_each(|part| drop(self.table.sweep(part)));
        }
        // The part of the table that is swept next, and how long that has time.
        let (mut unswept, mut pause) = (Table::PARTS, Duration::ZERO);
        loop {
            let applied = tokio::select! {
                biased;
                applied = events.recv() => applied,
                () = sleep(pause), if unswept < Table::PARTS => {
                    let departed = self.sweep(unswept);
                    pause = if departed.is_empty() { Duration::ZERO } else { PAUSE };
                    homes.departed(departed).await;
                    unswept += 1;
                    continue;
                }
            };
            let Some(applied) = applied else { return };
            for event in applied.events {
                if let Event::Down(_) = event {
                    unswept = 0;
                }
                self.event(event, &*homes, &services).await;
            }
        }
    }

    /// Frees the memory that routes of runs which are over take in a part of the table. Returns the sessions among them that this
    /// node says are gone: each is said by one node, wherever their clients have logged in again by now.
    fn sweep(&self, part: usize) -> Vec<Jid> {
        let over = self.table.sweep(part).into_iter();
        if part == 0 {
            self.table.sweep_rooms();
        }
        // A home that lives has told the contacts.
        let untold = over.filter(|it| it.with_home);
        let here = untold.filter(|it| self.table.seat(&it.account) == Some(self.own));
        here.filter_map(|it| it.account.with_resource(&it.route.resource).ok())
            .collect()
    }

    async fn event(&self, event: Event, homes: &dyn ClusterHandler, services: &Services) {
        match event {
            // The one that waits asks the other to stop, as long as its client waits: a login that was refused ends nobody.
            Event::Displaced {
                account,
                session,
                by,
                ..
            } => {
                if by.run == self.run && self.binding.is_expected(by.session) {
                    self.displace(&account, session, homes).await;
                }
            }
            Event::Promoted { session, .. } if session.run == self.run => {
                self.binding.decide(session.session, true);
            }
            Event::Overtaken { session, .. } if session.run == self.run => {
                self.binding.decide(session.session, false);
            }
            Event::Attached { domain, stream } if stream.run != self.run => {
                services.replaced(&domain);
            }
            Event::HomeMoved(account) => homes.moved(account).await,
            Event::Entrusted {
                account,
                resource,
                session: id,
                to,
            } => {
                if let Ok(jid) = account.with_resource(&resource) {
                    self.entrusted(SessionKey { jid, id }, to, homes).await;
                }
            }
            Event::Members => {
                self.look_at_standing();
                homes.nodes_changed().await;
                services.nodes_changed();
            }
            Event::Down(run) => {
                self.decide_all();
                let unsettled = self.forwarder.close(node_id(run));
                if !unsettled.is_empty() {
                    let messages = unsettled.len();
                    tracing::info!(%run, messages, "a node is gone; peer messages to it find another way");
                }
                homes.fell(node_id(run), unsettled).await;
                services.nodes_changed();
            }
            Event::Attached { .. }
            | Event::Promoted { .. }
            | Event::Overtaken { .. }
            | Event::Up(_)
            | Event::Given { .. } => {}
        }
    }

    /// What this node takes may have changed.
    fn look_at_standing(&self) {
        let members = self.table.members();
        if let Some(member) = members.get(self.own) {
            self.standing.send_if_modified(|standing| {
                std::mem::replace(standing, member.standing) != member.standing
            });
        }
    }

    /// Asks the session in a place to end, wherever it lives.
    async fn displace(&self, account: &BareJid, place: SessionRef, homes: &dyn ClusterHandler) {
        let routes = self.table.routes(account);
        let Some(route) = routes.iter().find(|route| route.place == place) else {
            return;
        };
        let Ok(jid) = account.with_resource(&route.resource) else {
            return;
        };
        let session = SessionKey {
            jid,
            id: place.session,
        };
        let close = PeerMessage::ToSession(session, ToSession::Close(Close::Conflict));
        let node = node_id(route.acting());
        if node == self.own() {
            homes.receive(node, vec![close.into()]).await;
        } else if self.forwarder.post(node, close.into()).is_err() {
            tracing::debug!(%account, "the session that has a resource is gone with its node");
        }
    }

    /// A session lives on this run from now on.
    async fn entrusted(&self, session: SessionKey, to: RunId, homes: &dyn ClusterHandler) {
        if to != self.run {
            return homes.left(session).await;
        }
        let id = session.id;
        if let Some(written) = self.exit.arriving.get(id) {
            homes.arrived(session, written).await;
            // Not earlier: a node that stops waits for it.
            return self.exit.arriving.forget(id);
        }
        // Its node thought too long about it.
        tracing::error!(session = %session.jid, "a session that comes here was forgotten; it ends");
        self.released(&session);
    }

    /// A run is over: who waited for a resource of one of its sessions has it.
    fn decide_all(&self) {
        for waiting in self.binding.all() {
            let resource = waiting.jid.resource().unwrap_or_default();
            let found = self.table.session(&waiting.jid.bare(), resource);
            if found.is_some_and(|(place, _)| place.session == waiting.id) {
                self.binding.decide(waiting.id, true);
            }
        }
    }
}
