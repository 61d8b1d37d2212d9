//! Tests restoring an account's sessions on a node that takes over the account. The property tests
//! in `random` check that clients notice nothing.

use proptest::prelude::*;
use rookery_delivery::SessionId;
use rookery_extension::{
    Feature, FeatureRegistry, FeatureSpec, FeatureStateUpdate, InstalledFeatures, SessionData,
};
use rookery_stanza::{PresenceType, Stanza};
use rookery_storage::record::{RecordDecodeError, VersionedRecord};

use super::super::AccountInput;
use super::server::{TestServer, bare, jid};

const ORCHARD: &str = "romeo@example.com/orchard";
const SQUARE: &str = "romeo@example.com/square";
const JULIET: &str = "juliet@example.com/balcony";

/// Per-session feature data that is marked as required: a session whose copy cannot be decoded is closed.
#[derive(Debug, PartialEq)]
struct RequiredSessionData;

impl VersionedRecord for RequiredSessionData {
    const NAME: &'static str = "secret";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        Vec::new()
    }

    fn decode_body(_: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(Self)
    }
}

impl SessionData for RequiredSessionData {
    const REQUIRED: bool = true;
}

struct RequiredDataFeature;

impl Feature for RequiredDataFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "keeper",
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.session_data(RequiredSessionData::from_record);
    }
}

fn server() -> TestServer {
    let mut server = TestServer::new(&["romeo", "juliet"]).with_feature(RequiredDataFeature);
    for client in [ORCHARD, SQUARE, JULIET] {
        server.login(client);
    }
    server.befriend(ORCHARD, JULIET);
    server
}

fn set_required_data(server: &mut TestServer, session: &str) {
    let account = &mut server
        .accounts
        .get_mut(&bare("romeo@example.com"))
        .unwrap()
        .account;
    let session = account.sessions.at_mut(&jid(session)).unwrap();
    session
        .features()
        .update_state(FeatureStateUpdate::for_session_data(Some(
            RequiredSessionData,
        )));
}

fn has_required_data(server: &TestServer, session: &str) -> bool {
    let session = server.accounts[&bare("romeo@example.com")]
        .account
        .sessions
        .at(&jid(session));
    session.is_some_and(|session| {
        session
            .view()
            .feature_state
            .get::<RequiredSessionData>()
            .is_some()
    })
}

#[test]
fn session_data_of_features_survives_a_home_move() {
    let mut server = server();
    set_required_data(&mut server, ORCHARD);
    server.move_home("romeo@example.com");
    assert!(has_required_data(&server, ORCHARD) && !has_required_data(&server, SQUARE));
}

#[test]
fn a_session_is_closed_if_its_required_feature_data_cannot_be_decoded() {
    let mut server = server();
    set_required_data(&mut server, ORCHARD);
    let sessions = server.registrations("romeo@example.com");
    server.unload("romeo@example.com");
    server.rules.features = InstalledFeatures::default();
    server.input(
        &bare("romeo@example.com"),
        AccountInput::Registered(sessions),
    );
    assert_eq!(server.closed.len(), 1);
    server.send(
        JULIET,
        "<message to='romeo@example.com/orchard'><body>1</body></message>",
    );
    assert_eq!(server.received(ORCHARD), Vec::<String>::new());
    server.disconnect(ORCHARD, vec![]);
    let received = server.received(JULIET);
    let gone = |it: &&String| it.contains("'unavailable'") && it.contains(ORCHARD);
    assert_eq!(received.iter().filter(gone).count(), 1, "{received:?}");
}

#[test]
fn registering_a_session_twice_is_idempotent() {
    let mut server = server();
    let sessions = server.registrations("romeo@example.com");
    server.unload("romeo@example.com");
    let message = "<message to='romeo@example.com' type='chat'><body>1</body></message>";
    server.send(JULIET, message);
    server.login_and_keep("romeo@example.com/street");
    server.clear_received();
    for _ in 0..2 {
        let sessions = sessions.clone();
        server.input(
            &bare("romeo@example.com"),
            AccountInput::Registered(sessions),
        );
    }
    let account = &server.accounts[&bare("romeo@example.com")].account;
    assert_eq!(account.sessions.len(), 3);
    server.send(JULIET, &message.replace('1', "2"));
    for client in [ORCHARD, SQUARE, "romeo@example.com/street"] {
        let received = server.received(client);
        assert_eq!(received.len(), 1, "{client}: {received:?}");
    }
}

