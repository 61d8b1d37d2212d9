//! Reads a password from the command line, a terminal without echo, or standard input.

use std::io::{self, IsTerminal};

use crate::exit::CliError;
use rookery_config::text;

/// Returns the password for `jid`: the `given` one, or else one read from the terminal or standard input.
pub(crate) fn password(given: Option<String>, jid: &str) -> Result<String, CliError> {
    given.map_or_else(|| read(|| prompt(jid)), Ok)
}

/// Reads a password that need not be repeated.
pub(crate) fn existing_password() -> Result<String, CliError> {
    read(|| rpassword::prompt_password("Password: "))
}

fn read(prompt: impl FnOnce() -> io::Result<String>) -> Result<String, CliError> {
    let password = if io::stdin().is_terminal() {
        prompt()
    } else {
        text::first_line(&mut io::stdin().lock())
    };
    match password {
        Ok(password) if password.is_empty() => Err(missing()),
        Ok(password) => Ok(password),
        Err(error) => Err(CliError::Unreadable("the password".to_owned(), error)),
    }
}

fn prompt(jid: &str) -> io::Result<String> {
    let password = rpassword::prompt_password(format!("Password for {jid}: "))?;
    if rpassword::prompt_password("Repeat the password: ")? == password {
        Ok(password)
    } else {
        Err(io::Error::other(
            "the passwords do not match; run the command again",
        ))
    }
}

fn missing() -> CliError {
    let text = "no password; give it by --password, or as a line on standard input";
    CliError::Password(text.to_owned())
}
