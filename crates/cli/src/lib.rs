//! The command `rookery` and its subcommands.

mod admin;
mod backup;
mod bench;
mod check;
mod cluster;
mod differences;
mod documents;
mod exit;
mod import;
mod log;
mod node;
mod output;
mod overview;
mod password;
mod rebalance;
mod reform;
mod room;
mod s2s;
mod target;
mod user;

use std::path::PathBuf;

use clap::{CommandFactory, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;

pub use exit::{Exit, Failure};

use rookery_config::{self as config, Loaded, Sources, example, reference};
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
    /// The configuration file; by default rookery.toml in the working directory, if it exists
    #[arg(long, global = true, value_name = "FILE", env = "ROOKERY_CONFIG")]
    config: Option<PathBuf>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the server until SIGTERM or SIGINT
    Serve,
    /// Check a configuration and print all its problems
    CheckConfig {
        /// The configuration file; by default the one that the server would read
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
    /// Create, verify and restore backups
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Check and repair the message log while the server is stopped
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Benchmark any XMPP server
    Bench(Box<rookery_bench::Command>),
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
    Man,
    /// Print the version and build information
    Version,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Show where the running settings differ from the file: exit code 0 or 3. Secrets are hidden
    Diff(cluster::OutputFormat),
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
        #[arg(long, value_enum, default_value_t = Format::Text)]
        format: Format,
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
enum Format {
    Text,
    Json,
    /// Markdown, like the reference
    Md,
}

/// Runs the command given on the command line, and prints any error to standard error.
pub fn run() -> Exit {
    match execute(Cli::parse()) {
        Ok(()) => Exit::Done,
        Err(failure) => {
            for line in failure.lines() {
                output::complain(&line);
            }
            failure.exit()
        }
    }
}

fn execute(cli: Cli) -> Result<(), Failure> {
    let file = cli.config;
    match cli.command.unwrap_or(Command::Serve) {
        Command::Serve => Ok(rookery_node::serve(load(file)?)?),
        Command::CheckConfig { file: named } => check_config(named.or(file)),
        Command::Config(ConfigCommand::Diff(form)) => differences::print(form, &load(file)?.config),
        Command::Config(ConfigCommand::Reference) => output::print_document(&reference::text()),
        Command::Config(ConfigCommand::Example) => output::print_document(&example::text()),
        Command::User(command) => user::execute(command, &load(file)?.config),
        Command::Room(command) => room::execute(command, &load(file)?.config),
        Command::S2s(command) => s2s::execute(command, || Ok(load(file)?.config)),
        Command::Cluster(command) => cluster::execute(command, &load(file)?.config),
        Command::Node(command) => node::execute(command, &load(file)?.config),
        Command::Raft(command) => cluster::raft(command, &load(file)?.config),
        Command::Admin(command) => admin::execute(command),
        Command::Backup(command) => backup::execute(command, &load(file)?.config),
        Command::Log(command) => log::execute(command, &load(file)?.config),
        Command::Bench(command) => bench::execute(&command),
        Command::Check(command) => check::execute(command, || Ok(load(file)?.config)),
        Command::Metrics(MetricsCommand::List {
            format: Format::Text,
        }) => output::print_document(&documents::metrics_text()?),
        Command::Metrics(MetricsCommand::List {
            format: Format::Json,
        }) => output::print_document(&documents::metrics_json()?),
        Command::Metrics(
            MetricsCommand::Reference | MetricsCommand::List { format: Format::Md },
        ) => output::print_document(&documents::metrics_reference()?),
        Command::Docs(DocsCommand::Support) => output::print_document(&documents::support()?),
        Command::Docs(DocsCommand::Doap) => output::print_document(&documents::doap()?),
        Command::Docs(DocsCommand::Openapi) => output::print_document(&documents::openapi()),
        Command::Completions { shell } => {
            output::print_document(&documents::completions(shell, Cli::command()))
        }
        Command::Man => output::print_document(&documents::man(Cli::command())?),
        Command::Version => output::print(&format!("{}\n", build::line())),
    }
}

/// Loads the configuration from `file`, or the default file, and the environment.
fn load(file: Option<PathBuf>) -> Result<Loaded, Failure> {
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    let variables = std::env::vars_os()
        .map(|(name, value)| (text(name), text(value)))
        .collect();
    Ok(config::load(&Sources { file, variables })?)
}

fn check_config(file: Option<PathBuf>) -> Result<(), Failure> {
    let loaded = load(file)?;
    let mut warnings = 0;
    for finding in rookery_node::check_certificates(&loaded.config)? {
        let kind = if finding.is_certain {
            "warning"
        } else {
            "note"
        };
        output::complain(&format!("{kind}: {finding}"));
        warnings += usize::from(finding.is_certain);
    }
    let warnings = warnings + rookery_node::check_files(&loaded.config);
    let acme = rookery_node::acme_warning(&loaded.config);
    let acme = acme.inspect(|warning| output::complain(&format!("warning: {warning}")));
    let warnings = warnings + usize::from(acme.is_some());
    rookery_node::check_components(&loaded.config)?;
    rookery_node::check_federation_files(&loaded.config)?;
    rookery_traces::check(&loaded.config.tracing).map_err(rookery_node::StartError::from)?;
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
