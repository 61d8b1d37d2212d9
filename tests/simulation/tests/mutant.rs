//! Mutants: deliberate bugs, injected at the server's ports, that the checker must detect.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    // Mutants in the message log:
    /// The log acknowledges an append before it is durable.
    AnswerBeforeDurable,
    /// The log drops confirmations.
    ForgetConfirmation,
    /// The log reports success for a confirmation that failed.
    ForgetRefusedConfirmation,
    /// The log never answers a confirmation.
    ConfirmHangs,
    /// A row is read with a different id than it was appended with.
    ChangeRowId,
    /// A read skips a row.
    SkipRow,
    /// The rows of a batch are appended in reverse order.
    AppendBackwards,
    /// Owed rows are read in reverse order.
    ReadBackwards,
    // Mutants between a session and the home of its account:
    /// A stanza is acknowledged to its sender before it is settled.
    CountTooEarly,
    /// A message is dropped before it reaches its recipient.
    DropMessage,
    /// A settled stanza is never acknowledged to its sender.
    ForgetToSettle,
    /// A later batch is handled before an earlier one.
    Overtake,
    /// Messages to a full JID overtake those to the bare JID.
    FullAddressFirst,
    /// The home is not notified that a client has disconnected.
    ForgetDisconnect,
    /// The home is not notified that a client has reconnected.
    ForgetReconnect,
    /// The home is not notified of the messages queued for a disconnected client.
    ForgetQueuedMessages,
    /// An ending session does not return its undelivered stanzas.
    ForgetUndelivered,
    /// An answered request also gets an error when the responder's session ends.
    ForgetAnswer,
    // Mutants between a home and a session:
    /// A session receives a batch in reverse order.
    NewestFirst,
    /// A carbon copy is duplicated.
    CopyTwice,
    /// A carbon copy is dropped.
    LoseCopy,
    /// The recipient of a message also gets a carbon copy of it.
    CopyToRecipient,
    /// The recipient of a carbon copy confirms the row.
    ConfirmCarbon,
    /// A session confirms rows without waiting for the client's acknowledgement.
    ConfirmWhenSent,
    /// An error reply is duplicated.
    AnswerTwice,
    /// The queue of a client is unbounded.
    UnboundedQueue,
    // Mutants between nodes:
    /// The log accepts appends from a former home.
    ForgetEpochs,
    /// Sessions register with a new home without their state.
    RegisterWithoutState,
    /// Sessions register with a new home without their unconfirmed rows.
    RegisterWithoutRows,
    /// New stanzas go to the next home before earlier ones are settled.
    SendAhead,
    /// A batch of peer messages is handled in reverse order.
    ReceiveBackwards,
    /// Some messages are lost.
    LoseBetweenNodes,
    /// Some messages are sent twice.
    SendTwice,
    /// Some carbon copies are lost.
    LoseCopyBetweenNodes,
    /// An ended session does not release its resource.
    KeepResource,
    /// Stanzas that a dead node has not settled are dropped.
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
}

/// All mutants.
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
