//! Where backups are read and written: files, standard output, and the directory or bucket of `[backup]`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};

use rookery_backup::{
    AtomicFile, BackupBucket, BackupError, BackupReader, BackupSummary, BucketWriter,
};
use rookery_config::RookeryConfig;
use tokio::runtime::Runtime;

use super::failed;
use crate::exit::CliError;

/// A backup whose header has been read.
pub(super) type OpenBackup = BackupReader<Box<dyn Read + Send>>;

/// The configured place of dated backups.
#[derive(Debug)]
pub(super) enum BackupFolder {
    Directory(PathBuf),
    Bucket(BackupBucket),
}

/// The place of one backup.
#[derive(Debug)]
pub(super) enum BackupPlace {
    File(PathBuf),
    Object(BackupBucket, String),
}

/// A backup that is being written.
#[derive(Debug)]
pub(super) enum BackupOutput {
    New(AtomicFile),
    Object(BucketWriter),
    /// A special file, such as a pipe, which is written in place.
    SpecialFile(File),
    Stdout(io::Stdout),
}

impl BackupFolder {
    pub(super) fn open(config: &RookeryConfig, runtime: &Runtime) -> Result<Self, CliError> {
        let bucket = &config.backup.bucket;
        if let Some(directory) = &config.backup.directory {
            return Ok(Self::Directory(directory.clone()));
        }
        if bucket.name.is_empty() {
            let what = "name a file, or set backup.directory or backup.bucket";
            return Err(CliError::Usage(what.to_owned()));
        }
        let store = rookery_files::open_bucket(bucket).map_err(|error| {
            CliError::Usage(error.to_string().replace("uploads.bucket", "backup.bucket"))
        })?;
        let bucket = BackupBucket::new(store, &bucket.prefix, runtime.handle().clone());
        Ok(Self::Bucket(bucket))
    }

    pub(super) fn names(&self) -> Result<Vec<String>, CliError> {
        match self {
            Self::Directory(path) => {
                let name = |entry: io::Result<fs::DirEntry>| {
                    Ok(entry?.file_name().to_string_lossy().into_owned())
                };
                let names = fs::read_dir(path).and_then(|entries| entries.map(name).collect());
                names.map_err(|error| CliError::Unreadable(path.display().to_string(), error))
            }
            Self::Bucket(bucket) => {
                let names = bucket.names();
                names.map_err(|error| CliError::Unreadable("backup.bucket".to_owned(), error))
            }
        }
    }

    pub(super) fn place(&self, name: &str) -> BackupPlace {
        match self {
            Self::Directory(path) => BackupPlace::File(path.join(name)),
            Self::Bucket(bucket) => BackupPlace::Object(bucket.clone(), name.to_owned()),
        }
    }
}

impl BackupPlace {
    pub(super) fn name(&self) -> String {
        match self {
            Self::File(path) => path.display().to_string(),
            Self::Object(_, name) => name.clone(),
        }
    }

    /// Whether this is a regular file or an object, which can be read without side effects.
    pub(super) fn is_stored(&self) -> bool {
        !matches!(self, Self::File(path) if !path.is_file())
    }

    /// Reads the backup's header.
    pub(super) fn read(&self) -> Result<OpenBackup, BackupError> {
        let open = || -> io::Result<Box<dyn Read + Send>> {
            Ok(match self {
                Self::File(path) => Box::new(File::open(path)?),
                Self::Object(bucket, name) => Box::new(bucket.open(name)?),
            })
        };
        BackupReader::open(open().map_err(BackupError::Read)?)
    }

    /// Like [`Self::read`], for a command that cannot do without the backup.
    pub(super) fn open(&self) -> Result<OpenBackup, CliError> {
        self.read().map_err(|error| self.unreadable(error))
    }

    /// Reads the whole backup; `None` if it is damaged.
    pub(super) fn summary(&self) -> Result<Option<BackupSummary>, CliError> {
        match self.read().and_then(|it| it.verify(|_| {})) {
            Err(error) if error.is_damage() => Ok(None),
            read => read.map(Some).map_err(|error| self.unreadable(error)),
        }
    }

    pub(super) fn unreadable(&self, error: BackupError) -> CliError {
        match error {
            BackupError::Read(error) => CliError::Unreadable(self.name(), error),
            other => failed(other),
        }
    }

    pub(super) fn begin(&self) -> io::Result<BackupOutput> {
        let path = match self {
            Self::File(path) => path,
            Self::Object(bucket, name) => return Ok(BackupOutput::Object(bucket.begin(name))),
        };
        if path == Path::new("-") {
            let out = io::stdout();
            if out.is_terminal() {
                return Err(io::Error::other("standard output is a terminal"));
            }
            return Ok(BackupOutput::Stdout(out));
        }
        match fs::metadata(path) {
            Ok(found) if !found.is_file() && !found.is_dir() => Ok(BackupOutput::SpecialFile(
                OpenOptions::new().write(true).open(path)?,
            )),
            _ => Ok(BackupOutput::New(AtomicFile::begin(path)?)),
        }
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        match self {
            Self::File(path) => fs::remove_file(path),
            Self::Object(bucket, name) => bucket.remove(name),
        }
    }

    pub(super) fn unwritable(&self, error: &io::Error) -> CliError {
        let why = match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "the disk is full".to_owned(),
            _ => error.to_string(),
        };
        let name = self.name();
        CliError::Failed(format!(
            "no backup was made: {name} cannot be written: {why}"
        ))
    }
}

impl BackupOutput {
    pub(super) fn commit(mut self) -> io::Result<()> {
        match self {
            Self::New(file) => file.commit(),
            Self::Object(object) => object.commit(),
            Self::SpecialFile(_) | Self::Stdout(_) => self.flush(),
        }
    }

    fn writer(&mut self) -> &mut dyn Write {
        match self {
            Self::New(file) => file,
            Self::Object(object) => object,
            Self::SpecialFile(file) => file,
            Self::Stdout(out) => out,
        }
    }
}

impl Write for BackupOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer().flush()
    }
}
