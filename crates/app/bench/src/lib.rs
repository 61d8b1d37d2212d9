//! A load generator for any XMPP server: `rookery bench`.
//!
//! Every measured stanza carries a sequence number, so a benchmark also reports lost, duplicate and reordered stanzas.
//! The load generator shares no protocol logic with the server, so the two cannot have a common bug that hides itself.
//! [`check`] uses the same client for `rookery check`.

mod accounts;
pub mod check;
mod error;
mod harness;
mod latency;
mod ledger;
mod mechanism;
mod muc;
mod options;
mod pacing;
mod payload;
mod process;
mod progress;
mod report;
mod sasl;
mod scenario;
mod scram;
mod session;
mod stanza;
mod stream_management;
mod transport;
mod websocket;

pub use error::BenchError;
pub use options::{BenchCommand, BenchOptions, BenchScenario};
pub use report::BenchReport;

/// Runs a scenario, and returns the text for standard output.
///
/// # Errors
/// Conflicting options, or any failure that aborts the scenario.
/// Lost stanzas are not an error: the report lists them, and [`BenchOutcome::is_clean`] is false.
pub fn run(command: &BenchCommand) -> Result<BenchOutcome, BenchError> {
    let options = &command.options;
    if let BenchScenario::Accounts = command.scenario {
        return Ok(BenchOutcome {
            text: accounts::lines(options),
            clean: true,
        });
    }
    // Ignore a failure to raise the open-file limit: if the limit is too low, a connection fails later with a clear
    // error.
    drop(rlimit::increase_nofile_limit(u64::MAX));
    let mut builder = match options.threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        threads => {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            builder.worker_threads(usize::from(threads));
            builder
        }
    };
    let runtime = builder.enable_all().build().map_err(BenchError::Runtime)?;
    let report = runtime.block_on(Box::pin(scenario::run(command)))?;
    let clean = report.is_clean();
    let text = match options.json.as_deref() {
        Some("-") => report.json()?,
        Some(file) => {
            std::fs::write(file, report.json()?)
                .map_err(|error| BenchError::File(file.to_owned(), error))?;
            report.table()
        }
        None => report.table(),
    };
    Ok(BenchOutcome { text, clean })
}

/// The result of a `rookery bench` command.
#[derive(Debug)]
pub struct BenchOutcome {
    /// The report or account list to print on standard output.
    pub text: String,
    clean: bool,
}

// === impl BenchOutcome ===

impl BenchOutcome {
    /// Whether no stanza was lost, duplicated, reordered or bounced.
    pub fn is_clean(&self) -> bool {
        self.clean
    }
}
