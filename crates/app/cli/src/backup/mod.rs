//! `rookery backup`: everything that is stored for accounts, in one file.
//!
//! `restore.rs` restores a backup; `progress.rs` shows progress.

pub(crate) mod progress;
mod restore;

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use rookery_backup::{
    AtomicFile, BackupError, BackupHeader, BackupHostTotals, BackupReader, BackupSource,
    BackupSummary, create,
};
use rookery_files::UploadManager;
use rookery_lifecycle::Clock;
use rookery_stanza::date;
use rookery_storage::backup::UploadBackupStore;
use rookery_telemetry::MetricRegistry;
use serde_json::{Value, json};

use self::progress::BackupProgressLine;
use self::restore::RestoreJob;
use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::output;
use crate::store::StoreReader;
use rookery_config::RookeryConfig;
use rookery_node::DataDirectory;
use rookery_node::build;

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Write all accounts and their data to a file; the server may be running
    Create {
        /// The file, which is replaced once the backup is complete; or - for standard output
        file: PathBuf,
        /// Include the files that users have uploaded
        #[arg(long)]
        uploads: bool,
    },
    /// Verify a backup and list its contents: exit code 0, or 3 if it is damaged
    Verify {
        /// The backup file
        file: PathBuf,
    },
    /// Restore accounts. A full restore needs an empty store. Stop the server first, except for a partial restore into PostgreSQL or Redis
    Restore {
        /// The backup file
        file: PathBuf,
        /// Restore only this account, unless it already exists
        #[arg(long, value_name = "JID", conflicts_with = "host")]
        account: Option<String>,
        /// Restore only the missing accounts of this host
        #[arg(long)]
        host: Option<String>,
    },
}

/// Where a backup is written.
#[derive(Debug)]
enum BackupDestination {
    New(AtomicFile),
    /// A special file, such as a pipe, which is written in place.
    SpecialFile(File),
    Stdout(io::Stdout),
}

pub(crate) fn execute(
    command: BackupCommand,
    config: &RookeryConfig,
    format: OutputFormat,
) -> Result<(), CliError> {
    match command {
        BackupCommand::Create { file, uploads } => write(&file, config, uploads, format),
        BackupCommand::Verify { file } => {
            output::print_document(&format_summary(&verify(&file)?, format))
        }
        BackupCommand::Restore {
            file,
            account,
            host,
        } => RestoreJob::new(&file, config, account, host)?.execute(format),
    }
}

fn write(
    file: &Path,
    config: &RookeryConfig,
    uploads: bool,
    format: OutputFormat,
) -> Result<(), CliError> {
    if format == OutputFormat::Json && file == Path::new("-") {
        return Err(CliError::Usage(
            "--output json needs standard output: write the backup to a file".to_owned(),
        ));
    }
    let name = file.display().to_string();
    let into = BackupDestination::begin(file).map_err(|error| unwritable(&name, &error))?;
    let is_standard = matches!(into, BackupDestination::Stdout(_));
    let (into, summary) = read_store(config, uploads, into, &name)?;
    into.commit().map_err(|error| unwritable(&name, &error))?;
    let text = format_summary(&summary, format);
    if is_standard {
        text.lines().for_each(output::print_error);
    } else {
        output::print_document(&text)?;
    }
    if summary.missing == 0 {
        return Ok(());
    }
    Err(CliError::Partial(format!(
        "{} messages cannot be read in the store, and are not in the backup: `rookery log check` names them",
        summary.missing
    )))
}

