//! `rookery store`, and access to a whole store for exports and imports.

mod copy;
mod identity;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Subcommand;
use rookery_backup::{BackupSource, RestoreTarget};
use rookery_config::{RookeryConfig, StoreKind};
use rookery_lifecycle::DomainSet;
use rookery_node::{
    DataDirectory, KeyStore, NodeError, OpenedStoreBackend, OpenedStores, SharedBackend,
    StoreKindMark,
};
use rookery_storage::ClusterBootstrapStore;
use rookery_storage_embedded::{EmbeddedBackupSource, StoreParts};
use rookery_storage_postgres::{PostgresStore, SCHEMA_VERSION, schema_script};
use rookery_telemetry::MetricRegistry;
use serde_json::json;
use tokio::runtime::Handle;

use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::{configuration, output};

/// The least number of PostgreSQL connections with which whole stores are read or written.
const BULK_CONNECTIONS: NonZeroUsize = NonZeroUsize::MIN.saturating_add(15);

/// How PostgreSQL's health check describes a database that Rookery has never used.
const NO_SCHEMA: &str = "has no schema rookery";

/// A command does not wait for a store as long as a node's messages do.
const MAX_RETRY_TIMEOUT_MS: std::num::NonZeroU32 = std::num::NonZeroU32::new(15_000).unwrap();

#[derive(Debug, Subcommand)]
pub(crate) enum StoreCommand {
    /// Let the nodes of this configuration take over a store that nobody uses: after all their volumes were lost, for
    /// a copy of the database, or to continue with one that is emptied, has lost a part, or was left for another
    Adopt {
        /// Confirm
        #[arg(long)]
        yes: bool,
        /// Also adopt a store that a cluster of version 0.1.0 used last. All uploaded files are then lost
        #[arg(long)]
        without_keys: bool,
    },
    /// Replace the key that signs login tokens, console cookies and upload slots. Upload links keep working
    RotateTokenKey {
        /// Confirm
        #[arg(long)]
        yes: bool,
    },
    /// Copy all accounts, rooms and messages to another store, then compare the two. Stop the servers first. Run it
    /// again to continue after an interruption
    Copy {
        /// The configuration file of the server that is to use the copy. Environment variables do not apply to it
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
    },
    /// Print the SQL that creates or migrates the PostgreSQL schema, for a database administrator to apply
    Schema {
        /// The schema version that the database has now; 0 for a new database
        #[arg(long, value_name = "VERSION", default_value_t = 0)]
        after: usize,
    },
}

/// A store that is open for reading. A server may be using it.
#[derive(Debug)]
pub(crate) enum StoreReader {
    Embedded(Box<EmbeddedBackupSource>),
    Shared(Arc<dyn SharedBackend>),
}

pub(crate) fn execute(
    command: StoreCommand,
    file: Option<PathBuf>,
    format: OutputFormat,
) -> Result<(), CliError> {
    match command {
        StoreCommand::Adopt { yes, without_keys } => {
            identity::adopt(&configuration::for_store(file)?, yes, without_keys, format)
        }
        StoreCommand::RotateTokenKey { yes } => {
            identity::rotate_token_key(&configuration::for_store(file)?, yes, format)
        }
        StoreCommand::Copy { to } => copy::execute(&configuration::load(file)?.config, to, format),
        StoreCommand::Schema { after } if after > SCHEMA_VERSION => Err(CliError::Usage(format!(
            "--after: this server knows schema versions up to {SCHEMA_VERSION}"
        ))),
        StoreCommand::Schema { after } if format == OutputFormat::Json => format.print_result(
            "",
            &json!({ "answer": "schema", "version": SCHEMA_VERSION, "sql": schema_script(after) }),
        ),
        StoreCommand::Schema { after } => output::print_document(&schema_script(after)),
    }
}

/// Checks the files that the store's settings name, without connecting.
pub(crate) fn check_files(config: &RookeryConfig) -> Result<(), NodeError> {
    if config.store.kind != StoreKind::Postgres {
        return Ok(());
    }
    let checked = config.store.postgres.check_files();
    checked.map_err(|error| NodeError::Postgres(error.into()))
}

/// The storage traits through which accounts are imported into a store.
pub(crate) fn import_target(stores: &OpenedStores) -> RestoreTarget<'_> {
    match stores.adapter() {
        OpenedStoreBackend::Embedded(store, log) => RestoreTarget {
            accounts: &**store,
            logs: &**log,
            put_accounts: &**store,
            put_logs: &**log,
            files: None,
        },
        OpenedStoreBackend::Shared(store) => RestoreTarget {
            accounts: &**store,
            logs: &**store,
            put_accounts: &**store,
            put_logs: &**store,
            files: None,
        },
    }
}

/// Fails if the embedded store was never used, or does not fit `data_dir`. Creates nothing.
fn check_files_exist(config: &RookeryConfig) -> Result<(), CliError> {
    let directory = DataDirectory::at(&config.data_dir);
    if directory.store().try_exists().is_err() {
        // Reports why the directory cannot be used.
        DataDirectory::prepare(&config.data_dir)?;
    }
    StoreKindMark::new(config, &directory).check_embedded()?;
    if directory.store().exists() {
        return Ok(());
    }
    parts(config).check().map_err(NodeError::from)?;
    Err(CliError::Failed(format!(
        "data_dir: {} does not exist; nothing was ever stored; is this the server's configuration (--config)?",
        directory.store().display()
    )))
}

