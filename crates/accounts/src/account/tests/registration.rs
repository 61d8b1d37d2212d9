//! Sessions register with a new home of their account. `random` tests that clients notice nothing.

use proptest::prelude::*;
use rookery_delivery::SessionId;
use rookery_extension::{Feature, Features, Registry, SessionData, Spec, StateUpdate};
use rookery_stanza::{PresenceType, Stanza};
use rookery_storage::record::{Record, RecordError};

use super::super::Input;
use super::world::{TestServer, bare, jid};

const ORCHARD: &str = "romeo@example.com/orchard";
const SQUARE: &str = "romeo@example.com/square";
const JULIET: &str = "juliet@example.com/balcony";

/// Something that a filter needs to know of a session.
#[derive(Debug, PartialEq)]
struct Secret;

impl Record for Secret {
    const NAME: &'static str = "secret";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        Vec::new()
    }

    fn decode_body(_: &[u8]) -> Result<Self, RecordError> {
        Ok(Self)
    }
}

impl SessionData for Secret {
    const NEEDED: bool = true;
}

struct Keeper;

impl Feature for Keeper {
    fn spec(&self) -> Spec {
        Spec {
            name: "keeper",
            ..Spec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut Registry) {
        registry.session_data(Secret::from_record);
    }
}

fn world() -> TestServer {
    let mut world = TestServer::new(&["romeo", "juliet"]).with_feature(Keeper);
    for client in [ORCHARD, SQUARE, JULIET] {
        world.login(client);
    }
    world.befriend(ORCHARD, JULIET);
    world
}

fn keep_secret(world: &mut TestServer, session: &str) {
    let account = &mut world
        .accounts
        .get_mut(&bare("romeo@example.com"))
        .unwrap()
        .account;
    let session = account.sessions.at_mut(&jid(session)).unwrap();
    session
        .dialogue()
        .keep(StateUpdate::about_sessions(Some(Secret)));
}

fn knows_secret(world: &TestServer, session: &str) -> bool {
    let session = world.accounts[&bare("romeo@example.com")]
        .account
        .sessions
        .at(&jid(session));
    session.is_some_and(|session| session.view().kept.get::<Secret>().is_some())
}

#[test]
fn what_features_keep_for_a_session_is_known_to_the_next_home() {
    let mut world = world();
    keep_secret(&mut world, ORCHARD);
    world.move_home("romeo@example.com");
    assert!(knows_secret(&world, ORCHARD) && !knows_secret(&world, SQUARE));
}

#[test]
fn a_session_ends_about_which_something_cannot_be_read_that_a_filter_needs() {
    let mut world = world();
    keep_secret(&mut world, ORCHARD);
    let sessions = world.registrations("romeo@example.com");
    world.let_go("romeo@example.com");
    world.rules.features = Features::default();
    world.input(&bare("romeo@example.com"), Input::Registered(sessions));
    assert_eq!(world.closed.len(), 1);
    world.send(
        JULIET,
        "<message to='romeo@example.com/orchard'><body>1</body></message>",
    );
    assert_eq!(world.received(ORCHARD), Vec::<String>::new());
    world.disconnect(ORCHARD, vec![]);
    let told = world.received(JULIET);
    let gone = |it: &&String| it.contains("'unavailable'") && it.contains(ORCHARD);
    assert_eq!(told.iter().filter(gone).count(), 1, "{told:?}");
}

#[test]
fn sessions_that_register_once_more_are_there_once() {
    let mut world = world();
    let sessions = world.registrations("romeo@example.com");
    world.let_go("romeo@example.com");
    let message = "<message to='romeo@example.com' type='chat'><body>1</body></message>";
    world.send(JULIET, message);
    world.login_and_keep("romeo@example.com/street");
    world.forget();
    for _ in 0..2 {
        let sessions = sessions.clone();
        world.input(&bare("romeo@example.com"), Input::Registered(sessions));
    }
    let account = &world.accounts[&bare("romeo@example.com")].account;
    assert_eq!(account.sessions.len(), 3);
    world.send(JULIET, &message.replace('1', "2"));
    for client in [ORCHARD, SQUARE, "romeo@example.com/street"] {
        let received = world.received(client);
        assert_eq!(received.len(), 1, "{client}: {received:?}");
    }
}

#[test]
fn what_a_client_has_confirmed_is_not_handed_over_by_the_next_home() {
    let mut world = world();
    world.send(
        JULIET,
        "<message to='romeo@example.com/orchard'><body>1</body></message>",
    );
    let handed = world.deliveries(ORCHARD);
    let row = handed[0].custody.row().unwrap();
    let mut sessions = world.registrations("romeo@example.com");
    world.let_go("romeo@example.com");
    for session in &mut sessions {
        session.unconfirmed.clear();
        session.confirmed = vec![row];
    }
    world.input(&bare("romeo@example.com"), Input::Registered(sessions));
    assert_eq!(world.received(ORCHARD), Vec::<String>::new());
    assert_eq!(world.owed("romeo@example.com"), []);
}

proptest! {
    #[test]
    fn damage_costs_the_session_at_most(place: prop::sample::Index, byte: u8) {
        let mut world = world();
        let mut sessions = world.registrations("romeo@example.com");
        world.let_go("romeo@example.com");
        let mut state = sessions[0].state.to_vec();
        let place = place.index(state.len());
        state[place] = byte;
        sessions[0].state = state.into();
        world.input(&bare("romeo@example.com"), Input::Registered(sessions));
        let account = &world.accounts[&bare("romeo@example.com")].account;
        prop_assert_eq!(account.sessions.len(), 2);
    }
}

#[test]
fn a_session_that_goes_to_another_node_gets_nothing_before_what_is_older_rfc6120_s10_1() {
    let mut world = TestServer::new(&["romeo", "juliet"]);
    world.login(ORCHARD);
    for number in 0..70 {
        world.send(ORCHARD, &chat("juliet@example.com", number));
    }
    let session = world.connect(JULIET);
    world.send(JULIET, "<presence/>");
    let first = world.deliveries(JULIET).len();
    assert!(first < 70, "the rest comes when she has read these");
    let account = bare("juliet@example.com");
    world.input(&account, Input::Suspend(SessionId(session)));
    world.send(ORCHARD, &chat(JULIET, 70));
    assert_eq!(world.received(JULIET), Vec::<String>::new());
}

fn chat(to: &str, number: usize) -> String {
    format!("<message to='{to}' type='chat'><body>{number}</body></message>")
}

#[test]
fn a_late_announcement_of_a_crash_says_nothing_of_a_newer_session() {
    let mut world = TestServer::new(&["romeo", "juliet"]);
    world.befriend(ORCHARD, JULIET);
    for client in [ORCHARD, SQUARE, JULIET] {
        world.login(client);
    }
    world.forget();
    let account = bare("romeo@example.com");
    let gone = Stanza::presence(PresenceType::Unavailable).with_from(jid(ORCHARD));
    world.input(
        &account,
        Input::Received(gone.with_to(account.to_jid()), None),
    );
    for client in [ORCHARD, SQUARE, JULIET] {
        assert_eq!(world.received(client), [""; 0], "{client}");
    }
}
