//! `rookery log`: looking through the message log, and repairing it.

use clap::Subcommand;
use rookery_storage_embedded::{OpenError, check_log, repair_log};

use super::exit::Failure;
use super::output;
use crate::config::Config;
use crate::run::{DataDirectory, StartError};

#[derive(Clone, Copy, Debug, Subcommand)]
pub(super) enum LogCommand {
    /// Read all of the message log and say what of it is damaged: exit code 0 or 3. No server may run
    Check,
    /// Give up what of the message log cannot be read, and say what that is. Damaged files are kept. No server may run
    Repair,
}

pub(super) fn execute(command: LogCommand, config: &Config) -> Result<(), Failure> {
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
            let what = "the message log is damaged: restore a backup, or give up what is named above with `rookery log repair`";
            Err(Failure::Refused(what.to_owned()))
        }
        LogCommand::Repair => {
            // Said before it is given up: nobody can tell afterwards.
            let found = check_log(&path).map_err(failed)?;
            output::print_document(&found.to_string())?;
            if found.is_whole() {
                return output::print("there was nothing to repair\n");
            }
            repair_log(&path).map_err(failed)?;
            output::print(
                "what is named above is lost; the damaged files are kept, with `.damaged` after their names\n",
            )
        }
    }
}
