//! `rookery user`: account administration.

use clap::{Args, Subcommand};
use rookery_admin::{MAX_USERS_PER_BATCH, NewUser, Request, Response, Secret};

use crate::exit::CliError;
use crate::password::password;
use crate::target::AdminRequestTarget;
use crate::{import, output};
use rookery_config::RookeryConfig;

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Create an account
    Add(AccountArgs),
    /// Remove an account and all that is stored for it, and end its sessions
    Delete {
        /// The account's JID
        jid: String,
    },
    /// Change the password of an account, and end its sessions
    Password(AccountArgs),
    /// List accounts, one per line
    List {
        /// Only accounts of this host
        host: Option<String>,
    },
    /// Check whether an account exists: exit code 0 or 3
    Exists {
        /// The account's JID
        jid: String,
    },
    /// Create accounts from a file
    ///
    /// Each line has a JID, whitespace and a password. Or the file is a table exported by a spreadsheet or another
    /// server, with a header that names the columns: jid and password, or user, host and password. # begins a comment.
    Import(import::ImportCommand),
}

#[derive(Debug, Args)]
pub(crate) struct AccountArgs {
    /// The account's JID
    jid: String,
    /// The password; other users of this machine can see it. Without this option it is prompted for, or read
    /// from the first line of standard input
    #[arg(long, value_name = "PASSWORD")]
    password: Option<String>,
    /// Other servers' tools take the password as a positional argument. This hidden argument catches such a password,
    /// so that clap does not print it in an "unexpected argument" error.
    #[arg(hide = true)]
    rest: Vec<String>,
}

pub(crate) fn execute(command: UserCommand, config: &RookeryConfig) -> Result<(), CliError> {
    match command {
        UserCommand::Add(user) => {
            let user = user.into_new_user()?;
            let done = format!("{} created\n", user.jid);
            ask(config, Request::AddUser(user), &done)
        }
        UserCommand::Password(user) => {
            let user = user.into_new_user()?;
            let done = format!("password of {} changed\n", user.jid);
            ask(config, Request::SetPassword(user), &done)
        }
        UserCommand::Delete { jid } => {
            let done = format!("{jid} removed\n");
            ask(config, Request::DeleteUser { jid }, &done)
        }
        UserCommand::Exists { jid } => exists(config, jid),
        UserCommand::List { host } => list(config, host),
        UserCommand::Import(command) => import::execute(config, &command),
    }
}

// === impl AccountArgs ===

impl AccountArgs {
    fn into_new_user(self) -> Result<NewUser, CliError> {
        if !self.rest.is_empty() {
            let text = "too many arguments; a password is given by --password, or is asked for";
            return Err(CliError::Usage(text.to_owned()));
        }
        let password = Secret(password(self.password, &self.jid)?);
        Ok(NewUser {
            jid: self.jid,
            password,
        })
    }
}

pub(crate) fn ask(config: &RookeryConfig, request: Request, done: &str) -> Result<(), CliError> {
    match AdminRequestTarget::open(config)?.request(request)? {
        Response::Done => output::print(done),
        other => Err(unexpected(other)),
    }
}

fn exists(config: &RookeryConfig, jid: String) -> Result<(), CliError> {
    let request = Request::UserExists { jid: jid.clone() };
    match AdminRequestTarget::open(config)?.request(request)? {
        Response::Exists { exists: true } => output::print(&format!("{jid} exists\n")),
        Response::Exists { exists: false } => {
            Err(CliError::Refused(format!("there is no account {jid}")))
        }
        other => Err(unexpected(other)),
    }
}

fn list(config: &RookeryConfig, host: Option<String>) -> Result<(), CliError> {
    let mut target = AdminRequestTarget::open(config)?;
    let hosts = match host {
        Some(host) => vec![host],
        None => match target.request(Request::ListHosts)? {
            Response::Hosts { hosts } => hosts,
            other => return Err(unexpected(other)),
        },
    };
    for host in hosts {
        let mut after = None;
        loop {
            let request = Request::ListUsers {
                host: host.clone(),
                after: after.clone(),
            };
            let users = match target.request(request)? {
                Response::Users { users } => users,
                other => return Err(unexpected(other)),
            };
            users.iter().try_for_each(|user| output::print(user))?;
            let last = users.last().and_then(|user| user.split_once('@'));
            let Some((local, _)) = last.filter(|_| users.len() == MAX_USERS_PER_BATCH) else {
                break;
            };
            after = Some(local.to_owned());
        }
    }
    Ok(())
}

/// Converts an unsuccessful or unexpected response to a failure.
pub(crate) fn unexpected(response: Response) -> CliError {
    match response {
        Response::Refused { reason } | Response::Forbidden { reason } => CliError::Refused(reason),
        Response::Failed { reason } => CliError::Failed(reason),
        _ => CliError::Failed(
            "unexpected response from the server; use the same version of rookery".to_owned(),
        ),
    }
}
