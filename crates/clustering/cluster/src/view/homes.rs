//! Connects this node's sessions to the actor that handles their account's stanzas (its *home*), on any node.
//!
//! A session calls a local actor (a *shard*; there is one per worker thread), which forwards the call to the home. Only
//! resource binding goes through the Raft log first (RFC 6120 §7.7.2.2). Log order decides which session gets a
//! contested resource, and the old session stops before the new one starts.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_delivery::{
    AccountActors, AccountMailboxFull, BindRefused, BindRequest, BoundResource, FlowControlPermit,
    SessionCloseReason, SessionDelivery, SessionKey,
};
use rookery_lifecycle::TaskScope;
use rookery_routing::{BindConflictAction, RouteChange, RouteChangeOutcome};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{
    BareJid, Condition, Jid, Stanza, StanzaError, StanzaErrorType, StoredMessageId,
};
use rookery_telemetry::span;
use tokio::sync::oneshot;

use super::{ClusterRouter, session_name};
use crate::proposals::RouteChangeError;

/// Delay before retrying an unbind that the account's actor refused because its mailbox was full.
const RETRY_INTERVAL: std::time::Duration = std::time::Duration::from_millis(20);
/// How long a resource bind waits for the cluster to grant the resource. Short enough that the client gets an error,
/// and can retry, before its stream times out.
const BIND_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(15);

/// What happens when a client asks for a resource that another session has (RFC 6120 §7.7.2.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceConflictPolicy {
    /// The old session is closed, and the new session gets the resource.
    Displace,
    /// The new session's bind is refused with a conflict error.
    Refuse,
    /// The new session gets a random resource instead.
    Rename,
}

/// Lets this node's sessions reach the actor of their account, on whichever node it runs.
#[derive(Clone, Debug)]
pub struct ClusterSessionBinder {
    view: Arc<ClusterRouter>,
    /// Access to the accounts' actors. A call for an account on another node is forwarded there.
    shards: Arc<dyn AccountActors>,
    conflict_policy: ResourceConflictPolicy,
    scope: TaskScope,
}

// === impl ClusterSessionBinder ===

impl ClusterSessionBinder {
    /// Wraps this node's account actors (`shards`) so that resource binds go through the Raft log.
    ///
    /// Binds run on tasks of `scope`, and complete even if the client disconnects.
    pub fn new(
        view: Arc<ClusterRouter>,
        shards: Arc<dyn AccountActors>,
        contest: ResourceConflictPolicy,
        scope: TaskScope,
    ) -> Self {
        Self {
            view,
            shards,
            conflict_policy: contest,
            scope,
        }
    }

    /// Claims the resource through the Raft log, then asks the account's actor to bind it.
    async fn claim_and_bind(&self, mut request: BindRequest) -> Result<BoundResource, StanzaError> {
        let key = self.claim_resource(&request).await?;
        let resource = key.jid.resource().unwrap_or_default();
        request.resource = Some(resource.to_owned());
        let port = Arc::clone(&request.port);
        let bound = self.shards.bind(request).await;
        if bound.is_err() {
            self.release_resource(&key);
        } else if self.view.displaced_ref(&key).is_some() {
            // A newer session has claimed this resource. Close this session directly, because the account's actor
            // ignores a close request that arrives before the bind.
            port.close(SessionCloseReason::Conflict);
        }
        bound.map_err(|BindRefused(error)| error)
    }

    /// Proposes the bind, and waits until no other session holds the resource.
    async fn claim_resource(&self, request: &BindRequest) -> Result<SessionKey, StanzaError> {
        let id = request.session;
        let mut jid = match request.resource.as_deref() {
            // RFC 6120 §7.7.2.1: a resource that is empty or violates RFC 7622 is a bad request.
            Some(resource) => (request.account.with_resource(resource))
                .map_err(|_| StanzaError::from(Condition::BadRequest))?,
            None => random_resource(&request.account)?,
        };
        loop {
            let key = SessionKey { jid, id };
            let conflict = match self.conflict_policy {
                ResourceConflictPolicy::Displace => BindConflictAction::Displace,
                ResourceConflictPolicy::Refuse | ResourceConflictPolicy::Rename => {
                    BindConflictAction::Yield
                }
            };
            let waited = self.view.pending_binds.register(&key);
            let outcome = self.propose(&key, conflict).await;
            if !matches!(outcome, Ok(RouteChangeOutcome::Pending(_))) {
                self.view.pending_binds.cancel(id);
            }
            match outcome {
                Ok(RouteChangeOutcome::Done) => return Ok(key),
                Ok(RouteChangeOutcome::Pending(_)) if waited.await == Ok(true) => return Ok(key),
                Ok(RouteChangeOutcome::Conflict(_))
                    if self.conflict_policy == ResourceConflictPolicy::Rename =>
                {
                    jid = random_resource(&request.account)?;
                }
                Ok(it @ (RouteChangeOutcome::Pending(_) | RouteChangeOutcome::Conflict(_))) => {
                    if let RouteChangeOutcome::Pending(_) = it {
                        // If the bind timed out, the routing table may still list this session as
                        // waiting for the resource. Remove that entry.
                        self.release_resource(&key);
                    }
                    // RFC 6120 §7.7.2.2: another session keeps the resource.
                    return Err(
                        StanzaError::new(Condition::Conflict).with_type(StanzaErrorType::Modify)
                    );
                }
                Ok(_) => return Err(Condition::ResourceConstraint.into()), // §7.6.2.1
                Err(error) => {
                    tracing::warn!(
                        account = %request.account,
                        %error,
                        "a client's login fails: the cluster did not confirm its resource binding"
                    );
                    // The bind may have been committed despite the error, so release the resource.
                    self.release_resource(&key);
                    return Err(Condition::ResourceConstraint.into());
                }
            }
        }
    }

