//! `rookery admin`: access for others than the server's own user.

use clap::{Subcommand, ValueEnum};
use rookery_admin::Role;
use rookery_admin::access;

use super::exit::Failure;
use super::output;

#[derive(Debug, Subcommand)]
pub(super) enum AdminCommand {
    /// Make a token, and print it with the lines for the configuration that let its owner in
    Token {
        /// Whose it is; the log says by it who did what
        name: String,
        /// What he may do
        #[arg(long, value_enum, default_value_t = Allowed::Read)]
        role: Allowed,
    },
}

/// The roles, as the command line has them.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Allowed {
    /// See how server and cluster are
    Read,
    /// Also drain nodes, have another one lead, and compare the settings with the file
    Operate,
    /// Also accounts, and removing nodes
    Admin,
}

pub(super) fn execute(AdminCommand::Token { name, role }: AdminCommand) -> Result<(), Failure> {
    let made = access::new_token();
    let (token, hash) = made.map_err(|error| Failure::Failed(error.to_string()))?;
    let role = match role {
        Allowed::Read => Role::Read,
        Allowed::Operate => Role::Operate,
        Allowed::Admin => Role::Admin,
    };
    // As JSON writes text, so does TOML.
    let name = serde_json::Value::String(name);
    output::print_document(&format!(
        "{token}\n\n\
         # This is shown once. For the configuration of every node, which reads it within seconds:\n\
         [[admin.token]]\nname = {name}\nrole = \"{role}\"\nsha256 = \"{hash}\"\n"
    ))
}
