//! The other nodes, as the sessions of this one see them: they come from there, and go there.
//!
//! Which node has a stream is not written anywhere: it is one of those where the account has sessions, which the routing table
//! says, and there are few.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all, ready, select};
use rookery_delivery::{
    HttpSessions, NodeId, Nodes as _, NotMoved, Peers, SessionId, SessionKey, SessionTransfer,
};
use rookery_routing::{Change, OnConflict, Outcome, Route, RunId, Standing};
use rookery_stanza::BareJid;
use rookery_wire::sessions::{GiveRequest, GiveResponse, Given, TakeRequest};
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::{ClusterView, named, run_of};
use crate::proposals::NotChanged;

/// How long a session is asked for that does not come at once, since it is on its way from somewhere to somewhere.
const PATIENCE: Duration = Duration::from_secs(10);

/// How long the table of this node may be behind, and a session on its way may be with nobody who is asked.
const DOUBT: Duration = Duration::from_secs(2);

/// How long a node that starts waits for other members to restore their sessions.
const RETURN_TIMEOUT: Duration = Duration::from_secs(10);

/// How soon it is asked for again.
const PAUSE: Duration = Duration::from_millis(50);

/// The other nodes, as the sessions of this one see them. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PeerSessions {
    pub(super) view: Arc<ClusterView>,
}

// === impl PeerSessions ===

impl PeerSessions {
    /// For the sessions of a node.
    pub fn new(view: Arc<ClusterView>) -> Self {
        Self { view }
    }

    /// Whether no other node serves.
    pub fn are_none(&self) -> bool {
        self.view.others().is_empty()
    }

    /// Has the run of a node answer a client whose session over HTTP is there; `None` if it is gone.
    pub async fn relay(&self, run: NodeId, request: Bytes) -> Option<Bytes> {
        let members = self.view.table.members();
        let id = members.owner(run_of(run)?)?;
        let address = Arc::clone(&members.get(id)?.address);
        let answer = self.view.peers.relay(id, &address, request).await;
        answer
            .inspect_err(|status| {
                tracing::debug!(node = id.0, %status, "a session over HTTP cannot be reached");
            })
            .ok()
    }

    /// These are the sessions of this node that are over HTTP.
    pub fn open_http(&self, over_http: Arc<dyn HttpSessions>) {
        self.view.exit.open_http(over_http);
    }

    /// This node, as the others know it.
    pub fn own(&self) -> NodeId {
        self.view.own()
    }

    /// Asks for a session until it comes or is known not to.
    async fn ask_all(self, account: BareJid, stream: String) -> Result<(), NotMoved> {
        let until = Instant::now() + PATIENCE;
        let (mut unknown_since, mut is_sure) = (None, false);
        loop {
            let routes = self.view.table.routes(&account);
            let mut nodes: Vec<RunId> = routes
                .iter()
                .map(Route::acting)
                .filter(|run| *run != self.view.run)
                .collect();
            nodes.sort_unstable();
            nodes.dedup();
            let asked = nodes
                .into_iter()
                .map(|run| self.ask(run, &account, &stream));
            let answers = join_all(asked).await;
            if answers.contains(&Ok(())) {
                return Ok(());
            }
            let is_over = |answer: &&Result<(), NotMoved>| matches!(answer, Err(NotMoved::Over(_)));
            if let Some(over) = answers.iter().find(is_over) {
                return *over;
            }
            let is_moving = answers.contains(&Err(NotMoved::Stays));
            if Instant::now() >= until {
                return Err(NotMoved::Stays);
            }
            if is_moving {
                unknown_since = None;
            } else if unknown_since.get_or_insert_with(Instant::now).elapsed() >= DOUBT
                || (routes.is_empty() && std::mem::replace(&mut is_sure, true))
            {
                return Err(NotMoved::Unknown);
            }
            sleep(PAUSE).await;
        }
    }

    /// Asks a node for a session. Who does not answer is asked again, as long as the table says that it is there.
    async fn ask(&self, run: RunId, account: &BareJid, stream: &str) -> Result<(), NotMoved> {
        let members = self.view.table.members();
        let id = members.owner(run).ok_or(NotMoved::Unknown)?;
        let address = members.get(id).map(|member| Arc::clone(&member.address));
        let address = address.ok_or(NotMoved::Unknown)?;
        let request = GiveRequest {
            account: account.to_string(),
            stream: stream.to_owned(),
        };
        let answer = self.view.peers.give(id, &address, request);
        let GiveResponse { given, handled } = answer.await.map_err(|status| {
            tracing::debug!(node = id.0, %status, "it is not known whether it has a session");
            NotMoved::Stays
        })?;
        match Given::try_from(given) {
            Ok(Given::Sent) => Ok(()),
            Ok(Given::Over) => Err(NotMoved::Over(handled)),
            Ok(Given::Stays) => Err(NotMoved::Stays),
            _ => Err(NotMoved::Unknown),
        }
    }

