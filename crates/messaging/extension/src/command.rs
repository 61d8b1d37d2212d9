//! The extension point for ad-hoc commands (XEP-0050).

use rookery_stanza::payload::command::AdHocCommandPayload;

use crate::iq::{IqAnswer, IqContext};

/// An ad-hoc command. The host offers it to its own accounts.
pub trait AdHocCommand: Send + Sync + 'static {
    /// The service discovery node that identifies the command.
    fn node(&self) -> &'static str;

    /// The command's human-readable name.
    fn name(&self) -> &'static str;

    /// Whether the sender may see and use the command.
    fn is_allowed(&self, _context: &IqContext<'_>) -> bool {
        true
    }

    /// Executes the command, and answers with a `<command/>` that holds the result or the form to fill in. Not called
    /// for a cancellation.
    fn execute(&self, command: AdHocCommandPayload, context: &IqContext<'_>) -> IqAnswer;
}
