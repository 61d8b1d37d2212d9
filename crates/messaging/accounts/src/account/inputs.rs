//! The input queue of an account.

use std::collections::VecDeque;
use std::time::Instant;

use rookery_delivery::{
    FlowControlPermit, SessionDelivery, SessionId, SessionRegistration, StanzaSourceNode,
};
use rookery_stanza::Jid;
use rookery_telemetry::TraceSpan;

use super::AccountInput;

/// A shorter queue is handled in one batch.
const LONG_QUEUE: usize = 256;

/// The node that an account's input came from, and the flow-control permit of its sender.
#[derive(Clone, Debug, Default)]
pub struct InputSourceAndPermit {
    /// Counts the input against its sender's in-flight limit, until it and all resulting stanzas are fully processed.
    pub permit: Option<FlowControlPermit>,
    /// The node and cluster message that the input came from, so that it can be sent back if the account moves to
    /// another node.
    pub source: StanzaSourceNode,
}

/// An input of an account, with its origin.
pub type QueuedInput = (AccountInput, InputSourceAndPermit);

/// The input queue of an account, with the size of its stanzas.
#[derive(Debug, Default)]
pub struct InputQueue {
    list: VecDeque<QueuedInput>,
    bytes: usize,
    /// How many inputs at the front were put back into the queue to be handled a second time.
    redo_count: usize,
}

// === impl InputSourceAndPermit ===

impl InputSourceAndPermit {
    /// Whether the sender may get an acknowledgement for this input, so that a message in it must
    /// be stored before delivery.
    pub fn is_awaited(&self) -> bool {
        self.permit
            .as_ref()
            .is_none_or(FlowControlPermit::is_awaited)
    }
}

impl From<Option<FlowControlPermit>> for InputSourceAndPermit {
    fn from(permit: Option<FlowControlPermit>) -> Self {
        let source = StanzaSourceNode::Here;
        Self { permit, source }
    }
}

// === impl InputQueue ===

impl InputQueue {
    /// Whether `input` fits into a queue limited to `inputs` entries and `bytes`. An empty queue accepts any size.
    pub fn has_room(&self, input: &AccountInput, inputs: usize, bytes: usize) -> bool {
        let fits = self.bytes.saturating_add(input.size()) <= bytes || self.list.is_empty();
        fits && self.list.len() < inputs
    }

    /// Adds a new input. A confirmation overtakes the inbound stanzas at the end of a long queue, because it makes room
    /// for them in its session's window.
    pub fn push(&mut self, waiting: QueuedInput) {
        if self.list.len() < LONG_QUEUE || !matches!(waiting.0, AccountInput::Confirmed { .. }) {
            return self.push_back(waiting);
        }
        let is_inbound = |(input, _): &&QueuedInput| matches!(input, AccountInput::Received(..));
        let at = self.list.len() - self.list.iter().rev().take_while(is_inbound).count();
        self.list.insert(at.max(self.redo_count), waiting);
    }

    /// Adds an input at the end.
    pub fn push_back(&mut self, waiting: QueuedInput) {
        self.bytes += waiting.0.size();
        self.list.push_back(waiting);
    }

    /// Adds an input at the front.
    pub fn push_front(&mut self, waiting: QueuedInput) {
        self.bytes += waiting.0.size();
        self.list.push_front(waiting);
    }

    /// Puts sessions that were bound before this node took over the account at the front of the
    /// queue. All such sessions share one input, so that the account adds them together. Otherwise
    /// a message that one of them already has could be delivered to another.
    pub fn register(&mut self, sessions: Vec<SessionRegistration>) {
        if let Some((AccountInput::Registered(registered), _)) = self.list.front_mut() {
            return registered.extend(sessions);
        }
        self.push_front((
            AccountInput::Registered(sessions),
            InputSourceAndPermit::default(),
        ));
    }

    /// The session with this JID, if it is still queued to be added to the account after a restart or a change of node.
    /// A bare JID matches any session.
    pub fn registration(&self, jid: &Jid) -> Option<SessionId> {
        let registered = self.list.iter().filter_map(|(input, _)| match input {
            AccountInput::Registered(sessions) => Some(sessions),
            _ => None,
        });
        let session = (registered.flatten()).find(|it| jid.is_bare() || it.key.jid == *jid)?;
        Some(session.key.id)
    }

    /// Puts an input back into the queue to be handled again: ahead of new inputs, but after those put back earlier.
    pub fn push_redo(&mut self, waiting: QueuedInput) {
        self.bytes += waiting.0.size();
        self.list.insert(self.redo_count, waiting);
        self.redo_count += 1;
    }

    /// The next input.
    #[inline]
    pub fn front(&self) -> Option<&QueuedInput> {
        self.list.front()
    }

    /// Takes the next input.
    #[inline]
    pub fn pop_front(&mut self) -> Option<QueuedInput> {
        let waiting = self.list.pop_front()?;
        self.redo_count = self.redo_count.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(waiting.0.size());
        Some(waiting)
    }

    /// The first input that matches the predicate, with its index.
    pub fn find(
        &self,
        mut is_such: impl FnMut(&AccountInput) -> bool,
    ) -> Option<(usize, &AccountInput)> {
        let mut inputs = self.list.iter().map(|(input, _)| input).enumerate();
        inputs.find(|(_, input)| is_such(input))
    }

    /// The work of the handovers that the account has yet to take, for example because it could not be loaded.
    pub fn handovers(&self) -> impl Iterator<Item = bytes::Bytes> {
        self.list.iter().filter_map(|(it, _)| it.handover_work())
    }

