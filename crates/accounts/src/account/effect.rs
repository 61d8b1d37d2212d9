//! The output of an account: effects, store writes, and the steps that order them.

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
    /// Send this to the account in its `to`.
    Route(Stanza),
    /// Forward the account's message to its recipient, with an id for deduplication.
    PassOn(Stanza, IngressId),
    /// Send this session's presence to a service, which may have to tell it from a later session with the same JID.
    Introduce(Stanza, SessionId),
    /// Send this to each of these addresses.
    FanOut {
        /// The stanza; its `to` is replaced.
        stanza: Stanza,
        /// The accounts.
        to: Vec<Jid>,
    },
    /// Ask these accounts for their presence.
    Probe {
        /// The resource that asks.
        from: Jid,
        /// The accounts.
        to: Vec<Jid>,
    },
    /// Bounce a message to a nonexistent account, if its sender may learn that (RFC 6121 §8.5.1).
    Unknown(Stanza),
    /// Return this to its sender with an error.
    Bounce(Stanza, Box<StanzaError>),
    /// Bounce a stanza to the session that sent it, bypassing the inbound filters.
    Return(SessionId, Stanza, Box<StanzaError>),
    /// Answer this request when the future is ready.
    Later(Box<Stanza>, BoxFuture<'static, IqResult>),
    /// Send results to the session that sent this request, then answer it.
    Results(Box<Stanza>, ResultStream),
    /// Count a message as accepted.
    Accepted,
    /// Count a stanza of this kind as settled.
    Settled(Kind, Counted),
    /// A stored message could not be read.
    Unreadable,
    /// The archive of the sender has no copy of this message.
    Uncopied(Stanza),
    /// Mark these rows as no longer owed.
    Confirm(Vec<RowId>),
    /// Count a refusal caused by this limit.
    Limited(Limit),
    /// Answer a request to bind.
    Bound(SessionId, Result<BoundResource, Box<StanzaError>>),
    /// Redo this input ahead of the queue, on whichever node is the account's home by then.
    Again(Box<Input>),
    /// Ask a session to end.
    Close(SessionId, Close),
    /// Ask all sessions of the account to end, and read its data again.
    End(Close),
    /// Refuse to bind for clients that have already authenticated.
    Revoke,
    /// Start the session's deadline to unbind.
    Expire(SessionId),
    /// The session has changed its state.
    State(SessionId, SessionState),
    /// Deliver nothing more to the session until it continues.
    Suspended(SessionId),
    /// The session is no longer bound.
    Forget(SessionId),
    /// The account got its first session (`true`) or lost its last (`false`).
    Online(bool),
}

/// Effects, in order.
#[derive(Debug, Default)]
pub struct Effects(pub Vec<Effect>);

/// A store operation, with the effects for each possible result.
#[derive(Debug)]
pub struct Write {
    /// The operation.
    pub(crate) change: Change,
    /// When it is durable.
    pub then: Effects,
    /// When the store has no room or no such account.
    pub refused: Effects,
    /// When the store failed.
    pub failed: Effects,
}

/// A store operation of an account.
#[derive(Debug)]
pub(crate) enum Change {
    /// Change the roster.
    Roster(RosterUpdate),
    /// Change records of features.
    Data(DataUpdate),
    /// Run a feature's store access for a request.
    Ask(FeatureRequest),
    /// Append a message to the account's log.
    Append(Box<Append>),
    /// Read rows that are owed, those after this one.
    Read(Option<RowId>),
    /// Wait until all earlier confirmations are persisted.
    AwaitConfirmations,
    /// Summarise the log for a session that has just bound.
    Survey(SessionKey),
    /// Summarise the log for a request about offline messages.
    Offline(OfflineRequest),
}

/// An IQ request whose handler needs the store.
pub(crate) struct FeatureRequest {
    /// The request.
    pub(crate) request: Box<Stanza>,
    /// The handler's future; taken when the job starts.
    pub(crate) outcome: Option<BoxFuture<'static, Outcome>>,
}

/// The result of one input: immediate effects, then writes, each with the effects that must wait for it.
#[derive(Debug, Default)]
pub struct Step {
    /// The effects that wait for none of this step's writes.
    pub effects: Effects,
    /// The writes in order, each with the effects that follow it.
    pub writes: Vec<(Write, Effects)>,
    /// The message that caused a step without writes. If an earlier append is fenced, the next home handles both, in
    /// order.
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

    /// Whether any effect sends a stanza to another entity.
    fn send(&self) -> bool {
        self.0.iter().any(Effect::sends)
    }

    /// Bounces a stanza. The shard checks later whether it may be answered with an error.
    pub(crate) fn bounce(&mut self, stanza: Stanza, error: impl Into<StanzaError>) {
        self.push(Effect::Bounce(stanza, Box::new(error.into())));
    }

    /// Returns a stanza to its sender, since it is beyond a limit.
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
    /// A change without follow-up effects.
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

    /// The effects for when the write failed or was never started.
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
    /// The number of messages in flight until the change is made.
    pub(crate) fn messages(&self) -> i64 {
        match self {
            Self::Append(append) => append.messages(),
            _ => 0,
        }
    }

    /// Whether later inputs depend on its result.
    fn is_depended_on(&self) -> bool {
        matches!(
            self,
            Self::Roster(_) | Self::Read(_) | Self::Ask(_) | Self::Survey(_) | Self::Offline(_)
        )
    }
}

// === impl Step ===

impl Step {
    /// The list for the next effect, which runs after all writes added so far.
    pub fn now(&mut self) -> &mut Effects {
        match self.writes.last_mut() {
            Some((_, after)) => after,
            None => &mut self.effects,
        }
    }

    /// Adds a write.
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
    /// Whether this effect redoes an input.
    pub(crate) fn is_again(&self) -> bool {
        matches!(self, Self::Again(_))
    }

    /// Whether this effect sends a stanza to another entity.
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

    /// The number of messages in flight until this effect is performed.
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
    /// The number of messages in flight until this step is performed.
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
                .debug_tuple("PassOn")
                .field(stanza)
                .field(ingress)
                .finish(),
            Self::Introduce(stanza, session) => f
                .debug_tuple("Introduce")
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
            Self::Unknown(message) => f.debug_tuple("Unknown").field(message).finish(),
            Self::Bounce(stanza, error) => {
                f.debug_tuple("Bounce").field(stanza).field(error).finish()
            }
            Self::Return(session, stanza, error) => f
                .debug_tuple("Return")
                .field(session)
                .field(stanza)
                .field(error)
                .finish(),
            Self::Later(request, _) => f.debug_tuple("Later").field(request).finish(),
            Self::Results(request, _) => f.debug_tuple("Results").field(request).finish(),
            Self::Accepted => f.write_str("Accepted"),
            Self::Settled(kind, outcome) => {
                f.debug_tuple("Settled").field(kind).field(outcome).finish()
            }
            Self::Unreadable => f.write_str("Unreadable"),
            Self::Uncopied(stanza) => f.debug_tuple("Uncopied").field(stanza).finish(),
            Self::Confirm(rows) => f.debug_tuple("Confirm").field(rows).finish(),
            Self::Limited(limit) => f.debug_tuple("Limited").field(limit).finish(),
            Self::Bound(session, jid) => f.debug_tuple("Bound").field(session).field(jid).finish(),
            Self::Again(input) => f.debug_tuple("Again").field(input).finish(),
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