#[test]
fn confirmed_messages_are_not_redelivered_by_the_next_home() {
    let mut server = server();
    server.send(
        JULIET,
        "<message to='romeo@example.com/orchard'><body>1</body></message>",
    );
    let handed = server.deliveries(ORCHARD);
    let row = handed[0].recovery.row().unwrap();
    let mut sessions = server.registrations("romeo@example.com");
    server.unload("romeo@example.com");
    for session in &mut sessions {
        session.unconfirmed.clear();
        session.confirmed = vec![row];
    }
    server.input(
        &bare("romeo@example.com"),
        AccountInput::Registered(sessions),
    );
    assert_eq!(server.received(ORCHARD), Vec::<String>::new());
    assert_eq!(server.owed("romeo@example.com"), []);
}

proptest! {
    #[test]
    fn a_corrupt_registration_affects_at_most_its_own_session(place: prop::sample::Index, byte: u8) {
        let mut server = server();
        let mut sessions = server.registrations("romeo@example.com");
        server.unload("romeo@example.com");
        let mut state = sessions[0].state.to_vec();
        let place = place.index(state.len());
        state[place] = byte;
        sessions[0].state = state.into();
        server.input(&bare("romeo@example.com"), AccountInput::Registered(sessions));
        let account = &server.accounts[&bare("romeo@example.com")].account;
        prop_assert_eq!(account.sessions.len(), 2);
    }
}

#[test]
fn a_suspended_session_gets_no_message_ahead_of_its_backlog_rfc6120_s10_1() {
    let mut server = TestServer::new(&["romeo", "juliet"]);
    server.login(ORCHARD);
    for number in 0..70 {
        server.send(ORCHARD, &chat("juliet@example.com", number));
    }
    let session = server.connect(JULIET);
    server.send(JULIET, "<presence/>");
    let first = server.deliveries(JULIET).len();
    assert!(first < 70, "only the first page is delivered");
    let account = bare("juliet@example.com");
    server.input(&account, AccountInput::Suspend(SessionId(session)));
    server.send(ORCHARD, &chat(JULIET, 70));
    assert_eq!(server.received(JULIET), Vec::<String>::new());
}

#[test]
fn a_confirmation_during_a_move_is_either_carried_or_stored() {
    for (do_both_move, is_next_home_old) in [(false, false), (false, true), (true, false)] {
        let mut server = TestServer::new(&["romeo", "juliet"]);
        let account = bare("romeo@example.com");
        server.login(JULIET);
        for number in 0..70 {
            server.send(JULIET, &chat("romeo@example.com", number));
        }
        let moving = SessionId(server.connect(ORCHARD));
        server.send(ORCHARD, "<presence/>");
        let other = SessionId(server.connect(SQUARE));
        server.send(SQUARE, "<presence/>");
        server.send(JULIET, &chat("romeo@example.com", 70));
        let row = server.owed("romeo@example.com")[70].id;
        server.input(&account, AccountInput::Suspend(moving));
        if do_both_move {
            server.input(&account, AccountInput::Suspend(other));
        }
        server.confirm(SQUARE, vec![row]);
        let home = &mut server.accounts.get_mut(&account).unwrap().account;
        let to_store = if is_next_home_old {
            home.take_confirmed_by_others()
        } else {
            home.take_uncarried_confirmations()
        };
        assert_eq!(to_store == [row], is_next_home_old || do_both_move);
    }
}

fn chat(to: &str, number: usize) -> String {
    format!("<message to='{to}' type='chat'><body>{number}</body></message>")
}

#[test]
fn a_stale_crash_notice_does_not_affect_a_newer_session() {
    let mut server = TestServer::new(&["romeo", "juliet"]);
    server.befriend(ORCHARD, JULIET);
    for client in [ORCHARD, SQUARE, JULIET] {
        server.login(client);
    }
    server.clear_received();
    let account = bare("romeo@example.com");
    let gone = Stanza::presence(PresenceType::Unavailable).with_from(jid(ORCHARD));
    server.input(
        &account,
        AccountInput::Received(gone.with_to(account.to_jid()), None),
    );
    for client in [ORCHARD, SQUARE, JULIET] {
        assert_eq!(server.received(client), [""; 0], "{client}");
    }
}
