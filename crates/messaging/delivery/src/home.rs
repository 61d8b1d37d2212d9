//! The interface through which a session submits its client's stanzas to its *home*, the actor of its account.
//!
//! The home of an account is the one place that, at any moment, sequences everything that the account
//! sends and everything addressed to it.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use rookery_stanza::payload::archive::ArchiveMetadata;
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{BareJid, ClientId, Jid, Stanza, StanzaError, StoredMessageId};

use crate::credit::FlowControlPermit;
use crate::session::{SessionDelivery, SessionDeliverySink, SessionId, SessionKey};

/// A client's request to bind a resource (RFC 6120 §7).
#[derive(Debug)]
pub struct BindRequest {
    /// The authenticated account.
    pub account: BareJid,
    /// The resource that the client asked for, not yet prepared; `None` lets the server choose.
    pub resource: Option<String>,
    /// The id of the session that requests the resource.
    pub session: SessionId,
    /// The handle through which the account's actor delivers stanzas to the session.
    pub port: Arc<dyn SessionDeliverySink>,
    /// Options of the bind request.
    pub params: BindParams,
}

/// Options of a Bind 2 request (XEP-0386 §"Performing the bind"). A plain RFC 6120 bind enables none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BindParams {
    /// When the client connected, in Unix milliseconds. `None` for a session that the server opens itself, which no
    /// revocation or ban affects. The time itself is not compared.
    pub connected_at: Option<u64>,
    /// The account's credential version when the client authenticated. The bind is refused if it has changed.
    pub credential_version: Option<u64>,
    /// The client's id, if known. Earlier sessions of the same client are closed.
    pub client: Option<ClientId>,
    /// Whether to enable message carbons (XEP-0280).
    pub carbons: bool,
    /// Whether the client catches up from the archive. If so, it gets the archive's metadata, and archived messages
    /// are not delivered to it as offline messages.
    pub archive: bool,
}

/// The result of a successful bind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoundResource {
    /// The full JID that was bound.
    pub jid: Jid,
    /// The archive's metadata at bind time. `None` if the client did not ask for it or nothing is archived.
    pub archive: Option<ArchiveMetadata>,
}

/// Why a resource was not bound; the error that the client gets (RFC 6120 §7.6, §7.7).
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot bind the resource: {0}")]
pub struct BindRefused(pub StanzaError);

/// Error: the actor that runs the account has a full mailbox. Holds the rejected batch, so that the
/// caller can retry.
#[derive(Debug)]
pub struct AccountMailboxFull<T>(pub T);

/// The interface through which sessions bind resources and submit stanzas to the actors of their accounts.
pub trait AccountActors: Send + Sync + fmt::Debug {
    /// The index of the worker thread that runs the actor, sessions and connections of `account`.
    fn arbiter(&self, account: &BareJid) -> usize;

    /// Whether `domain` is a MUC service of this server. Its rooms send their messages in the order
    /// of their stanza ids.
    fn has_rooms(&self, domain: &str) -> bool {
        let _ = domain;
        false
    }

    /// Whether the accounts of this host have archives (XEP-0313).
    fn has_archive(&self, host: &str) -> bool {
        let _ = host;
        false
    }

    /// Binds a resource. Resolves once no other session holds it.
    fn bind(&self, request: BindRequest) -> BoxFuture<'static, Result<BoundResource, BindRefused>>;

    /// Unbinds a resource. The account's actor notifies contacts and reroutes `undelivered`, the
    /// ordered deliveries that the client did not get.
    ///
    /// If the call is refused, the session stays bound and retries later.
    fn unbind(
        &self,
        session: &SessionKey,
        undelivered: Vec<SessionDelivery>,
    ) -> Result<(), AccountMailboxFull<Vec<SessionDelivery>>>;

    /// Submits a client's stanzas, in order, with `from` stamped. Stanzas without `to` are for the account itself.
    fn submit(
        &self,
        session: &SessionKey,
        batch: Vec<Stanza>,
        permit: FlowControlPermit,
    ) -> Result<(), AccountMailboxFull<Vec<Stanza>>>;

    /// Reports that the client has received these stored messages. `rows` are their ids, in delivery order.
    fn confirmed(
        &self,
        session: &SessionKey,
        rows: Vec<StoredMessageId>,
    ) -> Result<(), AccountMailboxFull<Vec<StoredMessageId>>>;

    /// Reports that the session has lost its connection and stays bound for resumption
    /// (XEP-0198 §5).
    ///
    /// `waiting` lists stored messages that are queued in the session, in order. The first call
    /// passes all that the client has not acknowledged. Each later call passes those queued since
    /// the previous call.
    fn detached(
        &self,
        session: &SessionKey,
        waiting: Vec<SessionDelivery>,
    ) -> Result<(), AccountMailboxFull<Vec<SessionDelivery>>>;

    /// Stops deliveries to a session that is about to move to another node.
    ///
    /// The account's actor confirms with [`SessionDeliverySink::suspended`]. If the move is
    /// cancelled, the session restarts deliveries by calling [`detached`](Self::detached) or
    /// [`connected`](Self::connected).
    fn suspend(&self, session: &SessionKey) -> Result<(), AccountMailboxFull<()>>;

    /// Reports that the client is connected, and whether it is active or inactive (XEP-0352). Called on resumption and
    /// on every state change.
    fn connected(
        &self,
        session: &SessionKey,
        state: ClientState,
    ) -> Result<(), AccountMailboxFull<()>>;
}
