//! Counts first contacts: exactly for each local account, and on each node for the senders that its accounts hear from.

use std::collections::HashMap;

use rookery_abuse::ContactRules;
use rookery_extension::{AccountData, AccountView, FeatureAction};
use rookery_stanza::Jid;
use rookery_storage::{AccountRecord, AccountRecordWrite, StoreError};
use sha2::{Digest, Sha256};

use super::correspondents::store;

const DAY_MILLIS: u64 = 86_400_000;
/// An account answers this many of the latest strangers that have written to it without a charge.
const MAX_WRITERS: usize = 256;
/// At this many senders, a node forgets the half whose limits end first.
pub(super) const MAX_SENDERS: usize = 65_536;
/// A sender that is refused for two accounts within this time writes in bulk.
const BULK_WINDOW_MILLIS: u64 = 10_000;
/// After this many more such refusals, even its contact requests without text are refused. A user who has forwarded a
/// message to a few friends must be able to add them, as the error says.
const MAX_BULK_REFUSALS: u32 = 9;
/// How long a bulk sender's first contacts are refused.
const BULK_PAUSE_MILLIS: u64 = 600_000;
const FORMAT_VERSION: u8 = 1;

/// A token bucket, kept as the time at which it is full again, in Unix milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Bucket(u64);

/// An account's limit on first contacts. It is stored, so it holds across nodes and logins.
///
/// Its record has the format's version, and then the bucket and the writers as big-endian `u64`s.
#[derive(Clone, Debug, Default)]
pub(super) struct FirstContacts {
    bucket: Bucket,
    /// The [hashes](hash) of the strangers whose messages were delivered, oldest first.
    writers: Vec<u64>,
}

/// The strangers that have lately contacted this node's accounts, by their [`hash`].
#[derive(Debug, Default)]
pub(super) struct SenderTable(HashMap<u64, Sender>);

#[derive(Debug, Default)]
struct Sender {
    bucket: Bucket,
    /// The hash of the account that last refused it, and the time.
    last_refusal: Option<(u64, u64)>,
    paused_until: u64,
    /// The refusals that have started and extended the pause.
    bulk_refusals: u32,
}

impl Bucket {
    /// Takes tokens, unless there are too few.
    fn take(&mut self, tokens: u64, rules: &ContactRules, now: u64) -> bool {
        let interval = (DAY_MILLIS / u64::from(rules.first_contacts_per_day.max(1))).max(1);
        let empty = now + interval * u64::from(rules.first_contacts);
        let wanted = self.0.max(now).saturating_add(interval * tokens);
        if wanted <= empty {
            self.0 = wanted;
        }
        wanted <= empty
    }
}

impl AccountData for FirstContacts {
    const KIND: &'static str = "first_contacts";

    fn read(records: &[AccountRecord]) -> Result<Option<Self>, StoreError> {
        // A record of a later version only loses the count.
        let Some([FORMAT_VERSION, numbers @ ..]) = records.first().map(|it| &it.value[..]) else {
            return Ok(None);
        };
        let mut numbers = numbers
            .as_chunks()
            .0
            .iter()
            .copied()
            .map(u64::from_be_bytes);
        Ok(Some(Self {
            bucket: Bucket(numbers.next().unwrap_or_default()),
            writers: numbers.collect(),
        }))
    }
}

impl FirstContacts {
    /// Charges the account for first contacts. `None` if it has too few left, which then costs nothing.
    pub(super) fn charge(
        count: usize,
        rules: &ContactRules,
        account: AccountView<'_>,
    ) -> Option<Vec<FeatureAction>> {
        let mut state: Self = account.feature_state.get().cloned().unwrap_or_default();
        let is_allowed = state.bucket.take(count as u64, rules, account.now);
        is_allowed.then(|| state.store(account))
    }

    /// Whether the account has lately got a message from this stranger.
    pub(super) fn has_writer(jid: &Jid, account: AccountView<'_>) -> bool {
        let state = account.feature_state.get::<Self>();
        state.is_some_and(|it| it.writers.contains(&hash(jid)))
    }

    /// Notes that a stranger's message is delivered.
    pub(super) fn add_writer(jid: &Jid, account: AccountView<'_>) -> Vec<FeatureAction> {
        let mut state: Self = account.feature_state.get().cloned().unwrap_or_default();
        if state.writers.len() >= MAX_WRITERS {
            state.writers.remove(0);
        }
        state.writers.push(hash(jid));
        state.store(account)
    }

    fn store(self, account: AccountView<'_>) -> Vec<FeatureAction> {
        let numbers = std::iter::once(&self.bucket.0).chain(&self.writers);
        let mut value = vec![FORMAT_VERSION];
        value.extend(numbers.flat_map(|it| it.to_be_bytes()));
        let write = AccountRecordWrite::Put {
            kind: Self::KIND,
            name: String::new(),
            value,
            terms: Vec::new(),
        };
        store(self, vec![write], account)
    }
}

impl SenderTable {
    /// Charges a sender for a first contact, and returns whether it had one left.
    pub(super) fn admit(
        &mut self,
        from: &Jid,
        has_text: bool,
        rules: &ContactRules,
        now: u64,
    ) -> bool {
        let sender = self.entry(from);
        let is_paused =
            now < sender.paused_until && (has_text || sender.bulk_refusals >= MAX_BULK_REFUSALS);
        !is_paused && sender.bucket.take(1, rules, now)
    }

    /// Notes that an account has refused a sender, and pauses one that writes in bulk.
    pub(super) fn refused(&mut self, from: &Jid, by: &Jid, now: u64) {
        let (sender, by) = (self.entry(from), hash(by));
        let last = sender.last_refusal.replace((by, now));
        if last.is_some_and(|(other, at)| other != by && now < at + BULK_WINDOW_MILLIS) {
            let earlier = if now < sender.paused_until {
                sender.bulk_refusals
            } else {
                0
            };
            sender.bulk_refusals = earlier.saturating_add(1);
            sender.paused_until = now + BULK_PAUSE_MILLIS;
        }
    }

    fn entry(&mut self, from: &Jid) -> &mut Sender {
        let key = hash(from);
        if self.0.len() >= MAX_SENDERS && !self.0.contains_key(&key) {
            let rank = |key: &u64, it: &Sender| (it.paused_until.max(it.bucket.0), *key);
            let mut all: Vec<_> = self.0.iter().map(|(key, it)| rank(key, it)).collect();
            let median = *all.select_nth_unstable(MAX_SENDERS / 2).1;
            self.0.retain(|key, it| rank(key, it) > median);
        }
        self.0.entry(key).or_default()
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}

/// The first eight bytes of the bare JID's SHA-256.
fn hash(jid: &Jid) -> u64 {
    let digest = Sha256::digest(jid.bare_str().as_bytes());
    u64::from_be_bytes(digest.first_chunk().copied().unwrap_or_default())
}
