//! Moves sessions between this node and its peers.
//!
//! No index maps a stream id to its node. Instead, the few nodes on which the routing table shows sessions of the
//! account are asked.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all, ready, select};
use rookery_delivery::{
    ClusterPeerRouting as _, ClusterSessionRestore, ForwardedRequestHandler, NodeId, SessionId,
    SessionKey, SessionMoveError, SessionTransfer,
};
use rookery_routing::{
    BindConflictAction, MemberId, MemberState, NodeProcessId, RouteChange, RouteChangeOutcome,
    SessionRoute,
};
use rookery_stanza::BareJid;
use rookery_wire::sessions::{GiveRequest, GiveResponse, Given, RelayRequest, TakeRequest};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;

use super::service::ADMINISTRATION;
use super::{ClusterRouter, node_id, run_of, session_name};
use crate::proposals::RouteChangeError;

/// How long to keep asking for a session that is moving between nodes.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to retry when no node knows the session: the local table may lag, or the session may be in transit.
const UNKNOWN_SESSION_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a starting node waits for the other members to restore their saved sessions and start serving.
const RETURN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a node may take to answer an administration request.
const ADMINISTRATION_TIMEOUT: Duration = Duration::from_secs(3);

/// Pause between retries and polls while this node waits for a session transfer or another node.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The pause between requests for one session grows to this, so that waiting clients do not overload a slow node.
const MAX_RETRY_INTERVAL: Duration = Duration::from_millis(800);

/// Session transfer to and from the other nodes. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ClusterSessionTransfer {
    pub(super) view: Arc<ClusterRouter>,
}

// === impl ClusterSessionTransfer ===

impl ClusterSessionTransfer {
    /// Creates the session transfer handle from a node's cluster view.
    pub fn new(view: Arc<ClusterRouter>) -> Self {
        Self { view }
    }

    /// Whether no other node serves clients, so that this node's sessions have nowhere to move.
    pub fn is_only_serving_node(&self) -> bool {
        self.view.others().is_empty()
    }

    /// Forwards a client's HTTP request to the node that hosts its BOSH session; `None` if that node is unreachable.
    pub async fn relay(&self, run: NodeId, request: Bytes) -> Option<Bytes> {
        let request = RelayRequest {
            body: request,
            service: String::new(),
        };
        // A CA rotation breaks the connections between nodes. Repeating a request is safe (XEP-0124 §14.3).
        match self.view.relay(run, request.clone()).await {
            None => self.view.relay(run, request).await,
            answer => answer,
        }
    }

    /// Registers this node's BOSH sessions, so that other nodes can forward HTTP requests to them.
    pub fn open_http(&self, over_http: Arc<dyn ForwardedRequestHandler>) {
        self.view.sessions_service.open_http(over_http);
    }

    /// Registers the handler of the other nodes' administration requests.
    pub fn open_administration(&self, handler: Arc<dyn ForwardedRequestHandler>) {
        if self
            .view
            .sessions_service
            .administration
            .set(handler)
            .is_err()
        {
            tracing::error!(
                "bug: the administration handler was given to the cluster twice; the second is ignored"
            );
        }
    }

    /// Sends an administration request to all other running nodes. Returns each one's answer, or `None` if it gave
    /// none in time.
    pub async fn ask_all(&self, request: Bytes) -> Vec<(MemberId, Option<Bytes>)> {
        let members = self.view.table.members();
        let others = members.iter().filter(|(id, _)| *id != self.view.own);
        let calls = others.filter_map(|(id, _)| {
            let call =
                self.view
                    .call_service(node_id(members.run(id)?), ADMINISTRATION, request.clone());
            Some(
                timeout(ADMINISTRATION_TIMEOUT, call)
                    .map(move |answer| (id, answer.ok().flatten())),
            )
        });
        join_all(calls.collect::<Vec<_>>()).await
    }

    /// The id by which the other nodes know this node.
    pub fn own(&self) -> NodeId {
        self.view.own_id()
    }

