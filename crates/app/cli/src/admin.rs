//! `rookery admin`: tokens for the administration API.

use clap::{Subcommand, ValueEnum};
use rookery_admin::access::{self, AdminTokenConfig};
use rookery_admin::{AdminRole, AdminTokens, to_fields};
use rookery_lifecycle::Clock;
use rookery_stanza::date;

use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::output;

#[derive(Debug, Subcommand)]
pub(crate) enum AdminCommand {
    /// Create a token for the configuration file; `rookery token create` stores one instead
    Token {
        /// The token's owner, as logged with each operation
        name: String,
        /// The token's role
        #[arg(long, value_enum, default_value_t = RoleArg::Read)]
        role: RoleArg,
        /// Limit the token to the accounts and rooms of this host
        #[arg(long)]
        host: Option<String>,
        /// Let the token expire after this many days
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
        days: Option<u16>,
    },
}

/// The values of `--role`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum RoleArg {
    /// View server and cluster status
    Read,
    /// Also drain nodes, transfer leadership, and compare the settings with the file
    Operate,
    /// View status, accounts, sessions and rooms
    Viewer,
    /// As viewer, and help users: passwords, bans, sessions, rosters and moderation
    Support,
    /// Everything
    Admin,
}

pub(crate) fn execute(
    AdminCommand::Token {
        name,
        role,
        host,
        days,
    }: AdminCommand,
    format: OutputFormat,
) -> Result<(), CliError> {
    let made = access::new_token();
    let (token, hash) = made.map_err(|error| CliError::Failed(error.to_string()))?;
    let role = match role {
        RoleArg::Read => AdminRole::Read,
        RoleArg::Operate => AdminRole::Operate,
        RoleArg::Viewer => AdminRole::Viewer,
        RoleArg::Support => AdminRole::Support,
        RoleArg::Admin => AdminRole::Admin,
    };
    let expires = days.map(|days| {
        date::format((Clock::system().unix_seconds() + i64::from(days) * 86_400) * 1000)
    });
    let entry = AdminTokenConfig {
        name,
        role,
        host,
        expires,
        sha256: hash,
    };
    AdminTokens::new(std::slice::from_ref(&entry))
        .map_err(|error| CliError::Usage(error.to_string()))?;
    let mut entry = to_fields(&entry)?;
    entry.retain(|_, value| !value.is_null());
    if format == OutputFormat::Json {
        return format.print(
            &serde_json::json!({ "token": token, "entry": entry }),
            |_| String::new(),
        );
    }
    // A JSON string is also a valid TOML string.
    let lines: Vec<_> = entry
        .iter()
        .map(|(key, value)| format!("{key} = {value}\n"))
        .collect();
    output::print_document(&format!(
        "{token}\n\n\
         # The token is shown once. Add this to the configuration of every node; it applies within seconds:\n\
         [[admin.token]]\n{}",
        lines.concat()
    ))
}
