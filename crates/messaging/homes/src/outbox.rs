//! Keeps this node's stanzas for one account, room or domain in order while its owner node (its *home*) changes.

use std::collections::VecDeque;

use rookery_delivery::NodeId;

/// This node's outgoing stanzas for one account, room or domain.
///
/// Normally the outbox only records the sequence number of the last message sent to the node that
/// owns the recipient; the node-to-node queue keeps the unacknowledged ones. When another node
/// takes over, the outbox is *moving*: it asks the former owner to return its unprocessed stanzas,
/// and holds all new ones back.
#[derive(Debug)]
pub struct PerRecipientOutbox<T> {
    owner: NodeId,
    /// The sequence number of the last message sent to the node that owns the recipient.
    last: u64,
    moving: Option<Box<OutboxReroutingState<T>>>,
}

#[derive(Debug)]
struct OutboxReroutingState<T> {
    recall: StanzaReturnRequestState,
    /// Stanzas to resend, because the recipient's former node returned them unprocessed or never
    /// acknowledged them. Not yet sorted into their original order.
    returned: Vec<(ResendOrderKey, T)>,
    /// New stanzas that are held back until the recipient has moved to its new node, each with its
    /// size in bytes.
    held: VecDeque<(usize, T)>,
    held_bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StanzaReturnRequestState {
    Due,
    Posted,
    Answered,
}

/// The position of an item in the original send order, by which returned items are sorted for resending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ResendOrderKey {
    number: u64,
    /// Whether the other node sent the stanza back unprocessed, as opposed to never acknowledging
    /// it. Within one node-to-node message, returned stanzas sort last: a node processes stanzas in
    /// order, and returns only the remainder.
    was_returned: bool,
}

// === impl PerRecipientOutbox ===

impl<T> PerRecipientOutbox<T> {
    /// Creates an empty outbox that sends to `owner`.
    pub fn new(owner: NodeId) -> Self {
        Self {
            owner,
            last: 0,
            moving: None,
        }
    }

    /// The node that the outbox sends to. During a move this is still the former owner.
    pub fn owner(&self) -> NodeId {
        self.owner
    }

    /// Records the sequence number of a message that was sent to the node that owns the recipient.
    pub fn posted(&mut self, number: u64) {
        self.last = number;
    }

    /// Whether the recipient is moving to another node, so that new stanzas must be
    /// [held back](Self::hold).
    pub fn is_moving(&self) -> bool {
        self.moving.is_some()
    }

    /// Whether the outbox can be dropped: its recipient is not moving, and everything sent is
    /// acknowledged. `settled` is the sequence number up to which the owner node has acknowledged.
    pub fn is_idle(&self, settled: u64) -> bool {
        !self.is_moving() && self.last <= settled
    }

    fn moving(&mut self) -> &mut OutboxReroutingState<T> {
        self.moving.get_or_insert_with(|| {
            Box::new(OutboxReroutingState {
                recall: StanzaReturnRequestState::Due,
                returned: Vec::new(),
                held: VecDeque::new(),
                held_bytes: 0,
            })
        })
    }

    /// Records that the recipient has moved to another node. Returns true if the caller must now
    /// ask the former node to return the unprocessed stanzas (a *recall*).
    #[must_use]
    pub fn recall(&mut self) -> bool {
        let moving = self.moving();
        let is_due = moving.recall == StanzaReturnRequestState::Due;
        if is_due {
            moving.recall = StanzaReturnRequestState::Posted;
        }
        is_due
    }

    /// Records that the recipient's former node has processed or returned all messages up to the
    /// sequence number `upto`.
    pub fn recall_answered(&mut self, upto: u64) {
        if let Some(moving) = &mut self.moving
            && moving.recall == StanzaReturnRequestState::Posted
            && self.last <= upto
        {
            moving.recall = StanzaReturnRequestState::Answered;
        }
    }

    /// Marks the recipient's former node as having nothing to return. Used when that node is down
    /// or is this node, and so is not asked for its unprocessed stanzas.
    pub fn skip_recall(&mut self) {
        self.moving().recall = StanzaReturnRequestState::Answered;
    }

    /// Whether the recipient's former node has returned all the stanzas that it did not process.
    pub fn is_recalled(&self) -> bool {
        let moving = self.moving.as_ref();
        moving.is_some_and(|it| it.recall == StanzaReturnRequestState::Answered)
    }

    /// Queues a stanza for resending, after a node has sent it back because it no longer owns the
    /// recipient. `number` is the sequence number under which the stanza was sent.
    ///
    /// That node sends back all later stanzas too, until this node asks it for all the remaining
    /// unprocessed ones (a *recall*).
    pub fn returned(&mut self, number: u64, item: T) {
        let moving = self.moving();
        if moving.recall == StanzaReturnRequestState::Answered {
            moving.recall = StanzaReturnRequestState::Due;
        }
        let was_returned = true;
        let position = ResendOrderKey {
            number,
            was_returned,
        };
        moving.returned.push((position, item));
    }