    /// Asks the peers for a session that a client wants to resume, until one sends it or retrying is pointless.
    async fn fetch_from_peers(
        self,
        account: BareJid,
        stream: String,
    ) -> Result<(), SessionMoveError> {
        let until = Instant::now() + FETCH_TIMEOUT;
        let (mut unknown_since, mut is_sure) = (None, false);
        let mut pause = RETRY_INTERVAL;
        loop {
            let routes = self.view.table.routes(&account);
            let mut nodes: Vec<NodeProcessId> = routes
                .iter()
                .map(SessionRoute::hosting_run)
                .filter(|run| *run != self.view.run)
                .collect();
            nodes.sort_unstable();
            nodes.dedup();
            let asked = nodes
                .into_iter()
                .map(|run| self.fetch_from_node(run, &account, &stream, until));
            let answers = join_all(asked).await;
            if answers.contains(&Ok(())) {
                return Ok(());
            }
            let is_over = |answer: &&Result<(), SessionMoveError>| {
                matches!(answer, Err(SessionMoveError::Expired(_)))
            };
            if let Some(over) = answers.iter().find(is_over) {
                return *over;
            }
            // The other nodes no longer know a session that they have sent here, and that is not restored yet.
            let is_moving = answers.contains(&Err(SessionMoveError::NotMoved))
                || (self.view.sessions_service).is_arriving(&account, &self.view.table);
            if Instant::now() >= until {
                return Err(SessionMoveError::NotMoved);
            }
            if is_moving {
                unknown_since = None;
            } else if unknown_since.get_or_insert_with(Instant::now).elapsed()
                >= UNKNOWN_SESSION_TIMEOUT
                || (routes.is_empty() && std::mem::replace(&mut is_sure, true))
            {
                return Err(SessionMoveError::Unknown);
            }
            sleep(pause).await;
            pause = MAX_RETRY_INTERVAL.min(pause * 2);
        }
    }

    /// Asks one node to transfer a session to this node. A failed RPC is reported as retryable,
    /// unless that node is no longer in the routing table.
    async fn fetch_from_node(
        &self,
        run: NodeProcessId,
        account: &BareJid,
        stream: &str,
        until: Instant,
    ) -> Result<(), SessionMoveError> {
        let members = self.view.table.members();
        let id = members.owner(run).ok_or(SessionMoveError::Unknown)?;
        let address = members.get(id).map(|member| Arc::clone(&member.address));
        let address = address.ok_or(SessionMoveError::Unknown)?;
        let request = GiveRequest {
            account: account.to_string(),
            stream: stream.to_owned(),
        };
        let answer = self.view.peers.request_session(id, &address, request);
        let answer = self.while_alive(run, answer);
        let GiveResponse {
            given,
            handled,
            table,
        } = answer.await.map_err(|status| {
            tracing::debug!(node = id.0, %status, "cannot ask another node to hand over a session");
            SessionMoveError::NotMoved
        })?;
        match Given::try_from(given) {
            Ok(Given::Sent) => Ok(()),
            Ok(Given::Over) => Err(SessionMoveError::Expired(handled)),
            Ok(Given::Stays) => Err(SessionMoveError::NotMoved),
            _ => {
                // That node may have sent the session away in a log entry that this node has not applied yet.
                let applied = timeout_at(until, self.view.forwarder.until_applied(table));
                applied.await.map_err(|_| SessionMoveError::NotMoved)?;
                Err(SessionMoveError::Unknown)
            }
        }
    }

