//! `rookery backup`: everything that is stored for accounts, in one file.
//!
//! * `create.rs` writes a backup, `pruning.rs` deletes older ones, and `uploads.rs` has the rules for uploaded files;
//! * `restore.rs` restores one: `replacing.rs` clears a shared store for it, `staging.rs` replaces an embedded one,
//!   `skipping.rs` has `--if-empty`, and `report.rs` prints the result;
//! * `place.rs` has the files and buckets, `history.rs` orders the dated backups, and `choice.rs` picks one;
//! * `progress.rs` shows progress.

mod choice;
mod create;
mod history;
mod place;
pub(crate) mod progress;
mod pruning;
mod replacing;
mod report;
mod restore;
mod skipping;
mod staging;
mod uploads;

use clap::Subcommand;
use rookery_backup::{BackupError, BackupHostTotals, BackupSummary, Generation};
use rookery_config::RookeryConfig;
use rookery_node::{DataDirectory, KeyStore};
use rookery_stanza::date;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use self::choice::BackupChoice;
use self::history::{BackupHistory, Installation};
use self::place::BackupFolder;
use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::output;

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Write all accounts, their data and their files to a file or a dated backup; the server may be running
    Create(create::CreateArgs),
    /// List the dated backups in the configured directory or bucket, oldest first, and warn of those that are unfit
    List,
    /// Delete a dated backup
    Delete {
        /// Its name, from `rookery backup list`
        name: String,
    },
    /// Verify a backup and list its contents: exit code 0, or 3 if it is damaged
    Verify(BackupChoice),
    /// Restore accounts. A full restore needs a store without accounts. With the embedded store, stop the server first
    Restore(restore::RestoreArgs),
}

pub(crate) fn execute(
    command: BackupCommand,
    config: &RookeryConfig,
    format: OutputFormat,
) -> Result<(), CliError> {
    let runtime = rookery_node::control_runtime(config)?;
    match command {
        BackupCommand::Create(options) => create::execute(options, config, &runtime, format),
        BackupCommand::List => list(config, &runtime, format),
        BackupCommand::Delete { name } => delete(&name, config, &runtime, format),
        BackupCommand::Verify(choice) => {
            let chosen = choice.find(config, &runtime, local_installation(config, &runtime))?;
            let (summary, _) = chosen.verify(config, &[])?;
            let name = choice.is_dated().then_some(chosen.name);
            output::print_document(&format_summary(&summary, name, format))
        }
        BackupCommand::Restore(options) => restore::execute(options, config, &runtime, format),
    }
}

fn format_time(milliseconds: u64) -> String {
    date::format(i64::try_from(milliseconds / 1000 * 1000).unwrap_or(i64::MAX))
}

/// Formats the counts of a backup or a restore. Rooms, services and uploads appear only if there are some.
fn counts(totals: &BackupHostTotals) -> String {
    let shown = named_counts(totals)
        .filter(|(name, count)| *count > 0 || ["accounts", "messages"].contains(name));
    let shown: Vec<_> = shown
        .map(|(name, count)| format!("{name}: {count}"))
        .collect();
    shown.join("; ")
}

fn named_counts(totals: &BackupHostTotals) -> impl Iterator<Item = (&'static str, u64)> {
    [
        ("accounts", totals.accounts),
        ("rooms", totals.rooms),
        ("services", totals.services),
        ("messages", totals.messages),
        ("uploads", totals.files),
    ]
    .into_iter()
}

/// The installation whose keys `data_dir` has. It only helps to choose among backups, so an unreadable one is none.
fn local_installation(config: &RookeryConfig, runtime: &Runtime) -> Option<Installation> {
    let keys = KeyStore::new(config, &DataDirectory::at(&config.data_dir), None).ok()?;
    Some(runtime.block_on(keys.find()).ok()??.secret)
}

/// Prints the names alone on standard output, for scripts.
fn list(config: &RookeryConfig, runtime: &Runtime, format: OutputFormat) -> Result<(), CliError> {
    let wrapping = rookery_node::wrapping_keys(config).unwrap_or_default();
    let folder = BackupFolder::open(config, runtime)?;
    let history = BackupHistory::read(&folder, &wrapping, local_installation(config, runtime))?;
    let latest = history.candidates("latest").first().map(|it| it.name());
    let (mut names, mut states) = (Vec::new(), serde_json::Map::new());
    for backup in &history.backups {
        let (name, state) = (backup.name(), history.state(backup));
        format.print_progress(&name)?;
        // Some other file matters only while it is in the way of `latest`.
        let is_of_note = !backup.is_no_backup() || latest.as_ref() == Some(&name);
        if let Some((state, why)) = state.as_ref().filter(|_| is_of_note) {
            output::print_error(&format!("{name}: {state}: {why}"));
        }
        states.insert(name.clone(), state.map_or("ok", |(it, _)| it).into());
        names.push(name);
    }
    let json = json!({ "answer": "backups", "backups": names, "states": states, "latest": latest });
    format.print(&json, |_| String::new())
}

fn delete(
    name: &str,
    config: &RookeryConfig,
    runtime: &Runtime,
    format: OutputFormat,
) -> Result<(), CliError> {
    let folder = BackupFolder::open(config, runtime)?;
    if Generation::all(&folder.names()?)
        .iter()
        .all(|it| it.name() != name)
    {
        return Err(CliError::Refused(format!(
            "there is no dated backup {name}"
        )));
    }
    let removed = folder.place(name).remove();
    removed.map_err(|error| CliError::Failed(format!("{name} cannot be deleted: {error}")))?;
    let json = json!({ "answer": "deleted", "name": name });
    format.print_result(&format!("deleted {name}"), &json)
}

/// Converts a backup error to `CliError::Failed` if a retry may help, and to `CliError::Refused` otherwise.
fn failed(error: BackupError) -> CliError {
    let text = error.to_string();
    match error {
        BackupError::NotABackup | BackupError::Newer { .. } | BackupError::Damaged { .. } => {
            CliError::Refused(text)
        }
        BackupError::Read(_) | BackupError::Write(_) | BackupError::Store(_) => {
            CliError::Failed(text)
        }
    }
}

/// Formats the summary of a backup, which has a `name` if it is a dated one.
fn format_summary(summary: &BackupSummary, name: Option<String>, format: OutputFormat) -> String {
    let made = format_time(summary.created_at);
    if format == OutputFormat::Json {
        let hosts = summary
            .hosts
            .iter()
            .map(|(name, host)| (name, named_counts(host).collect::<Value>()));
        let json = json!({
            "answer": "backup",
            "name": name,
            "created": made,
            "version": summary.version,
            "hosts": hosts.collect::<Value>(),
            "total": named_counts(&summary.total()).collect::<Value>(),
            "missing": summary.missing,
            "has_uploads": summary.has_uploads,
        });
        return format!("{json:#}\n");
    }
    let name = name.map(|name| name + ": ").unwrap_or_default();
    let mut text = format!("{name}made at {made} by rookery {}\n", summary.version);
    for (name, host) in &summary.hosts {
        text.extend([name, ": ", &counts(host), "\n"]);
    }
    text.extend(["in all: ", &counts(&summary.total()), "\n"]);
    text
}
