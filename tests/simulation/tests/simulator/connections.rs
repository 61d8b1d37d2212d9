//! Client connections: opening, transferring data, and closing.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use rookery_delivery::{BindParams, SessionId, SessionQueueByteLimit};
use rookery_session::stream_management::{ResumptionId, SmResumeRequest};
use rookery_session::{ConnectionId as SessionLink, SessionActor, SessionBindRequest};
use tokio::time::Instant;

use super::{ConnectionKey, Simulator};
use crate::checker::StreamId;
use crate::connection::{ClientToServerItem, Connection, ServerToClientItem, find_session};
use crate::hazard::Hazard;

impl Simulator {
    /// Connects a client to a random open node.
    pub(super) fn connect(&mut self, at: usize) {
        let nodes = self.open_nodes();
        let account = &self.clients[at].account;
        if !nodes.is_empty() && !self.context.checker().followers.asleep.contains(account) {
            let node = self.random.pick(&nodes);
            self.connect_to(at, node);
        }
    }

    /// Returns the nodes that accept connections.
    pub(super) fn open_nodes(&self) -> Vec<usize> {
        let nodes = self.nodes.iter();
        let open = nodes.filter(|node| node.is_open.get() && !node.process.is_frozen());
        open.map(|node| node.process.node).collect()
    }

    pub(crate) fn connect_to(&mut self, at: usize, node: usize) {
        self.connected += 1;
        let connection = Connection::new(&self.context, at, node);
        let client = &mut self.clients[at];
        client.is_stalled = false;
        connection.borrow_mut().to_server.push_back(client.open());
        self.links[at] = Some(self.connected);
        self.connections.insert(self.connected, connection);
    }

    /// Cuts a client's connection, which loses data in transit. The server notices later.
    pub(crate) fn cut(&mut self, at: usize) {
        let Some(link) = self.links[at].take() else {
            return;
        };
        self.context.record(Hazard::ConnectionCut);
        self.context.checker().log_event(|| format!("cut {link}"));
        self.clients[at].on_connection_lost();
        if let Some(connection) = self.connections.get(&link) {
            let mut connection = connection.borrow_mut();
            let kept = self.random.below(connection.to_server.len() + 1);
            if connection.to_server.len() > kept || !connection.to_client.is_empty() {
                self.context.record(Hazard::CutWithStanzasOnTheWire);
            }
            connection.to_server.truncate(kept);
            connection.is_client_open = false;
        }
    }

