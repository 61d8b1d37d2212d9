//! Mutants: deliberate bugs, injected at the server's internal interfaces, that the checker must detect.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    // Mutants in the message log:
    /// The log acknowledges an append before it is durable.
    AnswerBeforeDurable,
    /// The message log ignores requests to mark messages as delivered.
    ForgetConfirmation,
    /// The message log fails to mark messages as delivered, but reports success.
    ForgetRefusedConfirmation,
    /// The message log never answers a request to mark messages as delivered.
    ConfirmHangs,
    /// The message log returns a message with a different id than it was stored with.
    ChangeRowId,
    /// A read of the message log skips a message.
    SkipRow,
    /// The message log stores a batch of messages in reverse order.
    AppendBackwards,
    /// The message log returns the undelivered messages in reverse order.
    ReadBackwards,
    // Mutants between a session and its account's actor:
    /// The server acknowledges a stanza to its sender before it is stored, delivered or bounced.
    CountTooEarly,
    /// A message is dropped before it reaches its recipient.
    DropMessage,
    /// The server finishes processing a stanza, but never acknowledges it to its sender.
    ForgetToSettle,
    /// A later batch of a client's stanzas is handled before an earlier one.
    Overtake,
    /// Messages to a full JID overtake those to the bare JID.
    FullAddressFirst,
    /// The account's actor is not notified that a client has disconnected.
    ForgetDisconnect,
    /// The account's actor is not notified that a client has reconnected.
    ForgetReconnect,
    /// The account's actor is not notified of the messages queued for a disconnected client.
    ForgetQueuedMessages,
    /// An ending session does not return its undelivered stanzas.
    ForgetUndelivered,
    /// An answered request also gets an error when the responder's session ends.
    ForgetAnswer,
    // Mutants between an account's actor and a session:
    /// A session receives a batch of stanzas in reverse order.
    NewestFirst,
    /// A carbon copy is duplicated.
    CopyTwice,
    /// A carbon copy is dropped.
    LoseCopy,
    /// The recipient of a message also gets a carbon copy of it.
    CopyToRecipient,
    /// A session that gets only a carbon copy marks the original message as delivered.
    ConfirmCarbon,
    /// A session marks stored messages as delivered without waiting for the client's acknowledgement.
    ConfirmWhenSent,
    /// An error reply is duplicated.
    AnswerTwice,
    /// The queue of a client is unbounded.
    UnboundedQueue,
    // Mutants between nodes:
    /// The message log accepts writes from a node that no longer handles the account.
    ForgetEpochs,
    /// When an account's actor moves to another node, its sessions register there without their saved state.
    RegisterWithoutState,
    /// When an account's actor moves to another node, its sessions register there without listing the stored messages
    /// that their clients have yet to acknowledge.
    RegisterWithoutRows,
    /// When an account's actor moves, new stanzas go to its new node before the old node has finished the earlier ones.
    SendAhead,
    /// An unstored message loses its id on the way to a session on another node.
    ForgetDigest,
    /// A batch of peer messages is handled in reverse order.
    ReceiveBackwards,
    /// Some messages between nodes are lost.
    LoseBetweenNodes,
    /// Some messages between nodes are sent twice.
    SendTwice,
    /// Some carbon copies are lost.
    LoseCopyBetweenNodes,
    /// An ended session does not release its resource.
    KeepResource,
    /// Stanzas that a crashed node had not finished processing are dropped instead of being resent.
    ForgetUnsettled,
    /// Some room messages are lost.
    LoseRoomMessage,
    // Mutants between a session and its connection:
    /// The `h` value in `<resumed/>` is too low by one.
    CountTooFew,
    /// After resumption, the client receives an acknowledged stanza again.
    ResendAcknowledged,
    /// After resumption, unacknowledged stanzas are resent in reverse order.
    ResendBackwards,
    // Mutants for the workload of followers:
    /// A subscriber's read of a room's log begins too late.
    SkipUnreadMessages,
    /// The store drops a subscriber's positions.
    ForgetRoomPosition,
    /// Rooms are not told that an occupant has push.
    ForgetPhone,
}

/// The mutants that generated runs must detect. The others have their own tests.
pub(crate) const ALL: &[Mutant] = &[
    Mutant::AnswerBeforeDurable,
    Mutant::ForgetConfirmation,
    Mutant::ForgetRefusedConfirmation,
    Mutant::ConfirmHangs,
    Mutant::ChangeRowId,
    Mutant::SkipRow,
    Mutant::AppendBackwards,
    Mutant::ReadBackwards,
    Mutant::CountTooEarly,
    Mutant::DropMessage,
    Mutant::ForgetToSettle,
    Mutant::Overtake,
    Mutant::FullAddressFirst,
    Mutant::ForgetDisconnect,
    Mutant::ForgetReconnect,
    Mutant::ForgetQueuedMessages,
    Mutant::ForgetUndelivered,
    Mutant::ForgetAnswer,
    Mutant::NewestFirst,
    Mutant::CopyTwice,
    Mutant::LoseCopy,
    Mutant::CopyToRecipient,
    Mutant::ConfirmCarbon,
    Mutant::ConfirmWhenSent,
    Mutant::AnswerTwice,
    Mutant::UnboundedQueue,
    Mutant::ForgetEpochs,
    Mutant::RegisterWithoutState,
    Mutant::RegisterWithoutRows,
    Mutant::SendAhead,
    Mutant::ReceiveBackwards,
    Mutant::LoseBetweenNodes,
    Mutant::SendTwice,
    Mutant::LoseCopyBetweenNodes,
    Mutant::KeepResource,
    Mutant::ForgetUnsettled,
    Mutant::LoseRoomMessage,
    Mutant::CountTooFew,
    Mutant::ResendAcknowledged,
    Mutant::ResendBackwards,
];
