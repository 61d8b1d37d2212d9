//! The state that an account keeps for a message or request until its store operation has finished.

use rookery_archive::MessageClassification;
use rookery_delivery::SessionId;
use rookery_extension::OfflineMessagesCallback;
use rookery_stanza::{Jid, Stanza, StanzaDedupId};
use rookery_storage::message_log::MessageStoragePurpose;

use super::sender::StanzaSender;

/// A message to append to the account's message log, with the action to take once it is durable.
#[derive(Debug)]
pub(crate) struct PendingMessageAppend {
    /// The message, before the account's `<stanza-id/>` (XEP-0359) is added to it.
    pub(super) stanza: Stanza,
    pub(super) ingress: StanzaDedupId,
    /// When the server received the message, in unix milliseconds.
    pub(super) received: u64,
    /// The other party of the conversation.
    pub(super) with: Jid,
    pub(super) purpose: MessageStoragePurpose,
    pub(super) treatment: MessageClassification,
    /// Whether to report the message to the hooks once it is durable.
    pub(super) needs_event: bool,
    /// The sending session, for a message from the account to itself.
    pub(super) own_sender: Option<SessionId>,
    pub(super) next_action: ActionAfterLogAppend,
}

/// The action to take once an appended message is durable.
#[derive(Debug)]
pub(super) enum ActionAfterLogAppend {
    /// Forward the message of this sender to its recipient.
    Forward(StanzaSender),
    /// Only send carbons: the message was forwarded already.
    SendCarbons,
    /// Deliver the message to these sessions.
    DeliverTo(Vec<SessionId>),
}

/// A client's request about its offline messages (XEP-0013), with the callback that builds the
/// answer once those messages have been listed.
pub(crate) struct OfflineMessagesRequest {
    pub(super) request: Box<Stanza>,
    pub(super) answer: OfflineMessagesCallback,
}
