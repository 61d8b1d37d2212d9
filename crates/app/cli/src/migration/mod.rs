//! `rookery import` and `rookery export`: moving from and to another server.

pub(crate) mod export;
mod progress;
mod report;
mod source;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};
use rookery_admin::AdminClient;
use rookery_config::{RookeryConfig, StoreKind};
use rookery_identity::ServerKeys;
use rookery_import::{
    Import, ImportError, ImportOptions, ImportTarget, Journal, MissingOwners, Outcome, Progress,
};
use rookery_lifecycle::Clock;
use rookery_node::{DataDirectory, HostRegistry, OpenedStoreBackend, OpenedStores};
use rookery_telemetry::MetricRegistry;
use serde_json::json;

use self::source::Installation;
use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::{configuration, output, store};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct ImportArgs {
    /// A SQL dump, a postgres:// URL (its password may be in PGPASSWORD), the file of `ejabberdctl dump`, Prosody's data directory or SQLite file, or XEP-0227 files. Name all databases of one server together, and one without the column server_host as HOST=SOURCE. Run the command again to resume, or to bring only the changes
    #[arg(required = true)]
    source: Vec<PathBuf>,
    /// Only count and check; write nothing
    #[arg(long)]
    dry_run: bool,
    /// Continue although data exceeds a limit or the retention. Expired messages and files are left out
    #[arg(long)]
    allow_loss: bool,
    /// Replace accounts and rooms that exist already, or have changed here since an earlier pass
    #[arg(long)]
    overwrite: bool,
    /// Action for imported accounts and rooms that the source no longer has [default: delete, but stop if they are most of a domain's]
    #[arg(long, value_enum)]
    missing: Option<Missing>,
    /// The host of an ejabberd database that has no server_host column
    #[arg(long)]
    host: Option<String>,
    /// The old ejabberd.yml, which tells the database of each module and the options that move messages
    #[arg(long, value_name = "FILE")]
    ejabberd_config: Option<PathBuf>,
    /// ejabberd's upload docroot, or the data directory of a Prosody with SQL [default: upload/ or data/ beside the source]
    #[arg(long, value_name = "DIR")]
    uploads: Option<PathBuf>,
    /// The file that records what was imported; later passes need it [default: import.state in data_dir]
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// The password for a postgres:// source, which other users of the machine could read in the URL
    #[arg(long, env = "PGPASSWORD", hide = true)]
    source_password: Option<String>,
    #[command(subcommand)]
    command: Option<ImportCommand>,
}

