//! `rookery store`, and access to a whole store for exports and imports.

mod copy;

use std::path::PathBuf;

use clap::Subcommand;
use rookery_backup::{BackupSource, RestoreTarget};
use rookery_config::{RookeryConfig, StoreKind};
use rookery_node::{DataDirectory, NodeError, OpenedStoreBackend, OpenedStores, SharedBackend};
use rookery_storage_embedded::EmbeddedBackupSource;
use rookery_storage_postgres::{SCHEMA_VERSION, schema_script};
use rookery_telemetry::MetricRegistry;
use serde_json::json;
use tokio::runtime::Handle;

use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::{load, output};

#[derive(Debug, Subcommand)]
pub(crate) enum StoreCommand {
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
    Shared(std::sync::Arc<dyn SharedBackend>),
}

pub(crate) fn execute(
    command: StoreCommand,
    file: Option<PathBuf>,
    format: OutputFormat,
) -> Result<(), CliError> {
    match command {
        StoreCommand::Copy { to } => copy::execute(&load(file)?.config, to, format),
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

/// Opens a store for writing, on the current runtime.
async fn open(
    config: &RookeryConfig,
    directory: &DataDirectory,
) -> Result<OpenedStores, NodeError> {
    Box::pin(OpenedStores::open(
        config,
        directory,
        &Handle::current(),
        &MetricRegistry::new(),
    ))
    .await
}

// === impl StoreReader ===

impl StoreReader {
    pub(crate) async fn open(
        config: &RookeryConfig,
        directory: &DataDirectory,
    ) -> Result<Self, CliError> {
        if config.store.kind != StoreKind::Embedded
            && let OpenedStoreBackend::Shared(store) = open(config, directory).await?.adapter()
        {
            return Ok(Self::Shared(std::sync::Arc::clone(store)));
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

    pub(crate) async fn close(&self) {
        if let Self::Shared(store) = self {
            store.close().await;
        }
    }
}
