//! The output of an account's state machine: actions to perform (*effects*), store writes, and their order (*steps*).

use std::fmt;

use futures_util::future::BoxFuture;
use rookery_archive::followers::UnreadQuery;
use rookery_delivery::{
    BoundResource, ExceededLimit, HookEvent, SessionCloseReason, SessionDelivery, SessionId,
    SessionKey,
};
use rookery_extension::{IqAnswerWithActions, ResultMessageStream};
use rookery_stanza::payload::archive::ArchiveMetadata;
use rookery_stanza::{Condition, Jid, Stanza, StanzaError, StanzaType, StoredMessageId};
use rookery_storage::message_log::StanzaDedupId;
use rookery_storage::{AccountRecordUpdate, RosterUpdate};
use rookery_xml::Element;

use super::input::{AccountInput, messages};
use super::store_requests::{OfflineMessagesRequest, PendingMessageAppend};
use crate::labels::{RoutingOutcome as Counted, SessionStateLabel};

/// The result of an IQ request: the payload of the answer, if it has one, or an error.
pub type IqReplyPayload = Result<Option<Element>, StanzaError>;

/// An action, such as delivering a stanza, that an account's state machine asks the actor that runs it to perform.
pub enum AccountEffect {
    /// Deliver a stanza to a session of the account.
    Deliver(SessionId, SessionDelivery),
    /// Send a stanza to the address in its `to`.
    Route(Stanza),
    /// Forward the account's message to its recipient, with an id for deduplication.
    Forward(Stanza, StanzaDedupId),
    /// Send a session's presence to a service such as a room. The id lets the service tell this session from a later
    /// one with the same JID, and recognise a resent join.
    SendSessionPresence(Stanza, StanzaDedupId),
    /// Send a copy of one stanza to each of several addresses.
    FanOut {
        /// The stanza; its `to` is replaced.
        stanza: Stanza,
        /// The recipients of the stanza.
        to: Vec<Jid>,
    },
    /// Send a presence probe to several accounts.
    Probe {
        /// The full JID of the resource that sends the probe.
        from: Jid,
        /// The accounts to probe.
        to: Vec<Jid>,
    },
    /// Bounce a message to a nonexistent account, if its sender may learn that (RFC 6121 §8.5.1).
    BounceUnknownAccount(Stanza),
    /// Return a stanza to its sender with an error.
    Bounce(Stanza, Box<StanzaError>),
    /// Bounce a stanza to the session that sent it, bypassing the inbound filters.
    Return(SessionId, Stanza, Box<StanzaError>),
    /// Answer this request when the future is ready.
    AnswerLater(Box<Stanza>, BoxFuture<'static, IqReplyPayload>),
    /// Stream the result messages of a query to the session that sent this IQ request, then answer the request.
    Results(Box<Stanza>, ResultMessageStream),
    /// Count in the metrics that the server has accepted a message for delivery.
    Accepted,
    /// Count a stanza of this kind in the metrics as delivered, stored, bounced or dropped.
    Settled(StanzaType, Counted),
    /// Count a stored message as lost, because it could not be parsed.
    Unreadable,
    /// Count a message that was forwarded, but could not be written to its sender's archive.
    ArchiveCopyLost(Stanza),
    /// Record in the message log that a client has received the messages with these ids.
    Confirm(Vec<StoredMessageId>),
    /// Count in the metrics that a stanza or request was refused because it exceeded the given limit.
    Limited(ExceededLimit),
    /// Answer a session's request to bind a resource.
    Bound(SessionId, Result<BoundResource, Box<StanzaError>>),
    /// Put this input back at the front of the account's queue, to be handled a second time. If the
    /// account has moved meanwhile, its new node handles the input.
    Redo(Box<AccountInput>),
    /// Ask a session to end.
    Close(SessionId, SessionCloseReason),
    /// Ask all sessions of the account to end, and reload the account from the store.
    End(SessionCloseReason),
    /// Load the account again before its next input, because its credential version or ban has changed.
    Reload,
    /// Start the timer after which the account stores its positions in rooms, and repeats a failed read of their logs.
    StartRoomsTimer,
    /// Count push notifications that are given up, because their services have not taken them.
    NotificationsAbandoned(usize),
    /// Start the timer after which a closing session is unbound by force.
    Expire(SessionId),
    /// Record that a session has become active, inactive or detached.
    State(SessionId, SessionStateLabel),
    /// Confirm to a session that is moving to another node that deliveries to it are paused.
    Suspended(SessionId),
    /// Remove a session that is no longer bound, and free its resource.
    Forget(SessionId),
    /// The account got its first session (`true`) or lost its last (`false`).
    Online(bool),
    /// Report an event to the hooks.
    Report(Box<HookEvent>),
    /// Record a message's fate and its reason in the traces.
    Trace(Box<(Stanza, rookery_delivery::MessageFate, String)>),
}

/// An ordered list of the actions, such as deliveries, that an account's state machine has requested.
#[derive(Debug, Default)]
pub struct AccountEffects(pub Vec<AccountEffect>);

/// A store operation of an account, with the actions to perform if it succeeds, is refused or fails.
#[derive(Debug)]
pub struct StoreOperationWithEffects {
    /// The store operation to run.
    pub(crate) change: AccountStoreOperation,
    /// The actions to perform once the write is durable.
    pub on_success: AccountEffects,
    /// The actions to perform if the store refuses the write: a quota is exceeded, or the account does not exist.
    pub on_refusal: AccountEffects,
    /// The actions to perform if the store fails.
    pub on_failure: AccountEffects,
}

/// A store operation of an account.
#[derive(Debug)]
pub(crate) enum AccountStoreOperation {
    /// Change the roster.
    Roster(Box<RosterUpdate>),
    /// Update the records that features keep for the account.
    Data(Box<AccountRecordUpdate>),
    /// Run the handler of an IQ request that needs the store.
    FeatureRequest(PendingFeatureIq),
    /// Append a message to the account's message log.
    Append(Box<PendingMessageAppend>),
    /// Read a page of stored messages that no client has confirmed, starting after this id.
    Read(Option<StoredMessageId>),
    /// Read a page of unread messages from the logs of subscribed rooms.
    ReadRooms(Box<UnreadQuery>),
    /// Wait until the message log has recorded all messages that clients have confirmed so far.
    AwaitConfirmations(SessionId),
    /// Read the archive's range and the undelivered messages, for a session that has just bound (XEP-0386).
    SummarizeLog(SessionKey),
    /// Summarise the message log for a request about offline messages (XEP-0013).
    Offline(OfflineMessagesRequest),
}

/// An IQ request whose handler needs the store.
pub(crate) struct PendingFeatureIq {
    /// The IQ request to answer.
    pub(crate) request: Box<Stanza>,
    /// The future of the IQ handler; `None` once the store job that runs it has started.
    pub(crate) outcome: Option<BoxFuture<'static, IqAnswerWithActions>>,
}

/// The result of handling one input of an account: actions to perform at once, and store writes with the actions that
/// must wait for them.
#[derive(Debug, Default)]
pub struct AccountInputOutcome {
    /// The actions that do not have to wait for any of the store writes in `writes`.
    pub effects: AccountEffects,
    /// The store writes in order, each with the actions that follow it.
    pub writes: Vec<(StoreOperationWithEffects, AccountEffects)>,
    /// A copy of the message that was just handled, in case it must be handled again. Kept only if
    /// the message caused no store write.
    ///
    /// An earlier message's write may still be rejected because another node has taken over the
    /// account. That node then handles both messages again, in order.
    pub(crate) redo: Option<Box<AccountInput>>,
}

// === impl AccountEffects ===

impl AccountEffects {
    pub(crate) fn push(&mut self, effect: AccountEffect) {
        self.0.push(effect);
    }

