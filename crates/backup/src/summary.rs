//! Totals of a backup, counted when it is written and again when it is read.

use std::collections::BTreeMap;

use rookery_stanza::BareJid;

/// Metadata and totals of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Start time of the backup, in milliseconds since the Unix epoch.
    pub made: u64,
    /// The version of rookery that made it.
    pub version: String,
    /// Totals by host name.
    pub hosts: BTreeMap<String, Host>,
    /// Messages that could not be read in the store, and are missing.
    pub missing: u64,
    /// Messages and files of the account that is being read.
    pub(crate) pending: Host,
    pub(crate) pending_missing: u64,
}

/// Totals of one host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Host {
    /// Accounts.
    pub accounts: u64,
    /// Messages in the accounts' logs. A message in several logs counts once for each.
    pub messages: u64,
    /// Uploaded files.
    pub files: u64,
}

// === impl Summary ===

impl Summary {
    /// Totals over all hosts.
    pub fn total(&self) -> Host {
        let add = |sum: Host, host: &Host| Host {
            accounts: sum.accounts + host.accounts,
            messages: sum.messages + host.messages,
            files: sum.files + host.files,
        };
        self.hosts.values().fold(self.pending, add)
    }

    /// Counts rows of an account whose record is still to come.
    pub(crate) fn rows(&mut self, rows: usize, missing: u64) {
        self.pending.messages += rows as u64;
        self.pending_missing += missing;
    }

    /// Counts an account, together with its pending rows and files.
    pub(crate) fn account(&mut self, account: &BareJid) {
        let host = self.hosts.entry(account.domain().to_owned()).or_default();
        host.accounts += 1;
        host.messages += self.pending.messages;
        host.files += self.pending.files;
        self.missing += self.pending_missing;
        self.void();
    }

    /// Discards the pending counts.
    pub(crate) fn void(&mut self) {
        self.pending = Host::default();
        self.pending_missing = 0;
    }
}
