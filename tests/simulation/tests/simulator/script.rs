//! The steps of scripted scenarios.

use std::time::Duration;

use rookery_stanza::Jid;
use rookery_storage::AccountRecordStore as _;
use tokio::time::Instant;

use super::Simulator;
use super::nodes::ScheduledNodeEvent;
use crate::client::{AckPolicy, Client};
use crate::node::ProcessState;

impl Simulator {
    /// Logs in a client such as `romeo/one`, with stream management and carbons.
    ///
    /// The account's actor starts on the node where its first client logs in.
    pub(crate) async fn log_in(&mut self, name: &str, node: usize) -> usize {
        let at = self.begin_login(name, node);
        self.settle(Duration::from_millis(500)).await;
        at
    }

    pub(crate) fn begin_login(&mut self, name: &str, node: usize) -> usize {
        let (account, resource) = name.split_once('/').unwrap();
        let client = Client {
            uses_sm: true,
            carbons: true,
            priority: 0,
            acks: AckPolicy::WhenAsked,
            ..self.client(account, resource)
        };
        self.clients.push(client);
        self.links.push(None);
        self.connect_to(self.clients.len() - 1, node);
        self.clients.len() - 1
    }

    /// Logs in a client whose stream cannot be resumed.
    pub(crate) async fn log_in_unmanaged(&mut self, name: &str, node: usize) -> usize {
        let at = self.begin_login(name, node);
        self.clients[at].uses_sm = false;
        self.settle(Duration::from_millis(500)).await;
        at
    }

    /// Runs the simulation until a client's login is complete.
    pub(crate) async fn until_online(&mut self, client: usize) {
        let deadline = Instant::now() + Duration::from_secs(10);
        while !self.clients[client].is_online() && Instant::now() < deadline {
            self.run_for(1).await;
        }
        assert!(self.clients[client].is_online());
    }

    pub(crate) fn jid(&self, client: usize) -> Jid {
        self.clients[client].jid.clone()
    }

    pub(crate) fn set_acks(&mut self, client: usize, acks: AckPolicy) {
        self.clients[client].acks = acks;
    }

    /// The number of one-to-one messages that a client has read in its current session.
    pub(crate) fn messages_read(&self, client: usize) -> usize {
        let stream = self.clients[client].stream.as_ref().unwrap();
        self.context.checker().messages_read(stream.id)
    }

    pub(crate) fn is_woken(&self, client: usize) -> bool {
        self.context.checker().is_woken(&self.jid(client).bare())
    }

    /// Whether the store has a last logout of the client's account.
    pub(crate) async fn has_last_logout(&self, client: usize) -> bool {
        let (store, account) = (&self.stores.accounts, self.jid(client).bare());
        let records = store.read_data(&account, "last_activity", None).await;
        !records.unwrap().is_empty()
    }

    /// Returns a number below `end` that depends on the seed.
    pub(crate) fn random_below(&mut self, end: usize) -> usize {
        self.random.below(end)
    }

    /// Runs all connections for a random time below `millis`.
    pub(crate) async fn run_for(&mut self, millis: usize) {
        let until = Instant::now() + Duration::from_millis(self.random.below(millis) as u64);
        while Instant::now() <= until {
            self.pump_connections();
            self.sleep(Duration::from_millis(1)).await;
        }
    }

    /// Runs the simulation until all scheduled node stops, starts and faults have happened.
    pub(crate) async fn until_nodes_serve(&mut self) {
        while !self.planned.is_empty() {
            self.run_for(1).await;
        }
    }

    /// Drains a node, and leaves it down until [`Self::start`].
    pub(crate) async fn take_down(&mut self, node: usize) {
        self.drain(node);
        self.leave_down(node).await;
    }

    /// Waits for a draining node to exit, and leaves it down until [`Self::start`].
    pub(crate) async fn leave_down(&mut self, node: usize) {
        while !self.nodes[node].process.is_dead() {
            self.run_for(1).await;
        }
        self.planned.clear();
    }

    /// Runs a restart of all nodes until one of them serves again, and returns that node.
    pub(crate) async fn until_first_node_is_back(&mut self) -> usize {
        while self.is_restarting || self.open_nodes().is_empty() {
            self.run_for(1).await;
        }
        self.open_nodes()[0]
    }

    /// Cuts the connection of a client, which resumes its stream on this node.
    pub(crate) fn resume_on(&mut self, client: usize, node: usize) {
        self.cut(client);
        self.connect_to(client, node);
    }

    /// Reconnects the clients that have lost their connections.
    pub(crate) fn reconnect(&mut self) {
        for client in 0..self.clients.len() {
            if self.links[client].is_none() {
                self.connect(client);
            }
        }
    }

    /// Starts a new session of a disconnected client, which neither resumes its stream nor joins rooms.
    pub(crate) fn log_in_without_joining(&mut self, client: usize, node: usize) {
        self.clients[client].on_stream_end();
        self.clients[client].joins_services = false;
        self.connect_to(client, node);
    }

    /// Makes a client stop reading.
    pub(crate) fn stall(&mut self, client: usize) {
        self.clients[client].is_stalled = true;
    }

    /// Lets a stalled client read again.
    pub(crate) fn unstall(&mut self, client: usize) {
        self.clients[client].is_stalled = false;
    }

    /// Freezes a node for some milliseconds.
    pub(crate) fn pause(&mut self, node: usize, millis: u64) {
        self.nodes[node].process.set(ProcessState::Frozen);
        self.plan(
            Duration::from_millis(millis),
            node,
            ScheduledNodeEvent::Recovers,
        );
    }

    /// Makes a node handle no routing events for this time. Its routing table stays current.
    pub(crate) fn stall_events(&self, node: usize, time: Duration) {
        let mut stalled = self.context.events_stalled_until.lock();
        stalled.insert(node, Instant::now() + time);
    }

    /// Makes a node's routing table fall behind for this time.
    pub(crate) fn stall_table(&self, node: usize, time: Duration) {
        let mut stalled = self.context.table_stalled_until.lock();
        stalled.insert(node, Instant::now() + time);
    }

    /// Delays a node's stanzas to other nodes for this time. Its Raft proposals are not delayed.
    pub(crate) fn stall_forwarding(&self, node: usize, time: Duration) {
        let mut stalled = self.context.forwarding_stalled_until.lock();
        stalled.insert(node, Instant::now() + time);
    }

    /// Resumes a client's stream on this node, and fails if the client gets a new stream instead.
    pub(crate) async fn must_resume_on(&mut self, client: usize, node: usize) {
        let stream = |sim: &Self| sim.clients[client].stream.as_ref().map(|it| it.id);
        let before = stream(self);
        self.resume_on(client, node);
        self.until_online(client).await;
        assert_eq!(stream(self), before);
    }

    /// Freezes a node permanently.
    pub(crate) fn freeze(&mut self, node: usize) {
        self.nodes[node].process.set(ProcessState::Frozen);
        self.await_failover(node);
    }

    /// Takes the link to the remote domain down for this time.
    pub(crate) fn delay_link(&self, time: Duration) {
        *self.context.link_down_until.lock() = Some(Instant::now() + time);
    }

    pub(crate) fn take_store_away(&self, time: Duration) {
        self.context.begin_outage(time);
    }

    pub(crate) fn take_push_service_away(&self, time: Duration) {
        *self.context.push_away_until.lock() = Some(Instant::now() + time);
    }

    pub(crate) fn set_store_failing(&self, is_failing: bool) {
        self.context.set_failing(is_failing);
    }
}
