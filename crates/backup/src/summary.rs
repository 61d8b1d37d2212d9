//! What is in a backup, counted when it is written and again when it is read.

use std::collections::BTreeMap;

use rookery_stanza::BareJid;

/// What is in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// When it was begun, in milliseconds since 1970-01-01T00:00:00Z.
    pub made: u64,
    /// The version of rookery that made it.
    pub version: String,
    /// What each host has, by its name.
    pub hosts: BTreeMap<String, Host>,
    /// Messages that could not be read in the store, and are missing.
    pub missing: u64,
    /// Messages and files of the account that is being read.
    pub(crate) pending: Host,
    pub(crate) pending_missing: u64,
}

/// What a host has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Host {
    /// Accounts.
    pub accounts: u64,
    /// Messages in their logs, each counted for each account that has it.
    pub messages: u64,
    /// Uploaded files.
    pub files: u64,
}

// === impl Summary ===

impl Summary {
    /// What all hosts have.
    pub fn total(&self) -> Host {
        let add = |sum: Host, host: &Host| Host {
            accounts: sum.accounts + host.accounts,
            messages: sum.messages + host.messages,
            files: sum.files + host.files,
        };
        self.hosts.values().fold(self.pending, add)
    }

    /// Rows of an account that is still to come.
    pub(crate) fn rows(&mut self, rows: usize, missing: u64) {
        self.pending.messages += rows as u64;
        self.pending_missing += missing;
    }

    /// The account, to which the rows belong.
    pub(crate) fn account(&mut self, account: &BareJid) {
        let host = self.hosts.entry(account.domain().to_owned()).or_default();
        host.accounts += 1;
        host.messages += self.pending.messages;
        host.files += self.pending.files;
        self.missing += self.pending_missing;
        self.void();
    }

    /// The rows belong to nobody.
    pub(crate) fn void(&mut self) {
        self.pending = Host::default();
        self.pending_missing = 0;
    }
}