/// Reads the configured store, and writes its contents as a backup.
fn read_store(
    config: &RookeryConfig,
    uploads: bool,
    into: BackupDestination,
    name: &str,
) -> Result<(BackupDestination, BackupSummary), CliError> {
    if !config.data_dir.is_dir() {
        let path = config.data_dir.display();
        let what = format!("data_dir: {path} does not exist; nothing was ever stored");
        return Err(CliError::Failed(what));
    }
    let directory = DataDirectory::prepare(&config.data_dir)?;
    let runtime = rookery_node::control_runtime(config)?;
    let heading = BackupHeader {
        created_at: Clock::system().unix_millis(),
        version: build::VERSION.to_owned(),
        secret: directory.secret()?.to_vec(),
    };
    let uploads = uploads
        .then(|| open_uploads(config, &directory))
        .transpose()?;
    let uploads = uploads
        .as_ref()
        .map(|files| -> &dyn UploadBackupStore { files });
    let mut progress = BackupProgressLine::new();
    let update = |summary: &BackupSummary| progress.update(summary);
    let created = runtime.block_on(async {
        let store = StoreReader::open(config, &directory).await?;
        let source = BackupSource {
            files: uploads,
            ..store.source()
        };
        let created = create(source, heading, into, update).await;
        store.close().await;
        Ok::<_, CliError>(created)
    })?;
    created.map_err(|error| match error {
        BackupError::Write(error) => unwritable(name, &error),
        other => failed(other),
    })
}

fn open_uploads(
    config: &RookeryConfig,
    directory: &DataDirectory,
) -> Result<UploadManager, CliError> {
    let files = rookery_node::open_files(config, directory, &MetricRegistry::new())?;
    let none = "--uploads: this configuration stores no uploads; leave the flag out";
    files.ok_or_else(|| CliError::Refused(none.to_owned()))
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

/// Reads and verifies a whole backup.
fn verify(file: &Path) -> Result<BackupSummary, CliError> {
    let name = file.display().to_string();
    let opened = File::open(file).map_err(|error| CliError::Unreadable(name, error))?;
    let mut progress = BackupProgressLine::new();
    let verified =
        BackupReader::open(opened).and_then(|backup| backup.verify(|it| progress.update(it)));
    verified.map_err(failed)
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

fn unwritable(name: &str, error: &io::Error) -> CliError {
    let why = match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "the disk is full".to_owned(),
        _ => error.to_string(),
    };
    CliError::Failed(format!(
        "no backup was made: {name} cannot be written: {why}"
    ))
}

/// Formats the summary of a backup.
fn format_summary(summary: &BackupSummary, format: OutputFormat) -> String {
    let made = date::format(i64::try_from(summary.created_at / 1000 * 1000).unwrap_or(i64::MAX));
    if format == OutputFormat::Json {
        let hosts = summary
            .hosts
            .iter()
            .map(|(name, host)| (name, named_counts(host).collect::<Value>()));
        let json = json!({
            "answer": "backup",
            "created": made,
            "version": summary.version,
            "hosts": hosts.collect::<Value>(),
            "total": named_counts(&summary.total()).collect::<Value>(),
            "missing": summary.missing,
        });
        return format!("{json:#}\n");
    }
    let mut text = format!("made at {made} by rookery {}\n", summary.version);

    for (name, host) in &summary.hosts {
        text.extend([name, ": ", &counts(host), "\n"]);
    }
    text.extend(["in all: ", &counts(&summary.total()), "\n"]);
    text
}

// === impl BackupDestination ===

impl BackupDestination {
    fn begin(path: &Path) -> io::Result<Self> {
        if path == Path::new("-") {
            let out = io::stdout();
            if out.is_terminal() {
                return Err(io::Error::other("standard output is a terminal"));
            }
            return Ok(Self::Stdout(out));
        }
        match fs::metadata(path) {
            Ok(found) if !found.is_file() && !found.is_dir() => Ok(Self::SpecialFile(
                OpenOptions::new().write(true).open(path)?,
            )),
            _ => Ok(Self::New(AtomicFile::begin(path)?)),
        }
    }

    fn commit(self) -> io::Result<()> {
        match self {
            Self::New(file) => file.commit(),
            Self::SpecialFile(mut file) => file.flush(),
            Self::Stdout(mut out) => out.flush(),
        }
    }
}

impl Write for BackupDestination {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::New(file) => file.write(bytes),
            Self::SpecialFile(file) => file.write(bytes),
            Self::Stdout(out) => out.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::New(file) => file.flush(),
            Self::SpecialFile(file) => file.flush(),
            Self::Stdout(out) => out.flush(),
        }
    }
}
