//! The connections of clients: what they carry, and how they end.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use rookery_delivery::{BindParams, Budget, SessionId};
use rookery_session::stream_management::{Resume, SmId};
use rookery_session::{BindParameters, ConnectionId as SessionLink, SessionActor};
use tokio::time::Instant;

use super::{Link, World};
use crate::connection::{Connection, Down, Up, look_for};
use crate::hazard::Hazard;
use crate::promises::StreamId;

impl World {
    /// A client connects to any node that answers.
    pub(super) fn connect(&mut self, at: usize) {
        let nodes = self.open_nodes();
        if !nodes.is_empty() {
            let node = self.random.pick(&nodes);
            self.connect_to(at, node);
        }
    }

    /// The nodes that take connections.
    pub(super) fn open_nodes(&self) -> Vec<usize> {
        let nodes = self.nodes.iter();
        let open = nodes.filter(|node| node.is_open.get() && !node.life.is_frozen());
        open.map(|node| node.life.node).collect()
    }

    pub(crate) fn connect_to(&mut self, at: usize, node: usize) {
        self.connected += 1;
        let connection = Connection::new(&self.history, at, node);
        let client = &mut self.clients[at];
        client.is_stalled = false;
        connection.borrow_mut().up.push_back(client.open());
        self.links[at] = Some(self.connected);
        self.connections.insert(self.connected, connection);
    }

    /// The connection is lost, and with it what is on its way. The server notices later.
    pub(crate) fn cut(&mut self, at: usize) {
        let Some(link) = self.links[at].take() else {
            return;
        };
        self.history.met(Hazard::ConnectionCut);
        self.history.promises().note(|| format!("cut {link}"));
        self.clients[at].is_cut();
        if let Some(connection) = self.connections.get(&link) {
            let mut connection = connection.borrow_mut();
            let kept = self.random.below(connection.up.len() + 1);
            if connection.up.len() > kept || !connection.down.is_empty() {
                self.history.met(Hazard::CutWithStanzasOnTheWire);
            }
            connection.up.truncate(kept);
            connection.is_up = false;
        }
    }

    /// A node is gone, and with it all connections to it.
    pub(super) fn forget_all_at(&mut self, node: usize) {
        let lost = self.connections.iter();
        let lost = lost.filter(|(_, connection)| connection.borrow().node == node);
        for link in lost.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.forget(link);
        }
    }

    /// A node that stops closes the connections that have no session yet.
    pub(super) fn close_unbound_at(&mut self, node: usize) {
        for (link, connection) in self.connections.clone() {
            let mut connection = connection.borrow_mut();
            if connection.node == node && !connection.has_session() {
                connection.let_session_go(false);
                drop(connection);
                self.forget(link);
            }
        }
    }

    /// The connection is gone on both sides.
    pub(super) fn forget(&mut self, link: Link) {
        let Some(connection) = self.connections.remove(&link) else {
            return;
        };
        let client = connection.borrow().client;
        if self.links[client] == Some(link) {
            self.links[client] = None;
            self.clients[client].is_cut();
        }
    }

    /// Something happens at one of the connections where something can.
    pub(super) fn connection_acts(&mut self) {
        let links = self.connections.keys().copied();
        let busy: Vec<_> = links.filter(|link| self.has_more(*link)).collect();
        if !busy.is_empty() {
            let link = busy[self.random.below(busy.len())];
            let count = 1 + self.random.below(4);
            self.carry(link, count);
        }
    }

    /// Whether something can happen at a connection.
    fn has_more(&self, link: Link) -> bool {
        let connection = self.connections[&link].borrow();
        if self.nodes[connection.node].life.is_frozen() {
            return false;
        }
        !connection.up.is_empty() || !connection.is_up || self.can_read(link)
    }

    /// Whether there is something to read for a client, which reads.
    fn can_read(&self, link: Link) -> bool {
        let connection = self.connections[&link].borrow();
        let client = connection.client;
        let reads = self.links[client] == Some(link) && !self.clients[client].is_stalled;
        reads && !connection.down.is_empty()
    }

    /// The server reads a few things that a client has written, or the client reads what the server has; or the server notices
    /// that it is gone.
    fn carry(&mut self, link: Link, count: usize) {
        let (has_written, is_up) = {
            let connection = self.connections[&link].borrow();
            (!connection.up.is_empty(), connection.is_up)
        };
        let reads = self.can_read(link) && (!has_written || self.random.happens(500));
        if reads {
            for _ in 0..count {
                self.client_reads(link);
            }
        } else if has_written {
            self.server_reads(link, count);
        } else if !is_up {
            self.connections[&link].borrow_mut().let_session_go(false);
            self.forget(link);
        }
    }

    /// Everybody reads and acknowledges what there is. Whether there was anything.
    pub(super) fn everybody_reads(&mut self) -> bool {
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

    /// The server reads what a client has written, up to the first thing that it has to answer before it reads on.
    fn server_reads(&mut self, link: Link, count: usize) {
        let connection = Rc::clone(&self.connections[&link]);
        let mut written = Vec::new();
        let mut next = None;
        while written.len() < count {
            match connection.borrow_mut().up.pop_front() {
                Some(one @ (Up::Stanza(_) | Up::Nonza(_))) => written.push(one),
                other => {
                    next = other;
                    break;
                }
            }
        }
        if !written.is_empty() {
            connection.borrow_mut().pass_on(written);
        }
        match next {
            Some(Up::Bind) => self.bind(&connection),
            Some(Up::Resume(id, handled)) => self.resume(&connection, id, handled),
            Some(Up::End) => {
                connection.borrow_mut().let_session_go(true);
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
        let budget = Arc::new(Budget::new(shared.config.get().max_outgoing_bytes, queued));
        let wanted = BindParameters {
            account: client.account.clone(),
            resource: client.jid.resource().map(str::to_owned),
            enable: None,
            terms: BindParams {
                carbons: client.carbons,
                ..BindParams::default()
            },
        };
        let (for_session, shared) = (Arc::clone(&budget), Arc::clone(shared));
        let actor = SessionActor::launch(session, wanted, address, for_session, shared);
        connection.stream = Some(StreamId(session.0));
        connection.attach(actor, SessionLink::default(), budget);
    }

    /// A client asks for its stream.
    fn resume(&mut self, connection: &Rc<RefCell<Connection>>, previous: SmId, handled: u32) {
        let mut asking = connection.borrow_mut();
        let client = &self.clients[asking.client];
        asking.stream = client.stream.as_ref().map(|stream| stream.id);
        asking.asked = Some(Instant::now());
        let sessions = Arc::clone(&self.nodes[asking.node].sessions);
        asking.asker = Some((client.account.clone(), sessions));
        drop(asking);
        look_for(connection, Resume { previous, handled });
    }

    /// A client reads one thing.
    fn client_reads(&mut self, link: Link) {
        let Some(connection) = self.connections.get(&link) else {
            return;
        };
        let mut connection = connection.borrow_mut();
        let Some(what) = connection.down.pop_front() else {
            return;
        };
        if let Down::Stanza(delivery, false) = &what {
            connection.has_written(delivery);
        }
        let (stream, client) = (connection.stream, &mut self.clients[connection.client]);
        let goes_on = client.read(what, stream, &mut connection.up);
        drop(connection);
        if !goes_on {
            self.forget(link);
        }
    }
}
