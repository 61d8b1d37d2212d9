//! Totals of a backup, counted when it is written and again when it is read.

use std::collections::BTreeMap;

use rookery_stanza::BareJid;

/// Metadata and totals of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Start time of the backup, in milliseconds since the Unix epoch.
    pub made: u64,
    /// The Rookery version that created the backup.
    pub version: String,
    /// Totals by host name.
    pub hosts: BTreeMap<String, Host>,
    /// Number of messages that could not be read from the store, and are missing from the backup.
    pub missing: u64,
    /// Messages and files of the account that is being read.
    pub(crate) pending: Host,
    pub(crate) pending_missing: u64,
}

/// The numbers of accounts, messages and files that a backup contains for one host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Host {
    /// Number of accounts.
    pub accounts: u64,
    /// Number of stored messages. A message that is stored for several accounts counts once for each.
    pub messages: u64,
    /// Number of uploaded files.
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

    /// Counts stored messages of an account whose own record is still to come.
    pub(crate) fn rows(&mut self, rows: usize, missing: u64) {
        self.pending.messages += rows as u64;
        self.pending_missing += missing;
    }

    /// Counts an account, together with the messages and files that preceded its record.
    pub(crate) fn account(&mut self, account: &BareJid) {
        let host = self.hosts.entry(account.domain().to_owned()).or_default();
        host.accounts += 1;
        host.messages += self.pending.messages;
        host.files += self.pending.files;
        self.missing += self.pending_missing;
        self.void();
    }

    /// Discards the message and file counts of the account in progress.
    pub(crate) fn void(&mut self) {
        self.pending = Host::default();
        self.pending_missing = 0;
    }
}
