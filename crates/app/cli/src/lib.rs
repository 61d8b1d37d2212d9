//! The command `rookery` and its subcommands.

mod admin;
mod backup;
mod bench;
mod check;
mod cluster;
mod configuration;
mod differences;
mod documents;
mod exit;
mod format;
mod generated;
mod import;
mod log;
mod migration;
mod node;
mod output;
mod overview;
mod password;
mod rebalance;
mod reform;
mod room;
mod s2s;
mod store;
mod target;
mod user;

use std::path::PathBuf;

use clap::{ArgMatches, CommandFactory, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;

pub use exit::{CliError, CliExitCode};

use crate::configuration::{for_server, for_store, load, to_serve};
use crate::format::{JsonFlag, OutputFormat};
use rookery_config::{example, reference};
use rookery_node::build;

const AFTER_HELP: &str = "\
Without a command the server is started. Without a configuration it is a development server on loopback.

Exit codes:
  0  done
  1  failed: a retry may succeed
  2  the command line or the configuration is wrong
  3  refused: a retry will not help (the account exists, or does not); a check found a problem
  4  the running server does not answer, or none runs where one has to
  5  done in part: some lines of an import were refused, or a node still has sessions";

/// Rookery, an XMPP server.
#[derive(Debug, Parser)]
#[command(name = "rookery", version = build::VERSION, after_help = AFTER_HELP)]
struct Cli {
    /// The configuration file; by default rookery.toml in the working directory. Without one, all commands but `serve` use
    /// /etc/rookery/rookery.toml if that exists
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "ROOKERY_CONFIG",
        display_order = 900
    )]
    config: Option<PathBuf>,
    /// How commands that administer the server print their results
    #[arg(
        long,
        global = true,
        value_enum,
        default_value_t,
        value_name = "FORMAT",
        display_order = 901
    )]
    output: OutputFormat,
    #[command(subcommand)]
    command: Option<CliCommand>,
}

#[derive(Debug, Subcommand)]
enum CliCommand {
    /// Run the server until SIGTERM or SIGINT
    Serve,
    /// Check a configuration and print all its problems
    CheckConfig {
        /// The configuration file; by default the one that other commands would read
        file: Option<PathBuf>,
    },
    /// Compare the file with the running settings, or print the configuration reference
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Manage accounts through the running server, or directly in the store if none runs
    #[command(subcommand)]
    User(user::UserCommand),
    /// Manage the rooms of the running server
    #[command(subcommand)]
    Room(room::RoomCommand),
    /// List, diagnose and close server-to-server streams
    #[command(subcommand)]
    S2s(s2s::S2sCommand),
    /// Show, check, rebalance or recover the cluster
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// List, drain and remove cluster nodes
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Show the Raft status, or transfer leadership
    #[command(subcommand)]
    Raft(cluster::RaftCommand),
    /// Create tokens for the administration API
    #[command(subcommand)]
    Admin(admin::AdminCommand),
    /// Create, list, verify and restore backups
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Bring accounts, rooms, archives and files from ejabberd, Prosody or an XEP-0227 export
    Import(migration::ImportArgs),
    /// Write all accounts as XEP-0227 files, for another server
    Export(migration::export::ExportArgs),
    /// Adopt or copy the store, rotate its token key, or print the PostgreSQL schema
    #[command(subcommand)]
    Store(store::StoreCommand),
    /// Check and repair the message log while the server is stopped
    #[command(subcommand)]
    Log(log::MessageLogCommand),
    /// Benchmark any XMPP server
    Bench(Box<rookery_bench::BenchCommand>),
    /// Test a running server from the outside: exit code 0 or 1
    #[command(subcommand)]
    Check(check::CheckCommand),
    /// List the metrics
    #[command(subcommand)]
    Metrics(MetricsCommand),
    /// Print documents about the supported standards
    #[command(subcommand, hide = true)]
    Docs(DocsCommand),
    /// Print a shell completion script
    Completions {
        /// The shell to print the script for
        shell: Shell,
    },
    /// Print the manual page
    Man {
        /// Write it into this directory instead, together with a page for each command
        #[arg(long)]
        directory: Option<PathBuf>,
    },
    /// Print the version and build information
    Version,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Show where the running settings differ from the file: exit code 0 or 3. Secrets are hidden
    Diff(JsonFlag),
    /// Print the reference of all keys as Markdown
    Reference,
    /// Print a configuration file with every key and its default
    Example,
}