    async fn propose(
        &self,
        key: &SessionKey,
        conflict: BindConflictAction,
    ) -> Result<RouteChangeOutcome, RouteChangeError> {
        match session_name(key) {
            Some(named) => {
                let change = RouteChange::Bind(named, conflict);
                self.view.proposals.change(change).await
            }
            None => Ok(RouteChangeOutcome::Unknown),
        }
    }

    fn release_resource(&self, key: &SessionKey) {
        if let Some(named) = session_name(key) {
            self.view
                .proposals
                .propose_in_background(RouteChange::Unbind(named));
        }
    }
}

/// An unguessable resource of 128 random bits (RFC 6120 §7.5, §7.6).
fn random_resource(account: &BareJid) -> Result<Jid, StanzaError> {
    let failed = || StanzaError::from(Condition::InternalServerError);
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|_| failed())?;
    let resource = format!("{:032x}", u128::from_be_bytes(bytes));
    account.with_resource(&resource).map_err(|_| failed())
}

impl AccountActors for ClusterSessionBinder {
    fn has_archive(&self, host: &str) -> bool {
        self.shards.has_archive(host)
    }

    fn has_rooms(&self, domain: &str) -> bool {
        self.shards.has_rooms(domain)
    }

    fn arbiter(&self, account: &BareJid) -> usize {
        self.shards.arbiter(account)
    }

    fn bind(&self, request: BindRequest) -> BoxFuture<'static, Result<BoundResource, BindRefused>> {
        let busy = || BindRefused(Condition::ResourceConstraint.into());
        let (answer, answered) = oneshot::channel();
        let (sessions, session) = (self.clone(), request.session);
        let view = Arc::clone(&self.view);
        let bind = async move {
            let bound = sessions.claim_and_bind(request).await.map_err(BindRefused);
            let Err(Ok(BoundResource { jid, .. })) = answer.send(bound) else {
                return;
            };
            // The client disconnected before the bind completed, so unbind the resource again.
            let key = SessionKey { jid, id: session };
            while sessions.shards.unbind(&key, Vec::new()).is_err() {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        let bind = span::instrument(span::current().as_ref(), bind);
        let spawned = self.scope.spawn("bind", bind);
        async move {
            spawned.map_err(|_| busy())?;
            if let Ok(Ok(bound)) = tokio::time::timeout(BIND_TIMEOUT, answered).await {
                return bound;
            }
            // The bind timed out, so cancel it. The old session then keeps the resource. If the
            // cluster still grants it to the new session, it is released again.
            view.pending_binds.cancel(session);
            Err(busy())
        }
        .boxed()
    }

    fn unbind(
        &self,
        session: &SessionKey,
        undelivered: Vec<SessionDelivery>,
    ) -> Result<(), AccountMailboxFull<Vec<SessionDelivery>>> {
        self.shards.unbind(session, undelivered)
    }

    fn submit(
        &self,
        session: &SessionKey,
        batch: Vec<Stanza>,
        permit: FlowControlPermit,
    ) -> Result<(), AccountMailboxFull<Vec<Stanza>>> {
        self.shards.submit(session, batch, permit)
    }

    fn confirmed(
        &self,
        session: &SessionKey,
        rows: Vec<StoredMessageId>,
    ) -> Result<(), AccountMailboxFull<Vec<StoredMessageId>>> {
        self.shards.confirmed(session, rows)
    }

    fn detached(
        &self,
        session: &SessionKey,
        waiting: Vec<SessionDelivery>,
    ) -> Result<(), AccountMailboxFull<Vec<SessionDelivery>>> {
        self.shards.detached(session, waiting)
    }

    fn connected(
        &self,
        session: &SessionKey,
        state: ClientState,
    ) -> Result<(), AccountMailboxFull<()>> {
        self.shards.connected(session, state)
    }

    fn suspend(&self, session: &SessionKey) -> Result<(), AccountMailboxFull<()>> {
        self.shards.suspend(session)
    }
}
