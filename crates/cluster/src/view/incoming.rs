//! Sessions on their way here, as other nodes have written them down: kept until the log says that they live here.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_delivery::SessionId;
use rookery_stanza::BareJid;
use tokio::time::Instant;

/// As many bytes are kept at most. With more, sessions stay where they are for now.
const BYTES: usize = 256 << 20;

/// One of which the log says nothing in this time has stayed where it was.
const PATIENCE: Duration = Duration::from_secs(300);

/// The sessions on their way here.
#[derive(Debug, Default)]
pub(super) struct IncomingSessions(Mutex<HashMap<SessionId, Written>>);

#[derive(Debug)]
struct Written {
    account: BareJid,
    written: Bytes,
    since: Instant,
}

// === impl IncomingSessions ===

impl IncomingSessions {
    /// Keeps a session; false when too much waits.
    pub(super) fn keep(&self, account: BareJid, session: SessionId, written: Bytes) -> bool {
        let since = Instant::now();
        let mut waiting = self.0.lock();
        waiting.retain(|_, it| since.duration_since(it.since) < PATIENCE);
        let kept: usize = waiting.values().map(|it| it.written.len()).sum();
        let has_room = kept.saturating_add(written.len()) <= BYTES;
        if has_room {
            let written = Written {
                account,
                written,
                since,
            };
            waiting.insert(session, written);
        }
        has_room
    }

    /// A session, as it was written down.
    pub(super) fn get(&self, session: SessionId) -> Option<Bytes> {
        self.0.lock().get(&session).map(|it| it.written.clone())
    }

    /// A session lives here now.
    pub(super) fn forget(&self, session: SessionId) {
        self.0.lock().remove(&session);
    }

    /// Whether a session of this account is on its way.
    pub(super) fn has_some_of(&self, account: &BareJid) -> bool {
        self.0.lock().values().any(|it| it.account == *account)
    }

    /// All that are.
    pub(super) fn all(&self) -> Vec<(BareJid, SessionId)> {
        let waiting = self.0.lock();
        waiting
            .iter()
            .map(|(id, it)| (it.account.clone(), *id))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn sessions_are_kept_as_far_as_there_is_room_and_not_for_ever() {
        let arriving = IncomingSessions::default();
        let juliet = BareJid::parse("juliet@capulet.example").unwrap();
        let large = Bytes::from(vec![0; BYTES]);
        assert!(arriving.keep(juliet.clone(), SessionId(1), large.clone()));
        assert!(arriving.has_some_of(&juliet));
        assert!(!arriving.keep(juliet.clone(), SessionId(2), Bytes::from_static(b"more")));
        tokio::time::advance(PATIENCE).await;
        assert!(arriving.keep(juliet.clone(), SessionId(2), Bytes::from_static(b"more")));
        assert_eq!(arriving.get(SessionId(1)), None);
        assert_eq!(arriving.all(), [(juliet, SessionId(2))]);
        arriving.forget(SessionId(2));
        assert!(arriving.all().is_empty());
    }
}