#[derive(Debug, Subcommand)]
enum MetricsCommand {
    /// List every metric with its labels
    List {
        /// The output format
        #[arg(long, value_enum, default_value_t = MetricsListFormat::Text)]
        format: MetricsListFormat,
    },
    /// Print the reference of all metrics as Markdown
    Reference,
}

#[derive(Debug, Subcommand)]
enum DocsCommand {
    /// The table of supported standards
    Support,
    /// The DOAP file
    Doap,
    /// The OpenAPI document of the administration API
    Openapi,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum MetricsListFormat {
    Text,
    Json,
    /// Markdown, like the reference
    Md,
}

/// Runs the command given on the command line, and prints any error to standard error.
pub fn run() -> CliExitCode {
    match dispatch(&command().get_matches()) {
        Ok(()) => CliExitCode::Done,
        Err(failure) => {
            for line in failure.lines() {
                output::print_error(&line);
            }
            failure.exit()
        }
    }
}

/// All commands: the hand-written and the generated ones.
fn command() -> clap::Command {
    generated::add_to(Cli::command())
}

fn dispatch(matches: &ArgMatches) -> Result<(), CliError> {
    let Some((operation, arguments)) = generated::find(matches) else {
        return execute(
            Cli::from_arg_matches(matches).map_err(|error| CliError::Usage(error.to_string()))?,
        );
    };
    let format = matches.get_one("output").copied().unwrap_or_default();
    let file = matches.get_one::<PathBuf>("config").cloned();
    configuration::require_server(file.as_deref())?;
    let config = for_server(file)?;
    generated::execute(operation, arguments, &config, format)
}

impl CliCommand {
    /// Whether the command may create the store.
    fn creates_store(&self) -> bool {
        match self {
            Self::Backup(command) => matches!(command, backup::BackupCommand::Restore(_)),
            Self::Import(arguments) => arguments.writes(),
            Self::Store(command) => matches!(
                command,
                store::StoreCommand::Adopt { .. } | store::StoreCommand::RotateTokenKey { .. }
            ),
            Self::User(_) | Self::Room(_) => true,
            _ => false,
        }
    }

