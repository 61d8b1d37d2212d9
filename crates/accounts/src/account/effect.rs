//! The output of an account: actions for its shard (*effects*), store writes, and the steps that order them.

use std::fmt;

use futures_util::future::BoxFuture;
use rookery_delivery::{BoundResource, Close, Delivery, Limit, SessionId, SessionKey};
use rookery_extension::{Outcome, ResultStream};
use rookery_stanza::payload::archive::Metadata;
use rookery_stanza::{Condition, Jid, Kind, RowId, Stanza, StanzaError};
use rookery_storage::message_log::IngressId;
use rookery_storage::{DataUpdate, RosterUpdate};
use rookery_xml::Element;

use super::appending::Append;
use super::input::Input;
use super::offline::OfflineRequest;
use crate::labels::{Outcome as Counted, SessionState};

/// The result of an IQ request: the payload of the answer, if it has one, or an error.
pub type IqResult = Result<Option<Element>, StanzaError>;

/// An action that an account requests from its shard.
pub enum Effect {
    /// Deliver a stanza to a session of the account.
    Deliver(SessionId, Delivery),
    /// Send a stanza to the address in its `to`.
    Route(Stanza),
    /// Forward the account's message to its recipient, with an id for deduplication.
    PassOn(Stanza, IngressId),
    /// Send a session's presence to a service, with the session id, so that the service can distinguish the session
    /// from a later one with the same JID.
    Introduce(Stanza, SessionId),
    /// Send one stanza to each of several addresses.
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
    Unknown(Stanza),
    /// Return a stanza to its sender with an error.
    Bounce(Stanza, Box<StanzaError>),
    /// Bounce a stanza to the session that sent it, bypassing the inbound filters.
    Return(SessionId, Stanza, Box<StanzaError>),
    /// Answer this request when the future is ready.
    Later(Box<Stanza>, BoxFuture<'static, IqResult>),
    /// Send results to the session that sent this request, then answer it.
    Results(Box<Stanza>, ResultStream),
    /// Count a message as accepted in the metrics.
    Accepted,
    /// Count a stanza of this kind in the metrics as delivered, stored, bounced or dropped.
    Settled(Kind, Counted),
    /// Count a stored message as lost, because it could not be parsed.
    Unreadable,
    /// Count a message that was forwarded, but could not be written to its sender's archive.
    Uncopied(Stanza),
    /// Record in the message log that a client has received the messages with these ids.
    Confirm(Vec<RowId>),
    /// Count a refusal caused by this limit.
    Limited(Limit),
    /// Answer a session's request to bind a resource.
    Bound(SessionId, Result<BoundResource, Box<StanzaError>>),
    /// Redo this input ahead of the queue, on whichever node is the account's home by then.
    Again(Box<Input>),
    /// Ask a session to end.
    Close(SessionId, Close),
    /// Ask all sessions of the account to end, and reload the account from the store.
    End(Close),
    /// Revoke the logins of the account's clients that have authenticated but not yet bound a resource.
    Revoke,
    /// Start the session's deadline to unbind.
    Expire(SessionId),
    /// Record that a session has become active, inactive or detached.
    State(SessionId, SessionState),
    /// Confirm to a moving session that it gets no more deliveries until it resumes.
    Suspended(SessionId),
    /// Remove a session that is no longer bound, and free its resource.
    Forget(SessionId),
    /// The account got its first session (`true`) or lost its last (`false`).
    Online(bool),
}

/// An ordered list of actions that an account requests from its shard.
#[derive(Debug, Default)]
pub struct Effects(pub Vec<Effect>);

/// A store operation, with the actions to perform for each possible result.
#[derive(Debug)]
pub struct Write {
    /// The store operation to run.
    pub(crate) change: Change,
    /// The actions to perform once the write is durable.
    pub then: Effects,
    /// The actions to perform if the store refuses the write: a quota is exceeded, or the account does not exist.
    pub refused: Effects,
    /// The actions to perform if the store fails.
    pub failed: Effects,
}

/// A store operation of an account.
#[derive(Debug)]
pub(crate) enum Change {
    /// Change the roster.
    Roster(RosterUpdate),
    /// Update the records that features keep for the account.
    Data(DataUpdate),
    /// Run a feature's store access for a request.
    Ask(FeatureRequest),
    /// Append a message to the account's message log.
    Append(Box<Append>),
    /// Read a page of stored messages that no client has confirmed, starting after this id.
    Read(Option<RowId>),
    /// Wait until all earlier delivery confirmations are persisted.
    AwaitConfirmations,
    /// Summarise the message log for a session that has just bound.
    Survey(SessionKey),
    /// Summarise the message log for a request about offline messages (XEP-0013).
    Offline(OfflineRequest),
}

/// An IQ request whose handler needs the store.
pub(crate) struct FeatureRequest {
    /// The IQ request to answer.
    pub(crate) request: Box<Stanza>,
    /// The handler's future; taken when the job starts.
    pub(crate) outcome: Option<BoxFuture<'static, Outcome>>,
}

/// The result of one input of an account: immediate actions, then store writes, each with the actions that wait for
/// it.
#[derive(Debug, Default)]
pub struct Step {
    /// The actions that wait for none of this step's writes.
    pub effects: Effects,
    /// The store writes in order, each with the actions that follow it.
    pub writes: Vec<(Write, Effects)>,
    /// A copy of the message that caused this step, if the step has no writes. If an earlier append is fenced, the
    /// next home redoes that append and then this message, which keeps their order.
    pub(crate) redo: Option<Box<Input>>,
}

// === impl Effects ===

impl Effects {
    pub(crate) fn push(&mut self, effect: Effect) {
        self.0.push(effect);
    }

