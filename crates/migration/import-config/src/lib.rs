//! Translates `ejabberd.yml` to a starting `rookery.toml`.
//!
//! Reading an option marks it, and every option that stays unmarked is reported. Where Rookery cannot express an access rule,
//! the feature that the rule guards is turned off. The store is never translated: Rookery needs a database of its own.

mod access;
mod auth;
mod certificates;
mod federation;
mod host;
mod listeners;
mod load;
mod modules;
mod output;
mod services;
mod signup;
mod spam;
mod storage;
#[cfg(test)]
mod tests;
mod tree;

use std::path::Path;

use crate::host::Host;
use crate::output::{Output, Table};
pub use crate::storage::{AUTH, Backend, DomainStorage, Storage};

/// A translated configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Translation {
    /// The text of `rookery.toml`. It has the secrets of components and TURN servers.
    pub toml: String,
    /// One line for each module or option without an exact counterpart. No line quotes a secret.
    pub unmatched: Vec<String>,
    /// The databases of the installation.
    pub storage: Storage,
    /// The command that imports the data, and then one line for each of its placeholders.
    pub command: Vec<String>,
}

/// Translates the `ejabberd.yml` at `path`, with the files that it includes.
pub fn translate(path: &Path) -> Result<Translation, String> {
    let document = load::load(path)?;
    let root = document.root();
    let hosts = Host::all(root);
    if hosts.is_empty() {
        return Err(format!(
            "{} has no `hosts`; is it an ejabberd.yml?",
            path.display()
        ));
    }
    let mut out = Output::default();
    listeners::translate(root, &hosts, &mut out);
    federation::translate(&hosts, &mut out);
    services::translate(&hosts, &mut out);
    modules::log_level(root, &mut out);
    let certificates = certificates::translate(root, &hosts, &mut out);
    for host in &hosts {
        let mut table = Table::named(&host.name);
        auth::translate(host, &mut table, &mut out);
        modules::translate(host, &mut table, &mut out);
        spam::translate(host, &mut table, &mut out);
        certificates.assign(&host.name, &mut table);
        out.hosts.push(table);
    }
    let storage = Storage::of(&hosts);
    let command = storage.command(&path.to_string_lossy());
    let mut unmatched = document.unmatched();
    unmatched.append(&mut out.notes);
    // A line break in a key would end its comment in the TOML.
    let [unmatched, command] = [unmatched, command].map(|lines| {
        let lines = lines.iter().map(|it| it.replace(char::is_control, " "));
        lines.collect::<Vec<_>>()
    });
    Ok(Translation {
        toml: out.render(&command, &unmatched),
        unmatched,
        storage,
        command,
    })
}
