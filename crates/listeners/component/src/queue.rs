//! The outgoing queue of one component, without I/O.
//!
//! The queue belongs to the component, not to its connection: a newer connection continues, in order, with the stanzas
//! that the old one has not written.

use std::collections::VecDeque;

use rookery_delivery::ServiceStanza;
use rookery_extension::PRIVILEGE;
use rookery_stanza::{MessageType, Stanza, StanzaType, ns};

/// The maximum number of stanzas and bytes queued for one component.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ComponentQueueLimits {
    pub(crate) stanzas: usize,
    pub(crate) bytes: usize,
}

/// Identifies a connection uniquely within the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ComponentConnectionId(pub(crate) u64);

/// The stanzas queued for a component, and the id of the connection that sends them.
#[derive(Debug)]
pub(crate) struct ComponentQueue {
    limits: ComponentQueueLimits,
    owner: Option<ComponentConnectionId>,
    waiting: VecDeque<ServiceStanza>,
    /// Stanzas in the connection's write buffer, each with the stream offset at which it ends.
    buffered: VecDeque<(u64, ServiceStanza)>,
    /// Total size in bytes of the stanzas in `waiting` and `buffered`.
    bytes: usize,
}

// === impl ComponentQueue ===

impl ComponentQueue {
    pub(crate) fn new(room: ComponentQueueLimits) -> Self {
        Self {
            limits: room,
            owner: None,
            waiting: VecDeque::new(),
            buffered: VecDeque::new(),
            bytes: 0,
        }
    }

    /// The connection that currently sends the queued stanzas, if any.
    pub(crate) fn owner(&self) -> Option<ComponentConnectionId> {
        self.owner
    }

    /// Total size of the undelivered stanzas.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether no stanza is waiting to be written.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether the queue can take a stanza of this size. An empty queue takes even one that exceeds its byte limit.
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        let stanzas = self.waiting.len() + self.buffered.len();
        let fits = self.bytes.saturating_add(bytes) <= self.limits.bytes || stanzas == 0;
        fits && stanzas < self.limits.stanzas
    }

    pub(crate) fn push(&mut self, outward: ServiceStanza) {
        self.bytes += outward.stanza.size();
        self.waiting.push_back(outward);
    }

    /// Assigns the queue to a new connection, and returns the previous one. Stanzas that the previous connection had
    /// buffered but not written are sent first.
    pub(crate) fn take_over(
        &mut self,
        owner: ComponentConnectionId,
    ) -> Option<ComponentConnectionId> {
        for (_, outward) in std::mem::take(&mut self.buffered).into_iter().rev() {
            self.waiting.push_front(outward);
        }
        self.owner.replace(owner)
    }

    /// Moves queued stanzas into the connection's write buffer, until the buffer holds at least
    /// `piece` bytes. `before` is the buffer's offset in the connection's output stream.
    pub(crate) fn write(&mut self, before: u64, buffer: &mut Vec<u8>, piece: usize) {
        while buffer.len() < piece
            && let Some(outward) = self.waiting.pop_front()
        {
            write_stanza(&outward.stanza, buffer);
            let end = before.saturating_add(buffer.len() as u64);
            self.buffered.push_back((end, outward));
        }
    }

    /// Records the total bytes that the connection has written to its socket. Returns the types of
    /// the stanzas that are now completely written, and so count as delivered.
    pub(crate) fn written(&mut self, bytes: u64) -> Vec<StanzaType> {
        let mut kinds = Vec::new();
        while self.buffered.front().is_some_and(|(end, _)| *end <= bytes)
            && let Some((_, outward)) = self.buffered.pop_front()
        {
            self.bytes = self.bytes.saturating_sub(outward.stanza.size());
            kinds.push(outward.stanza.kind);
        }
        if self.buffered.is_empty() && self.waiting.is_empty() {
            (self.buffered, self.waiting) = (VecDeque::new(), VecDeque::new());
        }
        kinds
    }

    /// Removes and returns the queued stanzas that entered the server earlier than `before`.
    ///
    /// Overdue stanzas that are already in the write buffer are still sent, but stop counting
    /// towards their sender's flow-control limit.
    pub(crate) fn take_overdue(&mut self) -> Vec<ServiceStanza> {
        let handed = self.buffered.iter_mut().map(|(_, outward)| outward);
        let overdue = ServiceStanza::take_overdue(&mut self.waiting, handed);
        let bytes = overdue.iter().map(|outward| outward.stanza.size());
        self.bytes = self.bytes.saturating_sub(bytes.sum());
        overdue
    }

    /// Detaches the queue from its connection, and returns the undelivered stanzas in order.
    pub(crate) fn abandon(&mut self) -> Vec<ServiceStanza> {
        self.owner = None;
        self.bytes = 0;
        let handed = std::mem::take(&mut self.buffered).into_iter();
        let waiting = std::mem::take(&mut self.waiting);
        handed.map(|(_, outward)| outward).chain(waiting).collect()
    }
}