/// The files of the embedded store. Creates nothing.
pub(crate) fn parts(config: &RookeryConfig) -> StoreParts {
    let database = DataDirectory::at(&config.data_dir).store();
    StoreParts::new(&database, &database.with_file_name("messages"))
}

/// Continues as the owner of `data_dir`. Creates it if it is missing, and warns if the server may not be able to use it.
pub(crate) fn prepare_as_owner(config: &RookeryConfig) -> Result<DataDirectory, NodeError> {
    let is_new = !config.data_dir.exists();
    DataDirectory::switch_to_owner(&config.data_dir)?;
    let directory = DataDirectory::prepare(&config.data_dir)?;
    if directory.is_owned_by_root() && is_new {
        let path = config.data_dir.display();
        output::print_error(&format!(
            "{path} is new and belongs to root; if the server runs as another user, change its owner first: \
             chown -R USER {path}"
        ));
    }
    Ok(directory)
}

/// Opens a store for writing, on the current runtime.
pub(crate) async fn open(
    config: &RookeryConfig,
    directory: &DataDirectory,
) -> Result<OpenedStores, NodeError> {
    let mut config = config.clone();
    let connections = &mut config.store.postgres.write_connections;
    *connections = BULK_CONNECTIONS.max(*connections);
    let store = &mut config.store;
    for timeout in [
        &mut store.postgres.retry_timeout_ms,
        &mut store.redis.retry_timeout_ms,
    ] {
        *timeout = MAX_RETRY_TIMEOUT_MS.min(*timeout);
    }
    let (runtime, registry) = (Handle::current(), MetricRegistry::new());
    Box::pin(OpenedStores::open(&config, directory, &runtime, &registry)).await
}

/// Opens a store for one change to its keys or identity. Fails at once if the store cannot be written.
pub(crate) async fn with_keys(
    config: &RookeryConfig,
    directory: &DataDirectory,
    change: impl AsyncFnOnce(&KeyStore) -> Result<(), NodeError>,
) -> Result<(), CliError> {
    let stores = open(config, directory).await?;
    let changed = match stores.health() {
        Ok(()) => change(stores.keys()).await.map_err(CliError::from),
        Err(error) => Err(CliError::Failed(error.to_string())),
    };
    stores.close().await;
    changed
}

// === impl StoreReader ===

impl StoreReader {
    /// Opens a store that has been used, and fits `data_dir`. Creates nothing.
    pub(crate) async fn open_existing(config: &RookeryConfig) -> Result<Self, CliError> {
        let directory = DataDirectory::at(&config.data_dir);
        if config.store.kind == StoreKind::Embedded {
            check_files_exist(config)?;
        }
        let reader = Self::open(config, &directory).await?;
        if let Err(error) = reader.check_is_used(config, &directory).await {
            reader.close().await;
            return Err(error);
        }
        Ok(reader)
    }

    async fn check_is_used(
        &self,
        config: &RookeryConfig,
        directory: &DataDirectory,
    ) -> Result<(), CliError> {
        let Self::Shared(store) = self else {
            return Ok(());
        };
        // Any request would wait for the schema until its retry timeout.
        if let Err(error) = store.health()
            && error.to_string().contains(NO_SCHEMA)
        {
            return Err(error.into());
        }
        let keys = self.keys(config, directory)?;
        keys.check().await?;
        if keys.identity().await?.is_none() && store.hosts().await?.is_empty() {
            let what =
                "the store is empty, and no server has ever used it: check its address in [store]";
            return Err(CliError::Refused(what.to_owned()));
        }
        Ok(())
    }

    async fn open(config: &RookeryConfig, directory: &DataDirectory) -> Result<Self, CliError> {
        if config.store.kind == StoreKind::Postgres {
            let mut config = config.store.postgres.clone();
            config.read_connections = BULK_CONNECTIONS.max(config.read_connections);
            let (searchable, registry) = (DomainSet::default(), MetricRegistry::new());
            let opened =
                PostgresStore::open_read_only(&config, searchable, Handle::current(), &registry);
            return Ok(Self::Shared(
                Box::pin(opened).await.map_err(NodeError::from)?,
            ));
        }
        if config.store.kind == StoreKind::Redis
            && let OpenedStoreBackend::Shared(store) = open(config, directory).await?.adapter()
        {
            return Ok(Self::Shared(Arc::clone(store)));
        }
        let files = EmbeddedBackupSource::open(&directory.store(), &directory.messages()?);
        let files = files.map_err(|error| CliError::Failed(error.to_string()))?;
        Ok(Self::Embedded(Box::new(files)))
    }

    /// The storage traits through which accounts are exported, without uploads.
    pub(crate) fn source(&self) -> BackupSource<'_> {
        match self {
            Self::Embedded(files) => BackupSource {
                accounts: &**files,
                logs: &**files,
                files: None,
            },
            Self::Shared(store) => BackupSource {
                accounts: &**store,
                logs: &**store,
                files: None,
            },
        }
    }

    /// The keys that belong to this store.
    pub(crate) fn keys(
        &self,
        config: &RookeryConfig,
        directory: &DataDirectory,
    ) -> Result<KeyStore, NodeError> {
        let claims: Option<Arc<dyn ClusterBootstrapStore>> = match self {
            Self::Embedded(_) => None,
            Self::Shared(store) => Some(store.clone()),
        };
        KeyStore::new(config, directory, claims)
    }

    pub(crate) async fn close(&self) {
        if let Self::Shared(store) = self {
            store.close().await;
        }
    }
}
