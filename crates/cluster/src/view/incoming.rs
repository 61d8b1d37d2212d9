//! Serialised sessions that are moving to this node, held until their move is committed to the Raft log.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_delivery::SessionId;
use rookery_stanza::BareJid;
use tokio::time::Instant;

/// Maximum total size of the saved sessions that are moving to this node. Beyond it, further transfers are refused.
const MAX_BYTES: usize = 256 << 20;

/// How long the saved state of a session that is moving to this node is held. If the move is not committed by then, it
/// is assumed to have failed.
const EXPIRY: Duration = Duration::from_secs(300);

/// The saved sessions that are moving to this node.
#[derive(Debug, Default)]
pub(super) struct MigratingSessions(Mutex<HashMap<SessionId, MigratingSession>>);

#[derive(Debug)]
struct MigratingSession {
    account: BareJid,
    saved_state: Bytes,
    since: Instant,
}

// === impl MigratingSessions ===

impl MigratingSessions {
    /// Stores the saved state of a session that is moving here; returns false if that would exceed [`MAX_BYTES`].
    pub(super) fn insert(&self, account: BareJid, session: SessionId, written: Bytes) -> bool {
        let since = Instant::now();
        let mut waiting = self.0.lock();
        waiting.retain(|_, it| since.duration_since(it.since) < EXPIRY);
        let kept: usize = waiting.values().map(|it| it.saved_state.len()).sum();
        let has_room = kept.saturating_add(written.len()) <= MAX_BYTES;
        if has_room {
            let written = MigratingSession {
                account,
                saved_state: written,
                since,
            };
            waiting.insert(session, written);
        }
        has_room
    }

    /// The serialised state of a session.
    pub(super) fn get(&self, session: SessionId) -> Option<Bytes> {
        self.0.lock().get(&session).map(|it| it.saved_state.clone())
    }

    /// Removes a session whose move is complete.
    pub(super) fn remove(&self, session: SessionId) {
        self.0.lock().remove(&session);
    }

    /// Whether a session of this account is moving here.
    pub(super) fn has_account(&self, account: &BareJid) -> bool {
        self.0.lock().values().any(|it| it.account == *account)
    }

    /// All sessions that are moving here.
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
    async fn incoming_sessions_are_bounded_in_size_and_expire() {
        let arriving = MigratingSessions::default();
        let juliet = BareJid::parse("juliet@capulet.example").unwrap();
        let large = Bytes::from(vec![0; MAX_BYTES]);
        assert!(arriving.insert(juliet.clone(), SessionId(1), large.clone()));
        assert!(arriving.has_account(&juliet));
        assert!(!arriving.insert(juliet.clone(), SessionId(2), Bytes::from_static(b"more")));
        tokio::time::advance(EXPIRY).await;
        assert!(arriving.insert(juliet.clone(), SessionId(2), Bytes::from_static(b"more")));
        assert_eq!(arriving.get(SessionId(1)), None);
        assert_eq!(arriving.all(), [(juliet, SessionId(2))]);
        arriving.remove(SessionId(2));
        assert!(arriving.all().is_empty());
    }
}
