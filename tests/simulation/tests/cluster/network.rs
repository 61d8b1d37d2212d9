//! The network between the nodes. What a node says takes its time, connections break, and who is cut off or dead hears nothing
//! and says nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use rookery_cluster::{Forwarder, PeerApi, ProgressStream, SessionsService};
use rookery_routing::{MemberId, RunId};
use rookery_wire::Caller;
use rookery_wire::forwarding::{Batch, Progress};
use rookery_wire::sessions::{GiveRequest, GiveResponse, TakeRequest};
use tokio::time::timeout;
use tonic::Status;

use super::agreed::address;
use crate::hazard::Hazard;
use crate::history::History;
use crate::node::Life;

/// Who is where.
#[derive(Debug, Default)]
pub(super) struct Network(Mutex<BTreeMap<Arc<str>, Endpoint>>);

/// The newest run of a node, as others reach it.
#[derive(Clone, Debug)]
pub(super) struct Endpoint {
    pub(super) life: Arc<Life>,
    pub(super) forwarder: Forwarder,
    pub(super) exit: SessionsService,
}

/// The others, as a run of a node reaches them.
#[derive(Clone, Debug)]
pub(super) struct Peers {
    history: Arc<History>,
    network: Arc<Network>,
    life: Arc<Life>,
    node: usize,
    caller: Caller,
    /// The addresses that this run has resolved.
    resolved: Arc<Mutex<BTreeSet<String>>>,
}

// === impl Network ===

impl Network {
    pub(super) fn connect(&self, node: usize, endpoint: Endpoint) {
        self.0.lock().insert(address(node), endpoint);
    }

    pub(super) fn of(
        self: &Arc<Self>,
        history: &Arc<History>,
        life: &Arc<Life>,
        node: usize,
        run: RunId,
    ) -> Arc<Peers> {
        Arc::new(Peers {
            history: Arc::clone(history),
            network: Arc::clone(self),
            life: Arc::clone(life),
            node,
            resolved: Arc::default(),
            caller: Caller {
                cluster: String::new(),
                member: 0,
                run_id: run.0,
                address: address(node).to_string(),
            },
        })
    }
}

// === impl Peers ===

impl Peers {
    /// The node at an address, when something has got there.
    async fn reach(&self, address: &str) -> Endpoint {
        if !self.resolved.lock().contains(address) {
            self.history.resolve(self.node, 1500).await;
            self.resolved.lock().insert(address.to_owned());
        }
        let there = self.network.0.lock()[address].clone();
        self.pass(&there.life).await;
        there
    }

    /// Something is on its way between this node and another one.
    async fn pass(&self, there: &Life) {
        self.history.pause("network", self.node).await;
        self.life.is_reached().await;
        there.is_reached().await;
    }

    fn breaks(&self) -> bool {
        let breaks = (self.history).node_chance("break", self.node, |chance| chance.happens(20));
        if breaks {
            self.history.met(Hazard::ConnectionOfNodesBroke);
        }
        breaks
    }

    /// Peer messages on their way, until the connection breaks.
    fn messages(
        self,
        there: Endpoint,
        messages: BoxStream<'static, Batch>,
    ) -> BoxStream<'static, Result<Batch, Status>> {
        stream::unfold(Some((self, there, messages)), |state| async {
            let (peers, there, mut messages) = state?;
            let batch = messages.next().await?;
            peers.pass(&there.life).await;
            if peers.breaks() {
                return Some((Err(broken()), None));
            }
            Some((Ok(batch), Some((peers, there, messages))))
        })
        .boxed()
    }

    /// What is said of them, on its way back.
    fn answers(self, there: Endpoint, answers: ProgressStream) -> ProgressStream {
        let answers = answers.then(move |answer: Result<Progress, Status>| {
            let (peers, there) = (self.clone(), there.clone());
            async move {
                peers.pass(&there.life).await;
                answer
            }
        });
        answers.boxed()
    }
}

/// Nobody waits longer for an answer.
fn in_time<T: 'static>(
    answer: impl Future<Output = Result<T, Status>> + Send + 'static,
) -> BoxFuture<'static, Result<T, Status>> {
    async move {
        let answer = timeout(Duration::from_secs(15), answer).await;
        answer.map_err(|_| broken())?
    }
    .boxed()
}

fn broken() -> Status {
    Status::unavailable("the connection is broken")
}

impl PeerApi for Peers {
    fn forward(
        &self,
        address: &str,
        messages: BoxStream<'static, Batch>,
    ) -> BoxFuture<'static, Result<ProgressStream, Status>> {
        let (peers, address) = (self.clone(), address.to_owned());
        async move {
            let there = peers.reach(&address).await;
            let messages = peers.clone().messages(there.clone(), messages);
            let answers = there.forwarder.accept(&peers.caller, messages)?;
            Ok(peers.answers(there, answers))
        }
        .boxed()
    }

    fn give(
        &self,
        _: MemberId,
        address: &str,
        request: GiveRequest,
    ) -> BoxFuture<'static, Result<GiveResponse, Status>> {
        let (peers, address) = (self.clone(), address.to_owned());
        in_time(async move {
            let there = peers.reach(&address).await;
            let given = there.exit.give(peers.caller.run_id, request).await;
            peers.pass(&there.life).await;
            given
        })
    }

    fn take(
        &self,
        _: MemberId,
        address: &str,
        request: TakeRequest,
    ) -> BoxFuture<'static, Result<(), Status>> {
        let (peers, address) = (self.clone(), address.to_owned());
        in_time(async move {
            let there = peers.reach(&address).await;
            let taken = there.exit.take(request);
            peers.pass(&there.life).await;
            taken
        })
    }
}
