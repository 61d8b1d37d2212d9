//! The offline messages and the sessions' inboxes, without an account.

use rookery_delivery::SessionKey;
use rookery_stanza::Jid;

use super::*;

fn row(order: u64) -> StoredMessageId {
    StoredMessageId::from_halves(order, 0)
}

/// Sessions that have not confirmed these messages.
fn sessions(inboxes: &[&[u64]]) -> AccountSessions {
    let mut sessions = AccountSessions::default();
    for (id, rows) in (0..).zip(inboxes) {
        let jid = Jid::parse(&format!("a@example.com/{id}")).unwrap();
        let mut session = AccountSession::new(SessionKey {
            jid,
            id: SessionId(id),
        });
        for order in *rows {
            session.inbox.unconfirmed.add_sized(row(*order), 1);
        }
        sessions.push(session);
    }
    sessions
}

#[test]
fn a_message_is_offline_once_the_last_session_that_has_it_has_ended() {
    let (mut owed, mut sessions) = (OfflineMessages::default(), sessions(&[&[1, 2], &[2]]));
    for (id, offline) in [(0, 1), (1, 2)] {
        let mut ended = sessions.remove(SessionId(id)).unwrap();
        owed.with(&mut sessions)
            .release_rows(&mut ended, &mut AccountInputOutcome::default());
        assert_eq!((owed.rows(), owed.has_unclaimed()), (offline, true));
    }
}

#[test]
fn one_confirmation_counts_for_all_sessions() {
    let (mut owed, mut sessions) = (OfflineMessages::default(), sessions(&[&[1, 2], &[2]]));
    owed.with(&mut sessions)
        .confirmed(vec![row(2)], &mut AccountInputOutcome::default());
    assert!(sessions.have_row(row(1)) && !sessions.have_row(row(2)));
}

/// Offers a message of 10 bytes, with an allowance of two messages.
fn admits(owed: &mut OfflineMessages, sender: &str, is_archived: bool) -> bool {
    let message = OfflineMessage {
        sender: &Jid::parse(&format!("{sender}@example.com/pc")).unwrap(),
        size: 10,
        is_from_contact: sender == "contact",
        is_archived,
    };
    let limits = OfflineStorageLimits {
        messages: 2,
        bytes: 100,
    };
    owed.admit(message, limits)
}

#[test]
fn a_deleted_message_frees_its_share_of_the_limits() {
    let mut owed = OfflineMessages::default();
    assert_eq!(
        [(); 3].map(|()| admits(&mut owed, "bot", false)),
        [true, true, false]
    );
    owed.with(&mut sessions(&[])).removed(&[row(1)], 10);
    assert_eq!(
        [(); 2].map(|()| admits(&mut owed, "bot", false)),
        [true, false]
    );
}

#[test]
fn a_flood_is_bounded_and_leaves_room_for_other_senders() {
    for (is_archived, expected) in [(false, 2), (true, MAX_BACKLOG)] {
        let mut owed = OfflineMessages::default();
        while admits(&mut owed, "bot", is_archived) {}
        assert_eq!(owed.rows(), expected);
        assert!(admits(&mut owed, "stranger", false));
        let more = (0..100).filter(|it| admits(&mut owed, &format!("bot{it}"), is_archived));
        assert_eq!(more.count(), 17);
        assert!(admits(&mut owed, "contact", false));
    }
}

#[test]
fn only_the_newest_unstored_confirmations_are_kept() {
    let mut owed = OfflineMessages::default();
    owed.confirmations_failed((0..=MAX_UNPERSISTED_ROWS as u64).map(row).collect());
    assert!(!owed.is_unpersisted(row(0)) && owed.is_unpersisted(row(1)));
    owed.confirmations_persisted(&owed.unpersisted_confirmations());
    assert!(!owed.has_unpersisted_confirmations());
}