    /// Has a session live on another node from now on: that keeps it first, and the log says so then.
    async fn send(self, session: SessionKey, to: NodeId, written: Bytes) -> Result<(), NotMoved> {
        let ClusterView {
            table,
            proposals,
            peers,
            ..
        } = &*self.view;
        let named = named(&session).ok_or(NotMoved::Unknown)?;
        let run = run_of(to).ok_or(NotMoved::Stays)?;
        let member = table.members().owner(run).ok_or(NotMoved::Stays)?;
        let address = table
            .members()
            .get(member)
            .map(|it| Arc::clone(&it.address));
        let request = TakeRequest {
            jid: session.jid.to_string(),
            id: session.id.0,
            written,
        };
        let address = address.ok_or(NotMoved::Stays)?;
        // The session's home is paused meanwhile, so a node that has exited must not cost the timeout of the call.
        let ended = async {
            while table.members().is_alive(run) {
                sleep(PAUSE).await;
            }
            Err(Status::unavailable("its run has ended"))
        };
        let taken = select(peers.take(member, &address, request), Box::pin(ended));
        if let (Err(status), _) = taken.await.factor_first() {
            tracing::info!(session = %session.jid, %status, "another node does not take a session; it stays");
            return Err(NotMoved::Stays);
        }
        loop {
            let change = Change::Entrust(named.clone(), run);
            match proposals.change(change).await {
                Ok(Outcome::Done) => return Ok(()),
                // An earlier try has got into the log, and it has gone on from there or died with that node.
                Ok(_) if !self.lives_here(&session) => return Ok(()),
                Ok(_) | Err(NotChanged::Refused(_) | NotChanged::Stopped) => {
                    return Err(NotMoved::Stays);
                }
                // It may be in the log all the same.
                Err(NotChanged::Unknown(_)) => sleep(PAUSE).await,
            }
        }
    }

    fn lives_here(&self, session: &SessionKey) -> bool {
        let route = self.view.route(session);
        route.is_some_and(|route| route.acting() == self.view.run)
    }
}

impl Peers for PeerSessions {
    fn is_any_alive(&self) -> bool {
        !self.view.alive_peers().is_empty()
    }

    fn is_any_returning(&self) -> bool {
        let members = self.view.table.members();
        let mut others = members.iter().filter(|(id, _)| *id != self.view.own);
        others.any(|(_, member)| member.standing != Standing::Serving)
    }

    fn until_returned(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (table, until) = (&self.view.table, Instant::now() + RETURN_TIMEOUT);
            let mut absent: Vec<_> = table.members().iter().map(|(id, _)| id).collect();
            while Instant::now() < until {
                let members = table.members();
                absent.retain(|id| *id != self.view.own && members.serving().all(|it| it != *id));
                if absent.is_empty() {
                    return;
                }
                sleep(PAUSE).await;
            }
        })
    }

    fn is_home_here(&self, account: &BareJid) -> bool {
        self.view.home(account).is_none()
    }

    fn are_coming(&self) -> bool {
        let ClusterView {
            table, run, exit, ..
        } = &*self.view;
        let takes_more = table.members().takes_sessions(*run);
        let is_given = |(account, id): &(BareJid, SessionId)| {
            let is_here = |route: &Route| route.place.session == *id && route.acting() == *run;
            table.routes(account).iter().any(is_here)
        };
        exit.arriving
            .all()
            .iter()
            .any(|it| takes_more || is_given(it))
    }

    fn bring_back<'a>(&'a self, session: &'a SessionKey) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let Some(named) = named(session) else {
                return false;
            };
            let proposals = &self.view.proposals;
            let change = Change::Bind(named.clone(), OnConflict::Yield);
            let outcome = proposals.change(change).await;
            if let Err(error) = &outcome {
                tracing::warn!(session = %session.jid, %error, "the cluster does not take a session back");
                // It may be in the log all the same.
                proposals.tell(Change::Unbind(named));
            }
            matches!(outcome, Ok(Outcome::Done))
        })
    }
}

impl SessionTransfer for PeerSessions {
    fn fetch(&self, account: &BareJid, stream: &str) -> BoxFuture<'static, Result<(), NotMoved>> {
        let peer_sessions = self.clone();
        peer_sessions
            .ask_all(account.clone(), stream.to_owned())
            .boxed()
    }

    fn ready(&self, _: &BareJid, _: NodeId) -> BoxFuture<'static, Result<(), NotMoved>> {
        ready(Ok(())).boxed()
    }

    fn go(
        &self,
        session: &SessionKey,
        to: NodeId,
        written: Bytes,
    ) -> BoxFuture<'static, Result<(), NotMoved>> {
        self.clone().send(session.clone(), to, written).boxed()
    }
}
