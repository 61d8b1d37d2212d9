//! The steps of scripted scenarios.

use std::time::Duration;

use rookery_stanza::Jid;
use tokio::time::Instant;

use super::World;
use super::nodes::Event;
use crate::client::{Acks, Client};
use crate::node::State;

impl World {
    /// Logs in a client with stream management and carbons, such as `romeo/one`. The first one of an account decides its home.
    pub(crate) async fn log_in(&mut self, name: &str, node: usize) -> usize {
        let at = self.begin_login(name, node);
        self.settle(Duration::from_millis(500)).await;
        at
    }

    pub(crate) fn begin_login(&mut self, name: &str, node: usize) -> usize {
        let (account, resource) = name.split_once('/').unwrap();
        let client = Client {
            manages: true,
            carbons: true,
            priority: 0,
            acks: Acks::WhenAsked,
            ..self.client(account, resource)
        };
        self.clients.push(client);
        self.links.push(None);
        self.connect_to(self.clients.len() - 1, node);
        self.clients.len() - 1
    }

    /// Logs in a client whose stream cannot be resumed.
    pub(crate) async fn log_in_unmanaged(&mut self, name: &str, node: usize) {
        let at = self.begin_login(name, node);
        self.clients[at].manages = false;
        self.settle(Duration::from_millis(500)).await;
    }

    pub(crate) fn jid(&self, client: usize) -> Jid {
        self.clients[client].jid.clone()
    }

    /// A number below `end` that depends on the seed.
    pub(crate) fn any(&mut self, end: usize) -> usize {
        self.random.below(end)
    }

    /// Lets all connections work for a time below `millis` that depends on the seed.
    pub(crate) async fn work(&mut self, millis: usize) {
        let until = Instant::now() + Duration::from_millis(self.random.below(millis) as u64);
        while Instant::now() <= until {
            self.everybody_reads();
            self.sleep(Duration::from_millis(1)).await;
        }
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

    /// Stops the reading of a client.
    pub(crate) fn stall(&mut self, client: usize) {
        self.clients[client].is_stalled = true;
    }

    /// Freezes a node for some milliseconds.
    pub(crate) fn pause(&mut self, node: usize, millis: u64) {
        self.nodes[node].life.set(State::IsFrozen);
        self.plan(Duration::from_millis(millis), node, Event::Recovers);
    }

    /// Freezes a node for good.
    pub(crate) fn freeze(&mut self, node: usize) {
        self.nodes[node].life.set(State::IsFrozen);
        self.give_up_later(node);
    }

    /// The link to the remote domain has no stream for this time.
    pub(crate) fn delay_link(&self, time: Duration) {
        *self.history.link_down_until.lock() = Some(Instant::now() + time);
    }

    pub(crate) fn set_store_failing(&self, is_failing: bool) {
        self.history.set_failing(is_failing);
    }
}