    /// Removes all connections of a node whose process has ended.
    pub(super) fn forget_all_at(&mut self, node: usize) {
        let lost = self.connections.iter();
        let lost = lost.filter(|(_, connection)| connection.borrow().node == node);
        for link in lost.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.forget(link);
        }
    }

    /// Closes the connections that have no session yet, as a stopping node does.
    pub(super) fn close_unbound_at(&mut self, node: usize) {
        for (link, connection) in self.connections.clone() {
            let mut connection = connection.borrow_mut();
            if connection.node == node && !connection.has_session() {
                connection.detach_session(false);
                drop(connection);
                self.forget(link);
            }
        }
    }

    /// Removes a connection on both sides.
    pub(super) fn forget(&mut self, link: ConnectionKey) {
        let Some(connection) = self.connections.remove(&link) else {
            return;
        };
        let client = connection.borrow().client;
        if self.links[client] == Some(link) {
            self.links[client] = None;
            self.clients[client].on_connection_lost();
        }
    }

    /// Advances a random connection that has pending work.
    pub(super) fn connection_acts(&mut self) {
        let links = self.connections.keys().copied();
        let busy: Vec<_> = links.filter(|link| self.has_more(*link)).collect();
        if !busy.is_empty() {
            let link = busy[self.random.below(busy.len())];
            let count = 1 + self.random.below(4);
            self.carry(link, count);
        }
    }

    /// Whether a connection has pending work.
    fn has_more(&self, link: ConnectionKey) -> bool {
        let connection = self.connections[&link].borrow();
        if self.nodes[connection.node].process.is_frozen() {
            return false;
        }
        !connection.to_server.is_empty() || !connection.is_client_open || self.can_read(link)
    }

    /// Whether the client has data to read and is not stalled.
    fn can_read(&self, link: ConnectionKey) -> bool {
        let connection = self.connections[&link].borrow();
        let client = connection.client;
        let reads = self.links[client] == Some(link) && !self.clients[client].is_stalled;
        reads && !connection.to_client.is_empty()
    }

    /// Advances a connection: one side reads up to `count` items, or the server notices that the client is gone.
    fn carry(&mut self, link: ConnectionKey, count: usize) {
        let (has_written, is_client_open) = {
            let connection = self.connections[&link].borrow();
            (!connection.to_server.is_empty(), connection.is_client_open)
        };
        let reads = self.can_read(link) && (!has_written || self.random.happens(500));
        if reads {
            for _ in 0..count {
                self.client_reads(link);
            }
        } else if has_written {
            self.server_reads(link, count);
        } else if !is_client_open {
            self.connections[&link].borrow_mut().detach_session(false);
            self.forget(link);
        }
    }

    /// Advances all connections, or has clients acknowledge if all are idle. Returns whether anything happened.
    pub(super) fn pump_connections(&mut self) -> bool {
        let links = self.connections.keys().copied();
        let busy: Vec<_> = links.filter(|link| self.has_more(*link)).collect();
        for link in &busy {
            self.carry(*link, 10);
        }
        let mut is_news = !busy.is_empty();
        if !is_news {
            for client in 0..self.clients.len() {
                is_news |= self.acknowledge(client);
            }
        }
        is_news
    }

    /// Lets the server read up to `count` items from a client. Stops after a bind request, a resume request or the end
    /// of the stream.
    fn server_reads(&mut self, link: ConnectionKey, count: usize) {
        let connection = Rc::clone(&self.connections[&link]);
        let mut written = Vec::new();
        let mut next = None;
        while written.len() < count {
            match connection.borrow_mut().to_server.pop_front() {
                Some(one @ (ClientToServerItem::Stanza(_) | ClientToServerItem::Nonza(_))) => {
                    written.push(one);
                }
                other => {
                    next = other;
                    break;
                }
            }
        }
        if !written.is_empty() {
            connection.borrow_mut().forward(written);
        }
        match next {
            Some(ClientToServerItem::Bind) => self.bind(&connection),
            Some(ClientToServerItem::Resume(id, handled)) => self.resume(&connection, id, handled),
            Some(ClientToServerItem::End) => {
                connection.borrow_mut().detach_session(true);
                self.forget(link);
            }
            _ => {}
        }
    }

    fn bind(&mut self, connection: &Rc<RefCell<Connection>>) {
        self.sessions += 1;
        let session = SessionId(self.sessions);
        let address = Connection::address(connection);
        let mut connection = connection.borrow_mut();
        let (client, node) = (
            &self.clients[connection.client],
            &self.nodes[connection.node],
        );
        let shared = &node.sessions;
        let queued = shared.metrics.shared.queued.clone();
        let budget = Arc::new(SessionQueueByteLimit::new(
            shared.config.get().max_outgoing_bytes,
            queued,
        ));
        let wanted = SessionBindRequest {
            account: client.account.clone(),
            resource: client.jid.resource().map(str::to_owned),
            enable: None,
            connection: None,
            options: BindParams {
                carbons: client.carbons,
                ..BindParams::default()
            },
        };
        let (for_session, shared) = (Arc::clone(&budget), Arc::clone(shared));
        let actor = SessionActor::launch(session, wanted, address, for_session, shared);
        connection.stream = Some(StreamId(session.0));
        connection.attach(actor, SessionLink::default(), budget);
    }

    /// Handles a client's `<resume/>`.
    fn resume(
        &mut self,
        connection: &Rc<RefCell<Connection>>,
        previous: ResumptionId,
        handled: u32,
    ) {
        let mut asking = connection.borrow_mut();
        let client = &self.clients[asking.client];
        asking.stream = client.stream.as_ref().map(|stream| stream.id);
        asking.asked = Some(Instant::now());
        let sessions = Arc::clone(&self.nodes[asking.node].sessions);
        asking.resumer = Some((client.account.clone(), sessions));
        drop(asking);
        find_session(connection, SmResumeRequest { previous, handled });
    }

    /// Has the client read one item.
    fn client_reads(&mut self, link: ConnectionKey) {
        let Some(connection) = self.connections.get(&link) else {
            return;
        };
        let mut connection = connection.borrow_mut();
        let Some(what) = connection.to_client.pop_front() else {
            return;
        };
        if let ServerToClientItem::Stanza(delivery, false) = &what {
            connection.has_written(delivery);
        }
        let (stream, client) = (connection.stream, &mut self.clients[connection.client]);
        let is_open = client.read(what, stream, &mut connection.to_server);
        drop(connection);
        if !is_open {
            self.forget(link);
        }
    }
}
