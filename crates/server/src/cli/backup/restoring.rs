//! `rookery backup restore`: a backup is put into a store.
//!
//! It is read twice: nothing is put back of one that is damaged. All accounts together go into new files beside those of the
//! embedded store, and take their place when everything is there; so no server ever starts with a part of them.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use rookery_admin::Client;
use rookery_backup::{Backup, Only, Restored, Summary, Target, restore};
use rookery_files::Files;
use rookery_stanza::BareJid;
use rookery_storage::backup::{CopyFiles, ExportAccounts};
use rookery_storage_embedded::{
    Durability, EmbeddedFiles, FilesError, LockError, OpenError, StoreLock,
};
use rookery_telemetry::Registry;
use tokio::runtime::Runtime;

use super::progress::Progress;
use super::{counts, failed, verify};
use crate::cli::exit::Failure;
use crate::cli::output;
use crate::config::{self, Config, StoreKind};
use crate::run::{self, Adapter, DataDirectory, StartError, Stores};

/// Where the new files are until all of them are whole.
const BESIDE: &str = "restoring";

/// Why a whole backup is refused, and what can be done without beginning anew.
const OCCUPIED: &str = "the store has accounts, and a whole backup needs one that has none";
const SOME: &str = "to put back what is missing, name an account (--account) or a host (--host)";

/// A backup that is to be put back.
#[derive(Debug)]
pub(super) struct Restoring<'a> {
    file: &'a Path,
    config: &'a Config,
    only: Only,
    /// Whether the backup includes uploaded files.
    has_uploads: bool,
}

// === impl Restoring ===

impl<'a> Restoring<'a> {
    pub(super) fn new(
        file: &'a Path,
        config: &'a Config,
        account: Option<String>,
        host: Option<String>,
    ) -> Result<Self, Failure> {
        let address = |text: String| {
            let parsed = BareJid::parse(&text);
            parsed.map_err(|error| Failure::Usage(format!("{text} is not an address: {error}")))
        };
        let only = match (account, host) {
            (Some(account), _) => Only::Account(address(account)?),
            (None, Some(host)) => Only::Host(address(host)?.domain().to_owned()),
            (None, None) => Only::All,
        };
        Ok(Self {
            file,
            config,
            only,
            has_uploads: false,
        })
    }

    pub(super) fn execute(mut self) -> Result<(), Failure> {
        // Nobody works with accounts that do not exist, and Redis is open to others than the server.
        let may_run = self.config.store.kind == StoreKind::Redis && self.only != Only::All;
        if !may_run && Client::connect(&self.config.admin_socket())?.is_some() {
            let what = "a server runs with this configuration: stop it first";
            return Err(Failure::Refused(what.to_owned()));
        }
        self.has_uploads = verify(self.file)?.total().files > 0;
        let runtime = run::control_runtime(self.config)?;
        let directory = DataDirectory::prepare(&self.config.data_dir)?;
        let store = &self.config.store;
        let restored = if store.kind == StoreKind::Embedded && self.only == Only::All {
            self.replace_files(&runtime, &directory)?
        } else {
            let restored = self.put_into(&runtime, store, &directory);
            restored.map_err(|failure| {
                let rest = "accounts that were put back are whole, and `--host` puts back the others of a host";
                with(failure, rest)
            })?
        };
        self.say(&restored)
    }

    fn say(&self, restored: &Restored) -> Result<(), Failure> {
        let Restored {
            accounts,
            messages,
            files,
            skipped_files,
            existing,
        } = restored;
        if *accounts > 0 || self.only == Only::All {
            let counts = counts(*accounts, *messages, *files);
            output::print(&format!("put back: {counts}\n"))?;
        }
        if *skipped_files > 0 {
            return Err(Failure::Partly(format!(
                "{skipped_files} uploads were left out: this server stores none, or has another secret than the backup, so their \
                 links would not work"
            )));
        }
        match (accounts, existing) {
            (0, 0) if self.only != Only::All => {
                Err(Failure::Refused("the backup has no such account".to_owned()))
            }
            (_, 0) => Ok(()),
            (0, _) => Err(Failure::Refused(
                "what exists stays as it is: `rookery user delete` removes an account, and the backup can be put back then".to_owned(),
            )),
            _ => Err(Failure::Partly(format!("accounts that exist stay as they are: {existing}"))),
        }
    }

    /// Puts accounts into a store as it is.
    fn put_into(
        &self,
        runtime: &Runtime,
        store: &config::Store,
        directory: &DataDirectory,
    ) -> Result<Restored, Failure> {
        runtime.block_on(async {
            let registry = Registry::new();
            let opened = Stores::open(store, directory, runtime.handle(), &registry);
            let stores = Box::pin(opened).await?;
            let restored = self.put(&stores, directory).await;
            stores.close().await;
            restored
        })
    }

