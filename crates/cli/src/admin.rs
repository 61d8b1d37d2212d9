//! `rookery admin`: tokens for the administration API.

use clap::{Subcommand, ValueEnum};
use rookery_admin::AdminRole;
use rookery_admin::access;

use crate::exit::CliError;
use crate::output;

#[derive(Debug, Subcommand)]
pub(crate) enum AdminCommand {
    /// Create a token, and print it with the lines to add to the configuration
    Token {
        /// The token's owner, as logged with each operation
        name: String,
        /// The token's role
        #[arg(long, value_enum, default_value_t = RoleArg::Read)]
        role: RoleArg,
    },
}

/// The values of `--role`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum RoleArg {
    /// View server and cluster status
    Read,
    /// Also drain nodes, transfer leadership, and compare the settings with the file
    Operate,
    /// Also manage accounts and remove nodes
    Admin,
}

pub(crate) fn execute(AdminCommand::Token { name, role }: AdminCommand) -> Result<(), CliError> {
    let made = access::new_token();
    let (token, hash) = made.map_err(|error| CliError::Failed(error.to_string()))?;
    let role = match role {
        RoleArg::Read => AdminRole::Read,
        RoleArg::Operate => AdminRole::Operate,
        RoleArg::Admin => AdminRole::Admin,
    };
    // A JSON string is also a valid TOML string.
    let name = serde_json::Value::String(name);
    output::print_document(&format!(
        "{token}\n\n\
         # The token is shown once. Add this to the configuration of every node; it applies within seconds:\n\
         [[admin.token]]\nname = {name}\nrole = \"{role}\"\nsha256 = \"{hash}\"\n"
    ))
}