    pub(crate) fn route(&mut self, stanza: Stanza) {
        self.push(Effect::Route(stanza));
    }

    pub(crate) fn pass_on(&mut self, message: Stanza, ingress: IngressId) {
        self.push(Effect::PassOn(message, ingress));
    }

    /// Answers a bind request with success.
    pub(crate) fn bound(&mut self, session: SessionKey, archive: Option<Metadata>) {
        let SessionKey { jid, id } = session;
        self.push(Effect::Bound(id, Ok(BoundResource { jid, archive })));
    }

    /// Whether any of the actions sends a stanza to another address.
    fn send(&self) -> bool {
        self.0.iter().any(Effect::sends)
    }

    /// Bounces a stanza. The shard checks later whether it may be answered with an error.
    pub(crate) fn bounce(&mut self, stanza: Stanza, error: impl Into<StanzaError>) {
        self.push(Effect::Bounce(stanza, Box::new(error.into())));
    }

    /// Bounces a stanza with `resource-constraint` because it exceeds `limit`, and counts the refusal.
    pub(crate) fn over_limit(&mut self, limit: Limit, stanza: Stanza) {
        self.push(Effect::Limited(limit));
        self.bounce(stanza, Condition::ResourceConstraint);
    }

    pub(crate) fn settled(&mut self, kind: Kind, outcome: Counted) {
        self.push(Effect::Settled(kind, outcome));
    }

    /// Counts the stanza as dropped.
    pub(crate) fn ignore(&mut self, stanza: &Stanza) {
        self.settled(stanza.kind, Counted::Dropped);
    }

    /// Answers a request with a result or an error.
    pub fn answer(&mut self, request: Stanza, answer: IqResult) {
        match answer {
            Ok(payload) => {
                self.settled(request.kind, Counted::Local);
                self.route(request.result_reply(payload));
            }
            Err(error) => self.bounce(request, error),
        }
    }
}

// === impl Write ===

impl Write {
    /// Creates a write with no follow-up actions.
    pub(crate) fn new(change: Change) -> Self {
        Self {
            change,
            then: Effects::default(),
            refused: Effects::default(),
            failed: Effects::default(),
        }
    }

    /// A write that runs a feature's store access before the request is answered.
    pub(crate) fn asking(request: Stanza, outcome: BoxFuture<'static, Outcome>) -> Self {
        let write = Self::new(Change::Ask(FeatureRequest {
            request: Box::new(request.clone()),
            outcome: Some(outcome),
        }));
        write.or_bounce(request, Condition::ResourceConstraint)
    }

    /// Returns the actions to perform if the write failed or was never started.
    pub fn into_failed(self) -> Effects {
        let mut failed = self.failed;
        if let Change::Append(append) = self.change {
            append.failed(&mut failed);
        }
        failed
    }

    /// Bounces `stanza` if the store refuses or fails the write.
    pub(crate) fn or_bounce(mut self, stanza: Stanza, refused: Condition) -> Self {
        self.refused.bounce(stanza.clone(), refused);
        self.failed.bounce(stanza, Condition::ResourceConstraint);
        self
    }
}

// === impl Change ===

impl Change {
    /// The number of messages that count as in flight until this store operation is done.
    pub(crate) fn messages(&self) -> i64 {
        match self {
            Self::Append(append) => append.messages(),
            _ => 0,
        }
    }

    /// Whether later inputs depend on the result of this store operation.
    fn is_depended_on(&self) -> bool {
        matches!(
            self,
            Self::Roster(_) | Self::Read(_) | Self::Ask(_) | Self::Survey(_) | Self::Offline(_)
        )
    }
}

// === impl Step ===

impl Step {
    /// The list to which the next action is added. Its actions run after all writes that the step has so far.
    pub fn now(&mut self) -> &mut Effects {
        match self.writes.last_mut() {
            Some((_, after)) => after,
            None => &mut self.effects,
        }
    }