    pub(crate) fn route(&mut self, stanza: Stanza) {
        self.push(AccountEffect::Route(stanza));
    }

    pub(crate) fn forward(&mut self, message: Stanza, ingress: StanzaDedupId) {
        self.push(AccountEffect::Forward(message, ingress));
    }

    /// Answers a bind request with success.
    pub(crate) fn bound(&mut self, session: SessionKey, archive: Option<ArchiveMetadata>) {
        let SessionKey { jid, id } = session;
        self.push(AccountEffect::Bound(id, Ok(BoundResource { jid, archive })));
    }

    /// Whether any of the actions sends a stanza to another address.
    fn sends(&self) -> bool {
        self.0.iter().any(AccountEffect::sends)
    }

    /// Bounces a stanza. The caller need not check whether the stanza may be answered with an error: that is done when
    /// the action is performed.
    pub(crate) fn bounce(&mut self, stanza: Stanza, error: impl Into<StanzaError>) {
        self.push(AccountEffect::Bounce(stanza, Box::new(error.into())));
    }

    /// Bounces a stanza with `resource-constraint` because it exceeds `limit`, and counts the refusal.
    pub(crate) fn over_limit(&mut self, limit: ExceededLimit, stanza: Stanza) {
        self.push(AccountEffect::Limited(limit));
        self.bounce(stanza, Condition::ResourceConstraint);
    }

