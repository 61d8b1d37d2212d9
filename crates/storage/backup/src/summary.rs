//! Totals of a backup, counted when it is written and again when it is read.

use std::collections::BTreeMap;

use rookery_storage::StoredEntityKind;
use rookery_storage::backup::AccountBackup;

use crate::record::{BackupHeader, BackupRecord};

/// The kinds of record that come and go by themselves, so that fewer of them are no loss.
const TRANSIENT_KINDS: &[&str] = &[
    "directed_presence",
    "first_contacts",
    "host.block_list",
    "host.invitation",
    "host.message",
    "host.report",
    "host.revision",
    "host.user_report",
    "invitation",
    "login_token",
    "muc.occupant",
    "muc.occupied",
    "password_reset",
    "push_progress",
    "report",
    "room_position",
    "sip.subscription",
];

/// The number of items of each kind of lasting data, such as `accounts`, `contacts` or `vcard records`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataCounts(BTreeMap<String, u64>);

/// Metadata and totals of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupSummary {
    /// Start time of the backup, in milliseconds since the Unix epoch.
    pub created_at: u64,
    /// The Rookery version that created the backup.
    pub version: String,
    /// Totals by host name.
    pub hosts: BTreeMap<String, BackupHostTotals>,
    /// Number of messages that could not be read from the store, and are missing from the backup.
    pub missing: u64,
    /// Whether the backup includes the uploaded files, of which there may be none.
    pub has_uploads: bool,
    /// Totals by kind of data.
    pub data: DataCounts,
    /// Message and file counts of the account that is being written or read. They are added to its
    /// host's totals when the account is complete.
    pub(crate) pending: BackupHostTotals,
    pub(crate) pending_missing: u64,
}

/// The numbers of accounts, messages and files that a backup contains for one host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BackupHostTotals {
    /// Number of accounts.
    pub accounts: u64,
    /// Number of rooms.
    pub rooms: u64,
    /// Number of domains with records of their own: pubsub services, SIP domains and hosts.
    pub services: u64,
    /// Number of stored messages. A message that is stored for several accounts counts once for each.
    pub messages: u64,
    /// Number of uploaded files.
    pub files: u64,
}

// === impl DataCounts ===

impl DataCounts {
    /// Describes the kinds of which `later` lacks at least half, or a quarter and at least ten items.
    pub fn large_loss(&self, later: &Self) -> Option<String> {
        let losses = self.0.iter().filter_map(|(kind, &before)| {
            let after = later.0.get(kind).copied().unwrap_or_default();
            let lost = before.saturating_sub(after);
            let is_large = lost * 2 >= before || lost * 4 >= before && lost >= 10;
            is_large.then(|| format!("{kind}: {before}, now {after}"))
        });
        Some(losses.collect::<Vec<_>>().join("; ")).filter(|it| !it.is_empty())
    }

    /// Raises each count to that of `other`.
    pub fn raise_to(&mut self, other: &Self) {
        for (kind, &count) in &other.0 {
            let own = self.0.entry(kind.clone()).or_default();
            *own = count.max(*own);
        }
    }

    fn add(&mut self, kind: &str, count: u64) {
        if count > 0 {
            *self.0.entry(kind.to_owned()).or_default() += count;
        }
    }
}

// === impl BackupHostTotals ===

impl BackupHostTotals {
    /// The totals as the end of a backup file has them, with one number for all entities.
    pub(crate) fn as_stored(self) -> Self {
        Self {
            accounts: self.accounts + self.rooms + self.services,
            rooms: 0,
            services: 0,
            ..self
        }
    }
}

// === impl BackupSummary ===

impl BackupSummary {
    /// The summary of a backup that has only its header so far.
    pub(crate) fn of(heading: &BackupHeader) -> Self {
        Self {
            created_at: heading.created_at,
            version: heading.version.clone(),
            ..Self::default()
        }
    }

    /// Totals over all hosts.
    pub fn total(&self) -> BackupHostTotals {
        let add = |sum: BackupHostTotals, host: &BackupHostTotals| BackupHostTotals {
            accounts: sum.accounts + host.accounts,
            rooms: sum.rooms + host.rooms,
            services: sum.services + host.services,
            messages: sum.messages + host.messages,
            files: sum.files + host.files,
        };
        self.hosts.values().fold(self.pending, add)
    }

    /// Whether these totals agree with those at the end of a backup file.
    pub(crate) fn agrees_with(&self, end: &Self) -> bool {
        let [counted, stored] =
            [self, end].map(|it| it.hosts.iter().map(|(name, host)| (name, host.as_stored())));
        counted.eq(stored) && self.missing == end.missing
    }

    /// Counts a record. An account's messages and files are added to its host's totals when the account is complete.
    pub(crate) fn count(&mut self, record: &BackupRecord) {
        match record {
            BackupRecord::Rows { rows, missing, .. } => {
                self.pending.messages += rows.len() as u64;
                self.pending_missing += missing;
            }
            BackupRecord::File { .. } => self.pending.files += 1,
            BackupRecord::Account(copy, _) => self.count_account(copy),
            BackupRecord::Void(_) => self.discard_pending(),
            BackupRecord::Heading(..) | BackupRecord::Chunk(_) | BackupRecord::End(_) => {}
        }
    }

    /// Adds a completed account, with its message and file counts, to the totals of its host.
    fn count_account(&mut self, copy: &AccountBackup) {
        let host = self
            .hosts
            .entry(copy.account.domain().to_owned())
            .or_default();
        let messages = match copy.entity {
            StoredEntityKind::Account(_) => {
                host.accounts += 1;
                self.data.add("accounts", 1);
                "messages of accounts"
            }
            StoredEntityKind::Room => {
                host.rooms += 1;
                self.data.add("rooms", 1);
                "messages of rooms"
            }
            _ => {
                host.services += 1;
                "messages of services"
            }
        };
        self.data.add(messages, self.pending.messages);
        self.data.add("uploads", self.pending.files);
        self.data.add("contacts", copy.roster.items.len() as u64);
        for records in copy.data.chunk_by(|a, b| a.record.kind == b.record.kind) {
            let kind = records.first().map(|it| it.record.kind.as_str());
            if let Some(kind) = kind.filter(|it| !TRANSIENT_KINDS.contains(it)) {
                self.data
                    .add(&format!("{kind} records"), records.len() as u64);
            }
        }
        host.messages += self.pending.messages;
        host.files += self.pending.files;
        self.missing += self.pending_missing;
        self.discard_pending();
    }

    /// Resets the message and file counts of the account that is being written or read.
    fn discard_pending(&mut self) {
        self.pending = BackupHostTotals::default();
        self.pending_missing = 0;
    }
}
