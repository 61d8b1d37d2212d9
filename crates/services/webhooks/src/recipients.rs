//! Finds out whether the sender of a stanza is a stranger to its recipient.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::hash::RandomState;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_lifecycle::Clock;
use rookery_stanza::{BareJid, Jid, Stanza};
use tokio::time::{Instant, timeout_at};

/// How long a sender stays known without another read of the store.
const CACHE_TIME: Duration = Duration::from_secs(60);
/// Maximum cached pairs of sender and account. A full cache is emptied.
const MAX_CACHED_PAIRS: usize = 100_000;

/// A local address whose incoming stanzas can be checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecipientKind {
    /// An account, or one of its clients.
    Account,
    /// A room, or one of its occupants.
    Room,
}

/// Knows this server's addresses, and the contacts of its accounts.
pub trait RecipientFinder: Send + Sync {
    /// `None` for any other address, and for a host's abuse address.
    fn kind(&self, to: &Jid) -> Option<RecipientKind>;

    /// Whether the account has the sender or its gateway in the roster, or has written to it. `None` if the store fails.
    fn knows<'a>(
        &'a self,
        account: &'a BareJid,
        sender: &'a BareJid,
    ) -> BoxFuture<'a, Option<bool>>;
}

/// A [`RecipientFinder`], with a cache that keeps a conversation between contacts away from the store.
pub(crate) struct Recipients {
    finder: Box<dyn RecipientFinder>,
    clock: Clock,
    hasher: RandomState,
    /// The expiry of each pair, by its hash. Strangers are not cached, because the user may write to them at any time.
    known: Mutex<HashMap<u64, Instant>>,
}

/// The lookups for one batch of checks.
pub(crate) struct StrangerLookup {
    recipients: Option<Arc<Recipients>>,
    deadline: Instant,
    /// The results so far, by the hash of the pair. The batch's size bounds their number.
    found: HashMap<u64, Option<bool>>,
}

impl Recipients {
    pub(crate) fn new(finder: Box<dyn RecipientFinder>, clock: Clock) -> Self {
        Self {
            finder,
            clock,
            hasher: RandomState::new(),
            known: Mutex::default(),
        }
    }

    pub(crate) fn kind(&self, to: &Jid) -> Option<RecipientKind> {
        self.finder.kind(to)
    }

    pub(crate) fn is_recently_known(&self, from: &Jid, to: &Jid) -> bool {
        let expiry = self.known.lock().get(&self.pair(from, to)).copied();
        expiry.is_some_and(|it| self.clock.now() < it)
    }

    fn pair(&self, from: &Jid, to: &Jid) -> u64 {
        self.hasher.hash_one((from.bare_str(), to.bare_str()))
    }

    async fn knows(&self, from: &Jid, to: &Jid) -> Option<bool> {
        let is_known = self.finder.knows(&to.bare(), &from.bare()).await?;
        if is_known {
            let mut known = self.known.lock();
            if known.len() >= MAX_CACHED_PAIRS {
                known.clear();
            }
            known.insert(self.pair(from, to), self.clock.now() + CACHE_TIME);
        }
        Some(is_known)
    }
}

impl StrangerLookup {
    pub(crate) fn new(recipients: Option<Arc<Recipients>>, deadline: Instant) -> Self {
        Self {
            recipients,
            deadline,
            found: HashMap::new(),
        }
    }

    /// Whether the stanza is for an account that certainly knows its sender.
    pub(crate) async fn is_known(&mut self, stanza: &Stanza) -> bool {
        match (&stanza.from, &stanza.to) {
            (Some(from), Some(to)) => self.is_stranger(from, to).await == Some(false),
            _ => false,
        }
    }

    /// `None` if `to` is no local account, or the store does not answer in time.
    pub(crate) async fn is_stranger(&mut self, from: &Jid, to: &Jid) -> Option<bool> {
        let is_account = |it: &&Recipients| it.kind(to) == Some(RecipientKind::Account);
        let recipients = self.recipients.as_deref().filter(is_account)?;
        if from.bare_str() == to.bare_str() || recipients.is_recently_known(from, to) {
            return Some(false);
        }
        let pair = recipients.pair(from, to);
        if !self.found.contains_key(&pair) && recipients.clock.now() < self.deadline {
            let is_known = timeout_at(self.deadline, recipients.knows(from, to)).await;
            self.found
                .insert(pair, is_known.ok().flatten().map(|it| !it));
        }
        *self.found.get(&pair)?
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    struct Store(Arc<AtomicUsize>);

    impl RecipientFinder for Store {
        fn kind(&self, _: &Jid) -> Option<RecipientKind> {
            Some(RecipientKind::Account)
        }

        fn knows<'a>(&'a self, _: &'a BareJid, sender: &'a BareJid) -> BoxFuture<'a, Option<bool>> {
            self.0.fetch_add(1, Ordering::Relaxed);
            match sender.as_str() {
                "slow@b" => Box::pin(std::future::pending()),
                sender => Box::pin(std::future::ready(Some(sender == "friend@b"))),
            }
        }
    }

    #[tokio::test]
    async fn a_contact_is_read_once_a_stranger_once_per_batch_and_a_slow_store_decides_nothing() {
        let (reads, jid) = (Arc::new(AtomicUsize::new(0)), |it| Jid::parse(it).unwrap());
        let store = Box::new(Store(Arc::clone(&reads)));
        let recipients = Arc::new(Recipients::new(store, Clock::system()));
        for total in [3, 5] {
            let deadline = Instant::now() + Duration::from_millis(300);
            let mut lookup = StrangerLookup::new(Some(Arc::clone(&recipients)), deadline);
            for (from, expected) in [
                ("friend@b/1", Some(false)),
                ("other@b/1", Some(true)),
                ("slow@b", None),
                ("other@b/2", Some(true)),
                ("late@b", None),
                ("friend@b/2", Some(false)),
            ] {
                assert_eq!(
                    lookup.is_stranger(&jid(from), &jid("a@a")).await,
                    expected,
                    "{from}"
                );
            }
            assert_eq!(reads.load(Ordering::Relaxed), total);
        }
    }
}
