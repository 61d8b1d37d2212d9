//! Ad-hoc command `ping`, with which clients and libraries check that commands work.

use rookery_extension::{AdHocCommand, IqAnswer, IqContext};
use rookery_stanza::payload::command::{AdHocCommandPayload, AdHocCommandStatus};

use super::command_reply;

/// Answers with a note, under the node name that ejabberd uses.
pub(super) struct PingCommand;

impl AdHocCommand for PingCommand {
    fn node(&self) -> &'static str {
        "ping"
    }

    fn name(&self) -> &'static str {
        "Ping"
    }

    fn execute(&self, command: AdHocCommandPayload, _: &IqContext<'_>) -> IqAnswer {
        let note = AdHocCommandPayload::note("Pong");
        command_reply(&command, AdHocCommandStatus::Completed, [note])
    }
}