/// Serialises a stanza for a component.
fn write_stanza(stanza: &Stanza, buffer: &mut Vec<u8>) {
    if stanza.kind == StanzaType::Message(MessageType::Error) && stanza.has("privilege", PRIVILEGE)
    {
        // COMPAT: slixmpp would take an echoed `<privilege/>` for an announcement.
        let mut error = stanza.clone();
        error.retain(|it| it.is("error", ns::CLIENT));
        error.write(buffer);
    } else {
        stanza.write(buffer);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use proptest::prelude::*;
    use rookery_delivery::{SenderCredit, StanzaAndByteCount};

    use super::*;

    const LIMITS: ComponentQueueLimits = ComponentQueueLimits {
        stanzas: 4,
        bytes: 1_000,
    };

    fn message(id: usize) -> ServiceStanza {
        ServiceStanza::new(
            Stanza::message(MessageType::Chat).with_id(id.to_string()),
            None,
            None,
        )
    }

    fn ids(batch: &[ServiceStanza]) -> Vec<usize> {
        let id = |outward: &ServiceStanza| outward.stanza.id.as_deref().unwrap().parse().unwrap();
        batch.iter().map(id).collect()
    }

    #[test]
    fn queue_is_limited_by_stanza_count_and_bytes() {
        let mut queue = ComponentQueue::new(LIMITS);
        assert!(queue.has_room(5_000), "an empty queue accepts any size");
        queue.push(message(0));
        assert!(!queue.has_room(5_000));
        for id in 1..4 {
            assert!(queue.has_room(80));
            queue.push(message(id));
        }
        assert!(!queue.has_room(80));
    }

    #[test]
    fn only_the_bounce_of_a_privileged_message_loses_its_payload() {
        let gateway = rookery_stanza::Jid::parse("gateway").unwrap();
        let chat = || Stanza::message(MessageType::Chat).with_from(gateway.clone());
        let written = |stanza: &Stanza| {
            let mut buffer = Vec::new();
            write_stanza(stanza, &mut buffer);
            String::from_utf8(buffer).unwrap()
        };
        let error = rookery_stanza::Condition::InternalServerError.into();
        let wrapper = chat().with_payload(rookery_extension::wrap_privileged(&chat()));
        assert!(written(&wrapper).contains(PRIVILEGE));
        let bounce = written(&wrapper.error_reply(&error).unwrap());
        assert!(bounce.contains("internal-server-error") && !bounce.contains(PRIVILEGE));
        let answer = Stanza::iq(rookery_stanza::IqType::Error, "1");
        let answer = answer.with_payload(rookery_extension::wrap_privileged(&chat()));
        assert!(written(&answer).contains(PRIVILEGE));
        let other = chat().with_payload(rookery_xml::Element::new("note", "urn:example"));
        assert!(written(&other.error_reply(&error).unwrap()).contains("urn:example"));
    }

    #[test]
    fn only_fully_sent_stanzas_count_as_written() {
        let mut queue = ComponentQueue::new(LIMITS);
        queue.take_over(ComponentConnectionId(1));
        (0..3).for_each(|id| queue.push(message(id)));
        let mut buffer = Vec::new();
        queue.write(7, &mut buffer, usize::MAX);
        let end = 7 + buffer.len() as u64;
        assert_eq!(queue.written(end - 1).len(), 2);
        assert_eq!(ids(&queue.abandon()), [2]);
    }

    #[test]
    #[expect(
        clippy::disallowed_methods,
        reason = "any moment will do, and nothing waits"
    )]
    fn overdue_stanzas_bounce_and_release_their_credit() {
        let load = StanzaAndByteCount {
            stanzas: 1,
            bytes: 1,
        };
        let (start, credit) = (Instant::now(), SenderCredit::new(load));
        let mut queue = ComponentQueue::new(LIMITS);
        queue.take_over(ComponentConnectionId(1));
        for id in 0..4 {
            if id == 3 {
                (0..15).for_each(|_| assert_eq!(ids(&queue.take_overdue()), [0; 0]));
            }
            let mut outward = message(id);
            outward.permit = Some(credit.take(load, start));
            if id == 2 {
                // An error stanza cannot be bounced, so it stays queued.
                outward.stanza.kind = StanzaType::Message(MessageType::Error);
            }
            queue.push(outward);
            if id == 0 {
                queue.write(0, &mut Vec::new(), usize::MAX);
            }
        }
        assert_eq!(ids(&queue.take_overdue()), [1]);
        assert_eq!(
            credit.in_flight().stanzas,
            1,
            "only the last stanza still holds credit"
        );
        assert_eq!(ids(&queue.abandon()), [0, 2, 3]);
    }

    #[test]
    fn new_connection_takes_over_the_queue() {
        let mut queue = ComponentQueue::new(LIMITS);
        assert_eq!(queue.take_over(ComponentConnectionId(1)), None);
        (0..2).for_each(|id| queue.push(message(id)));
        queue.write(0, &mut Vec::new(), usize::MAX);
        queue.push(message(2));
        assert_eq!(
            queue.take_over(ComponentConnectionId(2)),
            Some(ComponentConnectionId(1))
        );
        assert_eq!(ids(&queue.abandon()), [0, 1, 2]);
        assert_eq!((queue.bytes(), queue.owner()), (0, None));
    }

    proptest! {
        #[test]
        fn stanzas_are_never_lost_duplicated_or_reordered(steps in prop::collection::vec((0_u8..4, 1_usize..200), 0..80)) {
            let mut queue = ComponentQueue::new(ComponentQueueLimits { stanzas: usize::MAX, bytes: usize::MAX });
            let (mut pushed, mut through) = (0, 0);
            let (mut connections, mut sent, mut taken) = (0, 0_u64, 0_u64);
            for (step, amount) in steps {
                match step {
                    0 => {
                        queue.push(message(pushed));
                        pushed += 1;
                    }
                    1 => {
                        let mut buffer = Vec::new();
                        queue.write(sent, &mut buffer, amount);
                        sent += buffer.len() as u64;
                    }
                    2 => {
                        taken = sent.min(taken + amount as u64);
                        through += queue.written(taken).len();
                    }
                    _ => {
                        connections += 1;
                        queue.take_over(ComponentConnectionId(connections));
                        (sent, taken) = (0, 0);
                    }
                }
            }
            let rest = queue.abandon();
            prop_assert_eq!(ids(&rest), (through..pushed).collect::<Vec<_>>());
        }
    }
}