    /// Takes the input at this index.
    pub fn remove(&mut self, at: usize) -> Option<QueuedInput> {
        let waiting = self.list.remove(at)?;
        self.redo_count -= usize::from(at < self.redo_count);
        self.bytes = self.bytes.saturating_sub(waiting.0.size());
        Some(waiting)
    }

    /// The number of queued inputs.
    pub fn len(&self) -> usize {
        self.list.len()
    }

    /// The number of inbound `<message/>` stanzas in the queue.
    pub fn messages(&self) -> i64 {
        self.list.iter().map(|(input, _)| input.messages()).sum()
    }

    /// Whether the queue is empty.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// The tracing span of the first queued input, if that input is traced.
    pub fn span(&self) -> Option<&TraceSpan> {
        let (_, cause) = self.list.front()?;
        cause.permit.as_ref()?.span()
    }

    /// Empties the queue and returns its inputs.
    pub fn take(&mut self) -> VecDeque<QueuedInput> {
        std::mem::take(self).list
    }

    /// Removes and returns the inputs from this index on.
    pub fn split_off(&mut self, at: usize) -> VecDeque<QueuedInput> {
        let later = self.list.split_off(at);
        self.redo_count = self.redo_count.min(at);
        self.bytes = self.list.iter().map(|(input, _)| input.size()).sum();
        later
    }

    /// Removes and returns the stanzas that were read earlier than `before` and may be bounced.
    pub fn take_overdue(&mut self, before: Instant) -> Vec<QueuedInput> {
        let is_overdue =
            |(input, cause): &QueuedInput| input.is_overdue(cause.permit.as_ref(), before);
        if !self.list.iter().any(is_overdue) {
            return Vec::new();
        }
        let (overdue, left): (Vec<_>, Vec<_>) = self.take().into_iter().partition(is_overdue);
        for waiting in left {
            self.push_back(waiting);
        }
        overdue
    }

    /// Removes and returns the inputs whose origin matches the predicate.
    pub fn take_if(&mut self, is_such: impl Fn(&InputSourceAndPermit) -> bool) -> Vec<QueuedInput> {
        let inputs = self.take().into_iter();
        let (taken, left): (Vec<_>, Vec<_>) = inputs.partition(|(_, cause)| is_such(cause));
        for waiting in left {
            self.push_back(waiting);
        }
        taken
    }

    /// Removes and returns the queued stanzas that this session could not accept, because it was full or had ended.
    pub(crate) fn take_refused(&mut self, by: SessionId) -> Vec<SessionDelivery> {
        let is_by = |(input, _): &QueuedInput| matches!(input, AccountInput::Refused { session, .. } if *session == by);
        let mut refused = Vec::new();
        if !self.list.iter().any(is_by) {
            return refused;
        }
        for (input, cause) in self.take() {
            match input {
                AccountInput::Refused { session, batch, .. } if session == by => {
                    refused.extend(batch);
                }
                input => self.push_back((input, cause)),
            }
        }
        refused
    }

    /// Frees spare capacity.
    pub fn shrink(&mut self) {
        self.list.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rookery_delivery::{BatchRejectReason, SenderCredit, StanzaAndByteCount};
    use rookery_stanza::{MessageType, Stanza};

    use super::*;

    #[test]
    #[expect(
        clippy::disallowed_methods,
        reason = "the test needs an arbitrary instant and never sleeps"
    )]
    fn take_overdue_removes_only_overdue_stanzas() {
        let credit = SenderCredit::new(StanzaAndByteCount {
            stanzas: 10,
            bytes: 1000,
        });
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let message = || AccountInput::Received(Stanza::message(MessageType::Chat), None);
        let load = StanzaAndByteCount {
            stanzas: 1,
            bytes: 1,
        };
        let mut inputs = InputQueue::default();
        for second in [0, 10, 20] {
            inputs.push_back((message(), Some(credit.take(load, at(second))).into()));
        }
        inputs.push_back((
            AccountInput::Expired(SessionId(1)),
            InputSourceAndPermit::default(),
        ));
        assert_eq!(inputs.take_overdue(at(0)).len(), 0);
        assert_eq!(inputs.take_overdue(at(11)).len(), 2);
        assert_eq!(credit.in_flight().stanzas, 1, "their credit is returned");
        assert_eq!((inputs.len(), inputs.take_overdue(at(60)).len()), (2, 1));
        assert_eq!(inputs.bytes, 0);
    }

    #[test]
    fn take_refused_removes_only_the_batches_of_that_session() {
        let refused = |session| AccountInput::Refused {
            session: SessionId(session),
            why: BatchRejectReason::Gone,
            batch: vec![Stanza::message(MessageType::Chat).into()],
        };
        let mut inputs = InputQueue::default();
        for input in [refused(1), refused(2), refused(1)] {
            inputs.push_back((input, InputSourceAndPermit::default()));
        }
        assert_eq!(inputs.take_refused(SessionId(1)).len(), 2);
        assert_eq!(
            (inputs.take_refused(SessionId(1)).len(), inputs.len()),
            (0, 1)
        );
    }

    #[test]
    #[expect(
        clippy::disallowed_methods,
        reason = "the test needs an arbitrary instant and never sleeps"
    )]
    fn a_bounced_message_is_never_overdue() {
        let (now, load) = (
            Instant::now(),
            StanzaAndByteCount {
                stanzas: 1,
                bytes: 1,
            },
        );
        let permit = SenderCredit::new(load).take(load, now);
        let returned = Stanza::message(MessageType::Error);
        let mut inputs = InputQueue::default();
        inputs.push_back((AccountInput::Received(returned, None), Some(permit).into()));
        let late = now + Duration::from_secs(60);
        assert_eq!((inputs.take_overdue(late).len(), inputs.len()), (0, 1));
    }
}