    pub(crate) fn settled(&mut self, kind: StanzaType, outcome: Counted) {
        self.push(AccountEffect::Settled(kind, outcome));
    }

    /// Counts the stanza as dropped.
    pub(crate) fn ignore(&mut self, stanza: &Stanza) {
        self.settled(stanza.kind, Counted::Dropped);
    }

    /// Answers a request with a result or an error.
    pub fn answer(&mut self, request: Stanza, answer: IqReplyPayload) {
        match answer {
            Ok(payload) => {
                self.settled(request.kind, Counted::Local);
                self.route(request.result_reply(payload));
            }
            Err(error) => self.bounce(request, error),
        }
    }
}

// === impl StoreOperationWithEffects ===

impl StoreOperationWithEffects {
    /// Wraps a store operation that has no actions to perform afterwards.
    pub(crate) fn new(change: AccountStoreOperation) -> Self {
        Self {
            change,
            on_success: AccountEffects::default(),
            on_refusal: AccountEffects::default(),
            on_failure: AccountEffects::default(),
        }
    }

    /// Creates the store operation that runs a feature's IQ handler. The request bounces if the
    /// operation fails.
    pub(crate) fn for_feature_request(
        request: Stanza,
        outcome: BoxFuture<'static, IqAnswerWithActions>,
    ) -> Self {
        let write = Self::new(AccountStoreOperation::FeatureRequest(PendingFeatureIq {
            request: Box::new(request.clone()),
            outcome: Some(outcome),
        }));
        write.or_bounce(request, Condition::ResourceConstraint)
    }

    /// Returns the actions to perform if the write failed or was never started.
    pub fn into_failed(self) -> AccountEffects {
        let mut failed = self.on_failure;
        if let AccountStoreOperation::Append(append) = self.change {
            append.failed(&mut failed);
        }
        failed
    }

    /// Bounces `stanza` if the store refuses or fails the write.
    pub(crate) fn or_bounce(mut self, stanza: Stanza, refused: Condition) -> Self {
        self.on_refusal.bounce(stanza.clone(), refused);
        self.on_failure
            .bounce(stanza, Condition::ResourceConstraint);
        self
    }
}

// === impl AccountStoreOperation ===

impl AccountStoreOperation {
    /// The amount that this operation adds to the in-flight messages gauge: 1 if it stores a
    /// message that has yet to be delivered or forwarded, otherwise 0.
    pub(crate) fn messages(&self) -> i64 {
        match self {
            Self::Append(append) => append.messages(),
            _ => 0,
        }
    }

    /// Whether the account must wait for the result of this store operation before it handles its
    /// next stanza or event.
    fn is_depended_on(&self) -> bool {
        matches!(
            self,
            Self::Roster(_)
                | Self::Read(_)
                | Self::ReadRooms(_)
                | Self::FeatureRequest(_)
                | Self::SummarizeLog(_)
                | Self::Offline(_)
        )
    }
}

// === impl AccountInputOutcome ===

impl AccountInputOutcome {
    /// Returns the list to which new actions are added. They are performed after all store writes added so far.
    pub fn next_effects(&mut self) -> &mut AccountEffects {
        match self.writes.last_mut() {
            Some((_, after)) => after,
            None => &mut self.effects,
        }
    }

    /// Adds a store write. Actions that are added afterwards wait for it.
    pub fn write(&mut self, write: StoreOperationWithEffects) {
        if self.writes.is_empty() {
            // Most inputs cause one write, and `push` would allocate for four.
            self.writes.reserve_exact(1);
        }
        self.writes.push((write, AccountEffects::default()));
    }
}

impl rookery_homes::ActorInputOutcome for AccountInputOutcome {
    fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    fn sends(&self) -> bool {
        let writes =
            |(write, after): &(StoreOperationWithEffects, AccountEffects)| match &write.change {
                AccountStoreOperation::Append(append) => append.sends() || after.sends(),
                _ => true,
            };
        self.effects.sends() || self.writes.iter().any(writes)
    }

    fn only_appends(&self) -> bool {
        let mut writes = self.writes.iter();
        writes.all(|(write, _)| matches!(write.change, AccountStoreOperation::Append(_)))
    }

    fn ends_batch(&self) -> bool {
        self.writes
            .iter()
            .any(|(write, _)| write.change.is_depended_on())
    }
}

impl AccountEffect {
    /// Whether this action puts an input back into the queue, to be handled again by the node that owns the account.
    pub(crate) fn is_redo(&self) -> bool {
        matches!(self, Self::Redo(_))
    }

