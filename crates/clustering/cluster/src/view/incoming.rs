//! Serialised sessions that are moving to this node, held until their move is committed to the Raft log.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_delivery::{SessionId, SessionKey};
use rookery_stanza::BareJid;
use tokio::time::Instant;

/// Maximum total size of the saved sessions that are moving to this node. Beyond it, further transfers are refused.
const MAX_BYTES: usize = 256 << 20;

/// How long the saved state of a session that is moving to this node is held. If the move is not committed by then, it
/// is assumed to have failed.
const EXPIRY: Duration = Duration::from_secs(300);

/// Minimum interval between two scans for expired sessions.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// The saved sessions that are moving to this node.
#[derive(Debug, Default)]
pub(super) struct MigratingSessions(Mutex<MigratingSessionsState>);

#[derive(Debug, Default)]
struct MigratingSessionsState {
    sessions: BTreeMap<(BareJid, SessionId), MigratingSession>,
    /// The total size of `sessions`.
    bytes: usize,
    last_expiry: Option<Instant>,
}

#[derive(Debug)]
struct MigratingSession {
    saved_state: Bytes,
    since: Instant,
}

// === impl MigratingSessions ===

impl MigratingSessions {
    /// Stores the saved state of a session that is moving here; returns false if that would exceed [`MAX_BYTES`].
    pub(super) fn insert(&self, session: &SessionKey, saved_state: Bytes) -> bool {
        let mut state = self.0.lock();
        state.remove_expired();
        if state.bytes.saturating_add(saved_state.len()) > MAX_BYTES {
            return false;
        }
        state.remove(session);
        state.bytes += saved_state.len();
        let since = Instant::now();
        let entry = MigratingSession { saved_state, since };
        state.sessions.insert(key(session), entry);
        true
    }

    /// The serialised state of a session.
    pub(super) fn get(&self, session: &SessionKey) -> Option<Bytes> {
        let state = self.0.lock();
        Some(state.sessions.get(&key(session))?.saved_state.clone())
    }

    /// Removes a session whose move is complete.
    pub(super) fn remove(&self, session: &SessionKey) {
        self.0.lock().remove(session);
    }

    /// The sessions of an account that are moving here.
    pub(super) fn of_account(&self, account: &BareJid) -> Vec<SessionId> {
        let mut state = self.0.lock();
        state.remove_expired();
        let range = (account.clone(), SessionId(0))..=(account.clone(), SessionId(u64::MAX));
        state
            .sessions
            .range(range)
            .map(|((_, id), _)| *id)
            .collect()
    }

    /// All sessions that are moving here.
    pub(super) fn all(&self) -> Vec<(BareJid, SessionId)> {
        let mut state = self.0.lock();
        state.remove_expired();
        state.sessions.keys().cloned().collect()
    }
}

// === impl MigratingSessionsState ===

impl MigratingSessionsState {
    fn remove(&mut self, session: &SessionKey) {
        if let Some(removed) = self.sessions.remove(&key(session)) {
            self.bytes -= removed.saved_state.len();
        }
    }

    fn remove_expired(&mut self) {
        let now = Instant::now();
        if self
            .last_expiry
            .is_none_or(|it| now - it >= EXPIRY_INTERVAL)
        {
            self.last_expiry = Some(now);
            self.sessions.retain(|_, it| now - it.since < EXPIRY);
            self.bytes = self.sessions.values().map(|it| it.saved_state.len()).sum();
        }
    }
}

fn key(session: &SessionKey) -> (BareJid, SessionId) {
    (session.jid.bare(), session.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(user: &str, id: u64) -> SessionKey {
        SessionKey {
            jid: format!("{user}@capulet.example/phone").parse().unwrap(),
            id: SessionId(id),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn incoming_sessions_are_bounded_in_size_and_expire() {
        let arriving = MigratingSessions::default();
        let (first, second) = (session("juliet", 1), session("juliet", 2));
        let large = Bytes::from(vec![0; MAX_BYTES]);
        assert!(arriving.insert(&first, large.clone()));
        assert!(!arriving.insert(&second, Bytes::from_static(b"more")));
        tokio::time::advance(EXPIRY).await;
        assert!(arriving.insert(&second, Bytes::from_static(b"more")));
        assert!(arriving.insert(&second, Bytes::from_static(b"sent again")));
        assert_eq!(arriving.get(&first), None);
        assert_eq!(arriving.all(), [key(&second)]);
        arriving.remove(&second);
        assert!(arriving.all().is_empty());
        assert!(arriving.insert(&first, large));
    }

    #[tokio::test(start_paused = true)]
    async fn an_account_lists_its_own_sessions_until_they_expire() {
        let arriving = MigratingSessions::default();
        for (user, id) in [("juliet", 3), ("nurse", 2), ("nurse", 4), ("tybalt", 1)] {
            assert!(arriving.insert(&session(user, id), Bytes::new()));
        }
        let nurse = session("nurse", 0).jid.bare();
        assert_eq!(arriving.of_account(&nurse), [SessionId(2), SessionId(4)]);
        tokio::time::advance(EXPIRY).await;
        assert_eq!(arriving.of_account(&nurse), []);
    }
}