    /// Moves a session to another node: sends its saved state first, then commits the move to the log.
    async fn send(
        self,
        session: SessionKey,
        to: NodeId,
        written: Bytes,
    ) -> Result<(), SessionMoveError> {
        let ClusterRouter {
            table,
            proposals,
            peers,
            ..
        } = &*self.view;
        let named = session_name(&session).ok_or(SessionMoveError::Unknown)?;
        let run = run_of(to).ok_or(SessionMoveError::NotMoved)?;
        let member = table
            .members()
            .owner(run)
            .ok_or(SessionMoveError::NotMoved)?;
        let address = table
            .members()
            .get(member)
            .map(|it| Arc::clone(&it.address));
        let request = TakeRequest {
            jid: session.jid.to_string(),
            id: session.id.0,
            written,
        };
        let address = address.ok_or(SessionMoveError::NotMoved)?;
        let taken = peers.send_session(member, &address, request);
        if let Err(status) = self.while_alive(run, taken).await {
            tracing::info!(
                session = %session.jid,
                %status,
                "cannot move a session: the other node did not accept it; the session stays on this node"
            );
            return Err(SessionMoveError::NotMoved);
        }
        loop {
            let change = RouteChange::MoveSession(named.clone(), run);
            match proposals.change(change).await {
                Ok(RouteChangeOutcome::Done) => return Ok(()),
                // This attempt failed, but the session is no longer on this node, so an earlier
                // attempt must have succeeded. Since then, the session has moved again or its new
                // node has died.
                Ok(_) if !self.is_hosted_here(&session) => return Ok(()),
                Ok(_) | Err(RouteChangeError::Refused(_) | RouteChangeError::Stopped) => {
                    return Err(SessionMoveError::NotMoved);
                }
                // The move may have been committed despite the error, so retry until the result is known.
                Err(RouteChangeError::Unknown(_)) => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    /// Abandons an RPC once its node is declared dead, because a client or a paused account waits for the result.
    async fn while_alive<T>(
        &self,
        run: NodeProcessId,
        call: BoxFuture<'_, Result<T, Status>>,
    ) -> Result<T, Status> {
        let died = async {
            while self.view.table.members().is_alive(run) {
                sleep(RETRY_INTERVAL).await;
            }
            Err(Status::unavailable("the node was declared dead"))
        };
        select(call, Box::pin(died)).await.factor_first().0
    }

    fn is_hosted_here(&self, session: &SessionKey) -> bool {
        let route = self.view.route(session);
        route.is_some_and(|route| route.hosting_run() == self.view.run)
    }
}

impl ClusterSessionRestore for ClusterSessionTransfer {
    fn are_queues_empty(&self) -> bool {
        self.view.forwarder.are_empty()
    }

    fn flush(&self) -> BoxFuture<'_, ()> {
        let peers = self.view.alive_peers();
        Box::pin((self.view.forwarder).flush(peers, || self.is_only_serving_node()))
    }

    fn stop_receiving(&self) {
        self.view.forwarder.stop_receiving();
    }

    fn stop_acknowledging(&self) {
        self.view.forwarder.stop_acknowledging();
    }

    fn is_any_alive(&self) -> bool {
        !self.view.alive_peers().is_empty()
    }

    fn is_any_returning(&self) -> bool {
        let members = self.view.table.members();
        let mut others = members.iter().filter(|(id, _)| *id != self.view.own);
        others.any(|(_, member)| member.state != MemberState::Serving)
    }

    fn until_returned(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (table, until) = (&self.view.table, Instant::now() + RETURN_TIMEOUT);
            let mut absent: Vec<_> = table.members().iter().map(|(id, _)| id).collect();
            while Instant::now() < until {
                let members = table.members();
                // Stop waiting for a member once it serves clients. Also stop if it started after this node and is
                // already draining: it may have served briefly between two polls.
                let has_returned = |id| {
                    let is_new = members.run(id) > Some(self.view.run);
                    let is_draining = members
                        .get(id)
                        .is_some_and(|it| it.state == MemberState::Draining);
                    is_new && is_draining || members.serving().any(|it| it == id)
                };
                absent.retain(|id| *id != self.view.own && !has_returned(*id));
                if absent.is_empty() {
                    return;
                }
                sleep(RETRY_INTERVAL).await;
            }
        })
    }

    fn is_home_here(&self, account: &BareJid) -> bool {
        self.view.home(account).is_none()
    }

    fn has_incoming_sessions(&self) -> bool {
        let ClusterRouter {
            table,
            run,
            sessions_service: exit,
            ..
        } = &*self.view;
        let takes_more = table.members().accepts_sessions(*run);
        let is_given = |(account, id): &(BareJid, SessionId)| {
            let is_here = |route: &SessionRoute| {
                route.session_ref.session == *id && route.hosting_run() == *run
            };
            table.routes(account).iter().any(is_here)
        };
        exit.arriving
            .all()
            .iter()
            .any(|it| takes_more || is_given(it))
    }

    fn claim_restored<'a>(&'a self, session: &'a SessionKey) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let Some(named) = session_name(session) else {
                return false;
            };
            let proposals = &self.view.proposals;
            let change = RouteChange::Bind(named.clone(), BindConflictAction::Yield);
            let outcome = proposals.change(change).await;
            if let Err(error) = &outcome {
                tracing::warn!(session = %session.jid, %error, "cannot register a session saved at shutdown with the cluster; its client must log in again");
                // The bind may have been committed despite the error, so release the resource.
                proposals.propose_in_background(RouteChange::Unbind(named));
            }
            matches!(outcome, Ok(RouteChangeOutcome::Done))
        })
    }
}

impl SessionTransfer for ClusterSessionTransfer {
    fn fetch(
        &self,
        account: &BareJid,
        stream: &str,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>> {
        let peer_sessions = self.clone();
        peer_sessions
            .fetch_from_peers(account.clone(), stream.to_owned())
            .boxed()
    }

    fn ready(&self, _: &BareJid, _: NodeId) -> BoxFuture<'static, Result<(), SessionMoveError>> {
        ready(Ok(())).boxed()
    }

    fn transfer(
        &self,
        session: &SessionKey,
        to: NodeId,
        written: Bytes,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>> {
        self.clone().send(session.clone(), to, written).boxed()
    }
}