    /// Adds a store write. Actions that are added afterwards wait for it.
    pub fn write(&mut self, write: Write) {
        self.writes.push((write, Effects::default()));
    }
}

impl rookery_homes::Step for Step {
    fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    fn sends(&self) -> bool {
        let writes = |(write, after): &(Write, Effects)| match &write.change {
            Change::Append(append) => append.sends() || after.send(),
            _ => true,
        };
        self.effects.send() || self.writes.iter().any(writes)
    }

    fn only_appends(&self) -> bool {
        let mut writes = self.writes.iter();
        writes.all(|(write, _)| matches!(write.change, Change::Append(_)))
    }

    fn ends_batch(&self) -> bool {
        self.writes
            .iter()
            .any(|(write, _)| write.change.is_depended_on())
    }
}

impl Effect {
    /// Whether this action redoes an input.
    pub(crate) fn is_again(&self) -> bool {
        matches!(self, Self::Again(_))
    }

    /// Whether this action sends a stanza to another address.
    pub(crate) fn sends(&self) -> bool {
        matches!(
            self,
            Self::Route(_)
                | Self::PassOn(..)
                | Self::Introduce(..)
                | Self::FanOut { .. }
                | Self::Probe { .. }
                | Self::Unknown(_)
                | Self::Bounce(..)
                | Self::Later(..)
                | Self::Again(_)
        )
    }

    /// The number of messages that count as in flight until this action is performed.
    pub fn messages(&self) -> i64 {
        match self {
            Self::Accepted => -1,
            Self::PassOn(..) => 1,
            Self::Route(stanza)
            | Self::Unknown(stanza)
            | Self::Bounce(stanza, _)
            | Self::Return(_, stanza, _) => messages(stanza.kind),
            Self::Settled(kind, _) => messages(*kind),
            Self::Again(input) => input.messages(),
            _ => 0,
        }
    }
}

impl Step {
    /// The number of messages that count as in flight until this step is performed.
    pub fn messages(&self) -> i64 {
        let of = |effects: &Effects| effects.0.iter().map(Effect::messages).sum::<i64>();
        let written = |(write, after): &(Write, Effects)| write.change.messages() + of(after);
        of(&self.effects) + self.writes.iter().map(written).sum::<i64>()
    }
}

/// Returns 1 for a message and 0 for other stanzas.
pub fn messages(kind: Kind) -> i64 {
    match kind {
        Kind::Message(_) => 1,
        Kind::Presence(_) | Kind::Iq(_) => 0,
    }
}

impl fmt::Debug for FeatureRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FeatureRequest")
            .field(&self.request)
            .finish()
    }
}

impl fmt::Debug for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deliver(session, delivery) => f
                .debug_tuple("Deliver")
                .field(session)
                .field(delivery)
                .finish(),
            Self::Route(stanza) => f.debug_tuple("Route").field(stanza).finish(),
            Self::PassOn(stanza, ingress) => f
                .debug_tuple("Forward")
                .field(stanza)
                .field(ingress)
                .finish(),
            Self::Introduce(stanza, session) => f
                .debug_tuple("SendSessionPresence")
                .field(stanza)
                .field(session)
                .finish(),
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
            Self::Unknown(message) => f
                .debug_tuple("BounceUnknownAccount")
                .field(message)
                .finish(),
            Self::Bounce(stanza, error) => {
                f.debug_tuple("Bounce").field(stanza).field(error).finish()
            }
            Self::Return(session, stanza, error) => f
                .debug_tuple("Return")
                .field(session)
                .field(stanza)
                .field(error)
                .finish(),
            Self::Later(request, _) => f.debug_tuple("AnswerLater").field(request).finish(),
            Self::Results(request, _) => f.debug_tuple("Results").field(request).finish(),
            Self::Accepted => f.write_str("Accepted"),
            Self::Settled(kind, outcome) => {
                f.debug_tuple("Settled").field(kind).field(outcome).finish()
            }
            Self::Unreadable => f.write_str("Unreadable"),
            Self::Uncopied(stanza) => f.debug_tuple("ArchiveCopyLost").field(stanza).finish(),
            Self::Confirm(rows) => f.debug_tuple("Confirm").field(rows).finish(),
            Self::Limited(limit) => f.debug_tuple("Limited").field(limit).finish(),
            Self::Bound(session, jid) => f.debug_tuple("Bound").field(session).field(jid).finish(),
            Self::Again(input) => f.debug_tuple("Redo").field(input).finish(),
            Self::Close(session, why) => f.debug_tuple("Close").field(session).field(why).finish(),
            Self::End(why) => f.debug_tuple("End").field(why).finish(),
            Self::Revoke => f.write_str("Revoke"),
            Self::Expire(session) => f.debug_tuple("Expire").field(session).finish(),
            Self::State(session, state) => write!(f, "State({session:?}, {state:?})"),
            Self::Forget(session) => f.debug_tuple("Forget").field(session).finish(),
            Self::Suspended(session) => f.debug_tuple("Suspended").field(session).finish(),
            Self::Online(online) => f.debug_tuple("Online").field(online).finish(),
        }
    }
}
