//! The port through which the server reports events to the provider's service, and asks it for permission.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use rookery_stanza::{
    BareJid, Condition, Jid, Stanza, StanzaDedupId, StanzaError, StoredMessageId,
};

use crate::app_requests::{AppRequest, AppRequestKinds, RequestTarget};
use crate::session::SessionKey;
use crate::session_registry::ConnectionDetails;

/// A change that has taken effect. If it needs a store write, that write is durable.
#[derive(Debug)]
pub enum HookEvent {
    /// A client has bound a resource.
    Login(SessionKey, Box<ConnectionDetails>),
    /// A session has ended, and cannot be resumed.
    Logout(SessionKey),
    /// An account was created.
    AccountCreated(BareJid),
    /// An account was deleted.
    AccountDeleted(BareJid),
    /// An account was banned: until this Unix time in milliseconds, or permanently.
    AccountBanned(BareJid, Option<u64>),
    /// An administrator has lifted an account's ban.
    AccountUnbanned(BareJid),
    /// An account has a new password.
    PasswordChanged(BareJid),
    /// An administrator has added a host.
    HostAdded(String),
    /// An administrator has removed a host.
    HostRemoved(String),
    /// An account has accepted a message, or has sent one to a component or another server.
    Message(ReportedMessage),
    /// A stored message waits for an account that has no session to receive it.
    OfflineMessage(ReportedMessage),
    /// A message calls for a push notification. Has the number of the recipient's connected, available sessions.
    PendingMessage(ReportedMessage, usize),
    /// A detached session has ended while it was in rooms, so its client must wake up and rejoin them.
    SessionExpired(SessionKey),
    /// A user or another server has reported an address (XEP-0377).
    AbuseReported {
        /// The reporter's host, or the host that another server has written to.
        host: String,
        /// The account or server that reports.
        reporter: BareJid,
        /// The address as the reporter has named it.
        reported: Jid,
        /// `spam`, `abuse` or `other`.
        reason: &'static str,
    },
    /// A room has changed.
    Room(BareJid, RoomChange),
}

/// A message, with the ids by which a second report of it can be recognised.
#[derive(Debug)]
pub struct ReportedMessage {
    /// The message, as its sender addressed it.
    pub stanza: Stanza,
    /// The message's id in the recipient's message log, if it is stored there.
    pub row: Option<StoredMessageId>,
    /// The id that the message got when it entered the server, if any.
    pub ingress: Option<StanzaDedupId>,
}

/// An event in a room.
#[derive(Debug)]
pub enum RoomChange {
    /// The room was created with this owner.
    Created(Option<BareJid>),
    /// The room was destroyed.
    Destroyed,
    /// The room's configuration was submitted.
    Configured,
    /// The room's entry for a user was written. Has the name of the user's current affiliation.
    Affiliation(BareJid, &'static str),
    /// A client has joined with this nickname.
    Joined(Jid, String),
    /// A client has left or was removed.
    Left(Jid),
    /// The room has accepted a groupchat message.
    Message(ReportedMessage),
}

/// Permission for a message or a registration, or the error for the client.
pub type HookVerdict = Result<(), Box<StanzaError>>;

/// Permission for a stanza, with its replacement if the service has rewritten it; or the error for the sender.
pub type StanzaVerdict = Result<Option<Box<Stanza>>, Box<StanzaError>>;

/// The connection on which the stanzas of a check have arrived.
#[derive(Clone, Copy, Debug, Default)]
pub struct StanzaOrigin {
    /// Whether it is a stream from another server.
    pub is_remote: bool,
    /// The IP address of the client or server, if it is known.
    pub address: Option<IpAddr>,
}

/// Receives events and decides checks. No method blocks, and every future resolves within a few seconds.
pub trait HookHandler: Send + Sync + fmt::Debug {
    /// Whether events are wanted. Called for every message.
    fn wants_events(&self) -> bool;

    /// Takes an event.
    fn report(&self, event: HookEvent);

    /// Whether any of a client's stanzas needs a check. Called for every batch.
    fn needs_check(&self, stanzas: &[Stanza]) -> bool;

    /// Whether a stanza from another server may need a check. Called for every stanza.
    fn needs_incoming_check(&self, stanza: &Stanza) -> bool;

    /// Returns one verdict for each stanza, in order. Stanzas that need no check are allowed.
    fn check_stanzas(
        &self,
        stanzas: Vec<Stanza>,
        origin: StanzaOrigin,
    ) -> BoxFuture<'static, Vec<StanzaVerdict>>;

