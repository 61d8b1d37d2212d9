//! `rookery bench`: a load generator for any XMPP server.

use rookery_bench::{BenchCommand, BenchError};

use crate::exit::CliError;
use crate::output;

pub(crate) fn execute(command: &BenchCommand) -> Result<(), CliError> {
    let outcome = rookery_bench::run(command)?;
    output::print_document(&outcome.text)?;
    if outcome.is_clean() {
        Ok(())
    } else {
        Err(CliError::Failed(
            "stanzas were lost, repeated, reordered or refused".to_owned(),
        ))
    }
}

// === impl CliError ===

impl From<BenchError> for CliError {
    fn from(error: BenchError) -> Self {
        match error {
            BenchError::Options(_) => Self::Usage(error.to_string()),
            _ => Self::Failed(error.to_string()),
        }
    }
}