    async fn put(&self, stores: &Stores, directory: &DataDirectory) -> Result<Restored, Failure> {
        let target = match stores.adapter() {
            Adapter::Embedded(store, log) => Target {
                accounts: &**store,
                logs: &**log,
                put_accounts: &**store,
                put_logs: &**log,
                files: None,
            },
            Adapter::Redis(redis) => {
                let hosts = redis.hosts().await;
                let hosts = hosts.map_err(|error| Failure::Failed(error.to_string()))?;
                if self.only == Only::All && !hosts.is_empty() {
                    let anew = "to begin anew, set another store.redis.prefix";
                    return Err(Failure::Refused(format!("{OCCUPIED}: {anew}; {SOME}")));
                }
                Target {
                    accounts: &**redis,
                    logs: &**redis,
                    put_accounts: &**redis,
                    put_logs: &**redis,
                    files: None,
                }
            }
        };
        let file = File::open(self.file);
        let file = file.map_err(|error| Failure::Unreadable(self.name(), error))?;
        let backup = Backup::open(file).map_err(failed)?;
        let secret = <[u8; 32]>::try_from(backup.heading().secret.as_slice());
        let secret = secret.map_err(|_| Failure::Refused("the backup has no secret".to_owned()))?;
        let uploads = self.open_uploads(&secret)?;
        let files = uploads.as_ref().map(|files| -> &dyn CopyFiles { files });
        let target = Target { files, ..target };
        let mut progress = Progress::new();
        let tell = |summary: &Summary| progress.tell(summary);
        let restored = restore(backup, target, &self.only, tell).await;
        let restored = restored.map_err(failed)?;
        if self.only == Only::All {
            directory.adopt(&secret)?;
        } else if restored.accounts > 0 && directory.secret()? != secret {
            output::complain(
                "this server has another secret than the one of the backup: clients need their passwords once",
            );
        }
        Ok(restored)
    }

    /// Where uploads go. Their links depend on the secret, so the server must have that of the backup afterwards.
    fn open_uploads(&self, secret: &[u8; 32]) -> Result<Option<Files>, Failure> {
        let directory = DataDirectory::prepare(&self.config.data_dir)?;
        if !self.has_uploads || (self.only != Only::All && directory.secret()? != *secret) {
            return Ok(None);
        }
        Ok(run::open_files_with_secret(
            self.config,
            &directory,
            secret,
            &Registry::new(),
        )?)
    }

    fn name(&self) -> String {
        self.file.display().to_string()
    }

    /// Puts everything into new files, which take the place of those that have no accounts.
    fn replace_files(
        &self,
        runtime: &Runtime,
        directory: &DataDirectory,
    ) -> Result<Restored, Failure> {
        let data = &self.config.data_dir;
        let _node = lock(&data.join("node"))?;
        let _store = lock(&directory.store())?;
        refuse_accounts(runtime, data, directory)?;
        let beside = data.join(BESIDE);
        remove(&beside)?;
        let restored = self.fill(runtime, &beside).and_then(|restored| {
            let moved = move_files(&beside, data, &directory.store());
            moved.map_err(|error| unusable(data, error))?;
            Ok(restored)
        });
        remove(&beside)?;
        restored.map_err(|failure| with(failure, "nothing was put back"))
    }

    fn fill(&self, runtime: &Runtime, beside: &Path) -> Result<Restored, Failure> {
        let mut store = self.config.store.clone();
        // All of it is synced once, at the end.
        store.embedded.durability = Durability::Unsynced;
        store.log.durability = Durability::Unsynced;
        let restored = self.put_into(runtime, &store, &DataDirectory::prepare(beside)?)?;
        sync(beside).map_err(|error| unusable(beside, error))?;
        Ok(restored)
    }
}

/// A failure, with what it has left.
fn with(failure: Failure, rest: &str) -> Failure {
    match failure {
        Failure::Failed(text) => Failure::Failed(format!("{text}; {rest}")),
        other => other,
    }
}

fn lock(path: &Path) -> Result<StoreLock, Failure> {
    StoreLock::take(path).map_err(|error| match error {
        LockError::Held(process) => {
            let path = path.to_owned();
            StartError::from(OpenError::InUse { path, process }).into()
        }
        LockError::File(error) => unusable(path, error),
    })
}

fn unusable(path: &Path, error: io::Error) -> Failure {
    let path = path.to_owned();
    StartError::File {
        path,
        source: error,
    }
    .into()
}

/// Fails when the store that is there has accounts, or may have some.
fn refuse_accounts(
    runtime: &Runtime,
    data: &Path,
    directory: &DataDirectory,
) -> Result<(), Failure> {
    let anew = format!("to begin anew, move {} away", data.display());
    let unknown = |error: String| Failure::Refused(format!("{error}; {anew}"));
    let files = match EmbeddedFiles::open(&directory.store(), &directory.messages()?) {
        Ok(files) => files,
        Err(FilesError::Missing(_)) => return Ok(()),
        Err(error) => return Err(unknown(error.to_string())),
    };
    let hosts = runtime.block_on(files.hosts());
    if hosts
        .map_err(|error| unknown(error.to_string()))?
        .is_empty()
    {
        return Ok(());
    }
    Err(Failure::Refused(format!("{OCCUPIED}: {anew}; {SOME}")))
}

fn remove(path: &Path) -> Result<(), Failure> {
    remove_any(path).map_err(|error| unusable(path, error))
}

/// Removes a file or a folder, if it is there.
fn remove_any(path: &Path) -> io::Result<()> {
    let removed = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Makes all files in a folder durable, and their names.
fn sync(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            sync(&path)?;
        } else {
            File::open(path)?.sync_all()?;
        }
    }
    File::open(folder)?.sync_all()
}

/// Moves new files to their places, where those of an empty store are. The store comes last: without it there is none.
fn move_files(from: &Path, to: &Path, store: &Path) -> io::Result<()> {
    for ending in ["", "-wal", "-shm"] {
        let mut earlier = store.as_os_str().to_owned();
        earlier.push(ending);
        remove_any(earlier.as_ref())?;
    }
    let mut names = Vec::new();
    for entry in fs::read_dir(from)? {
        names.push(entry?.file_name());
    }
    names.sort_by_key(|name| store.file_name() == Some(name));
    let is_lock = |name: &OsString| Path::new(name).extension() == Some("lock".as_ref());
    for name in names.iter().filter(|name| !is_lock(name)) {
        remove_any(&to.join(name))?;
        fs::rename(from.join(name), to.join(name))?;
    }
    File::open(to)?.sync_all()
}
