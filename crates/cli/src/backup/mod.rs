//! `rookery backup`: everything that is stored for accounts, in one file.
//!
//! `restore.rs` restores a backup; `progress.rs` shows progress.

mod progress;
mod restore;

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use rookery_backup::{Backup, BackupError, Heading, NewFile, Source, Summary, create};
use rookery_files::Files;
use rookery_lifecycle::Clock;
use rookery_stanza::date;
use rookery_storage::backup::CopyFiles;
use rookery_storage_embedded::EmbeddedFiles;
use rookery_storage_redis::RedisStore;
use rookery_telemetry::Registry;

use self::progress::Progress;
use self::restore::Restore;
use crate::exit::Failure;
use crate::output;
use rookery_config::{Config, StoreKind};
use rookery_node::build;
use rookery_node::{DataDirectory, StartError};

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
    /// Restore accounts. The server must be stopped; a full restore needs an empty store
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
enum Output {
    New(NewFile),
    /// A special file, such as a pipe, which is written in place.
    Other(File),
    Standard(io::Stdout),
}

pub(crate) fn execute(command: BackupCommand, config: &Config) -> Result<(), Failure> {
    match command {
        BackupCommand::Create { file, uploads } => write(&file, config, uploads),
        BackupCommand::Verify { file } => output::print_document(&described(&verify(&file)?)),
        BackupCommand::Restore {
            file,
            account,
            host,
        } => Restore::new(&file, config, account, host)?.execute(),
    }
}

fn write(file: &Path, config: &Config, uploads: bool) -> Result<(), Failure> {
    let name = file.display().to_string();
    let into = Output::begin(file).map_err(|error| unwritable(&name, &error))?;
    let is_standard = matches!(into, Output::Standard(_));
    let (into, summary) = read_store(config, uploads, into, &name)?;
    into.keep().map_err(|error| unwritable(&name, &error))?;
    let text = described(&summary);
    if is_standard {
        text.lines().for_each(output::complain);
    } else {
        output::print_document(&text)?;
    }
    if summary.missing == 0 {
        return Ok(());
    }
    Err(Failure::Partly(format!(
        "{} messages cannot be read in the store, and are not in the backup: `rookery log check` names them",
        summary.missing
    )))
}

/// Writes a backup of the store of this configuration.
fn read_store(
    config: &Config,
    uploads: bool,
    into: Output,
    name: &str,
) -> Result<(Output, Summary), Failure> {
    if !config.data_dir.is_dir() {
        let path = config.data_dir.display();
        let what = format!("data_dir: {path} does not exist; nothing was ever stored");
        return Err(Failure::Failed(what));
    }
    let directory = DataDirectory::prepare(&config.data_dir)?;
    let runtime = rookery_node::control_runtime(config)?;
    let heading = Heading {
        made: Clock::system().unix_millis(),
        version: build::VERSION.to_owned(),
        secret: directory.secret()?.to_vec(),
    };
    let uploads = uploads
        .then(|| open_uploads(config, &directory))
        .transpose()?;
    let uploads = uploads.as_ref().map(|files| -> &dyn CopyFiles { files });
    let mut progress = Progress::new();
    let update = |summary: &Summary| progress.update(summary);
    let created = match config.store.kind {
        StoreKind::Embedded => {
            let files = EmbeddedFiles::open(&directory.store(), &directory.messages()?);
            let files = files.map_err(|error| Failure::Failed(error.to_string()))?;
            let source = Source {
                accounts: &files,
                logs: &files,
                files: uploads,
            };
            runtime.block_on(create(source, heading, into, update))
        }
        StoreKind::Redis => runtime.block_on(async {
            let (redis, registry) = (&config.store.redis, Registry::new());
            let opened = RedisStore::open(redis, runtime.handle().clone(), &registry).await;
            let redis = opened.map_err(StartError::from)?;
            let source = Source {
                accounts: &*redis,
                logs: &*redis,
                files: uploads,
            };
            let created = create(source, heading, into, update).await;
            redis.close().await;
            Ok::<_, StartError>(created)
        })?,
    };
    created.map_err(|error| match error {
        BackupError::Write(error) => unwritable(name, &error),
        other => failed(other),
    })
}

fn open_uploads(config: &Config, directory: &DataDirectory) -> Result<Files, Failure> {
    let files = rookery_node::open_files(config, directory, &Registry::new())?;
    let none = "--uploads: this configuration stores no uploads; leave the flag out";
    files.ok_or_else(|| Failure::Refused(none.to_owned()))
}

/// Formats the counts of a backup or a restore. Uploads appear only if there are some.
fn counts(accounts: u64, messages: u64, files: u64) -> String {
    let text = format!("accounts: {accounts}; messages: {messages}");
    match files {
        0 => text,
        _ => format!("{text}; uploads: {files}"),
    }
}

/// Reads and verifies a whole backup.
fn verify(file: &Path) -> Result<Summary, Failure> {
    let name = file.display().to_string();
    let opened = File::open(file).map_err(|error| Failure::Unreadable(name, error))?;
    let mut progress = Progress::new();
    let verified = Backup::open(opened).and_then(|backup| backup.verify(|it| progress.update(it)));
    verified.map_err(failed)
}

/// Maps an error to `Failed` if a retry may help, else to `Refused`.
fn failed(error: BackupError) -> Failure {
    let text = error.to_string();
    match error {
        BackupError::NotABackup | BackupError::Newer { .. } | BackupError::Damaged { .. } => {
            Failure::Refused(text)
        }
        BackupError::Read(_) | BackupError::Write(_) | BackupError::Store(_) => {
            Failure::Failed(text)
        }
    }
}

fn unwritable(name: &str, error: &io::Error) -> Failure {
    let why = match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "the disk is full".to_owned(),
        _ => error.to_string(),
    };
    Failure::Failed(format!(
        "no backup was made: {name} cannot be written: {why}"
    ))
}

/// Formats the summary of a backup.
fn described(summary: &Summary) -> String {
    let made = date::format(i64::try_from(summary.made / 1000 * 1000).unwrap_or(i64::MAX));
    let mut text = format!("made at {made} by rookery {}\n", summary.version);
    let counted = |host: &rookery_backup::Host| counts(host.accounts, host.messages, host.files);
    for (name, host) in &summary.hosts {
        text.extend([name, ": ", &counted(host), "\n"]);
    }
    text.extend(["in all: ", &counted(&summary.total()), "\n"]);
    text
}

// === impl Output ===

impl Output {
    fn begin(path: &Path) -> io::Result<Self> {
        if path == Path::new("-") {
            let out = io::stdout();
            if out.is_terminal() {
                return Err(io::Error::other("standard output is a terminal"));
            }
            return Ok(Self::Standard(out));
        }
        match fs::metadata(path) {
            Ok(found) if !found.is_file() && !found.is_dir() => {
                Ok(Self::Other(OpenOptions::new().write(true).open(path)?))
            }
            _ => Ok(Self::New(NewFile::begin(path)?)),
        }
    }

    fn keep(self) -> io::Result<()> {
        match self {
            Self::New(file) => file.keep(),
            Self::Other(mut file) => file.flush(),
            Self::Standard(mut out) => out.flush(),
        }
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::New(file) => file.write(bytes),
            Self::Other(file) => file.write(bytes),
            Self::Standard(out) => out.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::New(file) => file.flush(),
            Self::Other(file) => file.flush(),
            Self::Standard(out) => out.flush(),
        }
    }
}