    /// The requests that a backend answers for this target.
    fn app_request_kinds(&self, _target: RequestTarget<'_>) -> AppRequestKinds {
        AppRequestKinds::default()
    }

    /// Whether a backend answers this IQ request.
    fn is_app_request(&self, _request: &Stanza, _target: RequestTarget<'_>) -> bool {
        false
    }

    /// Posts a request to its backend, and returns the IQ result or error for the client.
    fn answer(&self, request: AppRequest) -> BoxFuture<'static, Option<Stanza>> {
        ready(
            request
                .stanza
                .error_reply(&Condition::ServiceUnavailable.into()),
        )
        .boxed()
    }

    /// Decides whether the client at `address` may register `account`.
    fn check_registration(
        &self,
        account: BareJid,
        address: IpAddr,
    ) -> BoxFuture<'static, HookVerdict>;
}

/// A node's [`HookHandler`]. Cheap to clone. The default discards all events and allows everything.
#[derive(Clone, Debug, Default)]
pub struct Hooks(Option<Arc<dyn HookHandler>>);

impl Hooks {
    /// Wraps a handler.
    pub fn new(handler: Arc<dyn HookHandler>) -> Self {
        Self(Some(handler))
    }

    /// Whether events are wanted. Ask before building one on a hot path.
    #[inline]
    pub fn wants_events(&self) -> bool {
        self.0.as_ref().is_some_and(|it| it.wants_events())
    }

    /// Reports an event.
    pub fn report(&self, event: HookEvent) {
        if let Some(handler) = &self.0 {
            handler.report(event);
        }
    }

    /// See [`HookHandler::needs_check`].
    #[inline]
    pub fn needs_check(&self, stanzas: &[Stanza]) -> bool {
        self.0.as_ref().is_some_and(|it| it.needs_check(stanzas))
    }

    /// See [`HookHandler::needs_incoming_check`].
    #[inline]
    pub fn needs_incoming_check(&self, stanza: &Stanza) -> bool {
        self.0
            .as_ref()
            .is_some_and(|it| it.needs_incoming_check(stanza))
    }

    /// Like [`Self::check_stanzas_from`], for a caller that cannot apply a rewrite. A rewritten stanza is refused.
    pub fn check_stanzas(&self, stanzas: Vec<Stanza>) -> BoxFuture<'static, Vec<HookVerdict>> {
        let unchanged = |verdict: StanzaVerdict| {
            verdict?.map_or(Ok(()), |_| Err(Box::new(Condition::PolicyViolation.into())))
        };
        let verdicts = self.check_stanzas_from(stanzas, StanzaOrigin::default());
        (verdicts.map(move |it| it.into_iter().map(unchanged).collect())).boxed()
    }

    /// See [`HookHandler::check_stanzas`].
    pub fn check_stanzas_from(
        &self,
        stanzas: Vec<Stanza>,
        origin: StanzaOrigin,
    ) -> BoxFuture<'static, Vec<StanzaVerdict>> {
        match &self.0 {
            Some(handler) => handler.check_stanzas(stanzas, origin),
            None => ready(vec![Ok(None); stanzas.len()]).boxed(),
        }
    }

    /// See [`HookHandler::app_request_kinds`].
    pub fn app_request_kinds(&self, target: RequestTarget<'_>) -> AppRequestKinds {
        let handler = self.0.as_ref();
        handler.map_or_else(AppRequestKinds::default, |it| it.app_request_kinds(target))
    }

    /// See [`HookHandler::is_app_request`].
    pub fn is_app_request(&self, request: &Stanza, target: RequestTarget<'_>) -> bool {
        (self.0.as_ref()).is_some_and(|it| it.is_app_request(request, target))
    }

    /// See [`HookHandler::answer`].
    pub fn answer(&self, request: AppRequest) -> BoxFuture<'static, Option<Stanza>> {
        match &self.0 {
            Some(handler) => handler.answer(request),
            None => ready(
                request
                    .stanza
                    .error_reply(&Condition::ServiceUnavailable.into()),
            )
            .boxed(),
        }
    }

    /// See [`HookHandler::check_registration`].
    pub async fn check_registration(&self, account: BareJid, address: IpAddr) -> HookVerdict {
        match &self.0 {
            Some(handler) => handler.check_registration(account, address).await,
            None => Ok(()),
        }
    }
}