#[derive(Debug, Subcommand)]
enum ImportCommand {
    /// Print a starting rookery.toml and the import command, and list the modules and options that have no counterpart
    Config {
        /// The path of ejabberd.yml
        file: PathBuf,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Missing {
    Delete,
    Keep,
}

impl From<ImportError> for CliError {
    fn from(error: ImportError) -> Self {
        match error {
            ImportError::Refused(text) => Self::Refused(text),
            ImportError::Failed(text) => Self::Failed(text),
        }
    }
}

pub(crate) fn execute(
    arguments: ImportArgs,
    file: Option<PathBuf>,
    format: OutputFormat,
) -> Result<(), CliError> {
    if let Some(ImportCommand::Config { file }) = &arguments.command {
        return translate_config(file, format);
    }
    let config = configuration::load(file)?.config;
    // The owner of `data_dir` may not be able to read ejabberd's configuration.
    let old = arguments
        .ejabberd_config
        .as_deref()
        .map(rookery_import_config::translate);
    let storage = old
        .transpose()
        .map_err(CliError::Refused)?
        .map(|it| it.storage);
    DataDirectory::switch_to_owner(&config.data_dir)?;
    let hosts = config.host.iter().map(|it| it.name.clone()).collect();
    let (progress, mut outcome) = (Progress::default(), Outcome::default());
    if config
        .directory
        .iter()
        .all(|it| it.ldap.group_filter.is_none())
    {
        for host in storage.iter().flat_map(|it| &it.ldap_rosters) {
            let what = "hosts whose users lose the contacts of mod_shared_roster_ldap; set ldap.group_filter";
            outcome.report.lost(what, 1, host);
        }
    }
    let source = Installation::open(&arguments, hosts, storage)?;
    let import = Import {
        config: &config,
        read: &|sink| source.read(sink),
        format: source.format,
        has_uploads: source.has_uploads(),
        now: Clock::system().unix_millis(),
        progress: &progress,
    };
    if source.may_lack_uploads() {
        outcome
            .report
            .warn("no uploads were read; if there are any, name their directory with --uploads");
    }
    let result = progress::show(&progress, || {
        if arguments.dry_run {
            Ok(import.dry_run(&mut outcome.report)?)
        } else {
            run(&import, &arguments, &mut outcome)
        }
    });
    let has_archives = outcome.report.counts.get("archived messages") != Some(&0);
    if !has_archives && arguments.ejabberd_config.is_none() {
        let text = "no archived messages were read; if another database has them, name that too";
        outcome.report.warn(text);
    }
    print(&outcome, result, source.format, &arguments, format)
}

fn print(
    outcome: &Outcome,
    result: Result<(), CliError>,
    source: &str,
    arguments: &ImportArgs,
    format: OutputFormat,
) -> Result<(), CliError> {
    let answer = match result {
        Err(_) => "stopped",
        Ok(()) if arguments.dry_run => "dry_run",
        Ok(()) => "imported",
    };
    report::print(outcome, source, answer, format)?;
    result?;
    if arguments.dry_run {
        format.print_progress(if outcome.report.limits.is_empty() || arguments.allow_loss { "Dry run: nothing was written" } else {
"Dry run: nothing was written. An import would stop; raise those settings, or add --allow-loss" })?;
    }
    report::verdict(outcome)
}

fn run(import: &Import<'_>, arguments: &ImportArgs, outcome: &mut Outcome) -> Result<(), CliError> {
    let config = import.config;
    if config.store.kind == StoreKind::Embedded
        && AdminClient::connect(&config.admin_socket())?.is_some()
    {
        return Err(CliError::Refused(
            "a server runs with this configuration: stop it first".to_owned(),
        ));
    }
    let (directory, runtime) = (
        store::prepare_as_owner(config)?,
        rookery_node::control_runtime(config)?,
    );
    let journal = Journal::open(&arguments.state_file(config))?;
    let stores = runtime.block_on(store::open(config, &directory))?;
    let result = runtime.block_on(server_keys(&stores)).and_then(|keys| {
        let uploads = rookery_node::open_files_with_secret(
            config,
            &directory,
            &keys.secret,
            &MetricRegistry::new(),
        )?;
        let target = ImportTarget {
            restore: store::import_target(&stores),
            store: &*stores.store(),
            uploads: uploads.as_ref(),
            secret: &keys.secret,
            journal: &journal,
            runtime: runtime.handle(),
        };
        // Hosts that were added through the API have their own retention and directory.
        let config = &runtime
            .block_on(HostRegistry::load(config, &stores))
            .map_err(ImportError::from)?
            .merged_config();
        Ok(Import { config, ..*import }.run(target, arguments.options(), outcome)?)
    });
    runtime.block_on(stores.close());
    result
}

/// Uploads and occupant ids depend on the server's keys, so a new shared store gets its keys before any node starts.
async fn server_keys(stores: &OpenedStores) -> Result<ServerKeys, CliError> {
    let keys = stores.keys();
    if let OpenedStoreBackend::Shared(store) = stores.adapter()
        && keys.identity().await?.is_none()
        && store.hosts().await.map_err(ImportError::from)?.is_empty()
    {
        keys.install(&keys.read().await?, None).await?;
        return Ok(keys.read().await?);
    }
    Ok(keys.read_checked().await?)
}

fn translate_config(file: &Path, format: OutputFormat) -> Result<(), CliError> {
    let translation = rookery_import_config::translate(file).map_err(CliError::Refused)?;
    if format == OutputFormat::Json {
        return format.print_result("", &json!({ "answer": "config", "toml": translation.toml, "unmatched": translation.unmatched, "command": translation.command }));
    }
    for line in &translation.unmatched {
        output::print_error(&format!("review: {line}"));
    }
    for line in &translation.command {
        output::print_error(&format!("next: {line}"));
    }
    output::print_document(&translation.toml)
}

impl ImportArgs {
    pub(crate) fn writes(&self) -> bool {
        self.command.is_none() && !self.dry_run
    }

    fn state_file(&self, config: &RookeryConfig) -> PathBuf {
        self.state
            .clone()
            .unwrap_or_else(|| config.data_dir.join("import.state"))
    }

    fn options(&self) -> ImportOptions {
        let missing = self.missing.map(|it| match it {
            Missing::Delete => MissingOwners::Delete,
            Missing::Keep => MissingOwners::Keep,
        });
        ImportOptions {
            allows_loss: self.allow_loss,
            overwrites: self.overwrite,
            missing,
        }
    }
}
