//! `rookery log`: checks and repairs the message log.

use clap::Subcommand;
use rookery_storage_embedded::{EmbeddedOpenError, check_log, repair_log};

use crate::exit::CliError;
use crate::{output, store};
use rookery_config::RookeryConfig;
use rookery_node::{DataDirectory, NodeError};

#[derive(Clone, Copy, Debug, Subcommand)]
pub(crate) enum MessageLogCommand {
    /// Scan the message log and list any damage: exit code 0 or 3. The server must be stopped
    Check,
    /// List and discard the unreadable parts of the message log. Damaged files are kept. The server must be stopped
    Repair,
}

pub(crate) fn execute(command: MessageLogCommand, config: &RookeryConfig) -> Result<(), CliError> {
    let failed = |error: EmbeddedOpenError| CliError::from(NodeError::from(error));
    DataDirectory::switch_to_owner(&config.data_dir)?;
    let parts = store::parts(config);
    // The scan finds only the losses that the index or other segments show.
    let check_parts = || {
        parts
            .check()
            .map_err(|error| CliError::Refused(error.to_string()))
    };
    let Some(path) = DataDirectory::find_messages(&config.data_dir)? else {
        check_parts()?;
        let directory = config.data_dir.display();
        let text = format!("data_dir: there is no message log in {directory}");
        return Err(CliError::Usage(text));
    };
    match command {
        MessageLogCommand::Check => {
            let found = check_log(&path).map_err(failed)?;
            output::print_document(&found.to_string())?;
            if found.is_intact() {
                return check_parts();
            }
            let what = "the message log is damaged: restore a backup, or discard the parts listed above with `rookery log repair`";
            Err(CliError::Refused(what.to_owned()))
        }
        MessageLogCommand::Repair => {
            // Print the damage report before repairing, because the repair discards the damaged
            // parts.
            let found = check_log(&path).map_err(failed)?;
            output::print_document(&found.to_string())?;
            if found.is_intact() {
                check_parts()?;
                return output::print("there was nothing to repair\n");
            }
            repair_log(&path).map_err(failed)?;
            parts.forget_log().map_err(failed)?;
            output::print(
                "the parts listed above are lost; the damaged files are kept, with `.damaged` after their names\n",
            )?;
            check_parts()
        }
    }
}