    /// Queues a stanza for resending, because the recipient's node went down without acknowledging
    /// it. `number` is the sequence number under which the stanza was sent.
    pub fn unsettled(&mut self, number: u64, item: T) {
        let was_returned = false;
        let position = ResendOrderKey {
            number,
            was_returned,
        };
        self.moving().returned.push((position, item));
    }

    /// Whether the outbox can hold one more stanza of this size. One that exceeds `max_bytes` fits an empty outbox.
    pub fn has_room(&self, size: usize, max_items: usize, max_bytes: usize) -> bool {
        self.moving.as_ref().is_none_or(|moving| {
            let fits = moving.held_bytes.saturating_add(size) <= max_bytes;
            moving.held.len() < max_items && (fits || moving.held.is_empty())
        })
    }

    /// Holds back a new stanza of `size` bytes until its recipient has finished moving to another node.
    pub fn hold(&mut self, size: usize, item: T) {
        let moving = self.moving();
        moving.held_bytes += size;
        moving.held.push_back((size, item));
    }

    /// Takes out the held items that have waited too long, for the caller to bounce.
    pub fn take_overdue(&mut self, is_overdue: impl Fn(&T) -> bool) -> Vec<T> {
        let moving = self.moving.as_mut();
        let Some(moving) = moving.filter(|it| it.held.iter().any(|(_, item)| is_overdue(item)))
        else {
            return Vec::new();
        };
        let held = moving.held.drain(..);
        let (overdue, left): (VecDeque<_>, _) = held.partition(|(_, item)| is_overdue(item));
        moving.held_bytes = left.iter().map(|(size, _)| size).sum();
        moving.held = left;
        overdue.into_iter().map(|(_, item)| item).collect()
    }

    /// All returned and held items of the outbox, in any order.
    pub fn items(&self) -> impl Iterator<Item = &T> {
        self.moving.iter().flat_map(|moving| {
            let returned = moving.returned.iter().map(|(_, item)| item);
            returned.chain(moving.held.iter().map(|(_, item)| item))
        })
    }

    /// Ends the move. Returns the items that the caller must send to the next owner, in order.
    pub fn into_items(self) -> VecDeque<T> {
        let Some(mut moving) = self.moving else {
            return VecDeque::new();
        };
        moving.returned.sort_by_key(|(position, _)| *position);
        let returned = moving.returned.into_iter().map(|(_, item)| item);
        let held = moving.held.into_iter().map(|(_, item)| item);
        returned.chain(held).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn one_recall_is_posted_and_only_its_answer_ends_the_wait() {
        let mut outbox = PerRecipientOutbox::<u8>::new(NodeId(1));
        outbox.posted(5);
        assert!(!outbox.is_idle(4) && outbox.is_idle(5));
        assert!(outbox.recall() && !outbox.recall());
        outbox.posted(6);
        outbox.recall_answered(5);
        assert!(!outbox.is_recalled() && !outbox.is_idle(6));
        outbox.recall_answered(6);
        assert!(outbox.is_recalled());
    }

    #[test]
    fn a_stanza_returned_after_the_recall_answer_needs_another_recall() {
        let mut outbox = PerRecipientOutbox::new(NodeId(1));
        assert!(outbox.recall());
        outbox.recall_answered(0);
        outbox.returned(1, 'a');
        assert!(!outbox.is_recalled() && outbox.recall());
    }

    #[test]
    fn the_unsettled_part_of_a_batch_goes_before_its_returned_part() {
        let mut outbox = PerRecipientOutbox::new(NodeId(1));
        outbox.returned(7, 'c');
        outbox.unsettled(7, 'a');
        outbox.unsettled(7, 'b');
        assert_eq!(outbox.into_items(), ['a', 'b', 'c']);
    }

    #[test]
    fn a_timeout_frees_room_and_keeps_the_order_of_the_rest() {
        let mut outbox = PerRecipientOutbox::new(NodeId(1));
        outbox.returned(1, 0);
        (1..=3).for_each(|item| outbox.hold(10, item));
        assert!(!outbox.has_room(10, 3, 100) && !outbox.has_room(10, 9, 39));
        assert_eq!(outbox.take_overdue(|item| item % 2 == 0), [2]);
        assert!(outbox.has_room(10, 3, 30));
        assert_eq!(outbox.into_items(), [0, 1, 3]);
    }

    proptest! {
        #[test]
        fn items_are_resent_in_order_however_they_come_back(
            back in Just((0..20_u64).collect::<Vec<_>>()).prop_shuffle(),
            is_returned in prop::collection::vec(any::<bool>(), 20),
        ) {
            let mut outbox = PerRecipientOutbox::new(NodeId(1));
            for ((number, is_returned), new) in back.into_iter().zip(is_returned).zip(20..) {
                outbox.hold(1, new);
                if is_returned {
                    outbox.returned(number, number);
                } else {
                    outbox.unsettled(number, number);
                }
            }
            prop_assert!(outbox.into_items().into_iter().eq(0..40));
        }
    }
}
