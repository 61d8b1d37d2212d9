//! Decides how long a room keeps a groupchat message, by its content and its hints (XEP-0334).

use rookery_archive::MessageContentKind as Content;
use rookery_stanza::{PayloadName, Stanza, ns};

use super::subject::is_subject_change;

/// The size of the empty `<x/>` that marks a private message. A longer one may be an invitation.
const EMPTY_X: usize = "<x xmlns='http://jabber.org/protocol/muc#user'></x>".len();

/// Maximum size of the payloads of a [signal](is_signal), in bytes.
const MAX_SIGNAL_BYTES: usize = 512;

/// The places in which a room keeps a message. Each variant includes those above it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Keeping {
    /// The message only reaches those who are online.
    Nowhere,
    /// The log has it for `muc.unarchived_days`, for subscribers who are offline and for clients that are behind.
    Delivery,
    /// The archive has it, unless that is off.
    Archive,
    /// Joining users get it (XEP-0045 §7.2.13).
    History,
}

impl Keeping {
    /// Classifies a message in the form in which the room broadcasts it.
    pub(crate) fn of(message: &Stanza) -> Self {
        let has_hint = |name| message.has(name, ns::HINTS);
        let kinds = || message.names().iter().map(content);
        let by_content = match kinds().max().unwrap_or(Content::Nothing) {
            Content::Nothing | Content::Ephemeral => Self::Nowhere,
            // A content message has this state too (XEP-0085 §5.3).
            Content::Other if message.has("active", ns::CHAT_STATES) => Self::Delivery,
            // Apps add elements of their own to a chat state, such as the typist's name.
            Content::Other if kinds().any(|it| it == Content::Ephemeral) => Self::Nowhere,
            Content::Receipt | Content::Marker => Self::Delivery,
            _ if is_subject_change(message) => Self::Archive,
            _ => Self::History,
        };
        if has_hint("no-store") {
            Self::Nowhere
        } else if has_hint("no-permanent-store") {
            by_content.min(Self::Delivery)
        } else if has_hint("store") {
            by_content.max(Self::Archive)
        } else {
            by_content
        }
    }
}

/// Whether a message is a chat state, a receipt or a marker, and has nothing that a client would show as text.
pub(super) fn is_signal(message: &Stanza) -> bool {
    let is_silent = |name: &PayloadName| match content(name) {
        Content::Receipt | Content::Marker => true,
        Content::Ephemeral => name.namespace() == ns::CHAT_STATES,
        Content::Nothing => name.namespace() != crate::ns::USER || name.range().len() <= EMPTY_X,
        _ => false,
    };
    message.payload().len() <= MAX_SIGNAL_BYTES && message.names().iter().all(is_silent)
}

fn content(name: &PayloadName) -> Content {
    match Content::of(std::slice::from_ref(name)) {
        // COMPAT: some apps put an empty body into their chat states and receipts.
        Content::Body if name.range().len() <= "<body></body>".len() => Content::Other,
        kind => kind,
    }
}
