//! `rookery log`: checks and repairs the message log.

use clap::Subcommand;
use rookery_storage_embedded::{OpenError, check_log, repair_log};

use crate::exit::Failure;
use crate::output;
use rookery_config::Config;
use rookery_node::{DataDirectory, StartError};

#[derive(Clone, Copy, Debug, Subcommand)]
pub(crate) enum LogCommand {
    /// Scan the message log and list any damage: exit code 0 or 3. The server must be stopped
    Check,
    /// List and discard the unreadable parts of the message log. Damaged files are kept. The server must be stopped
    Repair,
}

pub(crate) fn execute(command: LogCommand, config: &Config) -> Result<(), Failure> {
    let Some(path) = DataDirectory::find_messages(&config.data_dir)? else {
        let directory = config.data_dir.display();
        let text = format!("data_dir: there is no message log in {directory}");
        return Err(Failure::Usage(text));
    };
    let failed = |error: OpenError| Failure::from(StartError::from(error));
    match command {
        LogCommand::Check => {
            let found = check_log(&path).map_err(failed)?;
            output::print_document(&found.to_string())?;
            if found.is_whole() {
                return Ok(());
            }
            let what = "the message log is damaged: restore a backup, or discard the parts listed above with `rookery log repair`";
            Err(Failure::Refused(what.to_owned()))
        }
        LogCommand::Repair => {
            // List the damage first: the repair removes the evidence.
            let found = check_log(&path).map_err(failed)?;
            output::print_document(&found.to_string())?;
            if found.is_whole() {
                return output::print("there was nothing to repair\n");
            }
            repair_log(&path).map_err(failed)?;
            output::print(
                "the parts listed above are lost; the damaged files are kept, with `.damaged` after their names\n",
            )
        }
    }
}
