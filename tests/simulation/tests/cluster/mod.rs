//! What joins several nodes: the log that they agree on, and the network between them. The rest is the server's own
//! (`rookery_cluster`).

mod agreed;
mod member;
mod network;

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_cluster::{
    AppliedEntry, ClusterView, ConflictPolicy, Forwarder, PeerSessions, Proposals, QueueLimits,
    SessionsService, ViewParts,
};
use rookery_delivery::{ClusterHandler, Services, SessionId};
use rookery_lifecycle::TaskScope;
use rookery_routing::{Command, MemberId};
use rookery_stanza::BareJid;
use rookery_telemetry::Registry;
use tokio::sync::mpsc;

use agreed::Agreed;
use member::Member;
use network::{Endpoint, Network};

use crate::history::History;
use crate::node::Life;

/// What outlives the runs of nodes.
#[derive(Debug)]
pub(crate) struct Cluster {
    history: Arc<History>,
    agreed: Arc<Agreed>,
    network: Arc<Network>,
    members: Vec<MemberId>,
}

/// A run of a node, among the others.
#[derive(Debug)]
pub(crate) struct Joined {
    pub(crate) view: Arc<ClusterView>,
    events: Mutex<Option<mpsc::Receiver<AppliedEntry>>>,
    member: Arc<Member>,
}

// === impl Cluster ===

impl Cluster {
    /// So many nodes have been admitted. None runs.
    pub(crate) fn new(history: &Arc<History>, nodes: usize) -> Arc<Self> {
        let agreed = Arc::<Agreed>::default();
        let members = (0..nodes).map(|node| agreed.admit(node)).collect();
        Arc::new(Self {
            history: Arc::clone(history),
            agreed,
            network: Arc::default(),
            members,
        })
    }

    /// A run of a node begins; its former one is over.
    pub(crate) fn join(
        &self,
        node: usize,
        life: &Arc<Life>,
        registry: &Registry,
        scope: &TaskScope,
    ) -> Joined {
        let id = self.members[node];
        let member = Member::register(&self.history, &self.agreed, life, (node, id));
        let (run, table) = (member.run, Arc::clone(&member.table));
        let peers = self.network.of(&self.history, life, node, run);
        let settings = if self.history.setup.is_narrow {
            QueueLimits {
                messages: 40,
                ..QueueLimits::default()
            }
        } else {
            QueueLimits::default()
        };
        let forwarder = Forwarder::new(
            settings,
            member.clone(),
            (run, peers.clone()),
            registry,
            scope,
        );
        let exit = SessionsService::default();
        let endpoint = Endpoint {
            life: Arc::clone(life),
            forwarder: forwarder.clone(),
            exit: exit.clone(),
        };
        self.network.connect(node, endpoint);
        let events = member.start(scope);
        let proposals = Proposals::start(member.clone(), run, scope).unwrap();
        let view = ClusterView::new(ViewParts {
            member: id,
            run,
            first_epoch: 0,
            table,
            forwarder,
            proposals,
            peers,
            exit,
        });
        Joined {
            view,
            events: Mutex::new(Some(events)),
            member,
        }
    }

    /// The others have given up the run that a node had, if that has not been replaced.
    pub(crate) fn give_up(&self, node: usize, joined: &Joined) {
        self.history
            .promises()
            .note(|| format!("node {node} is given up"));
        self.agreed.add(Command::Down(joined.member.run));
    }

    /// The sessions of an account that the agreed table has on living nodes.
    pub(crate) fn sessions(&self, account: &BareJid) -> Vec<SessionId> {
        let routes = self.agreed.table.routes(account).into_iter();
        routes.map(|route| route.place.session).collect()
    }

    /// A node takes what is new, or does not any more.
    pub(crate) fn serve(&self, node: usize, serves: bool) {
        let id = self.members[node];
        let command = if serves {
            Command::Serve(id)
        } else {
            Command::Drain(id)
        };
        self.agreed.add(command);
    }
}

// === impl Joined ===

impl Joined {
    /// The homes of the node take part.
    pub(crate) fn open(
        &self,
        homes: Arc<dyn ClusterHandler>,
        services: Services,
        scope: &TaskScope,
    ) {
        let events = self.events.lock().take().unwrap();
        let opened = (self.view).open(homes, services, events, scope);
        opened.unwrap();
    }

    /// The other nodes, as the sessions of this one see them.
    pub(crate) fn peer_sessions(&self) -> PeerSessions {
        PeerSessions::new(Arc::clone(&self.view))
    }
}

/// What happens when somebody wants the resource of another session.
pub(crate) const CONTEST: ConflictPolicy = ConflictPolicy::Displace;