    /// Whether this action sends a stanza to another address.
    pub(crate) fn sends(&self) -> bool {
        matches!(
            self,
            Self::Route(_)
                | Self::Forward(..)
                | Self::SendSessionPresence(..)
                | Self::FanOut { .. }
                | Self::Probe { .. }
                | Self::BounceUnknownAccount(_)
                | Self::Bounce(..)
                | Self::AnswerLater(..)
                | Self::Redo(_)
        )
    }

    /// The amount that this pending action adds to the in-flight messages gauge: 1 if it routes or bounces a message,
    /// or counts a message's outcome. -1 if it has yet to count a message as accepted. Otherwise 0.
    pub fn messages(&self) -> i64 {
        match self {
            Self::Accepted => -1,
            Self::Forward(..) => 1,
            Self::Route(stanza)
            | Self::BounceUnknownAccount(stanza)
            | Self::Bounce(stanza, _)
            | Self::Return(_, stanza, _) => messages(stanza.kind),
            Self::Settled(kind, _) => messages(*kind),
            Self::Redo(input) => input.messages(),
            _ => 0,
        }
    }
}

impl AccountInputOutcome {
    /// The number of messages that wait in these actions and store writes, for the in-flight
    /// messages metric.
    pub fn messages(&self) -> i64 {
        let of =
            |effects: &AccountEffects| effects.0.iter().map(AccountEffect::messages).sum::<i64>();
        let written = |(write, after): &(StoreOperationWithEffects, AccountEffects)| {
            write.change.messages() + of(after)
        };
        of(&self.effects) + self.writes.iter().map(written).sum::<i64>()
    }
}

impl fmt::Debug for PendingFeatureIq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FeatureRequest")
            .field(&self.request)
            .finish()
    }
}

impl fmt::Debug for AccountEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deliver(session, delivery) => write!(f, "Deliver({session:?}, {delivery:?})"),
            Self::Route(stanza) => f.debug_tuple("Route").field(stanza).finish(),
            Self::Forward(stanza, ingress) => write!(f, "Forward({stanza:?}, {ingress:?})"),
            Self::SendSessionPresence(stanza, ingress) => {
                write!(f, "SendSessionPresence({stanza:?}, {ingress:?})")
            }
            Self::FanOut { stanza, to } => f
                .debug_struct("FanOut")
                .field("stanza", stanza)
                .field("to", to)
                .finish(),
            Self::Probe { from, to } => f
                .debug_struct("Probe")
                .field("from", from)
                .field("to", to)
                .finish(),
            Self::BounceUnknownAccount(message) => f
                .debug_tuple("BounceUnknownAccount")
                .field(message)
                .finish(),
            Self::Bounce(stanza, error) => {
                write!(f, "Bounce({stanza:?}, {error:?})")
            }
            Self::Return(session, stanza, error) => {
                write!(f, "Return({session:?}, {stanza:?}, {error:?})")
            }
            Self::AnswerLater(request, _) => f.debug_tuple("AnswerLater").field(request).finish(),
            Self::Results(request, _) => f.debug_tuple("Results").field(request).finish(),
            Self::Accepted => f.write_str("Accepted"),
            Self::Settled(kind, outcome) => {
                write!(f, "Settled({kind:?}, {outcome:?})")
            }
            Self::Unreadable => f.write_str("Unreadable"),
            Self::ArchiveCopyLost(stanza) => {
                f.debug_tuple("ArchiveCopyLost").field(stanza).finish()
            }
            Self::Confirm(rows) => f.debug_tuple("Confirm").field(rows).finish(),
            Self::Limited(limit) => f.debug_tuple("Limited").field(limit).finish(),
            Self::Bound(session, jid) => write!(f, "Bound({session:?}, {jid:?})"),
            Self::Redo(input) => f.debug_tuple("Redo").field(input).finish(),
            Self::Close(session, why) => write!(f, "Close({session:?}, {why:?})"),
            Self::End(why) => f.debug_tuple("End").field(why).finish(),
            Self::Report(event) => write!(f, "Report({event:?})"),
            Self::Trace(fate) => write!(f, "Trace({fate:?})"),
            Self::Reload => f.write_str("Reload"),
            Self::NotificationsAbandoned(count) => write!(f, "NotificationsAbandoned({count})"),
            Self::StartRoomsTimer => f.write_str("StartRoomsTimer"),
            Self::Expire(session) => f.debug_tuple("Expire").field(session).finish(),
            Self::State(session, state) => write!(f, "State({session:?}, {state:?})"),
            Self::Forget(session) => f.debug_tuple("Forget").field(session).finish(),
            Self::Suspended(session) => f.debug_tuple("Suspended").field(session).finish(),
            Self::Online(online) => f.debug_tuple("Online").field(online).finish(),
        }
    }
}
