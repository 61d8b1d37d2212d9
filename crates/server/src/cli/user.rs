//! `rookery user`: accounts.

use clap::{Args, Subcommand};
use rookery_admin::{MOST_USERS, NewUser, Request, Response, Secret};

use super::door::Door;
use super::exit::Failure;
use super::password::password;
use super::{import, output};
use crate::config::Config;

#[derive(Debug, Subcommand)]
pub(super) enum UserCommand {
    /// Make an account
    Add(WithPassword),
    /// Remove an account and all that is stored for it, and end its sessions
    Delete {
        /// The account
        jid: String,
    },
    /// Change the password of an account, and end its sessions
    Password(WithPassword),
    /// List accounts, one a line
    List {
        /// Those of this host; else those of all
        host: Option<String>,
    },
    /// Whether there is an account: exit code 0 or 3
    Exists {
        /// The account
        jid: String,
    },
    /// Make many accounts from a file
    ///
    /// Each line has a JID, blanks and a password. Or the file is a table, as spreadsheets and other servers write it, with
    /// a header that names the columns: jid and password, or user, host and password. # begins a comment line.
    Import(import::ImportCommand),
}

#[derive(Debug, Args)]
pub(super) struct WithPassword {
    /// The account
    jid: String,
    /// The password; other users of this machine can see it. Without it you are asked, or the first
    /// line of standard input is taken
    #[arg(long, value_name = "PASSWORD")]
    password: Option<String>,
    /// Where other servers' commands have the password. A complaint about it must not repeat it.
    #[arg(hide = true)]
    rest: Vec<String>,
}

pub(super) fn execute(command: UserCommand, config: &Config) -> Result<(), Failure> {
    match command {
        UserCommand::Add(user) => {
            let user = user.ask()?;
            let done = format!("{} is made\n", user.jid);
            ask(config, Request::AddUser(user), &done)
        }
        UserCommand::Password(user) => {
            let user = user.ask()?;
            let done = format!("{} has another password\n", user.jid);
            ask(config, Request::SetPassword(user), &done)
        }
        UserCommand::Delete { jid } => {
            let done = format!("{jid} is removed\n");
            ask(config, Request::DeleteUser { jid }, &done)
        }
        UserCommand::Exists { jid } => exists(config, jid),
        UserCommand::List { host } => list(config, host),
        UserCommand::Import(command) => import::execute(config, &command),
    }
}

// === impl WithPassword ===

impl WithPassword {
    fn ask(self) -> Result<NewUser, Failure> {
        if !self.rest.is_empty() {
            let text = "too many arguments; a password is given by --password, or is asked for";
            return Err(Failure::Usage(text.to_owned()));
        }
        let password = Secret(password(self.password, &self.jid)?);
        Ok(NewUser {
            jid: self.jid,
            password,
        })
    }
}

pub(super) fn ask(config: &Config, request: Request, done: &str) -> Result<(), Failure> {
    match Door::open(config)?.ask(request)? {
        Response::Done => output::print(done),
        other => Err(unexpected(other)),
    }
}

fn exists(config: &Config, jid: String) -> Result<(), Failure> {
    let request = Request::UserExists { jid: jid.clone() };
    match Door::open(config)?.ask(request)? {
        Response::Exists { exists: true } => output::print(&format!("{jid} exists\n")),
        Response::Exists { exists: false } => {
            Err(Failure::Refused(format!("there is no account {jid}")))
        }
        other => Err(unexpected(other)),
    }
}

fn list(config: &Config, host: Option<String>) -> Result<(), Failure> {
    let mut door = Door::open(config)?;
    let hosts = match host {
        Some(host) => vec![host],
        None => match door.ask(Request::ListHosts)? {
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
            let users = match door.ask(request)? {
                Response::Users { users } => users,
                other => return Err(unexpected(other)),
            };
            users.iter().try_for_each(|user| output::print(user))?;
            let last = users.last().and_then(|user| user.split_once('@'));
            let Some((local, _)) = last.filter(|_| users.len() == MOST_USERS) else {
                break;
            };
            after = Some(local.to_owned());
        }
    }
    Ok(())
}

/// The failure that an answer stands for.
pub(super) fn unexpected(response: Response) -> Failure {
    match response {
        Response::Refused { reason } | Response::Forbidden { reason } => Failure::Refused(reason),
        Response::Failed { reason } => Failure::Failed(reason),
        _ => Failure::Failed(
            "the server's answer does not fit; use the same version of rookery".to_owned(),
        ),
    }
}