    /// Whether the command can print JSON for `--output json`.
    fn has_json(&self) -> bool {
        match self {
            Self::Config(command) => matches!(command, ConfigCommand::Diff(_)),
            Self::User(_)
            | Self::Room(_)
            | Self::S2s(_)
            | Self::Node(_)
            | Self::Raft(_)
            | Self::Admin(_)
            | Self::Cluster(_)
            | Self::Backup(_)
            | Self::Import(_)
            | Self::Export(_)
            | Self::Store(_)
            | Self::Check(_) => true,
            _ => false,
        }
    }
}

fn execute(cli: Cli) -> Result<(), CliError> {
    let (file, format, chosen) = (
        cli.config,
        cli.output,
        cli.command.unwrap_or(CliCommand::Serve),
    );
    if format == OutputFormat::Json && !chosen.has_json() {
        return Err(CliError::Usage(
            "this command has no --output json".to_owned(),
        ));
    }
    if chosen.creates_store() {
        configuration::require_server(file.as_deref())?;
    }
    match chosen {
        CliCommand::Serve => Ok(rookery_node::serve(to_serve(file)?)?),
        CliCommand::CheckConfig { file: named } => check_config(named.or(file)),
        CliCommand::Config(ConfigCommand::Diff(form)) => {
            differences::print(format.or(form), &load(file)?.config)
        }
        CliCommand::Config(ConfigCommand::Reference) => output::print_document(&reference::text()),
        CliCommand::Config(ConfigCommand::Example) => output::print_document(&example::text()),
        CliCommand::User(command) => user::execute(command, &for_server(file)?, format),
        CliCommand::Room(command) => room::execute(command, &for_server(file)?, format),
        CliCommand::S2s(command) => s2s::execute(command, || for_server(file), format),
        CliCommand::Cluster(command) => cluster::execute(command, &for_server(file)?, format),
        CliCommand::Node(command) => node::execute(command, &for_server(file)?, format),
        CliCommand::Raft(command) => cluster::raft(command, &for_server(file)?, format),
        CliCommand::Admin(command) => admin::execute(command, format),
        CliCommand::Backup(command) => backup::execute(command, &for_store(file)?, format),
        CliCommand::Import(arguments) => migration::execute(arguments, file, format),
        CliCommand::Export(arguments) => {
            migration::export::execute(arguments, &for_store(file)?, format)
        }
        CliCommand::Store(command) => store::execute(command, file, format),
        CliCommand::Log(command) => log::execute(command, &load(file)?.config),
        CliCommand::Bench(command) => bench::execute(&command),
        CliCommand::Check(command) => check::execute(command, || for_server(file), format),
        CliCommand::Metrics(MetricsCommand::List {
            format: MetricsListFormat::Text,
        }) => output::print_document(&documents::metrics_text()?),
        CliCommand::Metrics(MetricsCommand::List {
            format: MetricsListFormat::Json,
        }) => output::print_document(&documents::metrics_json()?),
        CliCommand::Metrics(
            MetricsCommand::Reference
            | MetricsCommand::List {
                format: MetricsListFormat::Md,
            },
        ) => output::print_document(&documents::metrics_reference()?),
        CliCommand::Docs(DocsCommand::Support) => output::print_document(&documents::support()?),
        CliCommand::Docs(DocsCommand::Doap) => output::print_document(&documents::doap()?),
        CliCommand::Docs(DocsCommand::Openapi) => output::print_document(&documents::openapi()),
        CliCommand::Completions { shell } => {
            output::print_document(&documents::completions(shell, command()))
        }
        CliCommand::Man { directory } => documents::man(command(), directory),
        CliCommand::Version => output::print(&format!("{}\n", build::version_line())),
    }
}

fn check_config(file: Option<PathBuf>) -> Result<(), CliError> {
    let loaded = configuration::to_check(file)?;
    let mut warnings = 0;
    for finding in rookery_node::check_certificates(&loaded.config)? {
        let kind = if finding.is_certain {
            "warning"
        } else {
            "note"
        };
        output::print_error(&format!("{kind}: {finding}"));
        warnings += usize::from(finding.is_certain);
    }
    let uploads = rookery_node::uploads_warning(&loaded.config);
    let acme = rookery_node::acme_warning(&loaded.config);
    for warning in [uploads.as_deref(), acme].into_iter().flatten() {
        output::print_error(&format!("warning: {warning}"));
        warnings += 1;
    }
    if let Some(advice) = configuration::preset_advice(&loaded.config) {
        output::print_error(&format!("note: {advice}"));
    }
    rookery_node::check_components(&loaded.config)?;
    rookery_node::check_federation_files(&loaded.config)?;
    rookery_node::check_spam_list_files(&loaded.config)?;
    rookery_node::check_sip_files(&loaded.config)?;
    rookery_node::check_webhook_files(&loaded.config)?;
    rookery_node::check_directory_files(&loaded.config)?;
    store::check_files(&loaded.config)?;
    rookery_node::wrapping_keys(&loaded.config)?;
    rookery_traces::check(&loaded.config.tracing).map_err(rookery_node::NodeError::from)?;
    let place = match loaded.file {
        Some(file) => file.display().to_string(),
        None => "there is no rookery.toml here; the defaults and the environment".to_owned(),
    };
    output::print(&match warnings {
        0 => format!("{place}: all is well\n"),
        1 => format!("{place}: the server starts, with 1 warning\n"),
        many => format!("{place}: the server starts, with {many} warnings\n"),
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_generated_commands_fit_among_the_hand_written_ones() {
        super::command().debug_assert();
    }
}
